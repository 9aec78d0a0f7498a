"""The correction of trio-websocket."""

import trio
from trio.testing import memory_stream_pair

from node.net.websockets import wrap_server_stream
from tests.node.sharing.linked import UPGRADE

PING, CLOSE = b"\x89\x80" + bytes(4), b"\x88\x80" + bytes(4)


async def test_ping_is_answered_unless_the_connection_is_closing():
    ours, theirs = memory_stream_pair()
    async with trio.open_nursery() as nursery:
        await ours.send_all(UPGRADE)
        connection = await (await wrap_server_stream(nursery, theirs)).accept()
        await ours.receive_some()
        await ours.send_all(PING)
        assert await ours.receive_some() == b"\x8a\x00"
        nursery.start_soon(connection.aclose)
        assert (await ours.receive_some())[:1] == CLOSE[:1]
        await ours.send_all(PING + CLOSE)
        assert await ours.receive_some() == b""
