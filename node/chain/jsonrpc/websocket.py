"""JSON-RPC over a WebSocket: the same methods as over HTTP, plus eth_subscribe.

    head moves ── lucid_since(previous head) ──→ newHeads, logs      transactions arrive ──→ newPendingTransactions

A slow client delays only its own subscriptions. After a reorganisation, the old branch's logs are resent as removed.

Source: go-ethereum's documentation of subscriptions; RFC 6455, through trio-websocket.
"""

import json
import secrets
from collections.abc import Awaitable, Callable
from typing import Any, Final

import trio
from trio_websocket import ConnectionClosed, WebSocketConnection

from node.chain.follower import Chain
from node.chain.jsonrpc.views import RpcError, data
from node.net.http import PrefixedStream
from node.net.websockets import wrap_server_stream

SUBSCRIPTIONS_MAX: Final = 128
"""The limit per connection."""
PING_S: Final = 60.0
"""The ping interval, which is also the timeout for the pong."""
PENDING_POLL_S: Final = 0.5
"""The polling interval for new pending transactions."""
KINDS: Final = ("newHeads", "logs", "newPendingTransactions")


class Subscriptions:
    """One client's subscriptions."""

    def __init__(self, chain: Chain, socket: WebSocketConnection, nursery: trio.Nursery) -> None:
        self._chain = chain
        self._socket = socket
        self._nursery = nursery
        self._scopes: dict[str, trio.CancelScope] = {}

    async def handle(self, method: str, params: list[Any]) -> str | None:
        """Handle eth_subscribe or eth_unsubscribe and return JSON, or None for other methods. Raises RpcError."""
        if method == "eth_unsubscribe":
            scope = self._scopes.pop(str(params[0]) if params else "", None)
            if scope is None:
                raise RpcError(-32000, "subscription not found")
            scope.cancel()
            return "true"
        if method != "eth_subscribe":
            return None
        kind = params[0] if params else None
        if kind not in KINDS:
            raise RpcError(
                -32601, f"no {str(kind)[:40]!r} subscription in eth namespace: use one of {', '.join(KINDS)}"
            )
        if len(self._scopes) >= SUBSCRIPTIONS_MAX:
            raise RpcError(-32005, f"a connection may have at most {SUBSCRIPTIONS_MAX} subscriptions")
        name = hex(secrets.randbits(128))
        asked = params[1] if len(params) > 1 else None
        if kind == "newPendingTransactions":
            self._nursery.start_soon(self._watch_pending, name, asked is True)
        else:
            wanted = (asked or {}) if kind == "logs" else None
            began = await self._since(None, wanted)
            self._nursery.start_soon(self._watch, name, began["head"], wanted)
        self._scopes[name] = trio.CancelScope()
        return json.dumps(name)

    async def _request(self, method: str, *params: Any) -> Any:
        code, result, given = await self._chain.rpc(method, json.dumps(params))
        if code:
            raise RpcError(code, result, given)
        return json.loads(result)

    async def _since(self, head: str | None, wanted: Any) -> Any:
        return await self._request("lucid_since", head, wanted)

    async def _notify(self, name: str, result: Any) -> None:
        outgoing = {"subscription": name, "result": result}
        await self._socket.send_message(
            json.dumps({"jsonrpc": "2.0", "method": "eth_subscription", "params": outgoing}, separators=(",", ":"))
        )

    async def _watch(self, name: str, head: str, wanted: Any) -> None:
        with self._scopes[name]:
            while True:
                seen = self._chain.head
                try:
                    events = await self._since(head, wanted)
                except RpcError as fault:  # too many results; the client can fetch them in parts with eth_getLogs
                    await self._socket.aclose(1011, fault.message[:100])
                    return
                head = events["head"]
                for result in events["results"]:
                    await self._notify(name, result)
                if self._chain.head == seen:
                    await self._chain.moved()

    async def _watch_pending(self, name: str, whole: bool) -> None:
        with self._scopes[name]:
            known = self._chain.mempool.taken
            while True:
                await trio.sleep(PENDING_POLL_S)
                pool = self._chain.mempool
                new = pool.since(known)
                known = pool.taken
                for one in new:
                    raw = pool.get(one)
                    digest = data(one)
                    if whole and raw is not None:
                        digest = await self._request("eth_getTransactionByHash", data(one), data(raw))
                    await self._notify(name, digest)


Answer = Callable[[bytes, Callable[[str, list[Any]], Awaitable[str | None]]], Awaitable[str]]
"""Returns the response to a message. The second argument gets the first chance to handle each call."""


async def serve_websocket(chain: Chain, stream: trio.abc.Stream, read: bytes, answer: Answer, bytes_max: int) -> None:
    """Serve a WebSocket client until it disconnects. `read` is the upgrade request, which has already been read."""
    try:
        async with trio.open_nursery() as nursery:
            asked = await wrap_server_stream(nursery, PrefixedStream(stream, read), max_message_size=bytes_max)
            socket = await asked.accept()
            nursery.start_soon(_keep_alive, socket)
            subscriptions = Subscriptions(chain, socket, nursery)
            while True:
                message = await socket.get_message()
                outgoing = await answer(message.encode() if isinstance(message, str) else message, subscriptions.handle)
                if outgoing:
                    await socket.send_message(outgoing)
    except* (ConnectionClosed, trio.TooSlowError):
        pass  # the client disconnected


async def _keep_alive(socket: WebSocketConnection) -> None:
    """Ping the client periodically, and fail if it does not respond."""
    while True:
        await trio.sleep(PING_S)
        with trio.fail_after(PING_S):
            await socket.ping()
