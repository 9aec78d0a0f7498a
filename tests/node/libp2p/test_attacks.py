"""Attacks by untrusted peers over real sockets; the node must keep serving its other peers.

The node has one honest peer (the friend) and one attacker. Each test ends with an exchange between node and friend, and
checks that no connection, handshake or file descriptor of the attacker remains.
"""

import contextlib
import os
import resource
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace
from typing import Final

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.libp2p.bulk import PIECE_BYTES, QUEUE_BYTES
from node.libp2p.channels import EXCHANGE_PROTOCOLS
from node.libp2p.connection import MUXER, NoiseStream, agree_on_yamux
from node.libp2p.dialling import Dialler
from node.libp2p.framing import prefix_length
from node.libp2p.multistream import proposal
from node.libp2p.secure import NOISE, Identity, NoiseSession
from node.libp2p.swarm import Libp2pSwarm
from node.libp2p.yamux import WINDOW_BYTES
from node.net.limits import FRAME_BYTES_MAX, SwarmLimits
from node.net.swarm import PeerStream, PeerUnreachableError
from node.overlay.machine import Channel, Failed, PeerLost, PeerUp, Received
from tests.node.libp2p.attacker import Attacker
from tests.node.libp2p.yamux_frames import ACK, DATA, FIN, GO_AWAY, PING, RST, SYN, WINDOW, frame
from tests.node.net.swarms import Node, SocketRig, keys_of, until

pytestmark = pytest.mark.component

LIMITS: Final = SwarmLimits(queue_bytes=1 << 20)
ATTACKER: Final = 66
PONG: Final = frame(PING, ACK, 0, 0)
BULK: Final = "/lucid/give/1"
BULK_A_PEER: Final = 4


class AttackTarget:
    """A node under attack, its honest peer and its port."""

    def __init__(self, node: Node, friend: Node) -> None:
        self.node, self.friend = node, friend
        self.port = int.from_bytes(node.addresses[0][-2:], "big")
        assert isinstance(node.swarm, Libp2pSwarm)
        self.swarm = node.swarm
        self.asked = 0

    async def tcp(self) -> trio.SocketStream:
        return await trio.open_tcp_stream("127.0.0.1", self.port)

    async def serves(self) -> None:
        """Assert that the node still answers a request from the friend."""
        self.asked += 1
        question = b"question %d" % self.asked
        self.friend.post(self.node, question, self.asked, Channel.DHT)
        event = await self.node.hears(question, Channel.DHT)
        self.node.post(self.friend, b"answer", event.exchange, Channel.DHT)
        await self.friend.sees(Received(self.node.id, Channel.DHT, b"answer", self.asked))
        assert not self.friend.of(PeerLost, Failed)

    def of_attacker(self, *kinds: type) -> list[object]:
        peer = NodeId(keys_of(ATTACKER).public)
        return [event for event in self.node.of(*kinds) if event.peer == peer]  # type: ignore[union-attr]


async def attacker(victim: AttackTarget) -> Attacker:
    return await Attacker.reaching(await victim.tcp(), victim.node.id, keys_of(ATTACKER))


def open_files() -> int:
    return len(os.listdir("/proc/self/fd"))


async def serve_bulk(stream: PeerStream) -> None:
    """Handle a bulk protocol that sends the requested number of bytes."""
    left = int(await stream.read(100) or b"0")
    while left > 0:
        await stream.write(bytes(min(left, PIECE_BYTES)))
        left -= PIECE_BYTES
    await stream.close_writing()


@pytest.fixture
async def victim(nursery: trio.Nursery) -> AsyncIterator[AttackTarget]:
    rig = SocketRig(nursery)
    node, friend = await rig.node(1, LIMITS, start=False), await rig.node(2)
    node.swarm.serve_streams(BULK, serve_bulk, BULK_A_PEER)
    await rig.start(node)
    await friend.connected(node)
    victim = AttackTarget(node, friend)
    await victim.serves()
    files = open_files()
    yield victim
    await victim.serves()
    await until(lambda: set(victim.swarm.traffic()) == {friend.id}, "the attacker is gone")
    assert not victim.swarm._proving
    await until(lambda: open_files() <= files, "its files are closed")
    assert len(victim.of_attacker(PeerUp)) == len(victim.of_attacker(PeerLost))
    nursery.cancel_scope.cancel()


# Peers that do not read


async def test_peer_that_never_reads_costs_bounded_queue_and_is_dropped(
    victim: AttackTarget, mock_clock: MockClock
) -> None:
    enemy = await attacker(victim)
    await until(lambda: victim.of_attacker(PeerUp))
    peer = NodeId(keys_of(ATTACKER).public)
    link = victim.swarm._links[peer]
    for _ in range(100):
        for channel in (Channel.GOSSIP, Channel.LOGS):
            victim.node.post(peer, bytes(100_000), 0, channel)
        await trio.lowlevel.checkpoint()
    held = sum(stream.queued for stream in link.connection.mux.streams)
    assert held <= 2 * (LIMITS.queue_bytes + 100_000)
    await victim.serves()
    for _ in range(12):
        mock_clock.jump(5)
        await victim.serves()
    await until(lambda: victim.of_attacker(PeerLost))
    await enemy.raw.aclose()


async def test_peer_that_never_reads_responses_is_dropped(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    answers = 0

    def answer(event: object) -> None:
        nonlocal answers
        if isinstance(event, Received) and event.exchange < 0 and event.frame == b"ask":
            answers += 1
            victim.node.post(event.peer, bytes(60_000), event.exchange, event.channel)

    victim.node.then = answer
    await enemy.open(1, "/lucid/kad/1.0.0", prefix_length(b"ask") * 5000)
    await until(lambda: answers >= 2)
    link = victim.swarm._links[NodeId(keys_of(ATTACKER).public)]
    # If the kernel takes the whole window, the wait starts only when a periodic check sees the stalled stream.
    for _ in range(12):
        mock_clock.jump(5)
        await victim.serves()
        if not victim.of_attacker(PeerLost):
            assert sum(stream.queued for stream in link.connection.mux.streams) <= 60_004
            await enemy.send(PONG)
    await until(lambda: victim.of_attacker(PeerLost))
    assert answers <= 6, "its window holds four, the kernel some, and one waits"
    await enemy.raw.aclose()


async def read_in_bulk(victim: AttackTarget, size: int) -> None:
    """Make the friend read `size` bytes from the node."""
    stream = await victim.friend.swarm.open_stream(victim.node.id, BULK)
    await stream.write(b"%d" % size)
    await stream.close_writing()
    while more := await stream.read(PIECE_BYTES):
        size -= len(more)
    assert size == 0
    await stream.aclose()


async def test_unread_bulk_streams_are_bounded_and_reset(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    for number in range(1, 2 * BULK_A_PEER + 3, 2):
        await enemy.open(number, BULK, b"%d" % (1 << 30))
    await enemy.receives(frame(WINDOW, RST, 2 * BULK_A_PEER + 1, 0))  # one above the per-peer limit
    link = victim.swarm._links[NodeId(keys_of(ATTACKER).public)]
    streams = [stream for stream in link.connection.mux.streams if stream.theirs]
    await enemy.takes(BULK_A_PEER * WINDOW_BYTES)
    assert all(stream.stalled for stream in streams)
    for turn in range(10):  # the attacker stays responsive and reads the socket, but never opens a window
        assert sum(stream.queued for stream in streams) <= BULK_A_PEER * (QUEUE_BYTES + PIECE_BYTES)
        await read_in_bulk(victim, 1_000_000)
        mock_clock.jump(5)
        await enemy.send(frame(PING, SYN, 0, turn))
        await enemy.receives(frame(PING, ACK, 0, turn))
    for number in range(1, 2 * BULK_A_PEER + 1, 2):
        await enemy.receives(frame(WINDOW, RST, number, 0))
    await until(lambda: not link.serving[BULK], "nobody works for it any more")
    assert not victim.of_attacker(PeerLost)
    await enemy.raw.aclose()


async def test_window_opened_byte_by_byte_delays_no_other_peer(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    await enemy.open(1, BULK, b"%d" % (1 << 30))
    link = victim.swarm._links[NodeId(keys_of(ATTACKER).public)]
    await enemy.takes(WINDOW_BYTES)
    for _ in range(20):
        await enemy.send(frame(WINDOW, 0, 1, 1) * 500)
        await read_in_bulk(victim, 300_000)
        assert sum(stream.queued for stream in link.connection.mux.streams) <= QUEUE_BYTES + PIECE_BYTES
    await enemy.raw.aclose()


async def test_peer_that_pings_without_reading_is_dropped(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    with pytest.raises(trio.BrokenResourceError):
        while True:
            await enemy.send(frame(PING, SYN, 0, 7) * 5000)
    await enemy.raw.aclose()


# Peers that send nothing


async def test_idle_streams_are_limited_and_time_out(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    most = victim.swarm.limits.streams
    await enemy.send(b"".join(frame(WINDOW, SYN, 2 * n + 1, 0) for n in range(most + 1)))
    await enemy.receives(frame(WINDOW, RST, 2 * most + 1, 0))
    await victim.serves()
    mock_clock.jump(20)
    await enemy.receives(frame(WINDOW, RST, 1, 0))
    await enemy.open(1, "/ipfs/ping/1.0.0", bytes(range(32)))
    await enemy.receives(bytes(range(32)))
    await enemy.raw.aclose()


async def test_streams_that_stall_after_negotiation_time_out(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    for index, name in enumerate(EXCHANGE_PROTOCOLS):
        await enemy.open(2 * index + 1, name, b"\x05hal")
    await enemy.receives(prefix_length(b"/lucid/kad/1.0.0\n"))
    for turn in range(6):
        assert frame(WINDOW, RST, 1, 0) not in enemy.said
        mock_clock.jump(10)
        await enemy.send(frame(PING, SYN, 0, turn))
        await enemy.receives(frame(PING, ACK, 0, turn))
    mock_clock.jump(5)
    for index in range(len(EXCHANGE_PROTOCOLS)):
        await enemy.receives(frame(WINDOW, RST, 2 * index + 1, 0))
    await enemy.raw.aclose()


async def test_1000_closed_connections_leak_nothing(victim: AttackTarget, mock_clock: MockClock) -> None:
    for _ in range(1000):
        await (await victim.tcp()).aclose()
    await victim.serves()


async def test_idle_connections_cannot_lock_out_new_peer(
    victim: AttackTarget, mock_clock: MockClock, nursery: trio.Nursery
) -> None:
    idle = [await victim.tcp() for _ in range(200)]
    for stream in idle[::2]:
        await stream.send_all(proposal(NOISE))
    await until(lambda: len(victim.swarm._proving) == victim.swarm.limits.handshakes)
    enemy = await attacker(victim)
    await until(lambda: victim.of_attacker(PeerUp))
    mock_clock.jump(30)
    await until(lambda: not victim.swarm._proving)
    for stream in (*idle, enemy.raw):
        await stream.aclose()


def limit_with_room(count: int) -> int:
    """Return the RLIMIT_NOFILE that leaves `count` descriptors free. It limits descriptor numbers, which may have
    gaps.
    """
    taken = {int(name) for name in os.listdir("/proc/self/fd")}
    limit = 0
    while count:
        count -= limit not in taken
        limit += 1
    return limit


async def test_descriptor_exhaustion_only_pauses_new_connections(
    victim: AttackTarget, mock_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.ExitStack() as raw:
        for _ in range(100):  # in the kernel's queue
            raw.enter_context(socket.create_connection(("127.0.0.1", victim.port)))
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit_with_room(5), before[1]))
        raw.callback(resource.setrlimit, resource.RLIMIT_NOFILE, before)
        await victim.serves()
        await until(lambda: "accept returned EMFILE" in caplog.text, "there is no file left for the next newcomer")
        await victim.serves()
    mock_clock.jump(1)
    enemy = None
    while enemy is None:
        mock_clock.jump(1)
        try:
            enemy = await attacker(victim)
        except PeerUnreachableError:
            await trio.lowlevel.checkpoint()
    await enemy.raw.aclose()


# Peers that send garbage


GARBAGE: Final = {
    "nothing": b"",
    "http": b"GET / HTTP/1.1\r\nHost: example.org\r\nAccept: text/html, image/png, */*\r\n\r\n",
    "tls": bytes.fromhex("16030100c8010000c40303") + bytes(200),
    "a long line": prefix_length(bytes(60_000)),
    "an endless length": b"\xff" * 100,
    "no handshake": proposal(NOISE) + b"\x00\x05hello",
    "an empty handshake": proposal(NOISE) + b"\x00\x00" * 10,
    "a long handshake": proposal(NOISE) + b"\xff\xff" + bytes(65535),
    "many proposals": proposal("/x") + prefix_length(b"/x\n") * 30,
    "noise": Random(1).randbytes(100_000),
}


@pytest.mark.parametrize("name", GARBAGE)
async def test_garbage_instead_of_handshake_closes_connection(
    victim: AttackTarget, mock_clock: MockClock, name: str
) -> None:
    stream = await victim.tcp()
    try:
        await stream.send_all(GARBAGE[name])
        await stream.send_eof()
        while await stream.receive_some(1000):
            pass
    except trio.BrokenResourceError:
        pass
    await stream.aclose()
    assert not victim.of_attacker(PeerUp)


async def test_incomplete_handshake_times_out(victim: AttackTarget, mock_clock: MockClock) -> None:
    stream = await victim.tcp()
    await stream.send_all(proposal(NOISE) + b"\x00\x20half")
    await until(lambda: victim.swarm._proving)
    mock_clock.jump(30)
    with pytest.raises(trio.BrokenResourceError):
        while await stream.receive_some(1000):
            pass
        raise trio.BrokenResourceError
    await stream.aclose()


async def test_dial_gives_up_a_circuit_that_is_silent_during_the_handshake(autojump_clock: MockClock) -> None:
    async def dial(_address: bytes, _isolation: bytes) -> trio.abc.Stream:
        await trio.sleep(70)
        return memory_stream_pair()[0]

    transport = SimpleNamespace(dial=dial, handles=bool)
    dialler = Dialler(Identity(keys_of(1)), transport, lambda _peer: [b"address"], LIMITS)
    with pytest.raises(PeerUnreachableError, match="in time"):
        await dialler.dial(NodeId(keys_of(2).public))
    assert trio.current_time() == 70 + 30


@pytest.mark.parametrize("muxer", ["/mplex/6.7.0", MUXER])
async def test_garbage_instead_of_muxer_is_refused(victim: AttackTarget, mock_clock: MockClock, muxer: str) -> None:
    stream = await victim.tcp()
    secured = await Identity(keys_of(ATTACKER)).secure_outbound(stream, victim.node.id)
    sealed = NoiseStream(stream, secured)
    await sealed.send(proposal(muxer) + b"garbage that is no frame of any muxer" * 10)
    enemy = Attacker(stream, sealed, b"")
    if muxer == MUXER:
        await enemy.gone()
    else:
        await enemy.receives(prefix_length(b"na\n"))
    await stream.aclose()


def as_sent(message: bytes) -> bytes:
    return len(message).to_bytes(2, "big") + message


def flipped(message: bytes) -> bytes:
    return message[:-1] + bytes([message[-1] ^ 1])


BAD_MESSAGES: Final[dict[str, Callable[[NoiseSession], bytes]]] = {
    "no message of ours": lambda secured: as_sent(bytes(32)),
    "too short for a tag": lambda secured: as_sent(b"abc"),
    "empty": lambda secured: as_sent(b""),
    "replayed": lambda secured: 2 * as_sent(secured.seal(PONG)),
    "one bit flipped": lambda secured: as_sent(flipped(secured.seal(PONG))),
}


@pytest.mark.parametrize("name", BAD_MESSAGES)
async def test_tampered_message_closes_connection(victim: AttackTarget, mock_clock: MockClock, name: str) -> None:
    stream = await victim.tcp()
    secured = await Identity(keys_of(ATTACKER)).secure_outbound(stream, victim.node.id)
    sealed = NoiseStream(stream, secured)
    enemy = Attacker(stream, sealed, await agree_on_yamux(sealed, dialled=True))
    await until(lambda: victim.of_attacker(PeerUp))
    await stream.send_all(BAD_MESSAGES[name](secured))
    await enemy.gone()
    await until(lambda: victim.of_attacker(PeerLost))
    await stream.aclose()


ASKING: Final = proposal("/lucid/kad/1.0.0") + prefix_length(b"?")
"""A request; any data after it has to wait."""
BAD_FRAMES: Final = {
    "another version": frame(DATA, SYN, 1, 0, version=1),
    "no such frame": frame(9, 0, 0, 0),
    "our own numbers": frame(DATA, SYN, 2, 0),
    "more than the window": frame(DATA, SYN, 1, 300_000) + (ASKING + bytes(300_000))[:300_000],
    "an impossible window": frame(DATA, SYN, 1, 0) + frame(WINDOW, 0, 1, 0xFFFFFFFF),
    "goodbye": frame(GO_AWAY, 0, 0, 0),
    "noise": Random(2).randbytes(50_000),
}


@pytest.mark.parametrize("name", BAD_FRAMES)
async def test_invalid_yamux_frame_closes_connection(victim: AttackTarget, mock_clock: MockClock, name: str) -> None:
    enemy = await attacker(victim)
    await until(lambda: victim.of_attacker(PeerUp))
    await enemy.send(BAD_FRAMES[name])
    await enemy.gone()
    await until(lambda: victim.of_attacker(PeerLost))
    assert all(event.frame == b"?" for event in victim.of_attacker(Received))  # type: ignore[attr-defined]
    await enemy.raw.aclose()


@pytest.mark.parametrize("channel", list(Channel))
@pytest.mark.parametrize("length", ["one too long", "endless"])
async def test_frame_over_channel_limit_resets_stream_without_buffering(
    victim: AttackTarget, mock_clock: MockClock, channel: Channel, length: str
) -> None:
    enemy = await attacker(victim)
    most = FRAME_BYTES_MAX[channel]
    head = prefix_length(bytes(most + 1))[: -most - 1] if length == "one too long" else b"\xff\xff\xff\xff\xff"
    await enemy.open(1, channel.value, head)
    await enemy.receives(frame(WINDOW, RST, 1, 0))
    await enemy.open(3, channel.value, prefix_length(b"as it is"))
    await victim.node.hears(b"as it is", channel)
    await enemy.raw.aclose()


async def test_garbage_in_stream_affects_only_that_stream(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    garbage = GARBAGE["http"]
    await enemy.send(frame(DATA, SYN, 1, len(garbage), garbage))
    await enemy.receives(frame(WINDOW, RST, 1, 0))
    await enemy.open(3, "/unknown/1")
    await enemy.receives(prefix_length(b"na\n"))
    await enemy.raw.aclose()


async def test_partial_frame_is_discarded_on_disconnect(victim: AttackTarget, mock_clock: MockClock) -> None:
    for cut in ("message", "frame", "varint"):
        enemy = await attacker(victim)
        body = proposal("/meshsub/1.1.0") + prefix_length(b"whole " + cut.encode()) + prefix_length(bytes(1000))
        await enemy.send(frame(DATA, SYN, 1, len(body), body)[: -500 if cut == "frame" else -1001])
        if cut == "message":
            await enemy.raw.send_all(b"\x03\xe8half")
        await victim.node.hears(b"whole " + cut.encode(), Channel.GOSSIP)
        await enemy.raw.aclose()
        await until(lambda: set(victim.swarm.traffic()) == {victim.friend.id})
    assert len(victim.of_attacker(Received)) == 3


async def test_flood_of_fins_and_resets_leaks_nothing(victim: AttackTarget, mock_clock: MockClock) -> None:
    enemy = await attacker(victim)
    for number in range(1, 2001, 2):
        body = proposal("/lucid/logs/1/ask") + prefix_length(b"?")
        await enemy.send(
            frame(DATA, SYN, number, len(body), body),
            frame(DATA, FIN, number, 0) * 2,
            frame(WINDOW, RST, number, 0) * 2,
        )
    await enemy.send(frame(PING, SYN, 0, 9))
    await enemy.receives(frame(PING, ACK, 0, 9))
    link = victim.swarm._links[NodeId(keys_of(ATTACKER).public)]
    assert link.connection.mux.streams == ()
    assert not link.channels.busy
    await enemy.raw.aclose()


# Impersonation


async def test_identity_cannot_be_claimed_without_its_key(victim: AttackTarget, mock_clock: MockClock) -> None:
    # Signs with its own key but presents another node's public key.
    impostor = Identity(KeyPair(keys_of(3).public, keys_of(ATTACKER).secret))
    stream = await victim.tcp()
    secured = await impostor.secure_outbound(stream, victim.node.id)  # the node's own proof is valid
    enemy = Attacker(stream, NoiseStream(stream, secured), b"")
    await enemy.gone()
    assert {event.peer for event in victim.node.of(PeerUp)} == {victim.friend.id}  # type: ignore[union-attr]
    await stream.aclose()


async def test_peer_with_nodes_own_identity_is_disconnected(victim: AttackTarget, mock_clock: MockClock) -> None:
    stream = await victim.tcp()
    secured = await Identity(victim.node.keys).secure_outbound(stream, victim.node.id)
    await Attacker(stream, NoiseStream(stream, secured), b"").gone()
    await stream.aclose()


# Network leaks


NAMES: Final = {
    "dns": b"\x35\x0bexample.org\x06\x0f\xa1",
    "dns4": b"\x36\x0bexample.org\x06\x0f\xa1",
    "dns6": b"\x37\x0bexample.org\x06\x0f\xa1",
    "dnsaddr": b"\x38\x0bexample.org",
    "ip4": b"\x04\xc0\x00\x02\x01\x06\x0f\xa1",
    "ip4 loopback udp": b"\x04\x7f\x00\x00\x01\x91\x02\x0f\xa1",
    "ip6": b"\x29" + bytes(15) + b"\x01\x06\x0f\xa1",
    "port 0": b"\x04\x7f\x00\x00\x01\x06\x00\x00",
    "empty": b"",
    "cut": b"\x36\xff",
}


@pytest.mark.parametrize("name", NAMES)
async def test_addresses_of_other_transports_are_never_resolved_or_dialled(
    victim: AttackTarget, mock_clock: MockClock, nursery: trio.Nursery, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    looked_up: list[object] = []

    def look_up(*arguments: object, **_: object) -> object:
        looked_up.append(arguments)
        raise socket.gaierror

    async def connect(*arguments: object) -> None:
        looked_up.append(arguments)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(trio.socket, "getaddrinfo", connect)
    monkeypatch.setattr(trio._socket._SocketType, "connect", connect)
    rig = SocketRig(nursery)
    stranger = NodeId(bytes(32))
    rig.known[stranger] = (NAMES[name],)
    node = await rig.node(9)
    node.post(stranger, b"question", 1)
    await node.fails(stranger, 1)
    assert looked_up == []
    await node.stop()


# Connection lifetime


@pytest.mark.parametrize("keepalive_ms", [15_000, 1_000_000])
async def test_pings_keep_idle_connection_alive(
    nursery: trio.Nursery, mock_clock: MockClock, keepalive_ms: int
) -> None:
    rig = SocketRig(nursery)
    limits = SwarmLimits(keepalive_ms=keepalive_ms)
    node, friend = await rig.node(1, limits), await rig.node(2, limits)
    await friend.connected(node)
    for _ in range(24):
        mock_clock.jump(10)
        async with await trio.open_tcp_stream("127.0.0.1", int.from_bytes(node.addresses[0][-2:], "big")) as stream:
            await stream.send_all(proposal("/x"))
            said = b""
            while not said.endswith(prefix_length(b"na\n")):  # the pings have been exchanged by then
                said += await stream.receive_some()
    assert bool(node.of(PeerLost)) is (keepalive_ms > limits.dead_after_ms)
    nursery.cancel_scope.cancel()


@asynccontextmanager
async def connected_attacker(victim: AttackTarget) -> AsyncIterator[Attacker]:
    enemy = await attacker(victim)
    await until(lambda: victim.of_attacker(PeerUp))
    yield enemy
    await enemy.raw.aclose()


async def test_second_connection_of_peer_replaces_first(victim: AttackTarget, mock_clock: MockClock) -> None:
    async with connected_attacker(victim) as first:
        second = await attacker(victim)
        await first.gone()
        assert [type(event) for event in victim.of_attacker(PeerUp, PeerLost)] == [PeerUp, PeerLost, PeerUp]
        await second.raw.aclose()
