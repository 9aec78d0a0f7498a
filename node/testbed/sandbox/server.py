"""The sandbox's HTTP server, on loopback ports: one for the permissive URL, and one or three for each further front.

/wallet/NAME, /walletsolidity/NAME, /jsonrpc, /v1/…      as in java-tron and TronGrid
/sandbox/NAME                                            controls for blocks, time, fronts and faults
"""

import json
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from typing import Any, Final, NamedTuple, TypedDict
from urllib.parse import parse_qsl, urlsplit

import trio

from node.exits import CommandError, UnavailableError
from node.net.http import HttpConnection, HttpRequest, NoHttp
from node.runtime.log import EventLog
from node.runtime.serving import ConnectionServer
from node.testbed.sandbox.blocks import FAUCET, SOLID_AFTER, Sandbox
from node.testbed.sandbox.events import EventApi
from node.testbed.sandbox.fronts import CLOSED, HISTORY_QUERIES, KEY_HEADER, SOLID_ENDPOINTS, Front
from node.testbed.sandbox.wallet_api import WalletApi
from node.tron.addresses import parse
from node.tron.messages import UNREADABLE
from pipeline.clock import wall_ms

BODY_BYTES_MAX: Final = 2 << 20
BRACKETS_MAX: Final = 20_000
"""Limits a request's nesting. The EVM raises Python's recursion limit so far that 100,000 levels crash the process."""
CONNECTIONS_MAX: Final = 64
FRONTS_MAX: Final = 64
_PORTS: Final = ("wallet", "walletsolidity", "jsonrpc")
"""What java-tron serves on each of its ports, by default 8090, 8091 and 8545."""
_NO_SERVLET: Final = (
    "<html><head><title>Error 405 HTTP method POST is not supported by this URL</title></head>"
    "<body><h2>HTTP ERROR 405</h2></body></html>"
)
_CONTROLS: Final = "mine, skip, fork, warp, hold, factor, speed, parameter, fault, calm, head, front, change or counts"
_REQUEST_ERRORS: Final = (
    ValueError,
    TypeError,
    KeyError,
    IndexError,
    AttributeError,
    RecursionError,
    UNREADABLE,
    CommandError,
)
"""The exceptions that an invalid request can raise."""


class AnswerFault(NamedTuple):
    """A fault to inject into the sandbox's next HTTP responses for a URL path."""

    path: str = ""
    """A path prefix such as "wallet/getaccount"; empty matches every path."""
    times: int = 1
    status: int = 200
    """A status other than 200, such as 429 or 503, replaces the response."""
    late_ms: int = 0
    empty: bool = False
    lost: bool = False
    """Whether to acknowledge a transaction and then drop it."""
    change: Mapping[str, object] = {}
    """Values that override the response's, such as {"balance": 1}."""


class FaultList:
    """The queue of pending faults."""

    def __init__(self) -> None:
        self._waiting: list[AnswerFault] = []

    def add(self, asked: Mapping[str, Any]) -> None:
        """Queue a fault. Raises TypeError for unknown fields."""
        self._waiting.append(AnswerFault(**asked))

    def clear(self) -> None:
        """Remove all pending faults."""
        self._waiting.clear()

    def take(self, path: str) -> AnswerFault:
        """Return and consume the next queued fault that matches a URL path; a fault with no effect if none does."""
        for at, fault in enumerate(self._waiting):
            if path.startswith(fault.path):
                self._waiting[at : at + 1] = [fault._replace(times=fault.times - 1)] if fault.times > 1 else []
                return fault
        return AnswerFault()


def override(answer: Any, change: Any) -> Any:
    """Return a response with values overridden, recursively."""
    if not isinstance(answer, dict) or not isinstance(change, Mapping):
        return change
    return answer | {name: override(answer.get(name), value) for name, value in change.items()}


class FrontUrls(TypedDict):
    """A front's number and URLs. Only a lite node's URLs differ."""

    front: int
    url: str
    solidity_url: str
    jsonrpc_url: str


class SandboxUrls(NamedTuple):
    """The URLs of a running sandbox, with those of each further front by kind, and the ID of its first block."""

    url: str
    genesis: bytes
    fronts: Mapping[str, FrontUrls]

    def to_json(self) -> dict[str, object]:
        """Return all that a client needs, including the faucet's key."""
        return {"url": self.url, "faucet": FAUCET.hex(), "genesis": self.genesis.hex(), **self.fronts}


class SandboxServer:
    """Serves one sandbox. Without `block_ms`, a block is mined as soon as a transaction arrives.

    Ports can be opened only with a `nursery`, which serves them.
    """

    def __init__(self, sandbox: Sandbox, block_ms: int, nursery: trio.Nursery | None = None) -> None:
        self._sandbox = sandbox
        self._block_ms = block_ms
        self._nursery = nursery
        self._fronts = [Front(sandbox)]
        self._faults = FaultList()

    def listen(self, port: int) -> str:
        """Serve the permissive front, and return its URL. Raises UnavailableError if the port is in use."""
        return self._start(_bind(port), self.serve)

    def open_front(self, kind: str, settings: Mapping[str, object], port: int = 0) -> FrontUrls:
        """Serve a further front, from `port` upwards or on free ports; return its number and URLs.

        Raises ValueError for invalid settings, and UnavailableError if a port is in use.
        """
        if len(self._fronts) >= FRONTS_MAX:
            raise ValueError(f"a sandbox can have at most {FRONTS_MAX} fronts: change an existing one")
        front = Front(self._sandbox, kind)
        front.change({"logs_from": settings["first_block"], **settings} if "first_block" in settings else settings)
        parts = _PORTS if kind == "lite" else ("",)
        with ExitStack() as undo:
            sockets = [undo.enter_context(_bind(port and port + at)) for at in range(len(parts))]
            undo.pop_all()
        urls = [
            self._start(listening, partial(self.serve, front=front, only=part))
            for listening, part in zip(sockets, parts, strict=True)
        ]
        self._fronts.append(front)
        url, solidity_url, jsonrpc_url = islice(cycle(urls), len(_PORTS))
        return FrontUrls(front=len(self._fronts) - 1, url=url, solidity_url=solidity_url, jsonrpc_url=jsonrpc_url)

    def _start(self, listening: socket.socket, serve: Callable[[trio.SocketStream], Awaitable[None]]) -> str:
        """Serve the connections to a socket, and return its URL."""
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(listening))

        async def run() -> None:
            async with listener:
                await ConnectionServer(EventLog(), CONNECTIONS_MAX).run(listener, serve)

        assert self._nursery is not None
        self._nursery.start_soon(run)
        return f"http://127.0.0.1:{listening.getsockname()[1]}"

    async def make_blocks(self) -> None:
        """Mine a block every `block_ms`."""
        while self._block_ms:
            await trio.sleep(self._block_ms / 1000)
            self._sandbox.mine()

    async def serve(self, stream: trio.SocketStream, front: Front | None = None, only: str = "") -> None:
        """Serve one connection to a front. `only` is the first part of all paths on this port, if it has just one."""
        front = front or self._fronts[0]
        if only == "jsonrpc" and not front.settings.jsonrpc:
            return
        connection = HttpConnection(stream, BODY_BYTES_MAX)
        with suppress(NoHttp, trio.BrokenResourceError):
            while (asked := await connection.request()) is not None:
                if not await connection.answer(*await self._respond(front, only, *asked)):
                    return

    async def _respond(self, front: Front, only: str, request: HttpRequest, body: bytes | None) -> tuple[int, bytes]:
        """Return the status and body of a response, after the front's limits and any injected fault."""
        target = urlsplit(request.target.decode("latin-1"))
        path = target.path.strip("/")
        is_control = front.is_permissive and path.startswith("sandbox/")
        key = dict(request.headers).get(KEY_HEADER, b"")
        if not is_control and (refusal := front.admit(path, key, trio.current_time())):
            return int(refusal[0]), json.dumps(refusal[1]).encode()
        fault = self._faults.take(path)
        await trio.sleep(fault.late_ms / 1000)
        response: Any
        if fault.status != 200:
            status, response = fault.status, {"Error": "injected fault"}
        elif body is None:
            status, response = 413, {"Error": f"a request may have at most {BODY_BYTES_MAX} bytes"}
        elif not _is_served(front, only, path):
            status, response = 405, _NO_SERVLET
        else:
            status, response = self._answer(path, dict(parse_qsl(target.query)), body, front, is_deaf=fault.lost)
            response = override(response, fault.change) if fault.change else response
        text = response if isinstance(response, str) else json.dumps(response)
        return status, b"" if fault.empty else text.encode()

    def _answer(
        self, path: str, query: Mapping[str, str], body: bytes, front: Front | None = None, *, is_deaf: bool = False
    ) -> tuple[int, Any]:
        """Return a request's status and response, which is JSON unless it is a string.

        Like java-tron, it reports an invalid request with status 200.
        """
        front = front or self._fronts[0]
        try:
            if body.count(b"[") + body.count(b"{") > BRACKETS_MAX:
                raise ValueError(f"a request may have at most {BRACKETS_MAX} lists and objects")
            fields = json.loads(body) if body.strip() else {}
            match path.split("/"):
                case ["jsonrpc"]:
                    answer = EventApi(self._sandbox, front).answer
                    return 200, [*map(answer, fields)] if isinstance(fields, list) else answer(fields)
                case ["wallet" | "walletsolidity", name] if name in front.settings.disabled.split():
                    return 404, {"Error": "this API is unavailable due to config"}
                case ["wallet" | "walletsolidity" as which, name]:
                    api = WalletApi(self._sandbox, is_solid=which == "walletsolidity", front=front, is_deaf=is_deaf)
                    if name in HISTORY_QUERIES and not front.settings.history_queries:
                        return 200, CLOSED
                    if (response := self._wallet(api, name, query, fields)) is not None:
                        return 200, response
                case ["v1", "transactions", name, "events"]:
                    return 200, EventApi(self._sandbox, front).of_transaction(name)
                case ["sandbox", name] if front.is_permissive:
                    control = self._control_front if name in {"front", "change", "counts"} else self._control
                    return 200, control(name, fields)
                case _:
                    pass
        except _REQUEST_ERRORS as error:
            return 200, {"Error": f"class {type(error).__name__} : {error}"}
        return (404, {"Error": f"this sandbox has no /{path}"}) if front.is_permissive else (405, _NO_SERVLET)

    def _wallet(self, api: WalletApi, name: str, query: Mapping[str, str], fields: dict[str, object]) -> object:
        """Return the response of a wallet endpoint, or None if there is no such endpoint."""
        endpoint = None if name.startswith("_") else getattr(api, name.lower(), None)
        if not callable(endpoint):
            return None
        truths = {"true": True, "false": False}
        response = endpoint({key: truths.get(value, value) for key, value in query.items()} | fields)
        if name.startswith("broadcast") and response.get("result") and not (self._block_ms or api.is_deaf):
            self._sandbox.mine()
        return response

    def _control_front(self, name: str, asked: Mapping[str, Any]) -> Mapping[str, object]:
        """Handle a request that opens a front, changes its settings or reads its counts."""
        if name == "front":
            return self.open_front(asked["kind"], asked.get("settings", {}))
        front = self._fronts[int(asked.get("front", 0))]
        if name == "counts":
            return front.counts()
        front.change(asked["settings"])
        return front.settings._asdict()

    def _control(self, name: str, asked: Mapping[str, Any]) -> Mapping[str, object]:
        """Handle a request to /sandbox/NAME, which controls mining, time or faults. Raises ValueError."""
        match name:
            case "mine":
                for _ in range(int(asked.get("blocks", 1))):
                    self._sandbox.mine()
            case "skip":
                self._sandbox.skip(int(asked["blocks"]))
            case "parameter":
                self._sandbox.set_parameter(asked["name"], int(asked["value"]))
            case "fork":
                self._sandbox.fork(int(asked["blocks"]))
            case "warp":
                self._sandbox.warp(int(asked["ms"]))
            case "hold":
                self._sandbox.is_held = bool(asked["on"])
            case "factor":
                self._sandbox.set_factor(parse(asked["contract"]), int(asked["factor"]))
            case "speed":
                self._sandbox.set_speed(int(asked["steps_per_ms"]))
            case "fault":
                self._faults.add(asked)
            case "calm":
                self._faults.clear()
            case "head":
                pass
            case _:
                raise ValueError(f"unknown control {name}: use {_CONTROLS}")
        head = self._sandbox.head
        solid = self._sandbox.solid
        return {"head": head.number, "id": head.id.hex(), "solid": solid.number, "ms": self._sandbox.ms}


def _is_served(front: Front, only: str, path: str) -> bool:
    """Return whether java-tron has a path on the port for paths that start with `only`, or on any port."""
    part, _, name = path.partition("/")
    if part == "jsonrpc" and not front.settings.jsonrpc:
        return False
    if part == "walletsolidity" and name not in SOLID_ENDPOINTS and not front.is_permissive:
        return False
    return only in {"", part} or (only, path) == ("walletsolidity", "wallet/getnodeinfo")


def _bind(port: int) -> socket.socket:
    """Listen on a loopback port; 0 means any. Raises UnavailableError."""
    try:
        return socket.create_server(("127.0.0.1", port))
    except OverflowError as error:
        raise UnavailableError(f"there is no port {port}: choose a lower port") from error
    except OSError as error:
        raise UnavailableError(
            f"cannot listen on port {port} ({os.strerror(error.errno or 0)}): choose another one with --port"
        ) from error


@asynccontextmanager
async def serve_sandbox(
    folder: Path,
    port: int = 0,
    block_ms: int = 3_000,
    lag: int = SOLID_AFTER,
    height: int = 0,
    *,
    fronts: Sequence[tuple[str, Mapping[str, object], int]] = (),
) -> AsyncIterator[SandboxUrls]:
    """Serve a sandbox stored in a directory for the duration of the block.

    Each of `fronts` is a kind, its settings and its first port.
    Raises UnavailableError if a port or the directory is in use.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with closing(Sandbox(folder / "blocks", wall_ms, lag, height)) as sandbox:
        async with trio.open_nursery() as nursery:
            server = SandboxServer(sandbox, block_ms, nursery)
            failure: UnavailableError | None = None
            try:
                url = server.listen(port)
                opened = {front[0]: server.open_front(*front) for front in fronts}
            except UnavailableError as error:
                failure = error  # raised after the nursery, which would wrap it in a group
            else:
                nursery.start_soon(server.make_blocks)
                yield SandboxUrls(url, sandbox.blocks[0].id, opened)
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure
