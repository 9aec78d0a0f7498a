"""A browser in a real window, with a window manager. Keys and clicks come from the X server; the driver only reads the
page.
"""

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio

from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.x11.display import open_display
from tests.browser import BY_ID, UNREAD_DOWNLOADS, Browser, driven, firefox
from tests.system.waiting import awaited
from tests.system.windows import window_manager

BROWSERS = ("chromium", "firefox")
REAL_FOCUS = {"focusmanager.testmode": False}
"""Turns off Firefox's simulated focus under remote control, which prevents dead keys from composing."""
NOTE_PRESSES = """
if (!window.presses) {
  window.presses = []
  for (const type of ["pointerdown", "pointerup", "click"])
    addEventListener(type, ({target, x, y}) => presses.push([type, target.id || target.tagName, x, y]), true)
}"""
"""Lets a failed wait say where a click landed."""


async def xdotool(display: str, *words: object) -> str:
    command = ["env", f"DISPLAY={display}", "LC_ALL=C.UTF-8", "xdotool", *map(str, words)]
    return (await trio.run_process(command, capture_stdout=True)).stdout.decode().strip()


def set_key_repeat(display: str, *, is_on: bool) -> None:
    """xdotool presses and releases in separate writes, so on a busy machine it can hold a key until that repeats."""
    with closing(open_display(display)) as connection:
        connection.change_keyboard_control(auto_repeat_mode=int(is_on))
        connection.sync()


@dataclass(frozen=True)
class Window:
    page: Browser
    display: str

    async def xdotool(self, *words: object) -> str:
        return await xdotool(self.display, *words)

    async def until(self, expression: str) -> Any:
        """Return the value of a JavaScript expression once it is true."""
        try:
            return await awaited(f"true value of {expression}", lambda: self.page.run(f"{BY_ID} return {expression}"))
        except AssertionError as error:
            error.add_note(f"the page shows: {await self.page.run('return document.body.innerText')!r}")
            error.add_note(f"its last buttons: {await self.page.run('return window.presses?.slice(-6)')}")
            raise

    async def locate(self, selector: str, pixel: tuple[int, int] | None = None) -> list[int]:
        """Return the screen position of an element's centre, or of a pixel of a canvas."""
        across, down = (
            (".5", ".5") if pixel is None else (f"{pixel[0] + 0.5} / e.width", f"{pixel[1] + 0.5} / e.height")
        )
        return await self.page.run(
            f"const e = document.querySelector({json.dumps(selector)}), r = e.getBoundingClientRect();"
            "const left = window.mozInnerScreenX ?? screenX + (outerWidth - innerWidth) / 2;"
            "const top = window.mozInnerScreenY ?? screenY + outerHeight - innerHeight;"
            f"return [left + r.left + r.width * {across}, top + r.top + r.height * {down}].map(Math.round)"
        )

    async def click(self, selector: str, pixel: tuple[int, int] | None = None) -> None:
        """Click an element once the page sees the pointer on it.

        On a busy machine a script can find an element before the window shows it or has its final size.
        """
        hovered = json.dumps(f"{selector}:hover")  # in a page without a doctype, a bare :hover matches only links
        is_hovered = f"{NOTE_PRESSES} return document.querySelector({json.dumps(selector)}).matches({hovered})"

        async def point_at_it() -> bool:
            x, y = await self.locate(selector, pixel)
            await self.xdotool("mousemove", x + 1, y, "mousemove", x, y, "sleep", 0.1)
            return bool(await self.page.run(is_hovered))

        await awaited(f"pointer on {selector}", point_at_it)
        await self.xdotool("click", 1)

    async def continue_input(self, report: str) -> None:
        """Wait until the viewer reports lost input with these words, and press Continue."""
        await self.until(f"$('loss').innerText.includes({json.dumps(report)})")
        await self.until("$('continue').getAttribute('aria-disabled') === 'false'")
        await self.click("#continue")
        await self.until("$('loss').hidden")


@asynccontextmanager
async def windowed(
    kind: str, settings: Mapping[str, object] | None = None, downloads: Path = UNREAD_DOWNLOADS
) -> AsyncIterator[Window]:
    """Start one of BROWSERS on a display of its own. `settings` are for Firefox, and `downloads` for Chromium."""
    async with (
        virtual_display(1400, 1000) as display,
        window_manager(display),
        firefox(display, settings) if kind == "firefox" else driven(kind, display, downloads) as page,
    ):
        set_key_repeat(display, is_on=False)
        yield Window(page, display)
