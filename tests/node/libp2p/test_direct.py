"""Writes that bypass the writer task keep their order, and reads that bypass the stream keep its errors."""

import socket
import struct
from random import Random

import pytest
import trio
import trio.testing

from consensus.ids import NodeId
from node.libp2p.connection import Connection, NoiseStream
from node.libp2p.direct import DirectSocket, Flusher
from node.libp2p.secure import Identity
from node.libp2p.yamux import Allowance
from node.net.limits import SwarmLimits
from tests.node.net.swarms import keys_of, until

pytestmark = pytest.mark.component


class Collector:
    """A listener that keeps what it receives."""

    def __init__(self):
        self.got = bytearray()

    def accept(self, _connection, stream):
        self.stream, stream.listener = stream, self

    def data(self, data):
        self.got += data
        self.stream.consumed(len(data))

    def writable(self):
        pass

    def broken(self):
        pass


@pytest.fixture
async def pair():
    one, other = map(trio.SocketStream, trio.socket.socketpair())
    async with one, other:
        yield one, other


@pytest.mark.parametrize("seed", range(5))
async def test_data_keeps_its_order_when_the_kernel_takes_only_part(seed, pair, nursery):
    dice, flusher, collector, sessions = Random(seed), Flusher(), Collector(), {}
    pair[0].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)

    async def answer():
        sessions[1] = await Identity(keys_of(1)).secure_inbound(pair[1])

    async with trio.open_nursery() as handshake:
        handshake.start_soon(answer)
        sessions[0] = await Identity(keys_of(0)).secure_outbound(pair[0], NodeId(keys_of(1).public))
    sender, receiver = (
        Connection(
            NoiseStream(pair[side], sessions[side]),
            b"",
            SwarmLimits(),
            collector.accept,
            lambda _: None,
            Allowance(),
            dialled=not side,
            flusher=flusher,
        )
        for side in (0, 1)
    )
    for task in (flusher.run, sender.run, receiver.run):
        nursery.start_soon(task)
    stream, written = sender.mux.open(b"", Collector()), bytearray()
    for _ in range(200):
        stream.write(data := dice.randbytes(dice.choice((1, 200, 200, 9_000, 70_000))))
        written += data
        for _ in range(dice.choice((0, 1, 2, 50))):
            await trio.lowlevel.checkpoint()
    await until(lambda: receiver.closed or len(collector.got) >= len(written), "all data")
    assert (receiver.reason, collector.got) == ("", written)
    nursery.cancel_scope.cancel()


async def test_waiting_data_is_read_only_after_other_tasks_have_run(pair):
    await pair[1].send_all(b"data")
    with trio.testing.assert_checkpoints():
        assert await DirectSocket(pair[0]).receive_some(10) == b"data"


async def test_closed_socket_is_neither_read_nor_written(pair):
    direct = DirectSocket(pair[0])
    await pair[0].aclose()
    assert direct.send_at_once(b"data") == b"data"
    with pytest.raises(trio.ClosedResourceError):
        await direct.receive_some(10)


async def test_reset_by_the_peer_is_a_broken_stream(pair):
    direct = DirectSocket(pair[0])
    assert direct.send_at_once(b"unread") == b""
    pair[1].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    await pair[1].aclose()
    with pytest.raises(trio.BrokenResourceError):
        await direct.receive_some(10)
