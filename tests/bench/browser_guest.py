"""A guest who uses Firefox ESR with Tor Browser's preferences.

WebDriver only opens the page and gives consent. Keys come from the X server, and pixels are read from it.
"""

import json
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import trio
from Xlib import X
from Xlib.ext import xtest

from node.testbed.tor_browser import browser_command
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.bench.desk import MARKER, SIDE, SQUARES
from tests.bench.remotes import LOOK_S, ScreenGuest, add_reading
from tests.browser import Firefox
from tests.system.waiting import awaited
from tests.system.windows import window_manager
from tests.websocket_client import websocket

SCREEN: Final = (1600, 1100)
"""Large enough for a letterboxed page of 1400×900, which shows the desktop without reducing it."""
SEARCH_EVERY: Final = 50
"""The number of samples after which the band is located again, because a page's layout can change."""


class _Band(NamedTuple):
    """The position of the band's middle row on the guest's screen."""

    left: int
    y: int
    width: int


class PageGuest(ScreenGuest):
    """A guest whose viewer shows the desktop at any position and scale. The marker below the band reveals both."""

    def __init__(self, display: str) -> None:
        self._band: _Band | None = None
        self._has_clicked = False
        super().__init__(display)

    def _pixels(self, x: int, y: int, width: int, height: int) -> np.ndarray:
        image = self._eyes.screen().root.get_image(x, y, width, height, X.ZPixmap, 0xFFFFFFFF)
        return np.frombuffer(image.data, np.uint8).reshape(-1, 4)

    def _marked(self, x: int, y: int, width: int, height: int) -> np.ndarray:
        blue, green, red, _ = self._pixels(x, y, width, height).T
        return np.flatnonzero((red > 200) & (green < 70) & (blue > 200))

    def _locate(self) -> _Band | None:
        rows = self._marked(SCREEN[0] // 4, 0, 1, SCREEN[1])
        if not rows.size:
            return None
        middle = int(np.median(rows))
        columns = self._marked(0, middle, SCREEN[0], 1)
        if not columns.size:
            return None
        width = int(columns[-1] - columns[0]) + 1
        above = round((SIDE + MARKER) / 2 * width / (SQUARES * SIDE))
        return _Band(int(columns[0]), max(0, middle - above), width)

    def _look(self) -> None:
        samples = 0
        while not self._over.wait(LOOK_S):
            samples += 1
            if self._band is None or not samples % SEARCH_EVERY:
                self._band = self._locate() or self._band
            if band := self._band:
                green = self._pixels(band.left, band.y, band.width, 1)[:, 1]
                centres = (int((square + 0.5) * band.width / SQUARES) for square in range(SQUARES))
                add_reading(self.seen, [bool(green[x] > 127) for x in centres])

    async def press(self, letter: str) -> None:
        """Type a letter. Before the first one, click the picture to give it the keyboard focus."""
        if not self._has_clicked:
            self.click()
        await super().press(letter)

    def click(self) -> None:
        """Click above the band, where the pointer does not cover it."""
        assert self._band is not None
        left, y, width = self._band
        xtest.fake_input(self._hands, X.MotionNotify, x=left + width // 2, y=y - 4 * SIDE)
        for kind in (X.ButtonPress, X.ButtonRelease):
            xtest.fake_input(self._hands, kind, 1)
        self._hands.sync()
        self._has_clicked = True


@dataclass(frozen=True, slots=True)
class TorBrowser:
    """A running browser on a display of its own."""

    page: Firefox
    display: str

    @asynccontextmanager
    async def visit(self, url: str, *, asks_consent: bool = False) -> AsyncIterator[PageGuest]:
        """Open a viewer, agree as soon as it asks, and watch the screen during the block."""
        with closing(PageGuest(self.display)) as guest:
            await self.page.show(url)
            if asks_consent:
                await self.page.press("#agree")
            yield guest


@asynccontextmanager
async def tor_browser(folder: Path, socks: Path, stdout: int = subprocess.DEVNULL) -> AsyncIterator[TorBrowser]:
    """Run the browser with its profile in a new directory. It reaches only loopback and what `socks` leads to."""
    folder.mkdir()
    command = browser_command(folder / "profile", socks, folder, "about:blank")
    with (folder / "profile" / "user.js").open("a") as preferences:
        preferences.write('user_pref("dom.disable_beforeunload", true);\n')  # the question would block the driver
    announcement = folder / "profile" / "WebDriverBiDiServer.json"
    async with (
        virtual_display(*SCREEN) as display,
        window_manager(display),
        child(
            ["env", f"DISPLAY={display}", *command, "--remote-debugging-port", "0"],
            stdout=stdout,
            ending=signal.SIGTERM,
        ),
    ):
        await awaited("Firefox", lambda: announcement.exists() and announcement.read_text().endswith("}"))
        port = json.loads(announcement.read_text())["ws_port"]
        async with websocket(f"ws://127.0.0.1:{port}/session") as connection:
            page = Firefox(connection)
            await page.open({})
            yield TorBrowser(page, display)
            with trio.move_on_after(10):
                await page.close()
