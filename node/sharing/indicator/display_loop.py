"""Runs the indicator, the markers and the hotkey in a thread, so that a stalled X server cannot stall the session."""

import select
import socket
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from typing import Any, Final, NamedTuple

from Xlib import error

from node.sharing.indicator.hotkey import Hotkey
from node.sharing.indicator.markers import Markers, can_mark
from node.sharing.indicator.view import Action, DesktopView, Pointer, Question, SharedArea
from node.sharing.indicator.window import IndicatorWindow
from node.virtual_desktops.canvas import CannotDrawError
from pipeline.sources.x11.display import NoDisplayError, open_display

CHECK_S: Final = 0.25
"""The least time between two checks, which keeps a contest with another topmost window from using the CPU."""
UNPROMPTED_S: Final = 10.0
"""How often a visible indicator is checked although the server has reported nothing."""
RETRY_S: Final = 2.0


class DisplayCallbacks(NamedTuple):
    """The callbacks through which the on-screen indicator reports to the session. They run in its thread."""

    view: Callable[[], DesktopView]
    pointers: Callable[[], Mapping[bytes, Pointer]]
    on_action: Callable[[Action, Question | None], None]
    on_ready: Callable[[str], None]
    """Called with the hotkey's name after each attempt to connect."""
    warn: Callable[[str, str], None]
    """Called with the part that does not work, and a message."""
    on_indicator: Callable[[bool, bool], None]
    """Called with whether the indicator can be shown, and whether markers can. Neither can until the first call."""


class DisplayLoop:
    """The indicator's event loop. A byte on `wakeups` announces new content; closing the other end stops the loop."""

    def __init__(self, display: str, area: SharedArea, wakeups: socket.socket, callbacks: DisplayCallbacks) -> None:
        self._display = display
        self._area = area
        self._wakeups = wakeups
        self._callbacks = callbacks
        self._is_shared = callbacks.view().is_shared
        self._is_at_top = self._is_shared  # a recording's indicator leaves the top to that of a shared session
        self._is_outdated = self._is_stopped = False

    def run(self) -> None:
        """Serve the display until stopped, and reconnect when the connection is killed."""
        with self._wakeups:
            if ":" not in self._display:  # Wayland without Xwayland
                self._callbacks.on_ready("")
                return
            while not self._is_stopped:
                try:
                    self._serve(open_display(self._display))
                except NoDisplayError as problem:
                    self._warn_of_no_indicator(problem)
                    self._callbacks.on_ready("")
                    self._wait([], RETRY_S)
                except (error.ConnectionClosedError, error.XError, OSError):
                    self._callbacks.on_ready("")
                    self._wait([], CHECK_S)

    def _serve(self, connection: Any) -> None:
        with ExitStack() as stack:
            stack.callback(_disconnect, connection)
            hotkey = Hotkey(connection) if self._is_shared else None
            window = markers = None
            if hotkey and hotkey.problem:
                self._callbacks.warn(
                    "hotkey",
                    f"There is no hotkey to revoke all rights, because {hotkey.problem}: "
                    "use the indicator's “Revoke all” button, or type `deny`",
                )
            try:
                window = stack.enter_context(closing(IndicatorWindow(connection, self._on_click)))
                if self._is_shared and can_mark(connection):
                    markers = stack.enter_context(closing(Markers(connection, self._area)))
                self._callbacks.on_indicator(True, markers is not None)
            except CannotDrawError as problem:
                self._warn_of_no_indicator(problem)
            self._callbacks.on_ready(hotkey.name if hotkey else "")
            checked_at = check_at = 0.0
            while not self._is_stopped:
                view = self._callbacks.view()
                if window and (self._is_outdated or time.monotonic() >= check_at):
                    self._is_outdated = False
                    window.update(view, is_at_top=self._is_at_top)
                    if markers:
                        markers.update(self._callbacks.pointers(), window.box, window.scale)
                    checked_at = time.monotonic()
                    check_at = checked_at + (CHECK_S if window.is_arming else UNPROMPTED_S)
                connection.flush()
                while connection.pending_events():
                    check_at = min(check_at, checked_at + CHECK_S)
                    self._handle(connection.next_event(), hotkey, window)
                is_visible = window and view.is_visible
                self._wait([connection], max(0, check_at - time.monotonic()) if is_visible else None)

    def _handle(self, event: Any, hotkey: Hotkey | None, window: IndicatorWindow | None) -> None:
        if hotkey and hotkey.is_pressed(event):
            self._callbacks.on_action("revoke", None)
        elif window:
            window.handle(event)

    def _wait(self, connections: list[Any], seconds: float | None) -> None:
        poll = select.poll()
        for source in (self._wakeups, *connections):
            poll.register(source, select.POLLIN)
        if self._wakeups.fileno() in dict(poll.poll(None if seconds is None else seconds * 1000)):
            self._is_outdated = True
            self._is_stopped = not self._wakeups.recv(4096)

    def _on_click(self, action: Action, question: Question | None) -> None:
        if action == "move":
            self._is_at_top = not self._is_at_top
        else:
            self._callbacks.on_action(action, question)

    def _warn_of_no_indicator(self, problem: Exception) -> None:
        self._callbacks.on_indicator(False, False)
        what = "who is connected" if self._is_shared else "that it is being recorded"
        self._callbacks.warn("indicator", f"Your desktop cannot show {what}, because {problem}")


def _disconnect(connection: Any) -> None:
    with suppress(error.ConnectionClosedError, OSError):
        connection.close()
