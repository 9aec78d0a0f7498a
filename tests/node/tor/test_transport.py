"""The onion transport: address encoding, and connections over loopback and over real tors."""

import secrets
import socket
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from multiaddr import Multiaddr

from consensus.ids import NodeId
from node.exits import UnavailableError
from node.libp2p.swarm import Libp2pSwarm
from node.net.swarm import PeerUnreachableError
from node.overlay.machine import Channel, Failed, Received
from node.testbed.doubles.loopback_tor import LoopbackOnions
from node.tor.interface import SystemTor, TorLimits, TorState
from node.tor.onion import Onion, onion_of
from node.tor.supervisor import open_tor
from node.tor.transport import OnionTransport, multiaddr, parse_multiaddr
from tests.node.net.swarms import Node, keys_of, until
from tests.node.tor.conftest import PrivateTor

seeds, ports = st.binary(min_size=32, max_size=32), st.integers(1, 65535)


@given(seeds, ports)
def test_address_encoding_matches_multiaddr_and_round_trips(seed: bytes, port: int) -> None:
    onion = onion_of(seed)
    address = multiaddr(onion, port)
    assert address == Multiaddr(f"/onion3/{onion}:{port}").to_bytes()
    assert parse_multiaddr(address) == (onion, port)


@given(seeds, ports, st.integers(0, 36), st.integers(1, 255))
def test_changing_one_byte_invalidates_address(seed: bytes, port: int, offset: int, change: int) -> None:
    address = bytearray(multiaddr(onion_of(seed), port))
    address[offset] ^= change
    assert parse_multiaddr(bytes(address)) is None


@given(st.binary(max_size=50))
def test_random_bytes_are_not_an_address(data: bytes) -> None:
    assert parse_multiaddr(data) is None


def test_port_0_and_trailing_bytes_are_rejected() -> None:
    address = multiaddr(onion_of(bytes(32)), 1)
    assert parse_multiaddr(address[:-1] + b"\0") is None
    assert parse_multiaddr(address + b"\0") is None


async def collect(stream: trio.abc.Stream) -> None:
    await stream.send_all(b"here")
    await stream.aclose()


async def read(stream: trio.abc.Stream) -> bytes:
    async with stream:
        return b"".join([bytes(part) async for part in stream])


@pytest.mark.parametrize("unix", [False, True])
async def test_onion_is_served_while_listening_and_withdrawn_afterwards(unix: bool) -> None:
    known = LoopbackOnions()
    with tempfile.TemporaryDirectory(prefix="o") as folder:
        path = Path(folder, "backend")
        with socket.socket(socket.AF_UNIX) as left:  # a stale socket left by a crash
            left.bind(str(path))
        ours = OnionTransport(known.tor(), bytes(32), path if unix else ("127.0.0.1", 0), port=77)
        other = OnionTransport(known.tor(), bytes(31) + b"\1", ("127.0.0.1", 0))
        async with trio.open_nursery() as nursery:
            (address,) = await nursery.start(ours.listen, collect)
            assert address == multiaddr(onion_of(bytes(32)), 77)
            while not known.known:
                await trio.lowlevel.checkpoint()
            assert await read(await other.dial(address, b"peer")) == b"here"
            with pytest.raises(PeerUnreachableError, match="does not offer that port"):
                await other.dial(multiaddr(onion_of(bytes(32)), 78), b"peer")
            nursery.cancel_scope.cancel()
        with pytest.raises(PeerUnreachableError, match="no descriptor"):
            await other.dial(address, b"peer")
        with pytest.raises(PeerUnreachableError, match="not an onion address"):
            await other.dial(b"\x04\x7f\x00\x00\x01\x06\x0f\xa1", b"peer")
    assert known.known == {}


async def test_regular_file_at_socket_path_is_not_deleted(tmp_path: Path) -> None:
    (tmp_path / "b").write_text("mine")
    onions = OnionTransport(LoopbackOnions().tor(), bytes(32), tmp_path / "b")
    async with trio.open_nursery() as nursery:
        with pytest.raises(UnavailableError, match="not created by lucid-node: remove it"):
            await nursery.start(onions.listen, collect)
    assert (tmp_path / "b").read_text() == "mine"


class Recording:
    """A fake Tor that records dials."""

    def __init__(self) -> None:
        self.asked: list[tuple[Onion, int, str]] = []

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.abc.Stream:
        self.asked.append((onion, port, isolation))
        return trio.testing.memory_stream_pair()[0]


async def test_each_peer_gets_its_own_isolation_key() -> None:
    tor = Recording()
    transport = OnionTransport(tor, bytes(32), ("127.0.0.1", 0))  # type: ignore[arg-type]
    onion = onion_of(bytes(32))
    for peer in (bytes(32), b"\xff" * 32):
        await transport.dial(multiaddr(onion), peer)
    assert tor.asked == [(onion, 4001, "00" * 32), (onion, 4001, "ff" * 32)]


@pytest.mark.component
async def test_two_swarms_communicate_over_real_tors(private_tor: PrivateTor) -> None:
    known: dict[NodeId, tuple[bytes, ...]] = {}
    served = []

    async def serve(stream: object) -> None:
        served.append(await stream.read(100))  # type: ignore[attr-defined]
        await stream.write(b"bulk answer")  # type: ignore[attr-defined]

    async with AsyncExitStack() as stack:
        nodes = []
        for number in range(2):
            mode = SystemTor(private_tor.controls[number], private_tor.socks[number], private=True)
            tor = await stack.enter_async_context(open_tor(mode, TorLimits(dial_s=30)))
            transport = OnionTransport(tor, secrets.token_bytes(32), private_tor.folder / f"swarm{number}")
            keys = keys_of(number + 1)
            swarm = Libp2pSwarm(keys, transport, lambda peer: known.get(peer, ()), Random(number))
            swarm.serve_streams("/lucid/test/1", serve, 1)
            nodes.append((Node(keys, swarm), tor))
        a, b = (node for node, _ in nodes)
        nursery = await stack.enter_async_context(trio.open_nursery())
        with trio.fail_after(120):
            for node, tor in nodes:
                known[node.id] = await nursery.start(node.run)
                status = tor.status()
                while status.state is not TorState.UP or not status.onions:
                    status = await tor.changed(status)
            while not b.frames(Channel.DHT):  # the first dial of a newly published onion service may fail
                a.events.clear()
                a.post(b, b"question", 1, Channel.DHT)
                await until(lambda: b.frames(Channel.DHT) or a.of(Failed))
            b.post(a, b"answer", (await b.hears(b"question", Channel.DHT)).exchange, Channel.DHT)
            stream = await a.swarm.open_stream(b.id, "/lucid/test/1")
            await stream.write(b"bulk question")
            assert await stream.read(100) == b"bulk answer"
            assert Received(b.id, Channel.DHT, b"answer", 1) in a.events
        assert served == [b"bulk question"]
        nursery.cancel_scope.cancel()
