"""Finds the owner's indicator on a display, and clicks its buttons with the real pointer."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from typing import Any

import trio
from Xlib import X, error

from node.sharing.indicator import OwnerDesktop
from node.sharing.indicator.markers import RADIUS
from node.sharing.indicator.panel import DISABLED
from node.sharing.indicator.view import SharedArea
from node.virtual_desktops.canvas import Box
from pipeline.sources.x11.display import open_display
from tests.system.waiting import awaited, wait_blocking, within
from tests.windowed import xdotool


@dataclass(frozen=True)
class Indicator:
    """The visible window, with its buttons in screen coordinates."""

    id: int
    box: Box
    buttons: dict[str, Box]
    disabled: set[str]
    pixels: bytes
    is_on_top: bool


def find_indicator(display: str) -> Indicator | None:
    """Return the indicator, or None if the display has none."""
    with closing(open_display(display)) as connection:
        # A window or a button can go away while it is being read. The list makes None a result too.
        (panel,) = wait_blocking("readable indicator", lambda: [_read_indicator(connection)], not_ready=(error.XError,))
    return panel


def _read_indicator(connection: Any) -> Indicator | None:
    visible = []
    for window in connection.screen().root.query_tree().children:
        with suppress(error.XError):
            if window.get_attributes().map_state == X.IsViewable:
                visible.append((window, window.get_wm_class()))
    for window, names in visible:
        if names == ("lucid-indicator", "lucid-indicator"):
            return _describe(window, window == visible[-1][0])
    return None


def _describe(window: Any, is_on_top: bool) -> Indicator:
    outer = window.get_geometry()
    pixels = window.get_image(0, 0, outer.width, outer.height, X.ZPixmap, 0xFFFFFF).data
    buttons, disabled = {}, set()
    for button in window.query_tree().children:
        name, inner = (button.get_wm_name() or "").removeprefix("lucid-indicator-"), button.get_geometry()
        buttons[name] = Box(outer.x + inner.x, outer.y + inner.y, inner.width, inner.height)
        corner = 4 * (inner.y * outer.width + inner.x)
        is_drawn = corner < len(pixels)  # not if the window grew after its pixels were read
        if not is_drawn or int.from_bytes(pixels[corner : corner + 3], "little") == DISABLED:
            disabled.add(name)
    return Indicator(window.id, Box(outer.x, outer.y, outer.width, outer.height), buttons, disabled, pixels, is_on_top)


async def indicator(display: str, holds: Any = lambda _: True) -> Indicator:
    """Wait for an indicator for which a condition holds."""
    panel = None
    with within(lambda: f"the indicator is not as expected: {panel and (panel.box, panel.buttons, panel.disabled)}"):
        while not ((panel := find_indicator(display)) and holds(panel)):
            await trio.sleep(0.05)
    return panel


def find_markers(display: str) -> list[Box]:
    """Return the places of the markers of guests' pointers."""
    boxes = []
    with closing(open_display(display)) as connection:
        for window in connection.screen().root.query_tree().children:
            with suppress(error.XError):
                if "lucid-pointer" in (window.get_wm_class() or ()) and window.get_attributes().map_state:
                    place = window.get_geometry()
                    boxes.append(Box(place.x, place.y, place.width, place.height))
    return boxes


async def until_marked(display: str, *points: tuple[int, int]) -> None:
    """Wait until there are markers at these points and at no others, with their names on the right."""
    corners = sorted((x - RADIUS, y - RADIUS) for x, y in points)
    await awaited(f"markers at {points}", lambda: sorted(box[:2] for box in find_markers(display)) == corners)


def centre(box: Box) -> tuple[int, int]:
    return box.x + box.width // 2, box.y + box.height // 2


async def enabled_button(display: str, name: str) -> tuple[int, int]:
    """Wait until the button of an action is enabled, and return its centre."""
    panel = await indicator(display, lambda panel: name in panel.buttons.keys() - panel.disabled)
    return centre(panel.buttons[name])


async def click_button(display: str, name: str) -> None:
    await xdotool(display, "mousemove", *await enabled_button(display, name), "click", 1)


@dataclass
class Calls:
    """The callbacks that an OwnerDesktop has made."""

    actions: list[object] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    async def expect(self, *actions: object) -> None:
        """Wait for the next actions, and require that there were no others before them."""
        await awaited(f"{actions}", lambda: len(self.actions) >= len(actions))
        assert self.actions == list(actions)
        self.actions.clear()


@asynccontextmanager
async def owner_desktop(display: str, area: SharedArea | None = None) -> AsyncIterator[tuple[OwnerDesktop, Calls]]:
    calls = Calls()
    desktop = OwnerDesktop(
        display,
        lambda: calls.actions.append("stop"),
        lambda: calls.actions.append("revoke"),
        lambda key, decision: calls.actions.append((key, decision)),
        calls.warnings.append,
        area=area,
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(desktop.run)
        yield desktop, calls
        nursery.cancel_scope.cancel()
