"""Commands in a terminal that a test can close."""

import os
import pty
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio

from tests.fork_server import real_starts
from tests.system.waiting import within


class Terminal:
    """The test's end of a command's terminal or pipe."""

    def __init__(self, process: trio.Process, stream: trio.lowlevel.FdStream) -> None:
        self.process, self.stream, self.printed = process, stream, ""

    async def until(self, text: str) -> None:
        with within(lambda: f"no {text!r} in {self.printed!r}"):
            while text not in self.printed:
                more = b""
                with suppress(trio.BrokenResourceError):  # a pty reports EOF as an error
                    more = await self.stream.receive_some()
                assert more, self.printed
                self.printed += more.decode(errors="replace")

    async def exit_code(self) -> int:
        with within(lambda: f"still running after {self.printed!r}"):
            return await self.process.wait()
        raise AssertionError


@asynccontextmanager
async def started(home: Path, *words: str, how: str = "terminal") -> AsyncIterator[Terminal]:
    """Run a command on its controlling terminal, on one that sends no SIGHUP, with SIGHUP ignored, or into a pipe.

    It is never a fork, because its signal settings are the subject.
    """
    ours, theirs = os.pipe() if how == "pipe" else pty.openpty()
    prefix = ["env", "--default-signal=HUP,QUIT", *(["--ignore-signal=HUP"] if how == "nohup" else [])]
    prefix += ["setsid", "--ctty"] if how in {"terminal", "nohup"} else []
    command = [*prefix, sys.executable, "-m", "node", "--home", str(home), *words]
    with open(os.devnull, "rb") as nothing, real_starts():
        stdin = nothing.fileno() if how == "pipe" else theirs
        process = await trio.lowlevel.open_process(command, stdin=stdin, stdout=theirs, stderr=theirs)
    os.close(theirs)
    try:
        async with trio.lowlevel.FdStream(ours) as stream:
            yield Terminal(process, stream)
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
