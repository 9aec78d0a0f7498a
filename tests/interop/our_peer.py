"""A Lucid peer in the test's process, for other implementations to dial."""

from random import Random
from typing import Final

import trio

from consensus.ids import Millis, Network, NodeId
from consensus.reasons import Acceptance
from consensus.signing import KeyPair, verify_as_is
from node.libp2p.swarm import Libp2pSwarm
from node.net.clock import SteadyClock
from node.net.host import Host
from node.net.loopback import Loopback
from node.overlay.kademlia.values import NamedValue, write
from node.overlay.machine import Rejected
from node.overlay.peer import Peer, PeerDependencies, PeerLimits
from node.overlay.pubsub.topics import Delivered, Subscribe
from node.testbed.doubles.memory_store import MemoryStore
from tests.node.net.swarms import keys_of

NETWORK: Final = Network(bytes(range(32)))
ROOM: Final = "room"
HOUR: Final = 3_600_000


class OurPeer:
    """A peer configured as in the daemon, but running standalone."""

    def __init__(
        self,
        number: int,
        book: dict[NodeId, tuple[bytes, ...]],
        limits: PeerLimits | None = None,
        clock: SteadyClock | None = None,
    ) -> None:
        self.keys = keys_of(number)
        self.id = NodeId(self.keys.public)
        around = PeerDependencies(
            NETWORK,
            verify_as_is,
            tuple(book),
            locate=lambda node: book.get(node, ()),
            rules={ROOM: lambda _topic, _author, _data: Acceptance.ACCEPT},
        )
        self.peer = Peer(self.keys, Random(number), around, limits or PeerLimits(), {})
        swarm = Libp2pSwarm(self.keys, Loopback(), around.locate, Random(number))
        self.clock = clock or SteadyClock()
        self.host = Host(self.peer, swarm, MemoryStore(), self.clock)
        self.delivered: list[Delivered] = []
        self.rejected: list[Rejected] = []
        self.host.on_fact(Delivered, self.delivered.append)
        self.host.on_fact(Rejected, self.rejected.append)
        self.addresses: tuple[bytes, ...] = ()

    async def start(self, nursery: trio.Nursery) -> None:
        self.addresses = await nursery.start(self.host.run)
        await self.host.request(Subscribe(ROOM))

    def value(self, keys: KeyPair, body: bytes, sequence: int = 1) -> bytes:
        return write(
            keys,
            NETWORK,
            NamedValue(NodeId(keys.public), b"name", sequence, Millis(self.clock.now() + HOUR), body),
        )
