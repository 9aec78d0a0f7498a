"""A guest finds a session whose host has changed address. Uses real hosts, DHT and swarms under virtual time."""

import socket
from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from consensus.ids import NO_NETWORK, NodeId, SessionId
from consensus.records import pack
from node.control.client import short_socket_path
from node.control.server import Request
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.net.addresses import AddressBook
from node.net.clock import SteadyClock
from node.net.host import Host
from node.overlay.kademlia.queries import Bootstrap, Declined, Effort, ValueFound
from node.overlay.kademlia.rendezvous import MeetingPlace, addresses_in
from node.sharing.protocol import GUESTS
from node.sharing.tunnels.rendezvous import Rendezvous
from node.sharing.tunnels.tunnel_api import TunnelApi
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.doubles.memory_swarm import MemoryNetwork
from tests.node.overlay.peer_world import IDS, KEYS, peer

SESSION = SessionId(b"s" * 32)
START = 1_800_000_000_000


def request(**args: object) -> Request:
    async def nothing(_update: Mapping[str, Any]) -> None:
        pass

    return Request(args, None, nothing)


class Node:
    """The components of a node that take part in a visit."""

    def __init__(
        self, index: int, meeting: MemoryNetwork, folder: Path, knows: Mapping[NodeId, tuple[bytes, ...]]
    ) -> None:
        self.me, keys = NodeId(IDS[index]), KEYS[index]
        self.book = AddressBook(self.me, knows)
        self.swarm = meeting.swarm(self.me, self.book.locate, Random(index))

        def passed() -> int:
            return int(trio.current_time() * 1000)

        clock = SteadyClock(passed, lambda: START + passed())
        self.host = Host(peer(index, 1, {}), self.swarm, MemoryStore(), clock)
        self.rendezvous = Rendezvous(self.host, keys, NO_NETWORK, self.book)
        self.home = Home(folder / str(index))
        self.visiting = TunnelApi(self.home, keys, self.swarm, self.book, self.rendezvous)

    async def begin(self, nursery: trio.Nursery) -> bytes:
        (address,) = await nursery.start(self.host.run)
        self.book.set_own([address])
        return address


async def greet(home: Home, nursery: trio.Nursery) -> None:
    """Start a fake desktop that replies to each guest with the guest's node ID."""
    socket_path = home.journals.of(SESSION) / GUESTS
    socket_path.parent.mkdir(parents=True)
    listener = trio.socket.socket(trio.socket.AF_UNIX)
    with short_socket_path(socket_path) as path:
        await listener.bind(path)
    listener.listen()

    async def serve(stream: trio.SocketStream) -> None:
        async with stream:
            await stream.send_all(b"you are " + await stream.receive_some(32))

    nursery.start_soon(trio.serve_listeners, serve, [trio.SocketListener(listener)])


async def test_guest_reaches_host_that_moved_after_the_invitation(autojump_clock: MockClock, tmp_path: Path) -> None:
    meeting = MemoryNetwork()
    async with trio.open_nursery() as nursery:
        seed = Node(0, meeting, tmp_path, {})
        knows = {seed.me: (await seed.begin(nursery),)}
        host, guest = Node(2, meeting, tmp_path, knows), Node(3, meeting, tmp_path, knows)
        for one in (host, guest):
            await one.begin(nursery)
            await one.host.request(Bootstrap((seed.me,)))
        await greet(host.home, nursery)
        where = {"node": host.me.hex(), "session": SESSION.hex(), "addresses": [b"elsewhere".hex()]}
        asked = request(**where)
        asked.fd = socket.socket().detach()
        with pytest.raises(UnavailableError, match="is unreachable"):  # the session is not announced yet
            await guest.visiting.visit(asked)
        meets = [(await host.rendezvous.meet(request(session=SESSION.hex())))["kept"] for _ in range(2)]
        assert (meets[0] > 0, meets[1]) == (True, None)
        await trio.sleep(60)
        ours, theirs = socket.socketpair()
        asked.fd = theirs.detach()
        nursery.start_soon(guest.visiting.visit, asked)
        async with trio.SocketStream(trio.socket.from_stdlib_socket(ours)) as desk:
            assert await desk.receive_some() == b"you are " + guest.me
        nursery.cancel_scope.cancel()


async def test_invalid_meeting_record_and_session_id_are_rejected() -> None:
    of_later = ValueFound(pack(MeetingPlace((b"here",))), 1, 1, 0, Effort(0, 0, 0, 0))
    assert addresses_in(of_later) == addresses_in(Declined("busy")) == ()
    with pytest.raises(UsageError, match="64 hex digits"):
        await Rendezvous(None, KEYS[0], NO_NETWORK, AddressBook(NodeId(IDS[0]), {})).meet(request(session="ü"))  # type: ignore[arg-type]
