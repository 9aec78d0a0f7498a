"""JSON-RPC over a WebSocket: the same calls, and eth_subscribe, by which a client is told what is new as it comes.

    head moves ── lucid_since(the last head) ──→ newHeads, logs      transactions arrive ──→ newPendingTransactions

Each subscription waits for its client alone. After a fork the logs of the branch that was left come again as removed.
Source: go-ethereum's documentation of its subscriptions; RFC 6455 by trio-websocket.
"""

import json
import secrets
from collections.abc import Awaitable, Callable
from typing import Any, Final, Protocol

import trio
from trio_websocket import ConnectionClosed, WebSocketConnection, wrap_server_stream

from consensus.ids import Digest
from node.chain.jsonrpc.views import RpcError, data
from node.chain.mempool import Mempool
from node.net.http import Begun

SUBSCRIPTIONS_MAX: Final = 128
"""Of one connection."""
PING_S: Final = 60.0
"""How often a client that is silent shows that it is there, and how long it may take."""
LOOK_S: Final = 0.5
"""How often new transactions are looked for."""
KINDS: Final = ("newHeads", "logs", "newPendingTransactions")


class WatchedChain(Protocol):
    """What subscriptions need of the chain."""

    mempool: Mempool
    head: Digest

    async def rpc(self, method: str, params: str) -> list[Any]:
        """What the worker answers: 0 and JSON, or a code, a message, and data or nothing."""

    async def moved(self) -> None:
        """Wait for another head."""


class Subscriptions:
    """What one client has asked to be told."""

    def __init__(self, chain: WatchedChain, socket: WebSocketConnection, nursery: trio.Nursery) -> None:
        self._chain, self._socket, self._nursery = chain, socket, nursery
        self._scopes: dict[str, trio.CancelScope] = {}

    async def called(self, method: str, params: list[Any]) -> str | None:
        """The result of eth_subscribe or eth_unsubscribe as JSON; None for another method; raises RpcFault."""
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
            raise RpcError(-32601, f"no {str(kind)[:40]!r} subscription in eth namespace: {', '.join(KINDS)} are here")
        if len(self._scopes) >= SUBSCRIPTIONS_MAX:
            raise RpcError(-32005, f"a connection has {SUBSCRIPTIONS_MAX} subscriptions at most")
        name, asked = hex(secrets.randbits(128)), params[1] if len(params) > 1 else None
        if kind == "newPendingTransactions":
            self._nursery.start_soon(self._tell_waiting, name, asked is True)
        else:
            wanted = (asked or {}) if kind == "logs" else None
            began = await self._since(None, wanted)
            self._nursery.start_soon(self._watch, name, began["head"], wanted)
        self._scopes[name] = trio.CancelScope()
        return json.dumps(name)

    async def _asked(self, method: str, *params: Any) -> Any:
        code, result, given = await self._chain.rpc(method, json.dumps(params))
        if code:
            raise RpcError(code, result, given)
        return json.loads(result)

    async def _since(self, head: str | None, wanted: Any) -> Any:
        return await self._asked("lucid_since", head, wanted)

    async def _tell(self, name: str, result: Any) -> None:
        told = {"subscription": name, "result": result}
        await self._socket.send_message(
            json.dumps({"jsonrpc": "2.0", "method": "eth_subscription", "params": told}, separators=(",", ":"))
        )

    async def _watch(self, name: str, head: str, wanted: Any) -> None:
        with self._scopes[name]:
            while True:
                seen = self._chain.head
                try:
                    found = await self._since(head, wanted)
                except RpcError as fault:  # more than one answer holds: who asks by eth_getLogs gets it in parts
                    await self._socket.aclose(1011, fault.message[:100])
                    return
                head = found["head"]
                for one in found["results"]:
                    await self._tell(name, one)
                if self._chain.head == seen:
                    await self._chain.moved()

    async def _tell_waiting(self, name: str, whole: bool) -> None:
        with self._scopes[name]:
            known = self._chain.mempool.taken
            while True:
                await trio.sleep(LOOK_S)
                pool = self._chain.mempool
                new, known = pool.since(known), pool.taken
                for one in new:
                    raw = pool.get(one)
                    found = data(one)
                    if whole and raw is not None:
                        found = await self._asked("eth_getTransactionByHash", data(one), data(raw))
                    await self._tell(name, found)


Answer = Callable[[bytes, Callable[[str, list[Any]], Awaitable[str | None]]], Awaitable[str]]
"""Answers a message, with what has the first say of its calls."""


async def converse(chain: WatchedChain, stream: trio.SocketStream, read: bytes, answer: Answer, bytes_max: int) -> None:
    """Answer a client that asked for a WebSocket, whose request was read, until it goes."""
    try:
        async with trio.open_nursery() as nursery:
            asked = await wrap_server_stream(nursery, Begun(stream, read), max_message_size=bytes_max)
            socket = await asked.accept()
            nursery.start_soon(_stay, socket)
            subscriptions = Subscriptions(chain, socket, nursery)
            while True:
                message = await socket.get_message()
                told = await answer(message.encode() if isinstance(message, str) else message, subscriptions.called)
                if told:
                    await socket.send_message(told)
    except* (ConnectionClosed, trio.TooSlowError):
        pass  # it went away


async def _stay(socket: WebSocketConnection) -> None:
    """Have a client show that it is there."""
    while True:
        await trio.sleep(PING_S)
        with trio.fail_after(PING_S):
            await socket.ping()
