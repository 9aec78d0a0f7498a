"""What a home's copy is made of, as rows: records of its store, and its small files; written one after the other, and cut into pieces.

    row     length of the key u16 ‖ length of the value u32 ‖ key ‖ value
    key     "F" ‖ a file's path in the home, or "S" ‖ a row's key in the store (node/store/rows); see also node/backup/inventory

A piece ends after a row whose key says so: one more record changes the piece that it lies in, and no other.
"""

import os
import struct
from collections.abc import Callable, Collection, Iterator
from pathlib import Path, PurePosixPath
from typing import Final
from zlib import crc32

from consensus.encoding import MalformedError
from node.config import Home
from node.console import size
from node.exits import reason
from node.store.reading import Reader
from node.store.redo import LOGGED

FILE, RECORD = b"F", b"S"
PIECE_BYTES_MIN: Final = 128 << 10
PIECE_BYTES_MAX: Final = 4 << 20
FILE_BYTES_MAX: Final = 50_000_000
"""More than any file of a home's own has. A file lies in one piece, and a piece is fetched as a whole."""
TABLES: Final = (LOGGED - {"journal", "tron", "replicas", "holdings"}) | {"summaries"}
"""What peers could not bring back. An older journal of votes or of payments would have a node contradict itself or pay
twice, so a restored home has none, as after `keys import`; nor does it hold what it kept for others."""

_LINKABLE: Final = {"agreements", "alerts", "eras", "journals", "moved", "payrolls", "policies", "web"}
"""A home's own directories, which may be links to another disk. Other links to directories are not followed."""
_ROW: Final = struct.Struct(">HI")
_ENDS: Final = 1024
"""One key in so many ends a piece."""


class Pieces:
    """Collects rows and passes each finished piece to `emit`."""

    def __init__(self, emit: Callable[[bytes], None]) -> None:
        self._emit, self._piece = emit, bytearray()

    def add(self, key: bytes, value: bytes) -> None:
        """Write a row."""
        self._piece += _ROW.pack(len(key), len(value)) + key + value
        length = len(self._piece)
        if length >= PIECE_BYTES_MAX or (length >= PIECE_BYTES_MIN and crc32(key) % _ENDS == 0):
            self.end()

    def end(self) -> None:
        """End a piece here."""
        if self._piece:
            self._emit(bytes(self._piece))
            self._piece.clear()


def rows_in(piece: bytes) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a piece; raises Malformed."""
    at = 0
    while at < len(piece):
        if at + _ROW.size > len(piece):
            raise MalformedError("a row is cut off")
        key, value = _ROW.unpack_from(piece, at)
        middle = at + _ROW.size + key
        if not key or middle + value > len(piece):
            raise MalformedError("a row is cut off")
        yield piece[at + _ROW.size : middle], piece[middle : middle + value]
        at = middle + value


def write_files(home: Home, pieces: Pieces, places: Collection[str]) -> list[str]:
    """The small files of a home: all but what peers, this machine, the store or some places have. Returns why others are left out."""
    faults = list[str]()
    left = {
        *map(Path, places),
        *(home.store, home.redo, home.ballast, home.chunks, home.replicas, home.chain, home.drill),
        *(home.control, home.tor, home.log, home.tpm, home.vault, home.backups, home.restoring),
    }
    for path in _files_below(home.path, left, faults, set()):
        try:
            data = path.read_bytes() if path.stat().st_size <= FILE_BYTES_MAX else None
        except FileNotFoundError:  # a journal whose chunk has just been sealed
            continue
        except OSError as error:
            faults.append(f"{path} cannot be read: {reason(error)}")
            continue
        if data is None:
            faults.append(f"{path} has over {size(FILE_BYTES_MAX)}: keep it outside the home")
        else:
            pieces.add(file_key(home, path), data)
    pieces.end()
    return faults


def _files_below(folder: Path, left: Collection[Path], faults: list[str], links: set[str]) -> Iterator[Path]:
    """Yield the files of a directory tree in a fixed order, and add what cannot be read to `faults`."""
    try:
        entries = sorted(os.scandir(folder), key=lambda entry: (entry.is_dir(), entry.name))
    except FileNotFoundError:  # the journals of a session that has just been closed
        return
    except OSError as error:
        if folder.name != "lost+found":
            faults.append(f"{folder} cannot be read: {reason(error)}")
        return
    for entry in entries:
        path = folder / entry.name
        if path in left or entry.name == "crash.txt" or (entry.name.startswith(".") and not entry.is_dir()):
            continue
        if entry.is_file():
            yield path
        elif entry.is_dir(follow_symlinks=False):
            yield from _files_below(path, left, faults, links)
        elif entry.is_symlink() and entry.name in _LINKABLE:
            if not path.exists():
                faults.append(f"{path} links to {os.readlink(path)}, which does not exist: mount its disk")
            elif entry.is_dir() and (target := os.path.realpath(path)) not in links:
                yield from _files_below(path, left, faults, links | {target})


def records(reader: Reader, *, chain: bool) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a store, all of one moment, with the network's chain, which other nodes have as well, or without."""
    tables = TABLES
    if chain:
        from node.overlay.consensus.agreement import READ_AT_START, READ_LATER  # a third of a second

        tables |= (READ_AT_START | READ_LATER) - {"journal"}
    for key, value in reader.moment(sorted(tables)):
        yield RECORD + key, value


def file_key(home: Home, path: Path) -> bytes:
    """The key of a file's row."""
    return FILE + os.fsencode(path.relative_to(home.path))


def place_of(home: Home, key: bytes) -> Path:
    """Where a file's row belongs in a home; raises Malformed for a path that leads out of it."""
    path = PurePosixPath(os.fsdecode(key[len(FILE) :]))
    if path.is_absolute() or ".." in path.parts:
        raise MalformedError("a file outside the home")
    return home.path / path
