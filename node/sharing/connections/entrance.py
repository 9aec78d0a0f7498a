"""Serves a guest's connection to a shared desktop, from its first message to its end.

Before the first frame, the guest's node signs a recording notice, and the signature goes into the manifest.
"""

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from typing import Final

import trio

from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.net.nursery import bare_nursery
from node.sharing.connections.admission import SECRET_BYTES, ask_consent
from node.sharing.connections.deliveries import Deliveries
from node.sharing.connections.guest_messages import handle_message
from node.sharing.connections.guests import Guest, GuestRefusedError
from node.sharing.files.file_transfer import TransferStream
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.host.desktop import SharedDesktop
from node.sharing.protocol import (
    BY_RDP,
    GUEST_BYTES_MAX,
    GUESTS_MAX,
    BadMessageError,
    SharingMessage,
    SharingMessageKind,
    SharingMessageReader,
)
from pipeline.proofs.manifest import Participant, Role
from pipeline.proofs.policy import policy_digest

PARTICIPANTS_MAX: Final = 64
"""The maximum number of participants in a manifest."""
HELLO_S: Final = 60.0
READ_S: Final = 600.0
"""Time allowed for a guest to read and accept the policy."""
GOODBYE_S: Final = 2.0
"""Time allowed for a guest who is being disconnected to send a last view receipt."""


@dataclass(frozen=True, slots=True)
class Entrance:
    """A shared desktop, with what is needed to admit its guests."""

    desktop: SharedDesktop
    _: KW_ONLY
    files: SharedFiles | None = None
    identity: KeyPair | None = None
    """The owner's key, which signs what guests are sent."""
    admit_rdp: Callable[..., Guest] | None = None
    """Creates the Guest for an RDP client. Raises GuestRefusedError."""
    keep_participants: Callable[[Sequence[Participant]], None] | None = None
    """Persists the participants before a new guest sees anything. Blocks, and raises OSError."""
    mark_link_guest: Callable[[NodeId], None] = lambda _node: None
    """Records for the manifest that a browser made a guest's key. Blocks, and raises OSError."""
    on_refused: Callable[[], None] = lambda: None


async def serve_guest(entrance: Entrance, node: NodeId, stream: trio.abc.Stream) -> None:
    """Serve one stream from an authenticated node until it ends."""
    desktop, files = entrance.desktop, entrance.files
    transfers = {SharingMessageKind.OFFER: files.receive, SharingMessageKind.FETCH: files.send} if files else {}
    async with stream:
        reader = SharingMessageReader(stream.receive_some, GUEST_BYTES_MAX)
        # These errors mean that the guest disconnected or violated the protocol.
        with suppress(BadMessageError, ValueError, RecursionError, trio.BrokenResourceError):
            try:
                with trio.fail_after(HELLO_S):
                    first = await reader.next()
                if (serve := transfers.get(first.kind)) is not None and desktop.is_guest(node):
                    await serve(node, TransferStream(stream, reader), first)
                    return
                if first.kind is not SharingMessageKind.HELLO:
                    raise BadMessageError("the guest's connection did not start with a hello message")
                with trio.fail_after(READ_S if desktop.signed else HELLO_S):
                    guest = await _enter(entrance, node, stream, reader, first.content)
            except (GuestRefusedError, trio.TooSlowError) as error:
                entrance.on_refused()
                why = str(error) or "the desktop timed out waiting for your answer: connect again"
                await stream.send_all(SharingMessage(SharingMessageKind.NO, json.dumps(why).encode()).pack())
                return
            if guest is not None:
                await _host(desktop, guest, reader)


async def _enter(
    entrance: Entrance, node: NodeId, stream: trio.abc.Stream, reader: SharingMessageReader, hello: bytes
) -> Guest | None:
    """Admit a guest. Return None for an RDP client that must retry after a pause. Raises GuestRefusedError."""
    desktop = entrance.desktop
    secret = hello.removesuffix(BY_RDP) if len(hello) > SECRET_BYTES else hello
    watches = desktop.redeem(secret, node)
    guest = _guest_factory(entrance, hello)(node, desktop.now(), stream.send_all, watches=watches)
    guest.link = desktop.link_guests.get(node)
    by_link = guest.link is not None and guest.link.in_browser
    if desktop.grants.is_paused and not guest.gets_frames:
        await stream.send_all(
            SharingMessage(SharingMessageKind.RIGHTS, json.dumps(desktop.rights_of(guest)).encode()).pack()
        )
        return None
    role = Role.OBSERVER if watches else Role.CLIENT
    if all((participant.role, participant.key) != (role, node) for participant in desktop.participants):
        if len(desktop.participants) >= PARTICIPANTS_MAX:
            raise GuestRefusedError(
                "this recording has reached its maximum number of participants: ask the owner to start a new session"
            )
        signature = await _consent(desktop, node, stream, reader)
        _check_entry(desktop, secret, node)  # only a guest who is admitted is named in the manifest
        await _add_participant(entrance, Participant(role, node, signature), by_link=by_link)
    _check_entry(desktop, secret, node)
    for former in [guest for guest in desktop.guests if guest.node == node]:
        # This is not delivered if the earlier connection is broken.
        former.enqueue(SharingMessageKind.NO, "you have connected to this desktop again from somewhere else")
        desktop.leave(former)
    of = desktop.opening
    if entrance.identity and guest.gets_frames:
        guest.deliveries = Deliveries(of, entrance.identity, node, guest.since, by_link=by_link)
    guest.enqueue(SharingMessageKind.WELCOME, _welcome(entrance, guest))
    desktop.join(guest)
    return guest


async def _add_participant(entrance: Entrance, participant: Participant, *, by_link: bool) -> None:
    """Name a guest in the manifest, even if the recorder crashes. Raises GuestRefusedError."""
    try:
        if by_link:  # first, and without yielding, so that no manifest presents a browser's key as a node's
            entrance.mark_link_guest(NodeId(participant.key))
        entrance.desktop.participants.append(participant)
        if entrance.keep_participants:
            await trio.to_thread.run_sync(entrance.keep_participants, tuple(entrance.desktop.participants))
    except OSError as error:
        raise GuestRefusedError(
            f"the owner's disk cannot be written to ({error.strerror}): contact the owner"
        ) from error


def _welcome(entrance: Entrance, guest: Guest) -> dict[str, object]:
    desktop = entrance.desktop
    of = desktop.opening
    features = {"delivery": guest.deliveries, "chat": True, "resize": desktop.resize, "folders": entrance.files}
    return {
        "watches": guest.watches,
        "network": of.network.hex(),
        "began": of.started,
        "received": desktop.received.get(guest.node, {"since": 0, "count": 0}),
        "owner": of.identity.hex(),
        "session": of.session.hex(),
        "guest": guest.node.hex(),
        "features": [name for name, is_offered in features.items() if is_offered],
    }


def _check_entry(desktop: SharedDesktop, secret: bytes, node: NodeId) -> None:
    """Check that a guest can still be admitted: the owner may have ended the visit while it was pending."""
    desktop.redeem(secret, node)
    if sum(guest.node != node for guest in desktop.guests) >= GUESTS_MAX:
        raise GuestRefusedError(f"the limit of {GUESTS_MAX} guests has been reached: try again later")


def _guest_factory(entrance: Entrance, hello: bytes) -> Callable[..., Guest]:
    if len(hello) == SECRET_BYTES:
        return Guest
    if entrance.admit_rdp is None:
        raise GuestRefusedError("this desktop is available only in a browser: run the command again without --rdp")
    return entrance.admit_rdp


async def _consent(
    desktop: SharedDesktop, node: NodeId, stream: trio.abc.Stream, reader: SharingMessageReader
) -> bytes:
    """Obtain the node's signature on the recording notice."""
    of = desktop.opening
    if of.policy != (policy_digest(desktop.policy, of.network) if desktop.signed else bytes(32)):
        desktop.breach("the policy at work is not the one that the session was opened under")
        raise GuestRefusedError(
            "this desktop's policy differs from the one that the session started with, so the session is ending"
        )
    return await ask_consent(node, stream, reader, of, desktop.signed)


async def _host(desktop: SharedDesktop, guest: Guest, reader: SharingMessageReader) -> None:
    try:
        async with bare_nursery() as nursery:

            async def serve() -> None:
                await guest.serve()
                nursery.cancel_scope.deadline = trio.current_time() + GOODBYE_S

            nursery.start_soon(serve)
            async for message in reader:
                await handle_message(desktop, guest, message)
            nursery.cancel_scope.cancel()
    finally:
        if guest in desktop.guests:
            desktop.leave(guest)
            with trio.CancelScope(shield=True):
                await desktop.release()
