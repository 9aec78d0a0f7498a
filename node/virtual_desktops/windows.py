"""Lists the windows of a virtual desktop, and sends requests about them to its window manager.

Source: EWMH, "Root Window Properties" and "Other Root Window Messages".
"""

from contextlib import suppress
from typing import Any, Final

from Xlib import X
from Xlib.error import XError
from Xlib.protocol.event import ClientMessage

from pipeline.sources.x11.properties import numbers

BY_USER: Final = 2
"""Marks a request as a panel's. A window manager may refuse one that comes from an application."""
_SET_FRAME_CORNER_AND_SIZE: Final = X.NorthWestGravity | 0b1111 << 8 | BY_USER << 12


def managed_windows(connection: Any) -> list[Any]:
    """Return the programs' windows, the oldest first, without panels, backgrounds and splash screens."""
    windows = []
    for number in numbers(connection, connection.screen().root, "_NET_CLIENT_LIST"):
        window = connection.create_resource_object("window", number)
        with suppress(XError):  # it has just closed
            if not any(has_flag(connection, window, "WINDOW_TYPE", kind) for kind in ("DOCK", "DESKTOP", "SPLASH")):
                windows.append(window)
    return windows


def has_flag(connection: Any, window: Any, name: str, flag: str) -> bool:
    """Return whether a window's WINDOW_TYPE or STATE includes a flag, such as DOCK or HIDDEN. Raises XError."""
    return connection.get_atom(f"_NET_WM_{name}_{flag}") in numbers(connection, window, f"_NET_WM_{name}")


def ask_manager(connection: Any, window: Any, kind: str, *values: int) -> None:
    """Send the window manager a request with up to five values."""
    request = ClientMessage(window=window, client_type=connection.get_atom(kind), data=(32, [*values, *[0] * 5][:5]))
    connection.screen().root.send_event(request, event_mask=X.SubstructureRedirectMask | X.SubstructureNotifyMask)


def fit_windows(connection: Any, width: int, height: int) -> None:
    """Move and shrink the windows into a smaller screen, before it gets that size. Panels keep their room."""
    root = connection.screen().root
    screen = root.get_geometry()
    if width >= screen.width and height >= screen.height:
        return
    left, top, free_width, free_height = (
        *numbers(connection, root, "_NET_WORKAREA")[:4],
        *(0, 0, screen.width, screen.height),
    )[:4]
    free_width, free_height = free_width + width - screen.width, free_height + height - screen.height
    for window in managed_windows(connection):
        with suppress(XError):  # it has just closed
            west, east, north, south = [*numbers(connection, window, "_NET_FRAME_EXTENTS"), 0, 0, 0, 0][:4]
            size, corner = window.get_geometry(), root.translate_coords(window, 0, 0)
            x, new_width = _fit_span(corner.x - west, size.width, west + east, left, free_width)
            y, new_height = _fit_span(corner.y - north, size.height, north + south, top, free_height)
            if not all(has_flag(connection, window, "STATE", f"MAXIMIZED_{way}") for way in ("HORZ", "VERT")):
                values = _SET_FRAME_CORNER_AND_SIZE, x, y, new_width, new_height
                ask_manager(connection, window, "_NET_MOVERESIZE_WINDOW", *values)


def _fit_span(start: int, length: int, frame: int, free_start: int, free_length: int) -> tuple[int, int]:
    length = max(1, min(length, free_length - frame))
    return max(free_start, min(start, free_start + free_length - frame - length)), length
