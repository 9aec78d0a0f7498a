"""Runs a sandbox as a child process for tests and demonstrations. It can be restarted on the same directory."""

import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from consensus.ids import Digest
from node.exits import UnavailableError
from pipeline.child import Child, child

START_S: Final = 60.0
ANSWER_S: Final = 60.0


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
        found = await trio.to_thread.run_sync(self._post, path, fields)
        if isinstance(found, dict) and "Error" in found:
            raise UnavailableError(f"the sandbox rejected {path}: {found['Error']}")
        return found

    def _post(self, path: str, fields: dict[str, Any]) -> Any:
        place = f"{self.url}/{path}"
        body = json.dumps(fields).encode()
        try:
            with urllib.request.urlopen(place, body, timeout=ANSWER_S) as answer:  # noqa: S310 - on loopback, and our own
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


@asynccontextmanager
async def sandbox(folder: Path, block_ms: int = 0, lag: int = 19, port: int = 0) -> AsyncIterator[RunningSandbox]:
    """Run the TRON emulator as a child process, with its chain stored in a directory.

    Without `block_ms` it mines a block for each transaction, and on request. Raises UnavailableError if it does not
    start.
    """
    command = [sys.executable, "-P", "-m", "node.sandbox", str(folder), str(port), str(block_ms), str(lag)]
    async with child(command, stdout=subprocess.PIPE, stderr=2) as process:
        output = process.process.stdout
        line = b""
        assert output is not None
        with output:
            stream = trio.lowlevel.FdStream(os.dup(output.fileno()))
        async with stream:
            with trio.move_on_after(START_S):
                while not line.endswith(b"\n") and (part := await stream.receive_some()):
                    line += part
            if not line.endswith(b"\n"):
                raise UnavailableError("the TRON sandbox did not start: see its output above")
            details = json.loads(line)
            yield RunningSandbox(
                details["url"], bytes.fromhex(details["faucet"]), Digest(bytes.fromhex(details["genesis"])), process
            )
