"""The records of a snapshot. A large table has pieces of its own, and is not read again until it changes.

The redo log shows changes: a table is unchanged if its name occurs nowhere in what was appended since the previous run.
Repairs and damage bypass that log, so the number of rows must match too, and each table is read once a week.
"""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.ids import Millis
from consensus.time_units import DAY_MS
from node.backup.runs.pieces import PieceUploader
from node.backup.runs.surveys import SurveyCache
from node.backup.storage.contents import PieceWriter
from node.backup.storage.inventory import INVENTORY_TABLES, SessionInventory
from node.backup_destinations.cache import DestinationCache
from node.store.integrity import REDO, REDO_ID_BYTES, redo_position
from node.store.reading import Reader
from node.store.redo import LOGGED
from node.store.redofile import HEADER_BYTES
from node.store.rows import row_key

LARGE_ROWS: Final = 5000
REUSED_MS: Final = 7 * DAY_MS
_SEARCHED_BYTES: Final = 32 << 20
"""If the redo log has grown by more, all tables are read."""
_TAIL_BYTES: Final = 1 << 16
"""This much of the log before a position is compared, because an older copy that was put back has the same ID."""
_NOTE: Final = "tables"


class _SavedTable(NamedTuple):
    rows: int
    read_at: int
    pieces: dict[str, int]


class _LogPart(NamedTuple):
    before: bytes
    """Bytes that identify the log up to the start of this part."""
    appended: bytes


class TableWriter:
    """The writer of the store's tables for one destination."""

    def __init__(self, known: DestinationCache, redo: Path, uploader: PieceUploader, now: Millis) -> None:
        self._known = known
        self._redo = redo
        self._uploader = uploader
        self._now = now

    def write(self, reader: Reader, tables: list[str], inventory: SessionInventory, surveys: SurveyCache) -> None:
        """Write tables from one consistent view, and pass their contents on to `inventory` and `surveys`."""
        counts = {table: reader.count(table) for table in LOGGED.intersection(tables) - INVENTORY_TABLES}
        shared = PieceWriter(self._uploader.add)
        large = dict[str, _SavedTable]()
        with reader.snapshot() as batches:
            position = dict(next(batches(REDO), [])).get(row_key(REDO, ()), b"")
            unchanged = self._load_unchanged(position)
            for table in tables:
                if counts.get(table, 0) >= LARGE_ROWS:
                    shared.end()
                    large[table] = self._write_large(unchanged.get(table), counts[table], batches(table))
                    surveys.add_rows(table, "".join(large[table].pieces).encode())
                    continue
                for rows in batches(table):
                    inventory.observe_records(table, rows)
                    surveys.add_rows(table, shared.add_records(rows))
        shared.end()
        self._save(position, large)

    def _write_large(
        self, saved: _SavedTable | None, count: int, batches: Iterable[list[tuple[bytes, bytes]]]
    ) -> _SavedTable:
        if (
            saved
            and saved.rows == count
            and 0 <= self._now - saved.read_at < REUSED_MS
            and self._uploader.reuse(saved.pieces)
        ):
            return saved
        written = _SavedTable(count, self._now, {})
        pieces = self._uploader.listing_writer(written.pieces)
        for rows in batches:
            pieces.add_records(rows)
        pieces.end()
        return written

    def _load_unchanged(self, position: bytes) -> dict[str, _SavedTable]:
        """Return the saved tables that no commit up to a position of the redo log has changed."""
        match self._known.read_note(_NOTE):
            case [check, start, text] if start.isdecimal() and text.isascii():
                log = self._read_log(int(start), position)
            case _:
                return {}
        if log is None or check != _check(log.before, text):
            return {}
        return {
            table: _SavedTable(*saved)
            for table, saved in json.loads(text).items()
            if row_key(table, ()) not in log.appended
        }

    def _save(self, position: bytes, large: Mapping[str, _SavedTable]) -> None:
        if large and (log := self._read_log(_offset(position), position)):
            text = json.dumps(large)
            self._known.save_note(_NOTE, [_check(log.before, text), str(_offset(position)), text])

    def _read_log(self, start: int, position: bytes) -> _LogPart | None:
        """Return the log from an offset to the store's position, or None if it does not have that part."""
        end = _offset(position)
        if not 0 <= end - start <= _SEARCHED_BYTES:
            return None
        try:
            with self._redo.open("rb") as log:
                header = log.read(HEADER_BYTES)
                tail = log.read(start - log.seek(max(0, start - _TAIL_BYTES)))
                appended = log.read(end - start)
                return _LogPart(header + tail, appended) if redo_position(header, log.tell()) == position else None
        except OSError:  # the backup reports an unreadable log
            return None


def _offset(position: bytes) -> int:
    return int.from_bytes(position[REDO_ID_BYTES:], "big")


def _check(log: bytes, text: str) -> str:
    return blake3(log + text.encode()).hexdigest()
