"""The archive's notices, which tell a source that a session was deleted, lost or found without being asked.

A notice stays in the drop until the source has stored it. Each side thus keeps the other's deletions, and returns them
to a side that a restore has made forget them.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from consensus.encoding import encode
from consensus.ids import SessionId
from consensus.records import pack
from node.sessions.archive.drop import NOTICES, DropAccess, Notice
from node.sessions.archive.rounds import stored_row
from node.sessions.deletions.authority import own_deletion
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.received.playable import is_playable
from node.sessions.received.rows import RECEIVED, read_received
from node.wallet.vault import Secrets
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey

NOTICES_AT_ONCE: Final = 200
_LABEL: Final = b"lucid/drop/erasure/v1"


def _erasure_key(secrets: Secrets) -> RecordKey:
    return RecordKey.derive(_LABEL, secrets.identity_seed, _LABEL)


def open_erasure(secrets: Secrets, session: SessionId, sealed: bytes) -> bytes:
    """Return the signed deletion that this archive has sealed for a notice, or nothing if it is none."""
    if len(sealed) >= RecordKey.OVERHEAD:
        with suppress(ChunkAuthenticationError):
            return _erasure_key(secrets).open(sealed, session)
    return b""


def publish_notices(caller: NodeCaller, key: str, drop: DropAccess, before_writing: Callable[[], None]) -> None:
    """Write the notices that a source has not stored, and remove the others. Raises CommandError, OSError."""
    local = LocalSessions.of(caller.home)
    links, wanted = local.links, set[str]()
    for session in links.sessions("news", key):
        stamp = links.stamp("news", key, session)
        name = drop.name(NOTICES, encode([session, stamp]))
        if drop.get(name, 0) is not None:
            if links.stamp("news", key, session) == stamp:
                links.marker("news", key, session).unlink()
        elif len(wanted) < NOTICES_AT_ONCE or name in drop.ours:
            wanted.add(name)
            if drop.record(Notice, name, own=True) is None:
                before_writing()
                drop.put(name, pack(_notice(local, caller.unlock(), session)))
    for name in drop.names(NOTICES, own=True):
        if name not in wanted:
            drop.remove(name)


def _notice(local: LocalSessions, secrets: Secrets, session: SessionId) -> Notice:
    get = partial(stored_row, local)
    deletion, origin = own_deletion(get, session), read_received(get(RECEIVED, (session,)))
    erasure = b"" if deletion is None else _erasure_key(secrets).seal(deletion, session)
    return Notice(session, is_playable(local, secrets, session), erasure, origin.source_deletion if origin else b"")
