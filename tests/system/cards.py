"""The test card, which shows a machine-readable clock on a display."""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial

from Xlib import X

from pipeline.child import Child, child
from pipeline.sources.testcard import read_clock
from pipeline.sources.x11.display import open_display
from tests.system.waiting import awaited


def has_clock(display: str) -> bool:
    """Return whether a readable clock is on the screen."""
    with closing(open_display(display)) as connection:
        root = connection.screen().root
        width = root.get_geometry().width
        pixels = root.get_image(0, 0, width, band := width // 16, X.ZPixmap, 0xFFFFFFFF).data
    return read_clock(pixels[::4], width, band) is not None


@asynccontextmanager
async def card(display: str, *words: str) -> AsyncIterator[Child]:
    """Show the test card during the block, which starts once the clock is readable, so every recorded frame has it."""
    command = [sys.executable, "-m", "pipeline.sources.testcard", "--display", display, *words]
    async with child(command) as shown:
        await awaited(f"clock on {display}", partial(has_clock, display))
        yield shown
