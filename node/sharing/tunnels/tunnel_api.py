"""The tunnel between a guest and a shared desktop, through both daemons, and the signatures that guests provide.

    connect ── socket ──→ `visit` ══ swarm stream ══→ host's daemon ── guest ID (32 B), then data ──→ share
                                   session ID (32 B) first             HOME/journals/SESSION/guests

Both ends are separate processes, so the daemon neither handles video nor decides which guests are admitted.
"""

import json
import os
import socket
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId, SessionId
from consensus.records import pack, unpack
from consensus.signing import KeyPair
from node.control.client import short_socket_path
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.net.addresses import AddressBook
from node.net.swarm import PeerRejectedError, PeerStream, PeerUnreachableError, Swarm
from node.sessions.recording.journal_lock import is_recording
from node.sharing import calls
from node.sharing.calls import AgreeArguments, ConsentArguments, NodeSignature, SeenArguments, VisitArguments
from node.sharing.managing.desktop_api import DesktopApi
from node.sharing.protocol import AGAIN, GUESTS, GUESTS_MAX, SharingMessage, SharingMessageKind
from node.sharing.reconnecting.agreements import DOMAIN, GuestAgreement
from node.sharing.tunnels.rendezvous import Rendezvous
from pipeline.proofs.delivery import ReceiptClaim, SeenFrames
from pipeline.proofs.manifest import consent

PROTOCOLS: Final = {GUESTS: "/lucid/desk/1", AGAIN: "/lucid/again/1"}
"""The stream protocols, by the name of the session socket that they lead to."""
ANY: Final = bytes(32)
"""A wildcard session ID that selects the newest shared session."""
STREAMS_A_PEER: Final = 4
READ_BYTES: Final = 1 << 16
HELLO_S: Final = 30.0
OVER: Final = {
    GUESTS: "this session has ended: ask the desktop's owner for a new invitation",
    AGAIN: "the desktop is not being shared at the moment: reconnect when its owner shares it",
}


class TunnelApi:
    """The daemon's relay for desktop sharing: outgoing for `connect`, and incoming for this node's guests."""

    def __init__(self, home: Home, keys: KeyPair, swarm: Swarm, book: AddressBook, rendezvous: Rendezvous) -> None:
        self._home = home
        self._keys = keys
        self._swarm = swarm
        self._book = book
        self._rendezvous = rendezvous
        self._room = trio.CapacityLimiter(4 * GUESTS_MAX)
        for door, protocol in PROTOCOLS.items():
            swarm.serve_streams(protocol, partial(self._serve_guest, door), STREAMS_A_PEER)

    def register(self, control: ControlServer) -> None:
        """Register the handlers used by `connect`, and those for locally shared desktops."""
        DesktopApi(self._home).register(control)
        control.register(calls.VISIT, self.visit)
        control.register(calls.CONSENT, self.consent)
        control.register(calls.SEEN, self.sign_receipt)
        control.register(calls.AGREE, self.agree)

    async def visit(self, request: Request[VisitArguments]) -> NoFields:
        """Relay data between the caller's socket and a remote desktop until either side closes."""
        node, session = (_id(request, name) for name in ("node", "session"))
        if node == self._keys.public:
            raise CheckFailedError(
                "this is your own desktop: use the invitation on another device, or give it to your guest"
            )
        protocol = PROTOCOLS[AGAIN if request.args.get("again") else GUESTS]
        addresses = request.args.get("addresses", [])
        ours = trio.SocketStream(trio.socket.from_stdlib_socket(socket.socket(fileno=request.take_fd())))
        async with ours:
            self._book.add_reported(NodeId(node), [bytes.fromhex(address) for address in addresses])
            try:
                stream = await self._reach(NodeId(node), SessionId(session), protocol)
            except (PeerUnreachableError, PeerRejectedError) as error:
                raise UnavailableError(f"the desktop's node {node.hex()[:12]} is unreachable: {error}") from error
            with suppress(PeerUnreachableError):
                await stream.write(session)
            await _relay(ours, stream)
        return {}

    async def _reach(self, node: NodeId, session: SessionId, protocol: str) -> PeerStream:
        """Open a stream to the host, looking up its address in the DHT if the known ones fail."""
        try:
            return await self._swarm.open_stream(node, protocol)
        except PeerUnreachableError:
            if session == ANY or not await self._rendezvous.find(node, session):
                raise
        try:
            return await self._swarm.open_stream(node, protocol)
        except PeerUnreachableError:  # a dial to the old address had started meanwhile
            return await self._swarm.open_stream(node, protocol)

    async def consent(self, request: Request[ConsentArguments]) -> NodeSignature:
        """Sign this node's consent to being recorded, when its owner connects to a desktop."""
        session, network, policy = (_id(request, name) for name in ("session", "network", "policy"))
        started = request.args["started"]
        if started < 0:
            raise UsageError("the argument started must be a time in milliseconds")
        signable = consent(SessionId(session), policy, Millis(started))
        return {"signature": self._keys.sign("consent", Network(network), signable).hex()}

    async def sign_receipt(self, request: Request[SeenArguments]) -> NodeSignature:
        """Sign a receipt for the frames of a remote desktop that this node's viewer displayed."""
        session, network, digest = (_id(request, name) for name in ("session", "network", "digest"))
        first = request.args["first"]
        last = request.args["last"]
        frames = request.args["frames"]
        if not 0 <= first <= last:
            raise UsageError("the arguments first and last must satisfy 0 <= first <= last")
        signable = pack(SeenFrames(SessionId(session), first, last, frames, Digest(digest)))
        claim = ReceiptClaim.RECEIVED if request.args.get("received") else ReceiptClaim.SHOWN
        return {"signature": self._keys.sign(claim.domain, Network(network), signable).hex()}

    async def agree(self, request: Request[AgreeArguments]) -> NodeSignature:
        """Sign a reconnect grant in which this node is the host or the guest."""
        try:
            agreement = unpack(GuestAgreement, bytes.fromhex(request.args["agreement"]))
        except (ValueError, MalformedError) as error:
            raise UsageError(f"not a valid grant: {error}") from error
        if self._keys.public not in {agreement.host, agreement.guest}:
            raise UsageError("this node only signs grants in which it is the host or the guest")
        return {"signature": self._keys.sign(DOMAIN, agreement.network, pack(agreement)).hex()}

    async def _serve_guest(self, door: str, stream: PeerStream) -> None:
        """Connect an incoming guest to a local desktop. The `share` process decides whether to admit the guest."""
        session = bytearray()
        with trio.move_on_after(HELLO_S), suppress(PeerUnreachableError):
            while len(session) < 32 and (part := await stream.read(32 - len(session))):
                session += part
        socket_path = self._home.journals.of(SessionId(bytes(session))) / door
        if session == ANY:
            shared = [folder / door for folder in self._home.journals.directories() if is_recording(folder)]
            doors = [path for path in shared if os.path.exists(path)]
            socket_path = max(doors, key=lambda path: path.stat().st_ctime_ns, default=socket_path)
        try:
            with short_socket_path(socket_path) as path:
                async with self._room, await trio.open_unix_socket(path) as desktop:
                    await desktop.send_all(stream.peer)
                    await _relay(desktop, stream)
        except OSError:  # no process is listening on the socket
            with suppress(PeerUnreachableError):
                await stream.write(SharingMessage(SharingMessageKind.NO, json.dumps(OVER[door]).encode()).pack())
        await stream.aclose()


async def _relay(ours: trio.SocketStream, theirs: PeerStream) -> None:
    """Relay data in both directions until either side closes."""
    async with trio.open_nursery() as nursery:

        async def out() -> None:
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError, PeerUnreachableError):
                while data := await ours.receive_some(READ_BYTES):
                    await theirs.write(bytes(data))
            nursery.cancel_scope.cancel()

        nursery.start_soon(out)
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError, PeerUnreachableError):
            while data := await theirs.read(READ_BYTES):
                await ours.send_all(data)
        nursery.cancel_scope.cancel()
    with trio.move_on_after(1) as ending:
        ending.shield = True
        await theirs.aclose()


def _id(request: Request[Any], name: str) -> bytes:
    try:
        if len(decoded := bytes.fromhex(request.text(name))) == 32:
            return decoded
    except ValueError:
        pass
    raise UsageError(f"the argument {name} must be 64 hex digits")
