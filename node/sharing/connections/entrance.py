"""Serves a guest's stream to a shared desktop, from its first message to its end.

Before anything passes, the guest signs a recording notice, the owner admits the guest, and the manifest names the
guest. The guest list keeps that state, so a guest who reconnects repeats none of it.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import KW_ONLY, dataclass, field
from typing import Final

import trio

from consensus.ids import NodeId
from consensus.signing import KeyPair, verify
from node.runtime.nursery import bare_nursery
from node.sharing.circuits.addresses import TemporaryAddresses
from node.sharing.circuits.bundle import Circuit
from node.sharing.circuits.messages import FEATURE
from node.sharing.circuits.owner_bundle import OwnerBundle
from node.sharing.connections.deliveries import Deliveries
from node.sharing.connections.guest_list import ListedGuest
from node.sharing.connections.guest_messages import handle_message
from node.sharing.connections.guest_rights import GuestChannel
from node.sharing.connections.guests import Guest, GuestRefusedError
from node.sharing.files.file_transfer import TransferStream
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.host.desktop import SharedDesktop
from node.sharing.links.link import SECRET_BYTES
from node.sharing.protocol import (
    BY_RDP,
    DIALOG_S,
    GUEST_BYTES_MAX,
    GUESTS_MAX,
    BadMessageError,
    SharingMessage,
    SharingMessageKind,
    SharingMessageReader,
)
from pipeline.proofs.manifest import Opening, Participant, consent
from pipeline.proofs.policy import policy_digest
from pipeline.proofs.wording import OTHER_POLICY

HELLO_S: Final = 60.0
GOODBYE_S: Final = 5.0
"""Time allowed for a guest who is being disconnected to send a last view receipt."""
NOT_AGREED: Final = "the recording notice was not answered within ten minutes: connect again"
NOT_ADMITTED: Final = "the owner has not answered within ten minutes: connect again"
PARTICIPANTS_MAX: Final = 64
"""The maximum number of participants in a manifest."""


class OpenStreams:
    """The streams that can still add to the audit trail."""

    def __init__(self) -> None:
        self._scopes = set[trio.CancelScope]()
        self._closed = trio.Event()

    @contextmanager
    def track(self) -> Iterator[None]:
        """Count a stream during the block, which `drain` may cancel."""
        with trio.CancelScope() as scope:
            self._scopes.add(scope)
            try:
                yield
            finally:
                self._scopes.remove(scope)
                self._closed.set()

    async def drain(self) -> None:
        """Return when every stream has closed, which each gets GOODBYE_S to do by itself."""
        deadline = trio.current_time() + GOODBYE_S
        while self._scopes:
            for scope in self._scopes:
                scope.deadline = deadline
            self._closed = trio.Event()
            await self._closed.wait()


@dataclass(frozen=True, slots=True)
class Entrance:
    """A shared desktop, with what is needed to admit its guests."""

    desktop: SharedDesktop
    _: KW_ONLY
    files: SharedFiles | None = None
    transfers_on_desktop: str = ""
    """The path that the viewer shows for those files, if any."""
    identity: KeyPair | None = None
    """The owner's key, which signs what guests are sent."""
    admit_rdp: Callable[..., Guest] | None = None
    """Creates the Guest for an RDP client. Raises GuestRefusedError."""
    keep_participants: Callable[[Sequence[Participant]], None] | None = None
    """Persists the participants before a new guest sees anything. Blocks, and raises OSError."""
    mark_link_guest: Callable[[NodeId], None] = lambda _node: None
    """Records for the manifest that a browser made a guest's key. Blocks, and raises OSError."""
    on_refused: Callable[[], None] = lambda: None
    has_application: bool = False
    """Whether the desktop has only one application, which ends when its guests have left."""
    addresses: TemporaryAddresses | None = None
    """Set if guests may use several circuits."""
    bundles: dict[bytes, OwnerBundle] = field(default_factory=dict)
    """The guests' connections, by the secret with which a circuit joins one."""
    streams: OpenStreams = field(default_factory=OpenStreams)


async def serve_guest(entrance: Entrance, node: NodeId, stream: trio.abc.Stream) -> None:
    """Serve one stream from an authenticated node until it ends."""
    async with stream:
        # These errors mean that the guest disconnected or violated the protocol.
        with suppress(BadMessageError, ValueError, RecursionError, trio.BrokenResourceError):
            try:
                await _serve_stream(entrance, node, stream)
            except GuestRefusedError as error:
                entrance.on_refused()
                await _send(stream, SharingMessageKind.NO, str(error))


async def _serve_stream(entrance: Entrance, node: NodeId, stream: trio.abc.Stream) -> None:
    reader, files = SharingMessageReader(stream.receive_some, GUEST_BYTES_MAX), entrance.files
    try:
        with trio.fail_after(HELLO_S):
            first = await reader.next()
    except trio.TooSlowError:
        raise GuestRefusedError("the desktop timed out waiting for your answer: connect again") from None
    transfers = {SharingMessageKind.OFFER: files.receive, SharingMessageKind.FETCH: files.send} if files else {}
    if (transfer := transfers.get(first.kind)) and (listed := entrance.desktop.guest_list.get(node)):
        if listed.refusal:  # here, so that someone who is not in cannot fill the audit trail
            raise GuestRefusedError(listed.refusal)
        with entrance.streams.track():
            await transfer(node, TransferStream(stream, reader), first)
    elif first.kind is not SharingMessageKind.HELLO:
        raise BadMessageError("the guest's connection did not start with a hello message")
    else:
        await _serve_connection(entrance, node, Circuit(stream, reader), first.content)


async def _serve_connection(entrance: Entrance, node: NodeId, first: Circuit, hello: bytes) -> None:
    desktop = entrance.desktop
    guest: Guest | None = None

    def is_admitted() -> bool:
        return guest in desktop.guests and not desktop.refusal(node, GuestChannel.VIDEO)

    async with bare_nursery() as nursery:
        bundle = OwnerBundle(first, nursery, node, entrance.addresses, is_admitted)
        entrance.bundles[bundle.secret] = bundle
        try:
            if guest := await _enter(entrance, bundle, first, hello):
                with entrance.streams.track():
                    await _host(entrance, guest, bundle)
        finally:
            del entrance.bundles[bundle.secret]
            bundle.close()
        nursery.cancel_scope.cancel()


async def _send(stream: trio.abc.Stream, kind: SharingMessageKind, fields: object) -> None:
    await stream.send_all(SharingMessage(kind, json.dumps(fields).encode()).pack())


async def _enter(entrance: Entrance, bundle: OwnerBundle, first: Circuit, hello: bytes) -> Guest | None:
    """Welcome a guest. Return None for an RDP client that must retry after a pause. Raises GuestRefusedError."""
    desktop, node, stream, reader = entrance.desktop, bundle.guest, first.stream, first.reader
    secret = hello.removesuffix(BY_RDP) if len(hello) > SECRET_BYTES else hello
    listed = desktop.redeem(secret, node)
    guest = _guest_factory(entrance, hello)(node, desktop.now(), bundle.send_all, watches=listed.watches)
    guest.link, guest.circuits = listed.link, bundle.circuits
    if desktop.grants.is_paused and not guest.gets_frames:
        await _send(stream, SharingMessageKind.RIGHTS, desktop.rights_of(guest))
        return None
    check_room(desktop.participants, listed)
    desktop.guest_list.agree(listed, listed.signature or await _consent(desktop, listed, guest, stream, reader))
    _check_entry(desktop, listed)
    if listed.is_approved:
        await _let_in(entrance, listed)
    if entrance.identity and guest.gets_frames:
        by_link = guest.link is not None and guest.link.in_browser
        guest.deliveries = Deliveries(desktop.opening, entrance.identity, node, guest.since, by_link=by_link)
    guest.enqueue(SharingMessageKind.WELCOME, _welcome(entrance, guest) | ({} if listed.is_in else {"waiting": True}))
    desktop.connect(guest, listed)
    return guest


async def _let_in(entrance: Entrance, listed: ListedGuest) -> None:
    """Name an approved guest in the manifest, and only then open the ways in. Raises GuestRefusedError."""
    desktop = entrance.desktop
    while not listed.is_in and listed.is_approved:
        role = listed.role
        await name_in_manifest(desktop.participants, listed, entrance.mark_link_guest, entrance.keep_participants)
        _check_entry(desktop, listed)
        if listed.role is role:
            desktop.guest_list.let_in(listed, desktop.now())


def _welcome(entrance: Entrance, guest: Guest) -> dict[str, object]:
    desktop = entrance.desktop
    of = desktop.opening
    features = {"delivery": guest.deliveries, "chat": True, "resize": desktop.resize, "folders": entrance.files}
    features |= {FEATURE: entrance.addresses is not None, "application": entrance.has_application}
    return {
        "watches": guest.watches,
        "network": of.network.hex(),
        "began": of.started,
        "received": desktop.received.get(guest.node, {"since": 0, "count": 0}),
        "owner": of.identity.hex(),
        "session": of.session.hex(),
        "guest": guest.node.hex(),
        **({"transfers": entrance.transfers_on_desktop} if entrance.transfers_on_desktop else {}),
        "features": [*(name for name, is_offered in features.items() if is_offered), "point", "resume", "sequence"],
    }


def _check_entry(desktop: SharedDesktop, listed: ListedGuest) -> None:
    """Check that a guest can still come in: much can change while a dialog is open or the disk is written."""
    if why := listed.ending or desktop.grants.policy_refusal(listed.node):
        raise GuestRefusedError(why)
    if sum(guest.node != listed.node for guest in desktop.connections) >= GUESTS_MAX:
        raise GuestRefusedError(f"the limit of {GUESTS_MAX} guests has been reached: try again later")


def _guest_factory(entrance: Entrance, hello: bytes) -> Callable[..., Guest]:
    if len(hello) == SECRET_BYTES:
        return Guest
    if entrance.admit_rdp is None:
        raise GuestRefusedError("this desktop is available only in a browser: run the command again without --rdp")
    return entrance.admit_rdp


async def _consent(
    desktop: SharedDesktop, listed: ListedGuest, guest: Guest, stream: trio.abc.Stream, reader: SharingMessageReader
) -> bytes:
    """Obtain the guest's signature on the recording notice. Raises GuestRefusedError."""
    of = desktop.opening
    if of.policy != (policy_digest(desktop.policy, of.network) if desktop.signed else bytes(32)):
        desktop.breach(OTHER_POLICY, "")
        raise GuestRefusedError(
            "this desktop's policy differs from the one that the session started with, so the session is ending"
        )
    with trio.move_on_after(DIALOG_S):
        async with bare_nursery() as nursery:
            nursery.start_soon(_refuse_when_ended, desktop, listed)
            signature = await ask_consent(listed.node, stream, reader, of, desktop.signed, desktop.archives)
            nursery.cancel_scope.cancel()
        return signature
    if not listed.signature:  # otherwise this connection is one that the guest has given up
        desktop.guest_list.time_out(listed)
    await _send(stream, SharingMessageKind.RIGHTS, desktop.rights_of(guest) | {"expired": True})
    raise GuestRefusedError(NOT_AGREED)


async def _refuse_when_ended(desktop: SharedDesktop, listed: ListedGuest) -> None:
    while not listed.ending:
        await desktop.changed.wait()
    raise GuestRefusedError(listed.ending)


async def _await_admission(entrance: Entrance, guest: Guest) -> None:
    """Move a waiting guest's connection in when the owner admits the guest, or close it after DIALOG_S."""
    desktop = entrance.desktop
    listed = desktop.guest_list.get(guest.node)
    assert listed is not None
    with trio.move_on_after(DIALOG_S):
        while guest in desktop.lobby and not listed.is_approved:
            await desktop.changed.wait()
    try:
        if guest in desktop.lobby:
            await _let_in(entrance, listed)
    except GuestRefusedError as error:
        await desktop.disconnect([guest], str(error))
    if guest not in desktop.lobby:
        return
    if listed.is_in:
        desktop.join(guest)
    else:
        desktop.guest_list.time_out(listed)
        guest.enqueue(SharingMessageKind.RIGHTS, desktop.rights_of(guest) | {"expired": True})
        await desktop.disconnect([guest], NOT_ADMITTED)


async def _host(entrance: Entrance, guest: Guest, bundle: OwnerBundle) -> None:
    desktop = entrance.desktop
    try:
        async with bare_nursery() as nursery:

            async def serve() -> None:
                await guest.serve()
                nursery.cancel_scope.deadline = trio.current_time() + GOODBYE_S

            nursery.start_soon(serve)
            nursery.start_soon(_await_admission, entrance, guest)
            nursery.start_soon(desktop.input.serve, guest)
            async for message in bundle:
                await handle_message(desktop, guest, message)
            with trio.move_on_after(GOODBYE_S):
                await desktop.input.deliver(guest)
            nursery.cancel_scope.cancel()
    finally:
        if guest in desktop.connections:
            desktop.leave(guest)
            with trio.CancelScope(shield=True):
                await desktop.release()


def recording_notice(of: Opening, policy: bytes, archives: Sequence[str] = ()) -> dict[str, object]:
    """Return the content of a TERMS message."""
    return {
        "session": of.session.hex(),
        "network": of.network.hex(),
        "policy": of.policy.hex(),
        "started": of.started,
        "signed": policy.hex(),
        **({"archives": [*archives]} if archives else {}),
    }


async def ask_consent(
    node: NodeId,
    stream: trio.abc.Stream,
    reader: SharingMessageReader,
    of: Opening,
    policy: bytes,
    archives: Sequence[str] = (),
) -> bytes:
    """Send the recording notice and the signed policy, and return the guest's signature.

    Raises GuestRefusedError or BadMessageError.
    """
    fields = recording_notice(of, policy, archives)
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
