"""What stock go-libp2p and rust-libp2p do to a node, and gossip streams that are replaced at any moment."""

from random import Random

import pytest
import trio

from consensus.encoding import MalformedError
from consensus.ids import NO_NETWORK, Millis, NodeId
from consensus.signing import verify_as_is
from node.libp2p.channels import CONTROL_BYTES_MAX
from node.libp2p.framing import prefix_length
from node.libp2p.multistream import proposal
from node.libp2p.secure import NOISE
from node.libp2p.swarm import Libp2pSwarm
from node.net.clock import SteadyClock
from node.net.host import Host
from node.net.limits import SwarmLimits
from node.net.loopback import Loopback
from node.overlay.kademlia.wire import KadMessage, KadPeer, KadRecord, KadType, decode_kad, encode_kad
from node.overlay.machine import Channel, Drop, PeerUp, Received, Send, TimerFired
from node.overlay.peer import DIRECTORY, KEEPALIVE, UPKEEP, Peer, PeerDependencies, PeerLimits
from node.overlay.pubsub.topics import Subscribe
from node.overlay.wire import format_peer_id, parse_peer_id, peer_id
from node.testbed.doubles.memory_store import MemoryStore
from tests.node.libp2p.attacker import Attacker
from tests.node.libp2p.yamux_frames import FIN, RST, WINDOW, frame
from tests.node.net.swarms import keys_of, until

pytestmark = pytest.mark.component
TOPICS = [f"topic {number}" for number in range(8)]
NOW = Millis(1_800_000_000_000)


def new_peer(number, limits=None, **more):
    around = PeerDependencies(NO_NETWORK, verify_as_is, rules=dict.fromkeys(TOPICS), expects_strangers=True, **more)
    return Peer(keys_of(number), Random(number), around, limits or PeerLimits(), {})


def id_of(number):
    return NodeId(keys_of(number).public)


async def start(nursery, number, addresses):
    """Run a peer on a real swarm, and return its host and swarm."""
    limits = SwarmLimits(look_ms=20)
    swarm = Libp2pSwarm(keys_of(number), Loopback(), lambda node: addresses.get(node, ()), Random(number), limits)
    host = Host(new_peer(number), swarm, MemoryStore(), SteadyClock())
    addresses[swarm.me] = await nursery.start(host.run)
    return host, swarm


@pytest.fixture
async def stranger(nursery):
    addresses = {}
    _, swarm = await start(nursery, 1, addresses)
    port = int.from_bytes(addresses[swarm.me][0][-2:])
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        yield await Attacker.reaching(stream, swarm.me, keys_of(2))


@pytest.mark.parametrize("seed", range(10))
async def test_subscriptions_survive_simultaneous_dials_and_resets(seed, nursery):
    dice, addresses = Random(seed), {}
    nodes = [await start(nursery, number, addresses) for number in (1, 2)]
    pairs = [(host, swarm, other) for (host, swarm), (_, other) in zip(nodes, reversed(nodes), strict=True)]
    for _, swarm, other in pairs:
        swarm.post(Send(other.me, Channel.GOSSIP, KEEPALIVE))
    await until(lambda: all(other.me in swarm._links for _, swarm, other in pairs), "a connection")
    for topic in TOPICS:
        for host, swarm, other in pairs:
            host.submit(Subscribe(topic))
            for _ in range(dice.choice((0, 0, 1, 5))):
                await trio.lowlevel.checkpoint()
            streams = swarm._links[other.me].connection.mux.streams if other.me in swarm._links else ()
            for stream in streams:
                if stream.protocol == Channel.GOSSIP and dice.random() < 0.5:
                    stream.reset()

    def knows_all(host, other):
        member = host.machine.gossip._meshes.peers.get(other.me)
        return member is not None and member.topics.keys() == {*TOPICS, DIRECTORY}

    await until(lambda: all(knows_all(host, other) for host, _, other in pairs), "all subscriptions")


async def test_router_that_starts_after_the_connection_gets_the_subscriptions(stranger):
    await stranger.receives(DIRECTORY.encode())
    await stranger.open(1, Channel.GOSSIP)
    await stranger.receives(DIRECTORY.encode(), 2)


async def test_requests_go_on_after_many_that_have_no_response(stranger):
    providing = KadMessage(KadType.ADD_PROVIDER, b"key", providers=(KadPeer(peer_id(id_of(2))),))
    finding = encode_kad(KadMessage(KadType.FIND_NODE, b"the next key"))
    await stranger.open(1, Channel.DHT, prefix_length(encode_kad(providing)) * 50 + prefix_length(finding))
    await stranger.receives(finding)


@pytest.mark.parametrize(
    ("protocol", "request_"),
    [
        (Channel.DHT, encode_kad(KadMessage(KadType.PUT_VALUE, b"key", KadRecord(b"key", b"unsigned")))),
        *((f"{channel}/ask", b"\xff\xff") for channel in Channel if channel not in {Channel.GOSSIP, Channel.DHT}),
    ],
)
async def test_refused_request_resets_its_stream(stranger, protocol, request_):
    await stranger.open(1, protocol, prefix_length(request_))
    await stranger.receives(frame(WINDOW, RST, 1, 0))


async def test_reset_with_an_error_code_ends_only_its_stream(stranger):
    await stranger.open(1, Channel.DHT)
    await stranger.send(frame(WINDOW, RST, 1, 0xFFFF_FFFF))
    await stranger.open(3, "/ipfs/ping/1.0.0", b"still there")
    await stranger.receives(b"still there")


@pytest.mark.parametrize("extra", [0, 1])
async def test_gossip_stream_that_the_peer_ends_is_replaced_only_after_a_long_frame(extra, nursery):
    """rust-libp2p stops reading after a frame above its limit, whereas js-libp2p ends its side and reads on."""
    addresses = {}
    _, swarm = await start(nursery, 1, addresses)
    async with await trio.open_tcp_stream("127.0.0.1", int.from_bytes(addresses[swarm.me][0][-2:])) as stream:
        peer = await Attacker.reaching(stream, swarm.me, keys_of(2))
        await peer.receives(DIRECTORY.encode())
        (gossip,) = (one for one in swarm._links[id_of(2)].connection.mux.streams if one.protocol == Channel.GOSSIP)
        swarm.post(Send(id_of(2), Channel.GOSSIP, bytes(CONTROL_BYTES_MAX + extra)))
        await peer.send(frame(WINDOW, FIN, gossip.number, 0))
        await until(lambda: gossip.ended, "the end of the stream")
        assert gossip.writable == (not extra)
        if extra:
            await peer.receives(DIRECTORY.encode(), 2)


async def test_failed_handshake_is_reported_with_its_reason(nursery):
    addresses, reasons = {}, []
    _, swarm = await start(nursery, 1, addresses)
    swarm.history.on_refusal = reasons.append
    async with await trio.open_tcp_stream("127.0.0.1", int.from_bytes(addresses[swarm.me][0][-2:])) as stream:
        await stream.send_all(proposal(NOISE) + b"\x00\x03bad")
        await until(lambda: reasons, "a reason")
    assert reasons[0].startswith("invalid handshake: ")


@pytest.mark.parametrize("text", [format_peer_id(id_of(1))[:-1], format_peer_id(id_of(1)) + "1", "12D3KooW0"])
def test_damaged_peer_id_is_refused(text):
    assert parse_peer_id(format_peer_id(id_of(1))) == id_of(1)
    with pytest.raises(MalformedError):
        parse_peer_id(text)


def test_strangers_neither_replace_members_nor_count_as_a_connection():
    member, strangers = id_of(2), [id_of(number) for number in range(10, 20)]
    peer = new_peer(1, PeerLimits(high=10), seeds=(member,))
    peer.start(NOW)
    for one in strangers:
        peer.handle(NOW, PeerUp(one, dialled=False))
    assert (peer.connected_members, peer.replicate._watch.up) == ((), {}), "it would blame holders for its own outage"
    assert Send(member, Channel.GOSSIP, KEEPALIVE) in peer.handle(NOW, TimerFired(UPKEEP))
    for newcomer in (member, id_of(20)):
        dropped = [action.peer for action in peer.handle(NOW, PeerUp(newcomer, dialled=True)) if type(action) is Drop]
        assert dropped == strangers[:1]
    assert (peer.connected_members, [*peer.replicate._watch.up]) == ((member,), [member])


def test_contacts_without_an_address_are_not_handed_out():
    located = {id_of(number): (b"address",) for number in (1, 2)}
    peer = new_peer(1, locate=lambda node: located.get(node, ()))
    peer.start(NOW)
    for number in range(2, 40):
        peer.dht.table.on_response(NOW, id_of(number), None)
    asked = Received(id_of(50), Channel.DHT, encode_kad(KadMessage(KadType.FIND_NODE, b"key")), -1)
    answer = next(action for action in peer.handle(NOW, asked) if type(action) is Send and action.exchange == -1)
    assert decode_kad(answer.frame).closer == (KadPeer(peer_id(id_of(2)), (b"address",)),)
