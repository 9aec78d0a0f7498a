"""The screen of a guest's RDP client."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from node.sharing.input.input_stream import RESUME_S
from pipeline.child import child
from tests.system.waiting import awaited, within


class GuestScreen:
    """The guest's display, on which the RDP client runs."""

    def __init__(self, display: str, folder: Path) -> None:
        self._display, self._folder = display, folder

    async def xdotool(self, *what: str) -> None:
        await trio.run_process(["env", f"DISPLAY={self._display}", "xdotool", *what])

    async def types(self, line: str) -> None:
        await self.xdotool("type", line)
        await self.xdotool("key", "Return")

    @asynccontextmanager
    async def client(self, *command: str) -> AsyncIterator[None]:
        """Run a client during the block, which starts once its keystrokes reach the desktop."""
        there = self._folder / command[0]
        async with child(["env", f"DISPLAY={self._display}", f"HOME={self._folder}", *command]):
            with within(lambda: f"{command[0]} types nothing"):
                while not there.exists():
                    await self.xdotool("mousemove", "550", "400", "click", "1")
                    await self.types(f"touch {there}")
                    with trio.move_on_after(RESUME_S + 2):  # after a reconnection, input resumes only after a pause
                        await awaited("first command", there.exists)
            yield
