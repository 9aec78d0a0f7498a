"""The recorded part of an X display: its current geometry, and whether its content may have changed.

An empty or partial frame is never passed off as the screen. Content that X cannot capture (Wayland windows, unsupported
colour depths) is rejected with a suggested fix, and a change of size is detected before the next frame. Everything here
blocks on the X server, so it must run in a process that can be killed.
"""

import shlex
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from Xlib import X, error
from Xlib.ext import damage, ge, randr, xfixes, xinput

from pipeline.proofs.wording import DISPLAY_GONE, MONITOR_OFF, WINDOW_CLOSED, WINDOW_HIDDEN, Wording
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.monitors import monitors, select_monitor
from pipeline.sources.x11.selection import find_window, has_identity, identify, window_id
from pipeline.sources.x11.x11_requests import RECTANGLES_MAX, ServerRegion

SIDE_MIN: Final = 16
DEPTHS: Final = (16, 24, 32)
POINTER_REST_S: Final = 1.0
"""A moving pointer is polled, because a mouse sends up to 1,000 events a second. After this long, events take over."""

X_SESSION: Final = (
    "log out and choose an X session at the login screen (GNOME: the gear, “GNOME on Xorg” or “Ubuntu on Xorg”; "
    "KDE: “Plasma (X11)”; Raspberry Pi OS: `sudo raspi-config`, Advanced Options, Wayland, X11)"
)
PICK_HINT: Final = "give --window without a title, and pick the window in the desktop's dialog"


class NoXServerError(NoDisplayError):
    """The X server is currently unavailable. It may return."""

    wording: Wording | None = DISPLAY_GONE


@dataclass(frozen=True, slots=True)
class PortalTarget:
    """The streams of the recorder's portal session."""

    fd: int
    """The socket to the recorder."""
    fps: int
    """The most pictures that the desktop should send in a second."""


@dataclass(frozen=True, slots=True)
class CaptureTarget:
    """The part of the screen to record: a monitor, a window, or the whole screen if both are empty."""

    monitor: str = ""
    window: str = ""
    identity: str = ""
    """The resolved monitor or window, if known. Only this is recorded, even if the name later matches another."""
    portal: PortalTarget | None = None
    """If set, what the owner chose in the desktop's dialog is recorded instead."""


@dataclass(frozen=True, slots=True)
class Area:
    """A rectangle within a window. Window 0 is the root window."""

    x: int
    y: int
    width: int
    height: int
    window: int = 0


class Viewport:
    """Tracks a part of a display on a separate X connection. All methods may raise NoDisplayError."""

    def __init__(self, display: str, part: CaptureTarget) -> None:
        self.name = display
        self._part = part
        self._identity = part.identity
        self._damaged = True
        self._damage: int | None = None
        self._region: ServerRegion | None = None
        self._damaged_rects: list[Rect] | None = None
        self._area: Area | None = None
        self._pointer: tuple[int, int] | None = None
        """The pointer's position in the recorded window or on the screen, or None while it is on another screen."""
        self._has_new_pointer_shape = False
        self._moved_at = 0.0
        self._awaits_motion = False
        try:
            self._connection = open_display(display)
        except NoDisplayError as problem:
            raise NoXServerError(str(problem)) from problem
        try:
            self._screen = self._connection.screen()
            self._root = self._screen.root
            self._check_depth()
            self._window = self._chosen_window()
            self._drawn = self._root if self._window is None else self._window
            self._subscribe()
        except error.XError as problem:
            self.close()
            raise NoDisplayError(f"what {display} shows cannot be looked at: {problem}") from problem
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection to the X server."""
        with suppress(error.ConnectionClosedError, OSError):
            self._connection.close()

    def identity(self) -> str:
        """Return the identity of the window or monitor for a later CaptureTarget, or "" for the whole screen."""
        self.area()
        return self._identity

    def area(self) -> Area:
        """Return the current geometry of the recorded part."""
        if self._part.window or self._part.monitor:
            with self._translate_errors():
                self._connection.sync()  # a frame that was just grabbed may already show whatever replaced it
        self._process_events()
        if self._area is None:
            with self._translate_errors():
                self._area = self._measure()
        return self._area

    def whole(self) -> Area:
        """Return the area of the whole screen."""
        with self._translate_errors():
            shape = self._root.get_geometry()
            return Area(0, 0, shape.width, shape.height)

    def changed(self) -> bool:
        """Return whether the content may have changed since the last call. Always True without X DAMAGE."""
        self._process_events()
        with self._translate_errors():
            was_damaged = self._damaged
            self._damaged = self._damage is None
            request = None
            if was_damaged and self._damage is not None and self._region is not None:
                self._connection.damage_subtract(self._damage, X.NONE, self._region.id)
                request = self._region.request_rectangles()
            # The reply arrives after the damage has been cleared, so no change is lost between two frames.
            at = self._drawn.query_pointer()
            if request is not None and self._damaged_rects is not None:
                self._damaged_rects += ServerRegion.rectangles(request)
                if len(self._damaged_rects) > 2 * RECTANGLES_MAX:
                    self._damaged_rects = None
            position = (at.win_x, at.win_y) if at.same_screen else None
            moved = position != self._pointer
            self._pointer = position
            self._moved_at = time.monotonic() if moved else self._moved_at
            self._await_motion(yes=time.monotonic() - self._moved_at >= POINTER_REST_S)
        return was_damaged or moved

    def needs_polling(self) -> bool:
        """Return whether the pointer may move without `change_fd` announcing it."""
        return not self._awaits_motion

    def _await_motion(self, *, yes: bool) -> None:
        if yes != self._awaits_motion and self._connection.has_extension(xinput.extname):
            self._awaits_motion = yes
            self._root.xinput_select_events([(xinput.AllMasterDevices, xinput.RawMotionMask * yes)])
            self._connection.flush()

    def _take_damage(self) -> list[Rect] | None:
        """Return what `changed` has found damaged since the last call, or None if it may be anything."""
        rects, self._damaged_rects = self._damaged_rects, None if self._damage is None else []
        return rects

    def change_fd(self) -> int | None:
        """Return a descriptor that becomes readable on the next change, or None if a change is already pending."""
        self._process_events()
        return None if self._damaged else int(self._connection.fileno())

    def _translate_errors(self) -> "XErrorTranslator":
        return XErrorTranslator(self.name)

    def belongs_to_wayland(self) -> bool:
        """Return whether the server is Xwayland."""
        return self._connection.query_extension("XWAYLAND") is not None or any(
            name.startswith("XWAYLAND") for name in self._outputs()
        )

    def _check_depth(self) -> None:
        """Raise NoDisplayError if the colour depth cannot be captured."""
        screen = self._screen
        if screen.root_depth not in DEPTHS:
            raise NoDisplayError(
                f"{self.name} has colours of {screen.root_depth} bits, which cannot be recorded: "
                "start its X server with "
                "24 (`DefaultDepth 24` in the Screen section of /etc/X11/xorg.conf, `-depth 24` for Xvnc and Xvfb)"
            )

    def _outputs(self) -> Iterator[str]:
        if self._connection.query_extension("RANDR"):
            resources = self._root.xrandr_get_screen_resources_current()
            for output in resources.outputs:
                yield self._connection.xrandr_get_output_info(output, resources.config_timestamp).name

    def _subscribe(self) -> None:
        """Subscribe to changes of size, monitors and content."""
        connection = self._connection
        self._root.change_attributes(event_mask=X.StructureNotifyMask)
        if connection.query_extension("RANDR"):
            self._root.xrandr_select_input(randr.RRScreenChangeNotifyMask | randr.RRCrtcChangeNotifyMask)
        if connection.has_extension(xinput.extname):
            connection.xinput_query_version()
        if not connection.has_extension("XFIXES"):
            return
        self._region = ServerRegion(connection)
        connection.xfixes_select_cursor_input(self._root, xfixes.XFixesDisplayCursorNotifyMask)
        if connection.has_extension("DAMAGE"):
            connection.damage_query_version()
            self._damage = self._drawn.damage_create(damage.DamageReportNonEmpty)

    def _process_events(self) -> None:
        """Process pending X events."""
        connection = self._connection
        with self._translate_errors():
            while connection.pending_events():
                event = connection.next_event()
                if self._damage is not None and event.type == connection.extension_event.DamageNotify:
                    self._damaged = True
                elif self._region is not None and event.type == connection.extension_event.DisplayCursorNotify[0]:
                    self._damaged = self._has_new_pointer_shape = True
                elif event.type == ge.GenericEventCode:
                    self._damaged = True
                    self._moved_at = time.monotonic()
                elif event.type == X.DestroyNotify and self._window is not None:
                    raise self._closed()
                else:
                    self._area = self._damaged_rects = None

    def _measure(self) -> Area:
        if self._part.monitor:
            return self._monitor()
        shape = self._drawn.get_geometry()
        window = 0 if self._window is None else int(self._window.id)
        if window and self._window.get_attributes().map_state != X.IsViewable:
            raise NoDisplayError(
                f"the window “{self._part.window}” is hidden or minimised: bring it back", wording=WINDOW_HIDDEN
            )
        return self._check_size(Area(0, 0, shape.width, shape.height, window))

    def _check_size(self, area: Area) -> Area:
        if min(area.width, area.height) < SIDE_MIN:
            raise NoDisplayError(
                f"{self.name} shows {area.width}×{area.height} pixels, which is no picture: "
                "connect a screen or a viewer, "
                f"or set a size with `xrandr -display {shlex.quote(self.name)}`"
            )
        return area

    def _monitor(self) -> Area:
        known = monitors(self._connection)
        self._identity = self._identity or select_monitor(known, self._part.monitor, self.name).name
        for monitor in known:
            if monitor.name == self._identity:
                return self._check_size(Area(monitor.x, monitor.y, monitor.width, monitor.height))
        raise NoDisplayError(f"the monitor {self._identity} is disconnected or switched off", wording=MONITOR_OFF)

    def _chosen_window(self) -> Any:
        if not self._part.window:
            return None
        connection = self._connection
        if not self._identity:
            self._identity = identify(connection, find_window(connection, self._part.window, self.name))
        window = connection.create_resource_object("window", window_id(self._identity))
        # Subscribe first, so that the window cannot be replaced unnoticed after the check.
        window.change_attributes(event_mask=X.StructureNotifyMask)
        if not has_identity(connection, window, self._identity):
            raise self._closed()
        return window

    def _closed(self) -> NoDisplayError:
        return NoDisplayError(f"the window “{self._part.window}” was closed", wording=WINDOW_CLOSED)


@dataclass(frozen=True, slots=True)
class XErrorTranslator:
    """A context manager that converts X connection and protocol errors to NoDisplayError."""

    display: str

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, problem: BaseException | None, _trace: object) -> None:
        if isinstance(problem, error.ConnectionClosedError | OSError):
            raise NoXServerError(f"the X server of {self.display} has gone") from problem
        if isinstance(problem, error.XError):
            raise NoDisplayError(f"what {self.display} showed is gone: {type(problem).__name__}") from problem
