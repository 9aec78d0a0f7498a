"""Whose signature deletes a session: in a library that received it, only that library's own.

A recorder may delete a session before its archive has the recording. The archive then stores the signed records, with
the recorder's deletion in the table "deletions", which tells every reader that there is nothing to play. Such a session
has *never arrived*. That is no decision of the library, so it erases nothing anywhere, and the recording may still come
from a backup, a file or a restored recorder. Release 0.7.0 copied such deletions to the session index and to backups,
so whoever applies one from there asks `is_binding` first.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.sessions.received.rows import RECEIVED, read_received
from node.sessions.records import sessions_in
from node.store import Key, Store
from node.store.reading import Reader
from pipeline.proofs.deletion import read_deletion

if TYPE_CHECKING:
    from node.sessions.index.annotations import Annotations

GetRow = Callable[[str, Key], bytes | None]


def is_binding(signed: bytes, received: bytes | None) -> bool:
    """Return whether a deletion is the decision of a library that has this row of RECEIVED, or none."""
    if received is None:
        return True
    with suppress(MalformedError):  # a damaged row is no evidence
        origin = read_received(received)
        return origin is not None and read_deletion(signed).by == origin.holder.key
    return False


def has_never_arrived(get: GetRow, session: SessionId) -> bool:
    """Return whether a library has a session's records only because its recorder has deleted it."""
    signed = get("deletions", (session,))
    return signed is not None and not is_binding(signed, get(RECEIVED, (session,)))


def own_deletion(get: GetRow, session: SessionId) -> bytes | None:
    """Return the signed deletion of a session, if the library has decided on one."""
    return None if has_never_arrived(get, session) else get("deletions", (session,))


async def has_deletion_of_stranger(store: Store, annotations: "Annotations", session: SessionId) -> bool:
    """Return whether the index has a deletion of a received session that none of the owner's devices has signed."""
    received = store.peek(RECEIVED, (session,))
    entry = None if received is None else await annotations.entry(session)
    if entry is None or entry.deletion is None or is_binding(entry.deletion, received):
        return False
    with suppress(MalformedError):  # it was written by a newer release
        return read_deletion(entry.deletion).by not in {device.node for device in await annotations.devices()}
    return False


def never_arrived(reader: Reader | None) -> set[SessionId]:
    """Return the sessions that `has_never_arrived` is true of."""
    if reader is None or not reader.count(RECEIVED):
        return set()
    return {session for session in sessions_in(reader, "deletions") if has_never_arrived(reader.get, session)}


def deleted_by_decision(reader: Reader | None) -> set[SessionId]:
    """Return the deleted sessions whose copies in backups and elsewhere are to be erased."""
    return sessions_in(reader, "deletions") - never_arrived(reader)
