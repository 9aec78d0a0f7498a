"""What the desktop shows while its application has no window.

The notice is on the display itself, so it is recorded, works in every viewer, and obeys the guest's rights.
"""

import time
from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

import trio
from Xlib import XK, X

from node.virtual_desktops.canvas import Box, Canvas, Label, Shape, paint
from node.virtual_desktops.workspace.root_window import BACKGROUND
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.properties import numbers
from pipeline.sources.x11.viewport import XErrorTranslator

POLL_S: Final = 0.1
BUTTON: Final = Box(20, 120, 280, 44)
_WINDOW: Final = Box(0, 0, 320, 184)
"""It fits the smallest desktop."""
_TEXT: Final = Box(20, 16, 280, 96)
_WHITE: Final = 0xFFFFFF
_WINDOWS: Final = "_NET_CLIENT_LIST"


def forget_windows(display: str) -> None:
    """Remove the list of windows that a killed window manager leaves. Blocks. Raises NoDisplayError."""
    with XErrorTranslator(display), closing(open_display(display)) as connection:
        connection.screen().root.delete_property(connection.get_atom(_WINDOWS))
        connection.sync()


async def show_until_window(display: str, text: str) -> None:
    """Show a text until the application has a window. Raises NoDisplayError."""
    await trio.to_thread.run_sync(_show, display, text, "", _has_window, abandon_on_cancel=True)


async def offer_restart(display: str, text: str) -> None:
    """Show a text and a button until a guest presses that. Raises NoDisplayError."""
    await trio.to_thread.run_sync(_show, display, text, "Start again (Ctrl+Enter)", _is_asked, abandon_on_cancel=True)


def _show(display: str, text: str, button: str, is_done: Callable[[Any], bool]) -> None:
    shapes = [Shape(_WINDOW, BACKGROUND), Shape(_TEXT, _WHITE, Label(text, 17, lines=4))]
    if button:
        caption = BUTTON._replace(x=BUTTON.x + 16, width=BUTTON.width - 16)
        shapes += [Shape(BUTTON, _WHITE), Shape(caption, BACKGROUND, Label(button, 17, is_bold=True))]
    with XErrorTranslator(display), closing(open_display(display)) as connection:
        screen = connection.screen()
        window = screen.root.create_window(
            *_WINDOW, 0, screen.root_depth, override_redirect=True, event_mask=X.ButtonPressMask
        )
        with closing(Canvas(screen.root_depth)) as canvas:
            paint(window, screen.root_depth, canvas, _WINDOW, tuple(shapes))
        if button:
            # Enter alone would let a guest who is still typing cause one logon attempt for each line.
            enter = connection.keysym_to_keycode(XK.XK_Return)
            for locks in (0, X.Mod2Mask):
                screen.root.grab_key(enter, X.ControlMask | locks, False, X.GrabModeAsync, X.GrabModeAsync)
            connection.set_input_focus(X.PointerRoot, X.RevertToPointerRoot, X.CurrentTime)
        window.set_wm_name(button or "Starting")
        window.map()
        connection.sync()
        while not is_done(connection):
            time.sleep(POLL_S)
            trio.from_thread.check_cancelled()


def _has_window(connection: Any) -> bool:
    return bool(numbers(connection, connection.screen().root, _WINDOWS))


def _is_asked(connection: Any) -> bool:
    while connection.pending_events():
        event = connection.next_event()
        is_click = event.type == X.ButtonPress and event.detail == X.Button1
        if event.type == X.KeyPress or (is_click and BUTTON.overlaps(Box(event.event_x, event.event_y, 1, 1))):
            return True
    return False
