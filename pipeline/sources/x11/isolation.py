"""Keeps other windows out of the recording of a single window.

Composite gives the window its own buffer, so windows in front of it do not appear in its frames. However, the X server
allocates a new buffer whenever the window is mapped or resized, and fills it with the screen's content at that
position, including other windows. The application is then asked to repaint, and any part that it has not yet painted is
covered.
"""

import select
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from Xlib import X, error
from Xlib.ext import damage

from pipeline.sources.rectangles import SCREEN, Rect, paint
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.viewport import XErrorTranslator

REPAINT_S: Final = 0.3
"""How long a frame waits for an application to repaint its window."""


class IsolatedWindow:
    """A window that X renders off screen, so that no other window overlaps it. It uses a separate X connection. All
    methods may raise NoDisplayError.
    """

    def __init__(self, display: str, window: int) -> None:
        self._name = display
        connection = open_display(display)
        if missing := [name for name in ("Composite", "DAMAGE") if not connection.has_extension(name)]:
            connection.close()
            raise NoDisplayError(
                f"without the {missing[0]} extension, {display} cannot show a window apart from those in front of it: "
                "enable the extension, or record a monitor"
            )
        self._connection = connection
        self._window = connection.create_resource_object("window", window)
        self._size = (0, 0)
        self._unpainted = list[Rect]()
        self._damage: int | None = None
        self._is_new = True
        """Whether the server has allocated a buffer since the last request to repaint."""
        with XErrorTranslator(display):
            connection.composite_query_version()
            connection.damage_query_version()
            self._window.change_attributes(event_mask=X.StructureNotifyMask | X.VisibilityChangeMask)
            self._window.composite_redirect_window(0)
            connection.sync()

    def close(self) -> None:
        """Close the connection, which ends the redirection of the window."""
        with suppress(error.ConnectionClosedError, OSError):
            self._connection.close()

    def cover(self, grab: Callable[[], Any]) -> Any:
        """Grab a frame of the window, and cover the parts that its application has not painted."""
        with XErrorTranslator(self._name):
            self._listen()
            if self._is_new:
                self._repaint()
        unpainted = self._unpainted
        picture = grab()
        with XErrorTranslator(self._name):
            self._listen()
        paint(picture, [SCREEN] if self._is_new else unpainted)
        return picture

    def _repaint(self) -> None:
        if self._damage is None:
            self._damage = self._window.damage_create(damage.DamageReportRawRectangles)
        self._unpainted = []
        self._listen(keep_damage=True)  # a new damage object reports the whole window, though nothing was painted
        shape = self._window.get_geometry()
        self._size = (shape.width, shape.height)
        self._is_new = False
        self._unpainted = [Rect(0, 0, *self._size)]
        self._expose(self._window)
        deadline = time.monotonic() + REPAINT_S
        self._listen()
        while self._unpainted and (left := deadline - time.monotonic()) > 0:
            select.select([self._connection], [], [], left)
            self._listen()

    def _expose(self, window: Any) -> None:
        window.clear_area(exposures=True)
        with suppress(error.XError):  # a child that has just closed
            for child in window.query_tree().children:
                self._expose(child)

    def _listen(self, *, keep_damage: bool = False) -> None:
        connection = self._connection
        connection.sync()
        while connection.pending_events():
            event = connection.next_event()
            if event.type == connection.extension_event.DamageNotify:
                area = event.area
                painted = Rect(area.x, area.y, area.x + area.width, area.y + area.height)
                self._unpainted = [rest for part in self._unpainted for rest in part.without(painted)]
            elif event.type == X.ConfigureNotify:
                self._is_new |= (event.width, event.height) != self._size
            elif event.type in {X.MapNotify, X.VisibilityNotify}:
                self._is_new = True
        if self._damage is not None and not (self._unpainted or keep_damage):
            connection.damage_destroy(self._damage)
            self._damage = None
