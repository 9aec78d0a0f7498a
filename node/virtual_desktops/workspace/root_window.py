"""The root window of a virtual desktop: its colour, the terminals' settings, and a notice when nothing else runs."""

import textwrap
import time
from collections.abc import Sequence
from contextlib import closing
from typing import Any, Final

import trio
from Xlib import X, Xatom
from Xlib.error import CatchError

from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.viewport import XErrorTranslator

BACKGROUND: Final = 0x2F4F6F
"""The colour of the empty desktop. A black one would be taken for a screen that is switched off."""
RIGHT_BUTTON: Final = 3
_POLL_S: Final = 0.2
_MARGIN: Final = 24
_LINE_HEIGHT: Final = 24
_LETTER_WIDTH: Final = 10
_TERMINAL_SETTINGS: Final = rb"""
*VT100.faceName: Monospace
*VT100.faceSize: 11
! By default xterm uses the primary selection, which guests can neither fill nor read.
*VT100.selectToClipboard: true
! Selecting has already copied. The keys for copying would interrupt the program or type an escape sequence.
*VT100.translations: #override Ctrl Shift <Key>V: insert-selection(CLIPBOARD)\n\
    Ctrl Shift <Key>C: ignore()\n\
    Ctrl <Key>Insert: ignore()
"""


def paint(display: str) -> None:
    """Paint the empty desktop, and give every xterm on it a readable font and the usual keys for pasting."""
    with closing(open_display(display)) as connection, XErrorTranslator(display):
        root = connection.screen().root
        # Unlike RESOURCE_MANAGER, this property leaves ~/.Xdefaults in effect.
        root.change_property(connection.intern_atom("SCREEN_RESOURCES"), Xatom.STRING, 8, _TERMINAL_SETTINGS)
        root.change_attributes(background_pixel=BACKGROUND)
        root.clear_area()
        connection.sync()


async def show_notice(display: str, lines: Sequence[str]) -> int:
    """Show text on the empty desktop until it is clicked, and return the button. Raises NoDisplayError."""
    return await trio.to_thread.run_sync(_show_notice, display, lines)


def _show_notice(display: str, lines: Sequence[str]) -> int:
    with closing(open_display(display)) as connection, XErrorTranslator(display):
        root = connection.screen().root
        pen = root.create_gc(foreground=connection.screen().white_pixel)
        if font := connection.open_font("10x20"):  # otherwise the server's small built-in font is used
            pen.change(font=font)
        changes = X.ExposureMask | X.StructureNotifyMask
        root.change_attributes(event_mask=changes)
        # This fails if the session has left a window manager behind.
        root.change_attributes(event_mask=changes | X.ButtonPressMask, onerror=CatchError())
        _draw(root, pen, lines)
        try:
            while True:
                connection.flush()
                time.sleep(_POLL_S)
                trio.from_thread.check_cancelled()
                while connection.pending_events():
                    event = connection.next_event()
                    if event.type != X.ButtonPress:
                        _draw(root, pen, lines)
                    elif event.detail <= RIGHT_BUTTON:  # the others are the wheel
                        return int(event.detail)
        finally:
            root.clear_area()
            connection.sync()


def _draw(root: Any, pen: Any, lines: Sequence[str]) -> None:
    columns = max(20, min(120, (root.get_geometry().width - 2 * _MARGIN) // _LETTER_WIDTH))
    rows = [row for line in lines for row in textwrap.wrap(line, columns) or [" "]]
    root.clear_area()
    for number, row in enumerate(rows, 1):
        root.draw_text(pen, _MARGIN, _MARGIN + number * _LINE_HEIGHT, row.encode("latin-1", "replace"))
