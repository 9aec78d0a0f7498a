"""Shows where guests point, each as a ring with a name. All calls block. Source: the X SHAPE extension 1.1.

A marker is a window with an empty input region, so that clicks reach whatever is below it.
"""

import math
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from Xlib import X, error
from Xlib.ext import shape

from node.sharing.indicator.panel import BACKGROUND, BORDER, FONT, GAP, ROW
from node.sharing.indicator.view import Pointer, SharedArea, plain_text
from node.virtual_desktops.canvas import Box, Canvas, Label, Shape, paint
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.monitors import is_xwayland, monitors, select_monitor

WINDOW_CLASS: Final = "lucid-pointer"
RADIUS = 12
STROKE = 4
NAME_WIDTH = 140
"""In pixels at 96 dpi. A longer name is shortened, so that a guest cannot cover the screen with text."""


class _Look(NamedTuple):
    """All that determines a marker's pixels."""

    name: str
    scale: float
    is_flipped: bool
    """Whether the name is left of the ring, where the edge of the shared area cannot cut it off."""


def can_mark(connection: Any) -> bool:
    """Check whether markers work. Xwayland's coordinates need not be the picture's, and it may not pass clicks on."""
    return bool(connection.has_extension(shape.extname)) and not is_xwayland(connection)


class Markers:
    """The markers on one display. Raises CannotDrawError."""

    def __init__(self, connection: Any, area: SharedArea) -> None:
        self._connection = connection
        self._area = area
        self._root = connection.screen().root
        self._depth = connection.screen().root_depth
        self._canvas = Canvas(self._depth)
        self._shown = dict[bytes, tuple[Any, _Look]]()

    def close(self) -> None:
        """Free the renderer. The windows are destroyed with the connection."""
        self._canvas.close()

    def update(self, pointers: Mapping[bytes, Pointer], indicator: Box | None, scale: float) -> None:
        """Show these pointers and no others. None is shown over the indicator, whose text and buttons it would hide."""
        area = self._locate() if pointers else None
        stale, self._shown = self._shown, {}
        for guest, (name, x, y) in pointers.items():
            if area is None or not (0 <= x < area.width and 0 <= y < area.height):
                continue
            look = _Look(plain_text(name), scale, is_flipped=area.width - x < (NAME_WIDTH + RADIUS) * scale)
            ring, tag = self._lay_out(look)
            radius = ring.width // 2
            box = Box(area.x + x - ring.x - radius, area.y + y - radius, ring.width + tag.width, ring.height)
            if indicator and box.overlaps(indicator):
                continue
            window = stale.pop(guest)[0] if guest in stale and stale[guest][1] == look else self._create(look, box)
            window.configure(**box._asdict(), stack_mode=X.Above)
            window.map()
            self._shown[guest] = window, look
        for window, _ in stale.values():
            window.destroy()

    def _locate(self) -> Box | None:
        """Return the shared area's place on the screen, or None if it is not there."""
        monitor, number = self._area
        try:
            if monitor:
                return Box(*select_monitor(monitors(self._connection), monitor, "")[1:5])
            window = self._connection.create_resource_object("window", number) if number else self._root
            if window.get_attributes().map_state != X.IsViewable:
                return None
            origin, size = self._root.translate_coords(window, 0, 0), window.get_geometry()
        except (NoDisplayError, error.XError):  # it was unplugged or closed
            return None
        return Box(origin.x, origin.y, size.width, size.height)

    def _lay_out(self, look: _Look) -> tuple[Box, Box]:
        """Return the places of the ring and of the name within a marker."""
        radius, gap, row, most = (round(length * look.scale) for length in (RADIUS, GAP, ROW, NAME_WIDTH))
        width = min(self._canvas.measure(_label(look), most - 2 * gap)[0] + 2 * gap, most)
        ring = Box(width if look.is_flipped else 0, 0, 2 * radius, 2 * radius)
        return ring, Box(0 if look.is_flipped else ring.width, radius - row // 2, width, row)

    def _create(self, look: _Look, box: Box) -> Any:
        ring, tag = self._lay_out(look)
        gap = round(GAP * look.scale)
        window = self._root.create_window(*box, 0, self._depth, override_redirect=True)
        window.set_wm_class(WINDOW_CLASS, WINDOW_CLASS)
        window.shape_rectangles(shape.SO.Set, shape.SK.Input, 0, 0, 0, [])
        outline = [tag, *_ring_rows(ring, round(STROKE * look.scale))]
        window.shape_rectangles(shape.SO.Set, shape.SK.Bounding, 0, 0, 0, [tuple(part) for part in outline])
        name = Shape(tag._replace(x=tag.x + gap, width=tag.width - 2 * gap), BACKGROUND, _label(look))
        paint(window, self._depth, self._canvas, box, (Shape(box._replace(x=0, y=0), BORDER), name))
        return window


def _label(look: _Look) -> Label:
    return Label(look.name, round(FONT * look.scale), is_bold=True)


def _ring_rows(ring: Box, stroke: int) -> Iterator[Box]:
    """Yield the runs of pixels that make up a ring."""
    radius = ring.width // 2
    centre = ring.x + radius
    for y in range(ring.height):
        outer, inner = (round(math.sqrt(max(0, r**2 - (y + 0.5 - radius) ** 2))) for r in (radius, radius - stroke))
        yield Box(centre - outer, y, outer - inner, 1)
        yield Box(centre + inner, y, outer - inner, 1)
