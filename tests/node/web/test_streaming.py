"""Streamed responses through the real server, to clients that leave at any moment, as a seeking player does."""

import logging
import random
import socket
import struct
from functools import partial

import pytest
import trio
from hypercorn.config import Config
from hypercorn.trio import serve
from starlette.applications import Starlette
from starlette.routing import Route

from node.web.streaming import StreamedBody

pytestmark = pytest.mark.component
PIECE, PIECES, CLIENTS = bytes(256 << 10), 40, 40


async def leave_early(port, rng):
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n")
        for _ in range(rng.randint(1, 20)):
            await stream.receive_some()
        if rng.random() < 0.5:
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # a reset


async def test_generators_are_closed_when_their_clients_leave(caplog):
    generators, answered = [], trio.Semaphore(0)

    async def pieces():
        for _ in range(PIECES):
            yield PIECE

    async def body(_request):
        generators.append(pieces())
        return StreamedBody(generators[-1], headers={"content-length": str(PIECES * len(PIECE))})

    routes = Starlette(routes=[Route("/", body)])

    async def app(scope, receive, send):
        try:
            await routes(scope, receive, send)
        finally:
            answered.release()

    config, rng = Config(), random.Random(1)
    config.bind, config.errorlog = ["127.0.0.1:0"], logging.getLogger("server")
    async with trio.open_nursery() as nursery:
        (address,) = await nursery.start(partial(serve, app, config))
        for _ in range(CLIENTS):
            await leave_early(int(address.rpartition(":")[2]), rng)
            await answered.acquire()
        nursery.cancel_scope.cancel()
    assert [one.ag_frame for one in generators] == [None] * CLIENTS
    assert [record.exc_text or record.message for record in caplog.records if record.levelno >= logging.ERROR] == []
