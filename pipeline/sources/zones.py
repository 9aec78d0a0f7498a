"""The zones of a policy on Wayland, where they are given in the desktop's logical coordinates."""

from collections.abc import Sequence

from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError

Zones = Sequence[tuple[int, int, int, int]]
"""Areas as x, y, width and height."""


def locate_zones(zones: Zones, logical: Rect | None, rect: Rect) -> list[Rect]:
    """Return the pixels that zones cover of a monitor at `logical` on the desktop and at `rect` in the picture.

    Partly covered pixels are included. Raises NoDisplayError if there are zones but the monitor's position is unknown.
    """
    if not zones:
        return []
    if logical is None or logical.is_empty:
        raise NoDisplayError(
            "the policy has zones, but this desktop does not say where its monitors are: remove zones from the policy"
        )
    (width, height), (logical_width, logical_height) = rect.size, logical.size
    rects = []
    for x, y, *size in zones:
        part = Rect(0, 0, *size).moved(x, y).within(logical).moved(-logical.left, -logical.top)
        if not part.is_empty:
            left, top = part.left * width // logical_width, part.top * height // logical_height
            right, bottom = -(-part.right * width // logical_width), -(-part.bottom * height // logical_height)
            rects.append(Rect(left, top, right, bottom).moved(rect.left, rect.top))
    return rects
