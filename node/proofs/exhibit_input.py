"""Reads the files of an exhibit from a ZIP file or a directory. Its unencrypted files are never copied."""

import contextlib
import mmap
import os
import shutil
import struct
import tempfile
import zipfile
import zlib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, Final, NamedTuple

from node.exits import explain_os_errors
from node.files.input_files import map_input, open_input
from pipeline.exhibits.names import PROOF, REQUIRED_FILES, exhibit_directory
from pipeline.proofs.archive import Entry
from pipeline.proofs.packaging import GROWTH_MAX, SLACK_BYTES
from pipeline.proofs.repacked import PackagingError, by_name, damaged
from pipeline.proofs.zip_directory import ZipMember, zip_members

_NOTHING: Final = memoryview(b"")
_FIELD: Final = struct.Struct("<HH")
_UNICODE_PATH: Final = 0x7075


class GivenFile(NamedTuple):
    """A file that was found with an exhibit."""

    size: int
    open: Callable[[], contextlib.AbstractContextManager[IO[bytes]]]
    """Raises PackagingError or UnavailableError, also while the file is read."""


@dataclass(frozen=True, slots=True)
class GivenExhibit:
    """An exhibit as it was received, unchecked."""

    files: Mapping[str, GivenFile]
    others: tuple[str, ...]
    """The paths of repeated files, of those outside the exhibit's directory, and of anything but regular files."""
    proof: memoryview


def names_exhibit(name: str) -> bool:
    """Return whether an argument names an exhibit: a ZIP file or a directory. Raises UnavailableError."""
    if os.path.isdir(name):
        return exhibit_directory([each for each in REQUIRED_FILES if Path(name, each).exists()]) is not None
    if not os.path.isfile(name):
        return False
    with map_input(name) as view, contextlib.suppress(PackagingError):  # unpacking a bundle reports the same problem
        members = zip_members(view) if bytes(view[:4]) == b"PK\3\4" else []
        return exhibit_directory({path for member in members for path in _normalised(member.name)}) is not None
    return False


def exhibit_around(name: str) -> str | None:
    """Return the directory of the unpacked exhibit that a file is part of, if any."""
    path = Path(name)
    return str(path.parent) if path.name in REQUIRED_FILES and names_exhibit(str(path.parent)) else None


@contextlib.contextmanager
def open_exhibit(name: str) -> Iterator[GivenExhibit]:
    """Open what `names_exhibit` has recognised. Raises PackagingError, UnavailableError."""
    with explain_os_errors(f"{name} cannot be read"), contextlib.ExitStack() as stack:
        yield _open_directory(Path(name), stack) if os.path.isdir(name) else _open_zip(name, stack)


def _normalised(path: str) -> list[str]:
    """Return a file's normal path, or nothing for a file that file managers add."""
    return [*by_name([Entry(path, _NOTHING)])]


def _open_directory(directory: Path, stack: contextlib.ExitStack) -> GivenExhibit:
    files, others = dict[str, GivenFile](), list[str]()
    for path in sorted(directory.rglob("*")):
        name = path.relative_to(directory).as_posix()
        if not _normalised(name) or (path.is_dir() and not path.is_symlink() and os.access(path, os.R_OK)):
            continue
        if path.is_file():
            files[name] = GivenFile(path.stat().st_size, partial(open_input, path, "file"))
        else:
            others.append(name)
    proof = stack.enter_context(map_input(directory / PROOF)) if PROOF in files else _NOTHING
    return GivenExhibit(files, tuple(others), proof)


def _open_zip(name: str, stack: contextlib.ExitStack) -> GivenExhibit:
    view = stack.enter_context(map_input(name))
    paths = [(path, member) for member in zip_members(view) for path in _normalised(member.name)]
    prefix = exhibit_directory({path for path, _ in paths}) or ""
    members, others = dict[str, ZipMember](), list[str]()
    for path, member in paths:
        if path.startswith(prefix) and path.removeprefix(prefix) not in members:
            members[path.removeprefix(prefix)] = member
        else:
            others.append(path)
    with _zip_errors():
        archive = stack.enter_context(zipfile.ZipFile(name))
    others += [f"{info.filename} (with a second name)" for info in archive.infolist() if _has_second_name(info)]
    by_offset = {info.header_offset: info for info in archive.infolist()}

    @contextlib.contextmanager
    def opened(member: ZipMember) -> Iterator[IO[bytes]]:
        with _zip_errors(), archive.open(by_offset[member.offset]) as file:
            yield file

    proof = _NOTHING
    if (packed := members.get(PROOF)) and not packed.is_deflated:
        proof = view[packed.start : packed.stop]
    elif packed:
        if packed.size > GROWTH_MAX * len(view) + SLACK_BYTES:
            raise damaged("ZIP file")
        with opened(packed) as source, tempfile.TemporaryFile() as copy:
            shutil.copyfileobj(source, copy)
            copy.flush()
            proof = memoryview(mmap.mmap(copy.fileno(), 0, access=mmap.ACCESS_READ)) if copy.tell() else _NOTHING
    files = {path: GivenFile(member.size, partial(opened, member)) for path, member in members.items()}
    return GivenExhibit(files, tuple(others), proof)


def _has_second_name(info: zipfile.ZipInfo) -> bool:
    """Return whether `unzip` would give a member another file name, which could replace a file that was compared."""
    extra = info.extra
    while len(extra) >= _FIELD.size:
        kind, length = _FIELD.unpack_from(extra)
        content, extra = extra[_FIELD.size :][:length], extra[_FIELD.size + length :]
        name = content[5:].decode(errors="replace")  # after a version and a CRC
        if kind == _UNICODE_PATH and name.rpartition("/")[2] != info.orig_filename.rpartition("/")[2]:
            return True
    return False


@contextlib.contextmanager
def _zip_errors() -> Iterator[None]:
    try:
        yield
    except (zipfile.BadZipFile, zlib.error, EOFError, KeyError, NotImplementedError, UnicodeDecodeError):
        raise damaged("ZIP file") from None
