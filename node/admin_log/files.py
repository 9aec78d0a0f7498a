"""Reads the files of the administrative log. This needs no lock, no keys and no write access.

    latest                        the signed number and hash of the newest signed entry
    entries/000000000001.jsonl    a segment, named after its first entry

A reader, such as a backup, reads `latest` first, so that the entries that it reads afterwards reach at least that far.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from consensus.ids import NO_NETWORK
from consensus.signing import KeyPair, verify
from node.admin_log.entries import START_HASH, AdminEntry, decode_entry
from node.files.state_file import PermanentFile
from node.text.console import shell_word

_SEGMENT: Final = re.compile(r"[0-9]{12,}\.jsonl")
_LATEST: Final = re.compile(rb"([0-9]{1,18} [0-9a-f]{64}) ([0-9a-f]{64}) ([0-9a-f]{128})\n")
_WHOLE_LINE: Final = re.compile(rb'\{"v":[^{\0]*\{[^\0]*"\}')
"""A line that was written to its end. If it is no entry, it was changed afterwards."""
_LATEST_DOMAIN: Final = "admin-log-latest"


class LogPosition(NamedTuple):
    """The number and hash of an entry. The default is the position before the first entry."""

    seq: int = 0
    hash: str = START_HASH

    @classmethod
    def of(cls, entry: AdminEntry | None) -> "LogPosition":
        """Return the position of an entry."""
        return cls() if entry is None else cls(entry["seq"], entry["hash"])

    @property
    def cursor(self) -> str:
        """The position as users see it."""
        return f"{self.seq}:{self.hash}"


def encode_latest(position: LogPosition, identity: KeyPair) -> bytes:
    """Return the content of the file `latest`. Its signature has its own domain, so no entry can stand in for it."""
    text = f"{position.seq} {position.hash}"
    return f"{text} {identity.public.hex()} {identity.sign(_LATEST_DOMAIN, NO_NETWORK, text.encode()).hex()}\n".encode()


class LogFiles:
    """The files of one administrative log. All methods raise OSError if a file cannot be read."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.latest_file = folder / "latest"
        self.entries_folder = folder / "entries"

    @property
    def remedy(self) -> str:
        """What to do about damage. The damaged log is kept, because it may be evidence."""
        command = f"mv -T --backup=numbered {shell_word(self.folder)} {shell_word(f'{self.folder}.damaged')}"
        return f"`lucid-node verify log` lists its faults; to start a new log, stop the node and run `{command}`"

    def segment_for(self, seq: int) -> Path:
        """Return the path of a segment that starts with this entry."""
        return self.entries_folder / f"{seq:012}.jsonl"

    def segments(self) -> list[Path]:
        """Return the segments, oldest first."""
        try:
            names = os.listdir(self.entries_folder)
        except FileNotFoundError:
            return []
        return [self.entries_folder / name for name in sorted(names) if _SEGMENT.fullmatch(name)]

    def lines(self, first: int = 0) -> Iterator[bytes]:
        """Yield the lines without their line feeds, from the start of the segment that contains entry `first`."""
        segments = self.segments()
        earlier = sum(int(segment.stem) <= first for segment in segments)
        for segment in segments[max(earlier - 1, 0) :]:
            yield from self._read(segment, is_newest=segment == segments[-1])[0]

    def newest_first(self, last: int | None = None, containing: bytes = b"") -> Iterator[AdminEntry]:
        """Yield the entries from number `last` backwards, skipping damaged lines and those without `containing`."""
        segments = self.segments()
        for segment in reversed(segments):
            if last is None or int(segment.stem) <= last:
                for line in reversed(self._read(segment, is_newest=segment == segments[-1])[0]):
                    entry = decode_entry(line) if containing in line else None
                    if entry is not None and (last is None or entry["seq"] <= last):
                        yield entry

    def torn_bytes(self) -> int:
        """Return the length of an end that is still being written, or that a crash has torn."""
        return sum(self._read(segment, is_newest=True)[1] for segment in self.segments()[-1:])

    def _read(self, segment: Path, *, is_newest: bool) -> tuple[list[bytes], int]:
        """Return a segment's lines, and the length of its torn end.

        A power cut can leave zeros or stale blocks in place of the last line, with line feeds and even old entries.
        """
        *lines, rest = segment.read_bytes().split(b"\n")
        first = int(segment.stem)
        if not is_newest or not lines or _number_of(lines[-1]) == first + len(lines) - 1:
            return lines, len(rest)
        numbers = [first - 1, *map(_number_of, lines)]
        whole = numbers.index(max(numbers))
        if whole == len(lines) or _WHOLE_LINE.fullmatch(lines[whole]) or self._newest_signed() > max(numbers):
            return lines, len(rest)
        return lines[:whole], len(b"\n".join([*lines[whole:], rest]))

    def _newest_signed(self) -> int:
        """Return the number of an entry that is known to have been synced."""
        match = _LATEST.fullmatch(self.latest_file.read_bytes()) if self.latest_file.exists() else None
        return 0 if match is None else int(match[1].split()[0])

    def last(self) -> AdminEntry | None:
        """Return the newest entry."""
        return next(self.newest_first(), None)

    def has(self, position: LogPosition) -> bool:
        """Return whether the log contains the entry with this number and hash."""
        if position == LogPosition():
            return True
        lines = self.newest_first(position.seq, b'"seq":%d,' % position.seq)
        return LogPosition.of(next(lines, None)) == position

    def truncation(self, signer: str | None) -> str | None:
        """Compare the log with the file `latest`, and describe the loss of signed entries, if any.

        `signer` is the key that must have signed that file, if it is known.
        """
        try:
            match = _LATEST.fullmatch(self.latest_file.read_bytes())
        except FileNotFoundError:
            is_signed = any(self.newest_first(containing=b'"signature":'))
            # The file is written before the first signature, which may have been made in the meantime.
            is_lost = is_signed and not self.latest_file.exists()
            return "the record of the newest signed entry is missing" if is_lost else None
        if match is None:
            return "the record of the newest signed entry is damaged"
        text, key, signature = (part.decode() for part in match.groups())
        is_valid = verify(bytes.fromhex(key), bytes.fromhex(signature), _LATEST_DOMAIN, NO_NETWORK, text.encode())
        if not is_valid or signer not in {None, key}:
            return "the record of the newest signed entry was not signed by this node"
        seq, entry_hash = text.split()
        return (
            None if self.has(LogPosition(int(seq), entry_hash)) else f"the signed entry {seq} was removed or replaced"
        )


def _number_of(line: bytes) -> int:
    return LogPosition.of(decode_entry(line)).seq


def _first_hash(folder: Path) -> bytes | None:
    entry = decode_entry(next(LogFiles(folder).lines(), b""))
    return None if entry is None else entry["hash"].encode(errors="replace")


PERMANENT_LOG: Final = PermanentFile("admin-log", "the earlier actions are not on record", _first_hash)
