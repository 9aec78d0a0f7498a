"""Writes that bypass the writer task keep their order, and reads that bypass the stream keep its errors."""

import socket
import struct
from contextlib import ExitStack
from functools import partial
from random import Random

import pytest
import trio

from consensus.ids import NodeId
from node.libp2p.connection import Connection, NoiseStream
from node.libp2p.direct import PASSES, PASSES_BYTES, DirectSocket, SocketPump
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
    dice, pump, collector, sessions = Random(seed), SocketPump(), Collector(), {}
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
            pump=pump,
        )
        for side in (0, 1)
    )
    await nursery.start(pump.run)
    for task in (sender.run, receiver.run):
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


@pytest.mark.parametrize(("count", "passes"), [(1, PASSES), (PASSES_BYTES, 1)])
async def test_flooded_socket_starves_neither_another_nor_a_task(count, passes, pair, nursery):
    pump, turns = SocketPump(), []

    def read(side):
        turns.append(side)
        return count

    await nursery.start(pump.run)
    for stream in pair:
        await stream.send_all(bytes(100))
    with ExitStack() as stack:
        for side, direct in enumerate(map(DirectSocket, pair)):
            stack.enter_context(pump.watching(direct, partial(read, side)))
        while len(turns) < 20:  # neither is ever read empty
            before = len(turns)
            await trio.lowlevel.checkpoint()
            assert len(turns) - before <= 2 * len(pair) * passes, "trio runs the tasks of a round in either order"
    assert all({*turns[at : at + 2]} == {0, 1} for at in range(0, 20, 2))


async def test_closed_socket_is_neither_read_nor_written(pair, nursery):
    direct, pump = DirectSocket(pair[0]), SocketPump()
    await nursery.start(pump.run)
    assert direct.receive_at_once(10) is None
    await pair[0].aclose()
    assert direct.send_at_once(b"data") == b"data"
    with pytest.raises(trio.BrokenResourceError):
        direct.receive_at_once(10)
    with pytest.raises(trio.ClosedResourceError), pump.watching(direct, int):
        pass


async def test_reset_by_the_peer_is_a_broken_stream(pair):
    direct = DirectSocket(pair[0])
    assert direct.send_at_once(b"unread") == b""
    pair[1].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    await pair[1].aclose()
    with pytest.raises(trio.BrokenResourceError):
        direct.receive_at_once(10)
