"""Runs a sandbox as a child process for tests and demonstrations. It can be restarted on the same directory."""

import json
import os
import subprocess
import urllib.error
import urllib.request
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple, TypedDict

import trio

from consensus.ids import Digest
from node.exits import UnavailableError
from pipeline.child import Child, child
from pipeline.patience import move_on_when_stalled
from pipeline.programs import python_command

START_S: Final = 60.0
ANSWER_S: Final = 60.0


class RequestCounts(TypedDict):
    """A front's numbers of requests, of refused ones, of bans, and of requests by path."""

    requests: int
    refused: int
    bans: int
    paths: dict[str, int]


class RunningSandbox(NamedTuple):
    """A running sandbox's address and controls."""

    url: str
    """http://127.0.0.1:PORT, for any TRON client."""
    faucet: bytes
    """The private key of the account that holds all TRX."""
    genesis: Digest
    process: Child

    async def ask(self, path: str, /, **fields: Any) -> Any:
        """Send a request and return the response. Raises UnavailableError if the sandbox reports an error."""
        reply = await trio.to_thread.run_sync(self._post, path, fields)
        if isinstance(reply, dict) and "Error" in reply:
            raise UnavailableError(f"the sandbox rejected {path}: {reply['Error']}")
        return reply

    def _post(self, path: str, fields: dict[str, object]) -> Any:
        endpoint = f"{self.url}/{path}"
        body = json.dumps(fields).encode()
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # $http_proxy may name another machine
        try:
            with opener.open(endpoint, body, timeout=ANSWER_S) as answer:
                return json.loads(answer.read())
        except urllib.error.HTTPError as error:
            error.close()
            raise UnavailableError(f"the sandbox responded to {path} with HTTP {error.code}") from error

    async def mine(self, blocks: int = 1) -> None:
        """Mine blocks now."""
        await self.ask("sandbox/mine", blocks=blocks)

    async def warp(self, ms: int) -> None:
        """Advance the sandbox's clock."""
        await self.ask("sandbox/warp", ms=ms)

    async def fork(self, blocks: int) -> None:
        """Revert the last blocks and their transactions."""
        await self.ask("sandbox/fork", blocks=blocks)

    async def hold(self, *, on: bool) -> None:
        """While `on` is true, make the sandbox accept transactions but keep them out of blocks."""
        await self.ask("sandbox/hold", on=on)

    async def fault(self, path: str = "", **fault: Any) -> None:
        """Inject a fault into the next responses under a path. The keywords are the fields of `faults.AnswerFault`."""
        await self.ask("sandbox/fault", path=path, **fault)

    async def skip(self, blocks: int) -> None:
        """Add any number of empty blocks at once, and advance the clock by three seconds for each."""
        await self.ask("sandbox/skip", blocks=blocks)

    async def parameter(self, name: str, value: int) -> None:
        """Change a chain parameter, such as "getEnergyFee"."""
        await self.ask("sandbox/parameter", name=name, value=value)

    async def counts(self, front: int = 0) -> RequestCounts:
        """Return a front's counts of requests."""
        counts: RequestCounts = await self.ask("sandbox/counts", front=front)
        return counts

    async def front(self, kind: str, **settings: Any) -> "RunningFront":
        """Serve the chain also as a "lite", "provider" or "full" node. The keywords are `fronts.FrontSettings`."""
        reply = await self.ask("sandbox/front", kind=kind, settings=settings)
        return RunningFront(reply["url"], reply["solidity_url"], reply["jsonrpc_url"], reply["front"], self)


class RunningFront(NamedTuple):
    """The URLs and controls of one front. Only a lite node's three URLs differ."""

    url: str
    solidity_url: str
    jsonrpc_url: str
    number: int
    sandbox: RunningSandbox

    async def change(self, **settings: Any) -> None:
        """Change some of the front's `fronts.FrontSettings`."""
        await self.sandbox.ask("sandbox/change", front=self.number, settings=settings)

    async def counts(self) -> RequestCounts:
        """Return the front's counts of requests, as `RunningSandbox.counts` does."""
        return await self.sandbox.counts(self.number)


@asynccontextmanager
async def sandbox(
    folder: Path, block_ms: int = 0, lag: int = 19, port: int = 0, height: int = 0
) -> AsyncIterator[RunningSandbox]:
    """Run the TRON emulator as a child process, with its chain stored in a directory.

    Without `block_ms` it mines a block for each transaction, and on request. A new chain starts at `height`, such as
    `blocks.MAINNET_HEIGHT`. Raises UnavailableError if it does not start.
    """
    command = python_command("node.testbed.sandbox", folder, port, block_ms, lag, height)
    async with child(command, stdout=subprocess.PIPE, stderr=2) as process:
        output = process.process.stdout
        line = b""
        assert output is not None
        with output:
            stream = trio.lowlevel.FdStream(os.dup(output.fileno()))
        async with stream:
            with move_on_when_stalled(START_S, process.pid):
                while not line.endswith(b"\n") and (part := await stream.receive_some()):
                    line += part
            if not line.endswith(b"\n"):
                raise UnavailableError("the TRON sandbox did not start: see its output above")
            details = json.loads(line)
            yield RunningSandbox(
                details["url"], bytes.fromhex(details["faucet"]), Digest(bytes.fromhex(details["genesis"])), process
            )
