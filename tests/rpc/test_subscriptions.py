"""eth_subscribe over WebSocket: new heads and logs, logs removed by a reorg, and malformed input."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio_websocket import ConnectionClosed, WebSocketConnection, wrap_client_stream

from node.chain.execution.genesis import ADDRESSES
from tests.rpc.raw_http import call, exchange, post
from tests.rpc.stage import Served, send_opening, served
from tests.system.waiting import PATIENCE_S
from tests.websocket_client import websocket

pytestmark = pytest.mark.component

ANCHORS = "0x" + ADDRESSES["LucidAnchors"].hex()
Ask = Callable[..., Awaitable[Any]]


@asynccontextmanager
async def socket_to(chain: Served) -> AsyncIterator[tuple[WebSocketConnection, Ask]]:
    async with served(chain) as url, websocket(url) as socket:

        async def ask(method: str, *params: Any) -> Any:
            await socket.send_message(json.dumps(call(method, *params)))
            return json.loads(await receive(socket, raw=True))

        yield socket, ask


async def receive(socket: WebSocketConnection, *, raw: bool = False) -> Any:
    with trio.fail_after(PATIENCE_S):
        message = await socket.get_message()
    return message if raw else json.loads(message)["params"]


def test_heads_and_logs_are_pushed_including_reorg_removals() -> None:
    async def main() -> None:
        chain = Served()
        async with socket_to(chain) as (socket, ask):
            heads = (await ask("eth_subscribe", "newHeads"))["result"]
            fork = chain.head
            first = send_opening(chain, 1, 0)
            head = await receive(socket)
            assert (head["subscription"], head["result"]["number"]) == (heads, "0x2")
            assert "transactions" not in head["result"]
            assert (await ask("eth_unsubscribe", heads))["result"] is True
            assert "error" in await ask("eth_unsubscribe", heads)
            logs = (await ask("eth_subscribe", "logs", {"address": ANCHORS}))["result"]
            chain.head = fork
            chain.block()
            gone = await receive(socket)
            assert (gone["subscription"], gone["result"]["transactionHash"], gone["result"]["removed"]) == (
                logs,
                first,
                True,
            )
            second = send_opening(chain, 2, 0)
            come = (await receive(socket))["result"]
            assert (come["transactionHash"], come["removed"]) == (second, False)

    trio.run(main)


def test_websocket_serves_calls_and_rejects_bad_subscriptions() -> None:
    async def main() -> None:
        chain = Served()
        async with socket_to(chain) as (socket, ask):
            assert (await ask("eth_blockNumber"))["result"] == "0x1"
            assert (await ask("eth_subscribe", "nonsense"))["error"]["code"] == -32601
            assert (await ask("eth_subscribe", "logs", {"topics": ["0x1"]}))["error"]["code"] == -32602
            await socket.send_message(json.dumps([call("eth_chainId", number=one) for one in (1, 2)]).encode())
            assert len(json.loads(await receive(socket, raw=True))) == 2
        async with served(chain) as url:
            refused = (await post(url, call("eth_subscribe", "newHeads")))["error"]
            assert "WebSocket" in refused["message"]

    trio.run(main)


UPGRADE = (
    "GET / HTTP/1.1\r\nHost: {}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    "Sec-WebSocket-Version: {}\r\nSec-WebSocket-Key: {}\r\n\r\n"
)
CHAIN = Served()


@given(st.binary(max_size=200), st.sampled_from([("13", "dGhlIHNhbXBsZSBub25jZQ=="), ("7", "x"), ("13", "")]))
def test_websocket_garbage_affects_only_its_connection(garbage: bytes, handshake: tuple[str, str]) -> None:
    async def main() -> None:
        async with served(CHAIN) as url:
            host = url.removeprefix("http://")
            await exchange(url, UPGRADE.format(host, *handshake).encode() + garbage)
            async with websocket(url) as socket:
                await socket.send_message("[" * 100)
                assert json.loads(await socket.get_message())["error"]["code"] == -32700

    trio.run(main)


def test_oversized_message_closes_connection_with_1009(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.chain.jsonrpc.server.BODY_BYTES_MAX", 1_000)

    async def main() -> None:
        async with served(Served()) as url, trio.open_nursery() as nursery:
            host, _, port = url.removeprefix("http://").rpartition(":")
            stream = await trio.open_tcp_stream(host, int(port))
            socket = await wrap_client_stream(nursery, stream, f"{host}:{port}", "/")
            await socket.send_message("x" * 2_000)
            with pytest.raises(ConnectionClosed) as ended, trio.fail_after(PATIENCE_S):
                await socket.get_message()
            assert ended.value.reason is not None
            assert ended.value.reason.code == 1009
            await stream.aclose()

    trio.run(main)
