"""Guests on their way through this daemon: those who come to a desktop of this home, and its owner on a visit elsewhere.

    connect ── socket ──→ `visit` ══ swarm stream ══→ the host's daemon ── who it is 32 B, then all of it ──→ share
                                   session 32 B first                       HOME/journals/SESSION/guests

Both ends of a visit are programs of their own, so that neither a picture nor a guest is any business of the daemon.
"""

import json
import socket
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId, SessionId
from consensus.records import pack, unpack
from consensus.signing import KeyPair
from node.config import Home
from node.control.client import short_name
from node.control.server import Control, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.net.addresses import AddressBook
from node.net.swarm import PeerRejectedError, PeerStream, PeerUnreachableError, Swarm
from node.sessions.open_home import is_recording
from node.sharing.desktop_api import SharedDesks
from node.sharing.protocol import AGAIN, GUESTS, GUESTS_MAX, DeskMessage, Said
from node.sharing.reconnect_grants import DOMAIN, GuestAgreement
from node.sharing.rendezvous import Rendezvous
from node.sharing.view_receipts import SeenFrames
from pipeline.proofs.manifest import consent

PROTOCOLS: Final = {GUESTS: "/lucid/desk/1", AGAIN: "/lucid/again/1"}
"""By the socket of the session to which it leads."""
ANY: Final = bytes(32)
"""Instead of a session's id: the newest that is shared."""
STREAMS_A_PEER: Final = 4
READ_BYTES: Final = 1 << 16
HELLO_S: Final = 30.0
OVER: Final = {
    GUESTS: "this session is over: ask the desktop's owner for another invitation",
    AGAIN: "the desktop's owner does not share it now: come when he does",
}


class Visiting:
    """The passage both ways."""

    def __init__(self, home: Home, keys: KeyPair, swarm: Swarm, book: AddressBook, rendezvous: Rendezvous) -> None:
        self._home, self._keys, self._swarm, self._book, self._rendezvous = home, keys, swarm, book, rendezvous
        self._room = trio.CapacityLimiter(4 * GUESTS_MAX)
        for door, protocol in PROTOCOLS.items():
            swarm.serve_streams(protocol, partial(self._come, door), STREAMS_A_PEER)

    def offer(self, control: Control) -> None:
        """Add the calls of `connect` to a control, and those about the desktops of this home."""
        SharedDesks(self._home).offer(control)
        control.add("visit", self.visit)
        control.add("consent", self.consent)
        control.add("seen", self.seen)
        control.add("agree", self.agree)

    async def visit(self, request: Request) -> Mapping[str, Any]:
        """Carry what goes through an open socket to and from a desktop elsewhere, until one side ends it."""
        node, session = (_id(request, name) for name in ("node", "session"))
        if node == self._keys.public:
            raise CheckFailedError(
                "this is your own desktop: the invitation is for somebody else, or for a second device of yours"
            )
        protocol = PROTOCOLS[AGAIN if request.args.get("again") else GUESTS]
        addresses = request.args.get("addresses", [])
        if not isinstance(addresses, list) or not all(isinstance(one, str) for one in addresses):
            raise UsageError("addresses are texts")
        ours = trio.SocketStream(trio.socket.from_stdlib_socket(socket.socket(fileno=request.take_fd())))
        async with ours:
            self._book.heard(NodeId(node), [bytes.fromhex(one) for one in addresses])
            try:
                stream = await self._reach(NodeId(node), SessionId(session), protocol)
            except (PeerUnreachableError, PeerRejectedError) as error:
                raise UnavailableError(
                    f"the desktop's node {node.hex()[:12]} cannot be reached now: {error}"
                ) from error
            with suppress(PeerUnreachableError):
                await stream.write(session)
            await _carry(ours, stream)
        return {}

    async def _reach(self, node: NodeId, session: SessionId, protocol: str) -> PeerStream:
        """A stream to the host, if need be where the DHT says that the session is met."""
        try:
            return await self._swarm.open_stream(node, protocol)
        except PeerUnreachableError:
            if session == ANY or not await self._rendezvous.find(node, session):
                raise
        try:
            return await self._swarm.open_stream(node, protocol)
        except PeerUnreachableError:  # a dial to where the host was had begun meanwhile
            return await self._swarm.open_stream(node, protocol)

    async def consent(self, request: Request) -> Mapping[str, Any]:
        """A signature by this node that it knows of a recording, made when its owner goes to that desktop."""
        session, network, policy = (_id(request, name) for name in ("session", "network", "policy"))
        started = request.args.get("started")
        if not isinstance(started, int) or started < 0:
            raise UsageError("started is a time in milliseconds")
        said = consent(SessionId(session), policy, Millis(started))
        return {"signature": self._keys.sign("consent", Network(network), said)}

    async def seen(self, request: Request) -> Mapping[str, Any]:
        """A signature by this node for frames that its owner has seen."""
        session, network, digest = (_id(request, name) for name in ("session", "network", "digest"))
        first, last, frames = (request.args.get(name) for name in ("first", "last", "frames"))
        if not (isinstance(first, int) and isinstance(last, int) and isinstance(frames, int) and 0 <= first <= last):
            raise UsageError("first, last and frames are whole numbers")
        said = pack(SeenFrames(SessionId(session), first, last, frames, Digest(digest)))
        return {"signature": self._keys.sign("seen", Network(network), said)}

    async def agree(self, request: Request) -> Mapping[str, Any]:
        """A signature by this node under an agreement in which it is the host or the guest."""
        try:
            agreement = unpack(GuestAgreement, bytes.fromhex(request.text("agreement")))
        except (ValueError, MalformedError) as error:
            raise UsageError(f"this is no agreement to come again: {error}") from error
        if self._keys.public not in {agreement.host, agreement.guest}:
            raise UsageError("this node signs no agreement of others")
        return {"signature": self._keys.sign(DOMAIN, agreement.network, pack(agreement))}

    async def _come(self, door: str, stream: PeerStream) -> None:
        """One who comes to a desktop of this home; whether he may is the desktop's affair."""
        session = bytearray()
        with trio.move_on_after(HELLO_S), suppress(PeerUnreachableError):
            while len(session) < 32 and (part := await stream.read(32 - len(session))):
                session += part
        place = self._home.journals(SessionId(bytes(session))) / door
        if session == ANY:
            shared = [folder / door for folder in self._home.journal_folders() if is_recording(folder)]
            doors = [one for one in shared if one.exists()]
            place = max(doors, key=lambda one: one.stat().st_ctime_ns, default=place)
        try:
            with short_name(place) as path:
                async with self._room, await trio.open_unix_socket(path) as desk:
                    await desk.send_all(stream.peer)
                    await _carry(desk, stream)
        except OSError:  # nobody listens there
            with suppress(PeerUnreachableError):
                await stream.write(DeskMessage(Said.NO, json.dumps(OVER[door]).encode()).pack())
        await stream.aclose()


async def _carry(ours: trio.SocketStream, theirs: PeerStream) -> None:
    """Everything both ways, until one side has no more to say."""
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


def _id(request: Request, name: str) -> bytes:
    try:
        if len(found := bytes.fromhex(request.text(name))) == 32:
            return found
    except ValueError:
        pass
    raise UsageError(f"{name} has 64 hex digits")
