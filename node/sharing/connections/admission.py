"""A guest's consent to the recording, and its place in the manifest."""

import json
from collections.abc import Callable, Sequence
from typing import Final

import trio

from consensus.ids import NodeId
from consensus.signing import verify
from node.sharing.connections.guest_list import ListedGuest
from node.sharing.connections.guests import GuestRefusedError
from node.sharing.protocol import SharingMessage, SharingMessageKind, SharingMessageReader
from pipeline.proofs.manifest import Opening, Participant, consent

PARTICIPANTS_MAX: Final = 64
"""The maximum number of participants in a manifest."""


def recording_notice(of: Opening, policy: bytes) -> dict[str, object]:
    """Return the content of a TERMS message."""
    return {
        "session": of.session.hex(),
        "network": of.network.hex(),
        "policy": of.policy.hex(),
        "started": of.started,
        "signed": policy.hex(),
    }


async def ask_consent(
    node: NodeId, stream: trio.abc.Stream, reader: SharingMessageReader, of: Opening, policy: bytes
) -> bytes:
    """Send the recording notice and the signed policy, and return the guest's signature.

    Raises GuestRefusedError or BadMessageError.
    """
    fields = recording_notice(of, policy)
    await stream.send_all(SharingMessage(SharingMessageKind.TERMS, json.dumps(fields).encode()).pack())
    signature = await reader.expect(SharingMessageKind.CONSENT)
    if not verify(node, signature, "consent", of.network, consent(of.session, of.policy, of.started)):
        raise GuestRefusedError("your node has not signed the recording notice, which is required of every guest")
    return signature


def check_room(participants: Sequence[Participant], guest: ListedGuest) -> None:
    """Raise GuestRefusedError if the manifest cannot name a guest."""
    if len(participants) >= PARTICIPANTS_MAX and not _is_named(participants, guest):
        raise GuestRefusedError(
            "this recording has reached its maximum number of participants: ask the owner to start a new session"
        )


async def name_in_manifest(
    participants: list[Participant],
    guest: ListedGuest,
    mark_link_guest: Callable[[NodeId], None],
    keep: Callable[[Sequence[Participant]], None] | None,
) -> None:
    """Name a guest in the manifest, even if the recorder crashes. Raises GuestRefusedError."""
    check_room(participants, guest)
    try:
        if guest.link and guest.link.in_browser:  # first, so that no manifest presents a browser's key as a node's
            mark_link_guest(guest.node)
        if not _is_named(participants, guest):
            participants.append(Participant(guest.role, guest.node, guest.signature))
        if keep:
            await trio.to_thread.run_sync(keep, tuple(participants))
    except OSError as error:
        raise GuestRefusedError(
            f"the owner's disk cannot be written to ({error.strerror}): contact the owner"
        ) from error


def _is_named(participants: Sequence[Participant], guest: ListedGuest) -> bool:
    return any((participant.role, participant.key) == (guest.role, guest.node) for participant in participants)
