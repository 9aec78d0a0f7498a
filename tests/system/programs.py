"""Interactive commands whose output a test follows, and probes of the viewers that they serve."""

import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

from node.testbed.cli_runner import command
from tests.browser import BY_ID, Browser
from tests.system.waiting import PATIENCE_S, awaited, within

MEASURE_PITCH = """
window.pitch = []
AudioBuffer.prototype.copyToChannel = function (samples) {
  const ups = []
  samples.forEach((now, at) => at && now > 0 && samples[at - 1] <= 0 && ups.push(at))
  if (ups.length > 19) pitch.push(this.sampleRate * (ups.length - 1) / (ups.at(-1) - ups[0]))
}"""
"""Records the frequency of each piece of sound that the viewer is about to play."""


class Program:
    """An interactive program whose stdin and stdout the test controls."""

    def __init__(self, process: trio.Process) -> None:
        self._process, self.output = process, ""

    async def until(self, part: str) -> str:
        """Wait for output containing `part`, and return it from there to the end of the line."""
        assert self._process.stdout is not None
        with within(lambda: f"no {part!r} in {self.output!r}"):
            while part not in self.output or "\n" not in self.output.partition(part)[2]:
                more = await self._process.stdout.receive_some()
                assert more, f"it ended, having said {self.output!r}"
                self.output += more.decode()
        line = part + self.output.partition(part)[2].partition("\n")[0]
        self.output = self.output.partition(part)[2].partition("\n")[2]
        return line

    async def type(self, line: str) -> None:
        assert self._process.stdin is not None
        await self._process.stdin.send_all(f"{line}\n".encode())

    def kill(self) -> None:
        self._process.kill()

    async def interrupt(self) -> int:
        self._process.terminate()
        return await self.wait()

    async def wait(self) -> int:
        with trio.fail_after(PATIENCE_S):
            return await self._process.wait()


@asynccontextmanager
async def program(home: Path, *words: str, **settings: str) -> AsyncIterator[Program]:
    """Run lucid-node during the block, with `settings` as additional environment variables."""
    given = [f"{name}={value}" for name, value in settings.items()]
    whole = ["env", *given, *(one for one in command(home, words) if one != "--json")]
    process = await trio.lowlevel.open_process(whole, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        yield Program(process)
    finally:
        if process.returncode is None:
            process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()


async def wait_for_script(page: Browser, script: str) -> Any:
    """Poll a script, and return its first true result."""
    return await awaited(f"true result of {script}", lambda: page.run(BY_ID + script))
