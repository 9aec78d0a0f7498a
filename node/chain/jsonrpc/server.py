"""The Ethereum JSON-RPC server, over HTTP and WebSockets, on loopback or an onion service.

It lets viem, ethers, web3.py and wallets work with a node unchanged.

    client ── POST ──→ h11 ── 1 to BATCH_MAX calls ──→ here: sending, mempool, syncing     all else: the worker
           ── Upgrade ──→ `sockets` ── the same, plus subscriptions

Any local process, or any holder of the onion service's client key, may query and submit signed transactions. The server
never signs. A web page has access only if its origin is listed: the Host header must name this machine, and browsers
withhold responses from other origins.

Source: JSON-RPC 2.0; RFC 9112; EIP-1474; Fetch (CORS).
"""

import json
import math
import secrets
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from typing import Any, Final

import h11
import trio

from consensus.encoding import MalformedError
from node.chain.follower import Chain
from node.chain.jsonrpc.views import RpcError, as_address, as_bytes, as_hash, as_quantity, data, quantity
from node.chain.jsonrpc.websocket import serve_websocket
from node.chain.mempool import DuplicateTransactionError
from node.net.endpoints import LOCAL_HOSTS, listen_on
from node.net.http import HttpConnection
from node.runtime.log import EventLog
from node.runtime.serving import ConnectionServer

BODY_BYTES_MAX: Final = 5 << 20
BATCH_MAX: Final = 1_000
ANSWER_BYTES_MAX: Final = 25_000_000
"""The response size limit for a batch. Once it is reached, the remaining calls are rejected."""
FILTERS_MAX: Final = 64
CONNECTIONS_MAX: Final = 64
IDLE_S: Final = 60.0
"""The timeout for an idle connection, and for receiving one request."""
ANSWER_S: Final = 30.0
DEPTH_MAX: Final = 64
"""The maximum nesting of arrays and objects, checked before Python's JSON parser runs."""

_NO_BRACKETS: Final = bytes(set(range(256)) - set(b"[]{}"))

PARSE = -32700
INVALID = -32600
INTERNAL = -32603
REFUSED = -32000
TOO_LARGE = -32003

MethodHandler = Callable[[str, list[Any]], Awaitable[str | None]]
"""Returns a method's result as JSON, or None if it does not handle the method. Raises RpcError."""


class RpcServer:
    """A node's JSON-RPC server."""

    def __init__(self, chain: Chain, port: int, log: EventLog | None = None, origins: Collection[str] = ()) -> None:
        self._chain = chain
        self._port = port
        self._origins = frozenset(origins)
        self._filters: dict[int, int] = {}
        """Pending transaction filters: for each ID, the mempool's arrival count at its last poll."""
        self.serving = ConnectionServer(log or EventLog(), CONNECTIONS_MAX)
        self._hosts = {*LOCAL_HOSTS}
        self.onion: str | None = None
        """The server's onion address, once it has one."""
        self.address: str | None = None
        """The local listening address, once it is bound."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. Raises UnavailableError if the port is in use."""
        listener = await listen_on(("127.0.0.1", self._port), "network.rpc", CONNECTIONS_MAX)
        self.address = f"127.0.0.1:{listener.socket.getsockname()[1]}"
        await self.serving.run(listener, self._serve, task_status=task_status)

    def add_onion_host(self, onion: str) -> None:
        """Also accept requests addressed to this onion address."""
        self._hosts.add(onion)
        self.onion = onion

    async def _serve(self, stream: trio.SocketStream) -> None:
        with suppress(h11.ProtocolError, trio.BrokenResourceError):  # invalid HTTP, or the client disconnected
            await self._talk(HttpConnection(stream, BODY_BYTES_MAX))

    async def _talk(self, connection: HttpConnection) -> None:
        while True:
            with trio.move_on_after(IDLE_S) as patience:
                asked = await connection.request()
            if patience.cancelled_caught or asked is None:
                return
            request, body = asked
            headers = {name.decode("ascii"): value.decode("latin-1") for name, value in request.headers}
            refusal = self._refusal(headers)
            if refusal is None and headers.get("upgrade", "").lower() == "websocket":
                await serve_websocket(self._chain, connection.stream, connection.read, self.answer, BODY_BYTES_MAX)
                return
            status, answer = await self._reply(request, body) if refusal is None else (403, refusal)
            if not await connection.answer(status, answer, _cors_headers(headers) if refusal is None else ()):
                return

    def _refusal(self, headers: Mapping[str, str]) -> bytes | None:
        """Return the reason for rejecting a request with an unknown Host or unlisted Origin, or None."""
        host = headers.get("host", "").rpartition(":")
        origin = headers.get("origin")
        if (host[0] if host[2].isdecimal() else "".join(host)) not in self._hosts:
            return b"unknown Host header: connect to this RPC server as 127.0.0.1\n"
        if origin is not None and origin not in self._origins:
            return f"the origin {origin} is not allowed: add it to network.rpc_origins in config.toml\n".encode()
        return None

    async def _reply(self, request: h11.Request, body: bytes | None) -> tuple[int, bytes]:
        if request.method == b"OPTIONS":
            return 200, b""
        if request.method != b"POST":
            return 405, b'POST JSON-RPC 2.0, as in {"jsonrpc":"2.0","id":1,"method":"eth_chainId","params":[]}\n'
        if body is None:
            fault = RpcError(INVALID, f"the request is larger than {BODY_BYTES_MAX} bytes")
            return 413, json.dumps(_fault(None, fault)).encode()
        return 200, (await self.answer(body)).encode()

    async def answer(self, body: bytes, first: MethodHandler | None = None) -> str:
        """Return the response to an untrusted request body. `first` gets the first chance to handle each call."""
        try:
            asked = _parse_body(body)
        except RpcError as fault:
            return json.dumps(_fault(None, fault))
        if not isinstance(asked, list):
            return await self._one(asked, first)
        if not asked or len(asked) > BATCH_MAX:
            wrong = RpcError(INVALID, f"a batch must have 1 to {BATCH_MAX} calls, but this one has {len(asked)}")
            return json.dumps(_fault(None, wrong))
        answers = list[str]()
        size = 0
        for request in asked:
            response = await self._one(request, first if size < ANSWER_BYTES_MAX else _too_large)
            answers += [response] if response else []
            size += len(response)
        return f"[{','.join(answers)}]" if answers else ""

    async def _one(self, asked: Any, first: MethodHandler | None) -> str:
        """Return the response to one call, or "" for a notification."""
        if not isinstance(asked, dict) or not isinstance(asked.get("method"), str) or not _is_id(asked.get("id")):
            return json.dumps(
                _fault(None, RpcError(INVALID, "a call must be an object with a method, params and an id"))
            )
        try:
            method = asked["method"]
            params = _params(asked)
            with trio.fail_after(ANSWER_S):
                result = None if first is None else await first(method, params)
                result = await self._dispatch(method, params) if result is None else result
        except RpcError as fault:
            response = json.dumps(_fault(asked.get("id"), fault))
        except trio.TooSlowError:
            response = json.dumps(
                _fault(asked.get("id"), RpcError(INTERNAL, f"timed out after {ANSWER_S:g} s: the node is busy"))
            )
        except Exception as error:
            response = json.dumps(
                _fault(asked.get("id"), RpcError(INTERNAL, self.serving.report_failure(asked["method"], error)))
            )
        else:
            response = f'{{"jsonrpc":"2.0","id":{json.dumps(asked.get("id"))},"result":{result}}}'
        return response if "id" in asked else ""

    async def _dispatch(self, method: str, params: list[Any]) -> str:
        """Run a method and return its result as JSON. Raises RpcError."""
        pool = self._chain.mempool
        match method, params:
            case "eth_sendRawTransaction", _:
                return json.dumps(await self._send(params))
            case "eth_getTransactionCount", [who, "pending"]:
                address = as_address(who)
                nonce, _ = await self._chain.account_of(address)
                return json.dumps(quantity(pool.next_nonce(address, nonce)))
            case "eth_getTransactionByHash", [name] if (raw := pool.get(as_hash(name))) is not None:
                params = [name, data(raw)]  # the worker decodes it, unless it is in a block by now
            case "eth_syncing", [] if (heights := self._chain.catching_up) is not None:
                names = ("startingBlock", "currentBlock", "highestBlock")
                return json.dumps(dict(zip(names, map(quantity, heights), strict=True)))
            case "eth_subscribe" | "eth_unsubscribe", _:
                raise RpcError(
                    -32601, f"notifications not supported: {method} requires a WebSocket connection to this address"
                )
            case "txpool_status", []:
                return json.dumps(
                    dict(zip(("pending", "queued"), [quantity(len(some)) for some in pool.split()], strict=True))
                )
            case "txpool_content" | "txpool_contentFrom", _:
                params = [[data(item) for item in some] for some in pool.split()] + params
            case "eth_newPendingTransactionFilter", []:
                return json.dumps(quantity(self._new_filter()))
            case (("eth_getFilterChanges" | "eth_uninstallFilter"), [str(number)]) if (
                filter_ := as_quantity(number)
            ) in self._filters:
                before = self._filters.pop(filter_)
                if method == "eth_uninstallFilter":
                    return "true"
                self._filters[filter_] = pool.taken
                return json.dumps([*map(data, pool.since(before))])
        code, result, given = await self._chain.rpc(method, json.dumps(params))
        if code:
            raise RpcError(code, result, given)
        return str(result)

    def _new_filter(self) -> int:
        number = secrets.randbits(64)
        self._filters[number] = self._chain.mempool.taken
        while len(self._filters) > FILTERS_MAX:
            del self._filters[next(iter(self._filters))]
        return number

    async def _send(self, params: list[Any]) -> str:
        if len(params) != 1:
            raise RpcError(-32602, "eth_sendRawTransaction requires exactly one encoded transaction")
        try:
            return data((await self._chain.submit(as_bytes(params[0]))).hash)
        except DuplicateTransactionError:
            raise RpcError(REFUSED, "already known") from None
        except MalformedError as error:
            raise RpcError(REFUSED, str(error)) from error


def _parse_body(body: bytes) -> Any:
    """Parse a JSON body. Raises RpcError."""
    depth = 0
    for byte in body.translate(None, _NO_BRACKETS):
        depth += (byte in b"[{") - (byte in b"]}")
        if depth > DEPTH_MAX:
            raise RpcError(PARSE, f"the request is nested deeper than {DEPTH_MAX}")
    try:
        return json.loads(body)
    except (ValueError, RecursionError):
        raise RpcError(PARSE, "the request is not valid JSON") from None


def _params(asked: Mapping[str, object]) -> list[Any]:
    params = asked.get("params", [])
    if not isinstance(params, list):
        raise RpcError(-32602, "params must be an array")
    return params


def _is_id(value: Any) -> bool:
    is_number = isinstance(value, (int, float)) and not isinstance(value, bool) and math.isfinite(value)
    return value is None or ((isinstance(value, str) or is_number) and len(str(value)) <= 100)


async def _too_large(_method: str, _params: list[Any]) -> str:
    raise RpcError(TOO_LARGE, f"response too large: this batch has reached the limit of {ANSWER_BYTES_MAX} bytes")


def _cors_headers(headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    """Return the CORS headers for a request whose origin has already been accepted."""
    if "origin" not in headers:
        return []
    return [
        (b"access-control-allow-origin", headers["origin"].encode("latin-1")),
        (b"access-control-allow-methods", b"POST"),
        (b"access-control-allow-headers", b"content-type"),
        (b"access-control-allow-private-network", b"true"),
        (b"access-control-max-age", b"600"),
        (b"vary", b"Origin"),
    ]


def _fault(number: Any, fault: RpcError) -> Mapping[str, object]:
    error: dict[str, object] = {"code": fault.code, "message": fault.message}
    if fault.data is not None:
        error["data"] = fault.data
    return {"jsonrpc": "2.0", "id": number, "error": error}
