"""The sandbox's HTTP server, on a loopback port.

/wallet/NAME, /walletsolidity/NAME, /jsonrpc, /v1/…      as in java-tron and TronGrid
/sandbox/NAME                                            controls for blocks, time and faults
"""

import json
import os
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl, urlsplit

import trio

from node.exits import CommandError, UnavailableError
from node.log import EventLog
from node.net.http import HttpConnection, NoHttp
from node.net.serving import ConnectionServer
from node.sandbox.blocks import FAUCET, SOLID_AFTER, Sandbox
from node.sandbox.events import EventApi
from node.sandbox.faults import FaultList, override
from node.sandbox.wallet_api import WalletApi
from node.tron.addresses import parse
from node.tron.messages import UNREADABLE

BODY_BYTES_MAX: Final = 2 << 20
BRACKETS_MAX: Final = 20_000
"""Limits a request's nesting. The EVM raises Python's recursion limit so far that 100,000 levels crash the process."""
CONNECTIONS_MAX: Final = 64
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


class SandboxServer:
    """Serves one sandbox. Without `block_ms`, a block is mined as soon as a transaction arrives."""

    def __init__(self, sandbox: Sandbox, block_ms: int) -> None:
        self._sandbox = sandbox
        self._block_ms = block_ms
        self._wallet, self._solid = (WalletApi(sandbox, is_solid=is_solid) for is_solid in (False, True))
        self._events = EventApi(sandbox)
        self._faults = FaultList()

    async def make_blocks(self) -> None:
        """Mine a block every `block_ms`."""
        while self._block_ms:
            await trio.sleep(self._block_ms / 1000)
            self._sandbox.mine()

    async def serve(self, stream: trio.SocketStream) -> None:
        """Serve one connection."""
        connection = HttpConnection(stream, BODY_BYTES_MAX)
        with suppress(NoHttp, trio.BrokenResourceError):
            while (asked := await connection.request()) is not None:
                request, body = asked
                target = urlsplit(request.target.decode("latin-1"))
                path = target.path.strip("/")
                fault = self._faults.take(target.path.strip("/"))
                await trio.sleep(fault.late_ms / 1000)
                self._wallet.is_deaf = fault.lost
                if fault.status != 200:
                    status = fault.status
                    response = {"Error": "injected fault"}
                elif body is None:
                    status = 413
                    response = {"Error": f"a request may have at most {BODY_BYTES_MAX} bytes"}
                else:
                    status, response = self._answer(path, dict(parse_qsl(target.query)), body)
                    response = override(response, fault.change) if fault.change else response
                if not await connection.answer(status, b"" if fault.empty else json.dumps(response).encode()):
                    return

    def _answer(self, path: str, query: Mapping[str, Any], body: bytes) -> tuple[int, Any]:
        """Return a request's status and response. Like java-tron, it reports an invalid request with status 200."""
        try:
            if body.count(b"[") + body.count(b"{") > BRACKETS_MAX:
                raise ValueError(f"a request may have at most {BRACKETS_MAX} lists and objects")
            asked = json.loads(body) if body.strip() else {}
            match path.split("/"):
                case ["jsonrpc"]:
                    calls = asked if isinstance(asked, list) else [asked]
                    answers = [*map(self._events.answer, calls)]
                    return 200, answers if calls is asked else answers[0]
                case ["wallet" | "walletsolidity" as which, name]:
                    api = self._wallet if which == "wallet" else self._solid
                    truths = {"true": True, "false": False}
                    does = None if name.startswith("_") else getattr(api, name.lower(), None)
                    plain = {key: truths.get(value, value) for key, value in query.items()}
                    if callable(does):
                        response = does(plain | asked)
                        if (
                            name.startswith("broadcast")
                            and response.get("result")
                            and not (self._block_ms or api.is_deaf)
                        ):
                            self._sandbox.mine()
                        return 200, response
                case ["v1", "transactions", name, "events"]:
                    return 200, self._events.of_transaction(name)
                case ["sandbox", name]:
                    return 200, self._control(name, asked)
                case _:
                    pass
        except _REQUEST_ERRORS as error:
            return 200, {"Error": f"{type(error).__name__} : {error}"}
        return 404, {"Error": f"this sandbox has no /{path}"}

    def _control(self, name: str, asked: Mapping[str, Any]) -> dict[str, Any]:
        """Handle a request to /sandbox/NAME, which controls mining, time or faults. Raises ValueError if it is
        invalid.
        """
        match name:
            case "mine":
                for _ in range(int(asked.get("blocks", 1))):
                    self._sandbox.mine()
            case "fork":
                self._sandbox.fork(int(asked["blocks"]))
            case "warp":
                self._sandbox.warp(int(asked["ms"]))
            case "hold":
                self._sandbox.is_held = bool(asked["on"])
            case "factor":
                self._sandbox.set_factor(parse(asked["contract"]), int(asked["factor"]))
            case "fault":
                self._faults.add(asked)
            case "calm":
                self._faults.clear()
            case "head":
                pass
            case _:
                raise ValueError(f"unknown control {name}: use mine, fork, warp, hold, factor, fault, calm or head")
        head = self._sandbox.head
        solid = self._sandbox.solid
        return {"head": head.number, "id": head.id.hex(), "solid": solid.number, "ms": self._sandbox.ms}


@asynccontextmanager
async def serve_sandbox(
    folder: Path, port: int = 0, block_ms: int = 3_000, lag: int = SOLID_AFTER
) -> AsyncIterator[Mapping[str, str]]:
    """Serve a sandbox stored in a directory for the duration of the block; yield its URL, faucet key and genesis.

    Raises UnavailableError if the port or the directory is in use.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with closing(Sandbox(folder / "blocks", lambda: time.time_ns() // 1_000_000, lag)) as sandbox:
        server = SandboxServer(sandbox, block_ms)
        try:
            (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
        except OSError as error:
            raise UnavailableError(
                f"cannot listen on port {port} ({os.strerror(error.errno or 0)}): choose another port"
            ) from error
        async with trio.open_nursery() as nursery, listener:
            await nursery.start(ConnectionServer(EventLog(), CONNECTIONS_MAX).run, listener, server.serve)
            nursery.start_soon(server.make_blocks)
            yield {
                "url": f"http://127.0.0.1:{listener.socket.getsockname()[1]}",
                "faucet": FAUCET.hex(),
                "genesis": sandbox.blocks[0].id.hex(),
            }
            nursery.cancel_scope.cancel()
