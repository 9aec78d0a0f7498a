"""Exports the administrative log as JSON Lines, whole or after a cursor."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from node.admin_log.entries import decode_entry
from node.admin_log.files import LogFiles, LogPosition
from node.exits import CheckFailedError, UsageError

_CURSOR: Final = re.compile(r"([0-9]{1,18}):([0-9a-f]{64})")
_BLOCK_BYTES: Final = 64 << 10


class LogExport(NamedTuple):
    """The entries between two positions."""

    entries: int
    cursor: str
    """The cursor from which the next export continues."""
    blocks: Iterator[bytes]


def export_log(folder: Path, after: str = "") -> LogExport:
    """Return the lines that follow a cursor, exactly as they are stored.

    Raises UsageError for a malformed cursor, CheckFailedError if its entry is no longer in the log, and OSError.
    """
    files = LogFiles(folder)
    start = LogPosition()
    if after:
        if (match := _CURSOR.fullmatch(after)) is None:
            raise UsageError("this is not a cursor: join the `seq` and the `hash` of an entry with a colon")
        start = LogPosition(int(match[1]), match[2])
    if not files.has(start):
        raise CheckFailedError(
            f"entry {start.seq} is not the one that you exported, so the log was changed or restored from a backup: "
            "export it without a cursor, and compare it with your copy"
        )
    end = LogPosition.of(files.last())
    return LogExport(end.seq - start.seq, end.cursor, _blocks(files, start, end))


def _blocks(files: LogFiles, start: LogPosition, end: LogPosition) -> Iterator[bytes]:
    if start == end:
        return
    lines = files.lines(start.seq)
    if start.seq:
        next((line for line in lines if _is_at(line, start)), None)
    block = bytearray()
    for line in lines:
        block += line + b"\n"
        if _is_at(line, end):
            break
        if len(block) >= _BLOCK_BYTES:
            yield bytes(block)
            block.clear()
    yield bytes(block)


def _is_at(line: bytes, position: LogPosition) -> bool:
    return position.hash.encode() in line and LogPosition.of(decode_entry(line)) == position
