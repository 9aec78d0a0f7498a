"""Labels follow a recording to its archive, until someone there gives it another.

The last bytes of a parcel's `proofs` are a digest of its label, so the workstation's marker of a delivery shows which
label the archive has seen. An empty label is never sent on: a restore or a deletion may be all that has emptied it.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from blake3 import blake3

from consensus.ids import Digest, Millis, SessionId
from node.sessions.archive.links import ArchiveLinks
from node.sessions.archive.rounds import stored_row
from node.sessions.calls import LABEL, SessionTextArguments
from node.sessions.index.entry_view import STAMP, VIEW
from node.sessions.listing import decrypt_annotations
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.read_home import open_for_reading
from node.sessions.records import HOLDS

_DIGEST_BYTES: Final = 8


def _digest(session: SessionId, label: str) -> bytes:
    return blake3(session + label.encode()).digest(_DIGEST_BYTES)


def proofs_digest(session: SessionId, proofs: bytes, label: str) -> Digest:
    """Return the `proofs` of a parcel."""
    digest = blake3(proofs).digest()
    return Digest(digest[:-_DIGEST_BYTES] + _digest(session, label) if label else digest)


def read_labels(caller: NodeCaller, sessions: Sequence[SessionId] | None) -> dict[SessionId, str]:
    """Return the labels of some sessions, or of all. This does not wait for a recorder that has the store."""
    if sessions is not None and not sessions:
        return {}
    named = None if sessions is None else [session.hex() for session in sessions]
    with open_for_reading(caller.home.records) as reader:
        entries = decrypt_annotations(reader, caller.unlock, named) or {}
    return {SessionId(bytes.fromhex(session)): entry["label"] for session, entry in entries.items() if entry["label"]}


def queue_new_labels(caller: NodeCaller, key: str, now: Millis) -> None:
    """On a workstation, queue the delivered sessions whose labels an archive has not seen, if the index has changed."""
    local = LocalSessions.of(caller.home)
    links, stamp = local.links, (stored_row(local, VIEW, STAMP) or b"").hex()
    if stamp == links.last_round("to", key).labels:
        return
    for session, label in read_labels(caller, None).items():
        is_seen = (links.confirmed(key, session) or b"").endswith(_digest(session, label))
        if not is_seen and links.state(key, session) == "delivered":
            links.mark("changed", key, session)
    links.save_round("to", key, replace(links.last_round("to", key), labels=stamp), now)


def follow_label(caller: NodeCaller, key: str, session: SessionId, label: str) -> bool:
    """On an archive, take a source's label, and return whether that has changed anything.

    The library's own label stays, and so does any label of a session on legal hold. Raises CommandError, OSError.
    """
    links = ArchiveLinks(caller.home.archive)
    former = links.read("labelled", key, session)
    if former == _digest(session, label):
        return False
    present = read_labels(caller, [session]).get(session, "")
    is_from_source = _digest(session, present) == former if former else not present
    is_held = stored_row(LocalSessions.of(caller.home), HOLDS, (session,)) is not None
    is_changed = is_from_source and present != label and not (present and is_held)
    if is_changed:
        caller.ask(LABEL, SessionTextArguments(session=session.hex(), text=label))
    links.mark("labelled", key, session, _digest(session, label))
    return is_changed
