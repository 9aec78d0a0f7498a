"""Lists the windows of a virtual desktop, and sends requests about them to its window manager.

Source: EWMH, "Root Window Properties" and "Other Root Window Messages".
"""

from contextlib import closing, suppress
from typing import Any, Final

from Xlib import X, Xutil
from Xlib.error import XError
from Xlib.protocol.event import ClientMessage

from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.properties import numbers
from pipeline.sources.x11.viewport import XErrorTranslator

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


def has_focused_window(display: str) -> bool:
    """Return whether keys would reach a program's window. Blocks. Raises NoDisplayError."""
    with closing(open_display(display)) as connection, XErrorTranslator(display):
        # A window manager names the active window only once the server has given it the focus.
        active = numbers(connection, connection.screen().root, "_NET_ACTIVE_WINDOW")
        return any(window.id in active for window in managed_windows(connection))


def has_flag(connection: Any, window: Any, name: str, flag: str) -> bool:
    """Return whether a window's WINDOW_TYPE or STATE includes a flag, such as DOCK or HIDDEN. Raises XError."""
    return connection.get_atom(f"_NET_WM_{name}_{flag}") in numbers(connection, window, f"_NET_WM_{name}")


def ask_manager(connection: Any, window: Any, kind: str, *values: int) -> None:
    """Send the window manager a request with up to five values."""
    request = ClientMessage(window=window, client_type=connection.get_atom(kind), data=(32, [*values, *[0] * 5][:5]))
    connection.screen().root.send_event(request, event_mask=X.SubstructureRedirectMask | X.SubstructureNotifyMask)


def make_room(display: str, width: int, height: int) -> tuple[int, int]:
    """Move and shrink the windows for a smaller screen, before it gets that size. Blocks. Raises NoDisplayError.

    Return the size to set. It is larger than the wanted one if a window cannot shrink enough to show its buttons.
    """
    with closing(open_display(display)) as connection, XErrorTranslator(display):
        root = connection.screen().root
        screen = root.get_geometry()
        if width >= screen.width and height >= screen.height:
            return width, height
        area = numbers(connection, root, "_NET_WORKAREA")
        left, top, free_width, free_height = area[:4] if len(area) >= 4 else (0, 0, screen.width, screen.height)
        panel_width, panel_height = screen.width - free_width, screen.height - free_height
        frames = []
        for window in managed_windows(connection):
            with suppress(XError):  # it has just closed
                west, east, north, south = [*numbers(connection, window, "_NET_FRAME_EXTENTS"), 0, 0, 0, 0][:4]
                if (hints := window.get_wm_normal_hints()) and hints.flags & Xutil.PMinSize:
                    width = max(width, min(screen.width, hints.min_width + west + east + panel_width + 1))
                    height = max(height, min(screen.height, hints.min_height + north + south + panel_height + 1))
                size, corner = window.get_geometry(), root.translate_coords(window, 0, 0)
                across, down = (
                    (corner.x - west, size.width, west + east),
                    (corner.y - north, size.height, north + south),
                )
                if not all(has_flag(connection, window, "STATE", f"MAXIMIZED_{way}") for way in ("HORZ", "VERT")):
                    frames.append((window, across, down))
        width, height = width - width % 2, height - height % 2  # for H.264; the pixel added above makes this round up
        if (width, height) == (screen.width, screen.height):  # the guest may have moved a window aside
            return width, height
        for window, across, down in frames:
            x, new_width = _fit_span(*across, left, width - panel_width)
            y, new_height = _fit_span(*down, top, height - panel_height)
            values = _SET_FRAME_CORNER_AND_SIZE, x, y, new_width, new_height
            ask_manager(connection, window, "_NET_MOVERESIZE_WINDOW", *values)
        connection.sync()
    return width, height


def _fit_span(start: int, length: int, frame: int, free_start: int, free_length: int) -> tuple[int, int]:
    length = max(1, min(length, free_length - frame))
    return max(free_start, min(start, free_start + free_length - frame - length)), length
