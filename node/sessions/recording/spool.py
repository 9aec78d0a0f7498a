"""The spool: records that a recorder could not pass to the store, queued beside its journals.

    journals/SESSION/waiting      one record per line, in order: {"call": "keep_chunk", "record": HEX, "session": HEX}

A daemon that is frozen, or owns the store but does not respond yet, therefore does not block recording. The recorder
delivers the records as soon as it can (node/sessions/recording/recorder_api); if it has exited, the process that owns
the store imports them. Storing a record twice has no effect. A line that a crash tore was never acknowledged.
"""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import Record, unpack
from node.exits import CheckFailedError, UsageError
from node.sessions.records import Row, StoreLedger
from node.store import CommitConflictError, Key, Store
from pipeline.clock import wall_ms
from pipeline.durable import sync
from pipeline.proofs.manifest import Head, Signed

NAME: Final = "waiting"


class SpooledRecord(NamedTuple):
    """A session record that is queued on disk, and the name of the daemon call that stores it."""

    call: str
    record: bytes


async def store_record(store: Store, session: SessionId, call: str, record: bytes) -> bool:
    """Store a session's record, and return whether it is new. An identical record was stored by an interrupted call.

    Raises CheckFailedError if a different record has its key, UsageError if it does not match the call, and the store's
    errors.
    """
    ledger = StoreLedger(store, session, wall_ms)
    keys = list[tuple[str, Key]]()
    try:
        match call:
            case "keep_opening":
                keys.append(("sessions", (session,)))
                await ledger.opened(_read(Signed, record), record)
            case "keep_chunk":
                row = _read(Row, record)
                keys.append(("chunks", (session, int(row.chunk.stream), row.chunk.index)))
                await ledger.sealed(row.chunk, row.gaps, record)
            case "keep_head":
                head = _read(Signed, record)
                if await store.get("heads", (session, _read(Head, head.body).number)) == record:
                    return False
                await ledger.headed(head, record)
            case _:
                keys.append(("manifests", (session,)))
                await ledger.closed(_read(Signed, record), record)
    except CommitConflictError as conflict:
        if keys and await store.get(*keys[0]) == record:
            return False
        raise CheckFailedError("this record conflicts with one that is already stored for the session") from conflict
    return True


def _read(kind: type[Record], record: bytes) -> Record:
    try:
        return unpack(kind, record)
    except MalformedError as error:
        raise UsageError(f"the record does not match this call: {error}") from error


def read_spool(folder: Path) -> list[SpooledRecord]:
    """Return the records that a recorder queued in its journal directory because it could not store them."""
    return [record for _, record in _lines(folder) if record is not None]


def unreadable_bytes(folder: Path) -> int:
    """Return how much of a spool `read_spool` leaves out."""
    return sum(len(line) for line, record in _lines(folder) if record is None)


def _lines(folder: Path) -> Iterator[tuple[bytes, SpooledRecord | None]]:
    with suppress(FileNotFoundError):
        for line in (folder / NAME).read_bytes().splitlines(keepends=True):
            record = None
            with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):
                fields = json.loads(line)
                if fields.get("session", folder.name) == folder.name:  # a stale block can hold another spool's lines
                    record = SpooledRecord(fields["call"], bytes.fromhex(fields["record"]))
            yield line, record


def append_to_spool(folder: Path, spooled: SpooledRecord) -> None:
    """Durably append a record to the spool. Raises OSError."""
    line = json.dumps({"call": spooled.call, "record": spooled.record.hex(), "session": folder.name}).encode() + b"\n"
    file = os.open(folder / NAME, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    try:
        size = os.fstat(file).st_size
        if size and os.pread(file, 1, size - 1) != b"\n":
            line = b"\n" + line  # end a line that a crash truncated
        while line:
            line = line[os.write(file, line) :]
        os.fsync(file)
    finally:
        os.close(file)
    sync(folder)


def has_spool(folder: Path) -> bool:
    """Return whether a journal directory has a file of records that are waiting to be stored."""
    return (folder / NAME).exists()


def remove_spool(folder: Path) -> None:
    """Remove the file of queued records from a journal directory."""
    (folder / NAME).unlink(missing_ok=True)


async def import_spool(store: Store, folder: Path) -> SessionId | None:
    """Import the spool of a recorder that has exited, and return its session.

    If a record is rejected, return None and leave the spool in place.
    """
    session = SessionId(bytes.fromhex(folder.name))
    try:
        for spooled in read_spool(folder):
            await store_record(store, session, spooled.call, spooled.record)
    except (CheckFailedError, UsageError):
        return None  # `verify` reports the state of the stored records
    remove_spool(folder)
    with suppress(OSError):  # a killed recorder has left its journals there, and they are closed next
        folder.rmdir()
    return session
