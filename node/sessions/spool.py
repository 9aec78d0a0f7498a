"""Records that a recorder could not give to the store, kept beside its journals until somebody can.

    HOME/journals/SESSION/waiting      a line a record, in their order: {"call": "keep_chunk", "record": HEX}

So a daemon that is frozen, or has the store and does not answer yet, keeps nobody from recording. The recorder gives them away
itself as soon as it can (node/control/ledger); if it has ended, whoever has the store takes them in. Each may be kept twice: the second time changes
nothing. A line that a crash cut short was never confirmed to anybody.
"""

import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import Record, unpack
from node.exits import CheckFailedError, UsageError
from node.sessions.records import Row, StoreLedger
from node.store import CommitConflictError, Key, Store
from pipeline.durable import sync
from pipeline.proofs.manifest import Head, Signed

NAME: Final = "waiting"


class PutOff(NamedTuple):
    """A record, and the call by which a daemon is asked to keep it."""

    call: str
    record: bytes


async def keep(store: Store, session: SessionId, call: str, record: bytes) -> bool:
    """Keep a record of a session; whether it is new: one that is there to the byte was kept by a call that died.

    Raises Refuted when another one stands in its place, Usage for one that is not of this call, and what the store raises.
    """
    ledger, place = StoreLedger(store, session), list[tuple[str, Key]]()
    try:
        match call:
            case "keep_opening":
                place.append(("sessions", (session,)))
                await ledger.opened(_read(Signed, record), record)
            case "keep_chunk":
                row = _read(Row, record)
                place.append(("chunks", (session, int(row.chunk.stream), row.chunk.index)))
                await ledger.sealed(row.chunk, row.gaps, record)
            case "keep_head":
                head = _read(Signed, record)
                if await store.get("heads", (session, _read(Head, head.body).number)) == record:
                    return False
                await ledger.headed(head, record)
            case _:
                place.append(("manifests", (session,)))
                await ledger.closed(_read(Signed, record), record)
    except CommitConflictError as conflict:
        if place and await store.get(*place[0]) == record:
            return False
        raise CheckFailedError("another one stands in its place already") from conflict
    return True


def _read(kind: type[Record], record: bytes) -> Record:
    try:
        return unpack(kind, record)
    except MalformedError as error:
        raise UsageError(f"not the record of this call: {error}") from error


def waiting(folder: Path) -> list[PutOff]:
    """The records that wait in a session's folder of journals."""
    found = list[PutOff]()
    with suppress(FileNotFoundError):
        for line in (folder / NAME).read_bytes().splitlines():
            with suppress(ValueError, KeyError):
                said = json.loads(line)
                found.append(PutOff(said["call"], bytes.fromhex(said["record"])))
    return found


def put_off(folder: Path, one: PutOff) -> None:
    """Have a record wait behind the others; durable when it returns. Raises OSError."""
    line = json.dumps({"call": one.call, "record": one.record.hex()}).encode() + b"\n"
    file = os.open(folder / NAME, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
    try:
        size = os.fstat(file).st_size
        if size and os.pread(file, 1, size - 1) != b"\n":
            line = b"\n" + line  # behind what a crash cut short
        while line:
            line = line[os.write(file, line) :]
        os.fsync(file)
    finally:
        os.close(file)
    sync(folder)


def is_waiting(folder: Path) -> bool:
    """Whether any record waits there."""
    return (folder / NAME).exists()


def forget(folder: Path) -> None:
    """Nothing waits there any more."""
    (folder / NAME).unlink(missing_ok=True)


async def take_in(store: Store, folder: Path) -> SessionId | None:
    """Keep what waits in a folder of journals whose recorder has ended; the session, None where one is refused and all stays."""
    session = SessionId(bytes.fromhex(folder.name))
    try:
        for one in waiting(folder):
            await keep(store, session, one.call, one.record)
    except (CheckFailedError, UsageError):
        return None  # `verify` tells what the records that are kept are worth
    forget(folder)
    with suppress(OSError):  # a recorder that was killed has left its journals there, to be closed next
        folder.rmdir()
    return session
