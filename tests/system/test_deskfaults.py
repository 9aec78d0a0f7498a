"""Faults during a shared session: the guest rejoins the same session, no button stays pressed, and no recording is
lost.
"""

import json
import resource
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from trio_websocket import ConnectionClosed, HandshakeError, wrap_client_stream

from node.sharing.protocol import SharingMessageKind
from pipeline.sources.x11.display import open_display
from tests.system.homes import Homes, typed
from tests.system.programs import Program, program
from tests.system.screens import MODE, paint_async, resizable, xrandr
from tests.system.waiting import awaited, within

pytestmark = pytest.mark.system

DOWN, UP = ["b", 1, True, ""], ["b", 1, False, ""]
LEFT_BUTTON = 1 << 8


class Page:
    """A simulated viewer that acknowledges every frame immediately and reconnects like the real one."""

    def __init__(self, url: str) -> None:
        self._port, self._path = int(url.split(":")[2].partition("/")[0]), f"/{url.split('/', 3)[3]}desk"
        self._socket: Any = None
        self.ending = ""
        self.frames, self.epochs, self.allowed, self.why, self.heard = 0, 0, list[str](), "", ""

    async def run(self) -> None:
        while True:
            try:
                stream = await trio.open_tcp_stream("127.0.0.1", self._port)  # always closed by the block below
                async with stream, trio.open_nursery() as nursery:
                    self._socket = await wrap_client_stream(nursery, stream, f"127.0.0.1:{self._port}", self._path)
                    while True:
                        message = await self._socket.get_message()
                        if message[0] == SharingMessageKind.FRAME:
                            self.frames += 1
                            await self._socket.send_message(bytes((SharingMessageKind.SHOWN,)) + message[1:5])
                        self.epochs += message[0] == SharingMessageKind.EPOCH
                        self.heard += chr(message[0])
                        if message[0] == SharingMessageKind.NO:
                            self.ending = json.loads(message[1:])
                        if message[0] == SharingMessageKind.RIGHTS:
                            self.allowed = json.loads(message[1:])["allowed"]
            except* (ConnectionClosed, HandshakeError, OSError, trio.BrokenResourceError) as errors:
                self.why = repr(errors.exceptions)
                await trio.sleep(0.2)

    async def send_input(self, *done: Any) -> None:
        await self._socket.send_message(bytes((SharingMessageKind.INPUT,)) + json.dumps(done).encode())

    async def wait_for_frames(self, more: int = 2) -> None:
        """Wait for new frames."""
        wanted = self.frames + more
        with within(
            lambda: f"the guest has seen {self.frames} frames, and no more come: {self.why} {self.heard[-50:]}"
        ):
            while self.frames < wanted:
                await trio.sleep(0.05)


@asynccontextmanager
async def guest(home: Path, invitation: str) -> AsyncIterator[tuple[Program, Page]]:
    async with program(home, "connect", invitation, "--no-browser") as visiting, trio.open_nursery() as nursery:
        page = Page((await visiting.until("The desktop is at ")).split()[-1])
        nursery.start_soon(page.run)
        await page.wait_for_frames()
        yield visiting, page
        nursery.cancel_scope.cancel()


async def test_session_survives_connection_process_and_node_failures(tmp_path: Path) -> None:
    homes = Homes(tmp_path)
    homes.make([0, 1])
    async with AsyncExitStack() as stack:
        nodes = [await stack.enter_async_context(homes.daemon(number)) for number in (0, 1)]
        await homes.met([0, 1])
        display = await stack.enter_async_context(resizable("640x480"))
        await paint_async(display, (30, 60, 120))  # a black screen counts as switched off
        looking = await trio.to_thread.run_sync(open_display, display)
        stack.callback(looking.close)
        sharing = await stack.enter_async_context(
            program(homes.path(0), "share", "--display", display, "--allow", "mouse")
        )

        async def pressed(wanted: bool, why: str) -> None:
            with within(lambda: f"the button is {'not ' * wanted}pressed after {why}"):
                while bool(looking.screen().root.query_pointer().mask & LEFT_BUTTON) is not wanted:
                    await trio.sleep(0.05)

        async def drags(page: Page) -> None:
            with within(lambda: "the guest's press does not arrive"):  # it is refused just after a cancelled drag
                while not looking.screen().root.query_pointer().mask & LEFT_BUTTON:
                    await page.send_input(["m", 200, 200], DOWN, ["m", 250, 220])
                    await page.wait_for_frames()

        invitation = (await sharing.until("lucid-node connect ")).split()[-1]
        async with guest(homes.path(1), invitation) as (visiting, page):
            await drags(page)
            await sharing.type("deny")
            await pressed(False, "the owner said no")
            await sharing.type("allow")
            await sharing.until("Guests may use: keyboard, mouse.")

            await drags(page)
            nodes[1].signal(signal.SIGSTOP)
            await pressed(False, "his line stood still")
            nodes[1].signal(signal.SIGCONT)
            await page.wait_for_frames()

            before = page.epochs
            await xrandr(display, "--newmode", "1001x701", "60", *MODE)
            await xrandr(display, "--addmode", "VNC-0", "1001x701")
            await xrandr(display, "--output", "VNC-0", "--mode", "1001x701")
            await paint_async(display, (30, 60, 120))
            with within(lambda: "the guest has heard of no other size"):
                while page.epochs == before:
                    await trio.sleep(0.05)

            await drags(page)
            nodes[1].signal(signal.SIGKILL)
            await pressed(False, "his node was killed")
            await nodes[1].wait()
            nodes[1] = await stack.enter_async_context(homes.daemon(1))
            await page.wait_for_frames()

            nodes[0].signal(signal.SIGKILL)
            await nodes[0].wait()
            nodes[0] = await stack.enter_async_context(homes.daemon(0))
            await page.wait_for_frames()

            await drags(page)
            visiting.kill()
            await pressed(False, "his program was killed")
        async with guest(homes.path(1), invitation) as (_, page):
            sharing.kill()
            frames = page.frames
        assert frames > 0
        await sharing.wait()
        with within(lambda: "the session of the killed program was not closed"):
            while (await typed(homes.path(0), "sessions"))["sessions"][0]["state"] == "open":
                await trio.sleep(0.5)
        closed = await typed(homes.path(0), "verify", "last")
        node = (await typed(homes.path(1), "status"))["node"]
        assert (closed["valid"], closed["complete"], closed["guests"]) == (True, False, [node])


async def test_guest_is_told_of_the_failure_that_ends_a_session(tmp_path: Path) -> None:
    homes = Homes(tmp_path)
    homes.make([0, 1])
    async with homes.daemon(0), homes.daemon(1), resizable("640x480") as display:
        await homes.met([0, 1])
        await paint_async(display, (30, 60, 120))
        async with program(homes.path(0), "share", "--display", display) as sharing:
            invitation = (await sharing.until("lucid-node connect ")).split()[-1]
            async with guest(homes.path(1), invitation) as (_, page):
                resource.prlimit(sharing._process.pid, resource.RLIMIT_FSIZE, (0, 0))
                assert (await awaited("end", lambda: page.ending)).startswith("the session is over: ")
