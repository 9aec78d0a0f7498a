"""The indicator's X window. All calls block.

The window is override-redirect: no window manager moves, closes or focuses it, and it is on every workspace. wlroots
compositors draw such Xwayland windows above full-screen ones. Each button is an input-only child window with a name.
"""

import os
import re
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from Xlib import X, Xatom, Xutil, error
from Xlib.ext import randr

from node.sharing.indicator import view as rules
from node.sharing.indicator.panel import WIDTH, PanelLayout, PanelPosition, lay_out
from node.sharing.indicator.view import DELIBERATE, Action, DesktopView, Question
from node.virtual_desktops.canvas import Box, Canvas, paint
from pipeline.sources.x11.covered_windows import INDICATOR_CLASS
from pipeline.sources.x11.monitors import is_xwayland, monitors, select_monitor

WINDOW_CLASS: Final = INDICATOR_CLASS


class IndicatorWindow:
    """The owner's on-screen indicator. It reports each click together with the request that was shown then.

    Raises CannotDrawError.
    """

    def __init__(self, connection: Any, on_click: Callable[[Action, Question | None], None]) -> None:
        self._connection = connection
        self._on_click = on_click
        self._root = connection.screen().root
        self._depth = connection.screen().root_depth
        self._is_xwayland = is_xwayland(connection)
        self._canvas = Canvas(self._depth)
        self._window: Any = None
        self._buttons = dict[Action, Any]()
        self._panel: PanelLayout | None = None
        self._drawn: tuple[DesktopView, PanelPosition, bool] | None = None
        self._question: Question | None = None
        self._pressed: tuple[Action, Question | None] | None = None
        self._arms_at = 0.0
        """When to draw the deliberate answers as enabled, on the monotonic clock."""
        self._appeared_ms: int | None = None
        """When the question appeared, on the X server's clock. Clicks count by their timestamp, not their arrival."""
        self._stamps_pending = 0
        self._is_watching = False

    def close(self) -> None:
        """Free the renderer. The window is destroyed with the connection."""
        self._canvas.close()

    @property
    def is_arming(self) -> bool:
        """Whether a later `update` has yet to draw the buttons as enabled."""
        return self._drawn is not None and not self._drawn[2]

    @property
    def box(self) -> Box | None:
        """The window's place on the screen, or None while it is not shown."""
        return self._panel and self._panel.box

    @property
    def scale(self) -> float:
        """The scale factor with which it is drawn."""
        return self._drawn[1].scale if self._drawn else 1

    def update(self, view: DesktopView, *, is_at_top: bool) -> None:
        """Bring the window up to date, and restore it if it was moved, hidden, covered or destroyed."""
        if not view.is_visible:
            self._destroy()
            self._watch_screen(yes=False)
            return
        self._watch_screen(yes=True)
        placement = self._placement(is_at_top)
        is_covered = self._is_covered()
        # A Wayland compositor ignores requests to raise these windows, and stacks them by age.
        if not self._is_intact() or (is_covered and self._is_xwayland):
            self._destroy()
            self._create()
        elif is_covered:
            self._window.configure(stack_mode=X.Above)
        is_new = self._drawn is None or self._drawn[:2] != (view, placement)
        if is_new:
            panel = lay_out(self._canvas, view, placement, is_armed=False)
            is_new = self._panel is None or view.question != self._question or _targets(panel) != _targets(self._panel)
        restarts = is_new or is_covered
        state = view, placement, not restarts and time.monotonic() >= self._arms_at
        if state != self._drawn:
            self._draw(lay_out(self._canvas, view, placement, is_armed=state[2]))
            self._drawn = state
            self._question = view.question
        if restarts:
            self._restart_arming()

    def handle(self, event: Any) -> None:
        """Process an X event. Synthetic events from other programs do not count as clicks."""
        if event.send_event or self._window is None:
            return
        if event.type == X.PropertyNotify and event.window == self._window and event.atom == Xatom.WM_ICON_NAME:
            self._stamps_pending = max(0, self._stamps_pending - 1)
            self._appeared_ms = None if self._stamps_pending else event.time
        elif event.type in {X.ButtonPress, X.ButtonRelease} and event.detail == X.Button1:
            action = self._action_at(event)
            pressed = self._pressed
            self._pressed = (action, self._question) if action and event.type == X.ButtonPress else None
            if action and pressed and event.type == X.ButtonRelease and pressed[0] == action:
                self._on_click(*pressed)

    def _watch_screen(self, *, yes: bool) -> None:
        """Ask for events about all that can displace or cover the window: monitors, the DPI setting, other windows."""
        if yes != self._is_watching:
            self._is_watching = yes
            events = X.StructureNotifyMask | X.SubstructureNotifyMask | X.PropertyChangeMask
            self._root.change_attributes(event_mask=events * yes)
            if self._connection.has_extension(randr.extname):
                self._root.xrandr_select_input((randr.RRScreenChangeNotifyMask | randr.RRCrtcChangeNotifyMask) * yes)

    def _action_at(self, event: Any) -> Action | None:
        """Find the enabled button under the pointer."""
        for action, box in self._panel.buttons.items() if self._panel else ():
            is_inside = 0 <= event.event_x < box.width and 0 <= event.event_y < box.height
            if event.window == self._buttons[action] and is_inside:
                return action if action not in DELIBERATE or self._is_armed(event.time) else None
        return None

    def _is_armed(self, event_ms: int) -> bool:
        if self._appeared_ms is None:
            return False
        return rules.ARMING_S * 1000 <= (event_ms - self._appeared_ms) % 2**32 < 2**31  # the clock wraps around

    def _restart_arming(self) -> None:
        """Restart the delay before approval buttons accept clicks, and cancel an approval click in progress.

        The delay uses the X server's clock, which is read by changing a property.
        """
        self._window.set_wm_icon_name("Lucid")
        self._stamps_pending += 1
        self._appeared_ms = None
        if self._pressed and self._pressed[0] in DELIBERATE:
            self._pressed = None
        self._connection.sync()
        self._arms_at = time.monotonic() + rules.ARMING_S

    def _placement(self, is_at_top: bool) -> PanelPosition:
        screen = self._root.get_geometry()
        area = Box(0, 0, screen.width, screen.height)
        if visible := [monitor for monitor in monitors(self._connection) if area.overlaps(Box(*monitor[1:5]))]:
            _, x, y, width, height, _ = select_monitor(visible, "primary", "")
            area = Box(x, y, min(width, screen.width - x), min(height, screen.height - y))
        resources = self._root.get_full_property(Xatom.RESOURCE_MANAGER, Xatom.STRING)
        dpi = re.search(rb"^Xft\.dpi:\s*(\d{2,3})", resources.value, re.MULTILINE) if resources else None
        scale = min(int(dpi[1]) / 96, area.width / WIDTH) if dpi else 1
        return PanelPosition(area, max(scale, 1), is_at_top)

    def _is_intact(self) -> bool:
        if self._window is None or self._panel is None:
            return False
        try:
            tree = self._window.query_tree()
            geometry = self._window.get_geometry()
            return bool(
                tree.parent == self._root
                and set(tree.children) == set(self._buttons.values())
                and _box(geometry) == self._panel.box
                and self._window.get_attributes().map_state == X.IsViewable
            )
        except error.XError:
            return False

    def _is_covered(self) -> bool:
        """Check the stacking order, because a compositing manager suppresses visibility events."""
        stack = self._root.query_tree().children
        if self._panel is None or self._window not in stack:
            return False
        for other in stack[stack.index(self._window) + 1 :]:
            with suppress(error.XError):  # it has just closed
                attributes = other.get_attributes()
                if attributes.map_state != X.IsViewable or (self._is_xwayland and not attributes.override_redirect):
                    continue
                if self._panel.box.overlaps(_box(other.get_geometry())):
                    return True
        return False

    def _create(self) -> None:
        events = X.StructureNotifyMask | X.SubstructureNotifyMask | X.VisibilityChangeMask | X.PropertyChangeMask
        window = self._window = self._root.create_window(
            0, 0, 1, 1, 0, self._depth, override_redirect=True, event_mask=events
        )
        window.set_wm_class(WINDOW_CLASS, WINDOW_CLASS)
        window.set_wm_name("Lucid: screen shared")
        window.set_wm_hints(flags=Xutil.InputHint, input=0)
        atom = self._connection.get_atom
        # wlroots gives the keyboard focus to an override-redirect window unless it has a type like this one.
        window.change_property(atom("_NET_WM_WINDOW_TYPE"), Xatom.ATOM, 32, [atom("_NET_WM_WINDOW_TYPE_NOTIFICATION")])
        window.change_property(atom("_NET_WM_PID"), Xatom.CARDINAL, 32, [os.getpid()])

    def _destroy(self) -> None:
        if self._window is not None:
            self._window.destroy()
        self._window = self._panel = self._drawn = self._pressed = self._appeared_ms = None
        self._buttons = {}
        self._stamps_pending = 0

    def _draw(self, panel: PanelLayout) -> None:
        window = self._window
        paint(window, self._depth, self._canvas, panel.box, panel.shapes)
        for action in self._buttons.keys() - panel.buttons.keys():
            self._buttons.pop(action).destroy()
        for action, box in panel.buttons.items():
            if action not in self._buttons:
                events = X.ButtonPressMask | X.ButtonReleaseMask
                self._buttons[action] = window.create_window(*box, 0, 0, X.InputOnly, event_mask=events)
                self._buttons[action].set_wm_name(f"{WINDOW_CLASS}-{action}")
            self._buttons[action].configure(**box._asdict())
        window.map_sub_windows()
        window.configure(**panel.box._asdict())
        window.map()
        window.clear_area()
        self._panel = panel


def _box(geometry: Any) -> Box:
    return Box(geometry.x, geometry.y, geometry.width, geometry.height)


def _targets(panel: PanelLayout) -> list[tuple[int, int]]:
    """List the screen positions of the buttons."""
    return [(panel.box.x + box.x, panel.box.y + box.y) for box in panel.buttons.values()]
