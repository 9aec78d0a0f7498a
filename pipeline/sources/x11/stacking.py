"""Tracks the top-level windows of an X screen through its events: their order, their geometry, and which are covered.

A window that cannot be queried counts as covered.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import IntFlag
from typing import Any, Final

from Xlib import X, Xatom, error

from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.covered_windows import RedactionRules, WindowProperties, WindowRole, covered_windows, is_named
from pipeline.sources.x11.properties import DESCRIBING, describe, is_client, top_level

DEPTH_MAX: Final = 3
"""Maximum depth of an application's window inside a window manager's frame."""
_OPAQUE: Final = 0xFFFFFFFF
_WITH_ALPHA: Final = 32
"""The colour depth of windows with an alpha channel."""
_SHAPING: Final = ("_NET_WM_WINDOW_OPACITY", "_NET_WM_OPAQUE_REGION")


class _Stale(IntFlag):
    """The aspects of a window that may have changed since it was last queried."""

    PARTS = 1
    NAMES = 2
    SHAPE = 4
    ALL = 7


@dataclass(slots=True)
class _Window:
    """A child of the root window: an application's window, or a window manager's frame around one."""

    rect: Rect
    is_shown: bool = False
    is_hidden: bool = True
    solid: list[Rect] = field(default_factory=list)
    """The opaque parts, relative to the window's top left corner."""
    programs: list[Any] = field(default_factory=list)
    """The application windows inside this window, or the window itself."""
    doubt: _Stale = _Stale.ALL
    properties: WindowProperties = field(default_factory=WindowProperties)
    owner: int = 0
    """The window that it names as its owner, which may be inside a frame."""
    focus: int = 0
    """The top-level window that had the keyboard focus when this one appeared."""
    inherited: bool = False
    """Whether it was shown for a covered window. Its content persists if that window closes or changes its title."""
    has_remains: bool = False
    """Whether it is the frame of a covered or unexamined window that has closed. The content stays in the frame."""


class Stack:
    """The windows of a screen from bottom to top, from which the areas to redact are computed."""

    def __init__(self, *, alone: bool) -> None:
        """Create an empty stack. With `alone`, areas outside all windows are covered too."""
        self.windows: dict[int, _Window] = {}
        self._alone = alone

    def put(self, window: int, above: int | None) -> None:
        """Move a window directly above `above`, to the bottom if that is 0, or to the top if it is None."""
        one = self.windows.pop(window)
        order = [*self.windows.items()]
        at = (
            len(order)
            if above is None
            else [0, *self.windows].index(above)
            if above in {0, *self.windows}
            else len(order)
        )
        self.windows = dict([*order[:at], (window, one), *order[at:]])

    def covers(self, screen: Rect) -> Iterator[Rect]:
        """Yield the screen areas in which windows that must be redacted are visible."""
        rest = [screen]
        shown = [window for window in self.windows.values() if window.is_shown]
        while shown and (self._alone or any(one.is_hidden for one in shown)):
            one = shown.pop()
            if one.is_hidden:
                yield from (cut for part in rest if not (cut := part.within(one.rect)).is_empty)
            for solid in [one.rect] if one.is_hidden else one.solid:
                over = solid if one.is_hidden else solid.moved(one.rect.left, one.rect.top)
                rest = [left for part in rest for left in part.without(over)]
        if self._alone:
            yield from rest


class WindowTracker:
    """The stacking order of a screen's windows, updated from the X events that the caller passes in."""

    def __init__(self, connection: Any, hidden: RedactionRules, root_events: int = 0) -> None:
        """Query the current windows. `root_events` is the mask of further root window events that the caller needs."""
        self._connection = connection
        self._hidden = hidden
        self._root = connection.screen().root
        self.stack = Stack(alone=bool(hidden.applications))
        self._within = dict[int, int]()
        """Maps each nested window to its top-level window."""
        self._stale_by_atom = {connection.get_atom(name): _Stale.SHAPE for name in _SHAPING}
        self._stale_by_atom |= {connection.get_atom(name): _Stale.NAMES for name in DESCRIBING}
        self._stale_by_atom |= {connection.get_atom(name): _Stale.ALL for name in ("WM_CLASS", "WM_STATE")}
        self._has_shapes = connection.query_extension("SHAPE") is not None
        self._root.change_attributes(event_mask=X.SubstructureNotifyMask | root_events)
        for window in self._root.query_tree().children:
            self._add(window, Rect(0, 0, 0, 0))
        self._examine()
        self._decide()

    def update(self, event: Any) -> bool:
        """Process an event, and return whether the stack may have changed."""
        self._handle_event(event)
        if self._examine() or event.type in {X.DestroyNotify, X.ReparentNotify}:
            self._decide()
            return True
        return bool(getattr(event, "event", None) == self._root)

    def visible_title(self, window: int) -> str | None:
        """Read the current title of a window; None if it has none, is covered or is unknown."""
        self._mark_stale(window, _Stale.ALL)
        self._examine()
        self._decide()
        one = self.stack.windows.get(self._within.get(window, window))
        if one is None or one.is_hidden or not one.properties.in_use or [part.id for part in one.programs] != [window]:
            return None
        return one.properties.titles[0] if one.properties.titles else None

    # ------------------------------------------------------------------ X events

    def _handle_event(self, event: Any) -> None:
        windows = self.stack.windows
        here = getattr(event, "event", None) == self._root
        number = int(getattr(getattr(event, "window", None), "id", 0))
        if event.type == X.DestroyNotify:
            self._within.pop(number, None)
        if event.type == X.CreateNotify and event.parent == self._root:
            self._add(event.window, _outer(event))
        elif event.type == X.ReparentNotify and here and event.parent == self._root:
            self._add(event.window, Rect(0, 0, 0, 0))
        elif event.type in {X.DestroyNotify, X.ReparentNotify} and here:
            windows.pop(number, None)
            if event.type == X.ReparentNotify:
                self._note_framed(int(event.parent.id))
        elif event.type in {X.ConfigureNotify, X.CirculateNotify, X.MapNotify, X.UnmapNotify}:
            if here and number in windows:
                self._update_window(number, event)
        elif event.type == X.PropertyNotify:
            self._mark_stale(number, self._stale_by_atom.get(event.atom, _Stale(0)))
        elif event.type in {X.CreateNotify, X.DestroyNotify, X.ReparentNotify} and not here:
            self._mark_stale(int(event.event.id if event.type != X.CreateNotify else event.parent.id), _Stale.ALL)
        elif (shaped := getattr(event, "affected_window", None)) is not None:
            self._mark_stale(int(shaped.id), _Stale.SHAPE)

    def _update_window(self, number: int, event: Any) -> None:
        """Apply a change of a top-level window's geometry, stacking order or visibility."""
        window = self.stack.windows[number]
        if event.type == X.ConfigureNotify:
            former, window.rect = window.rect, _outer(event)
            if former.size != window.rect.size:
                window.doubt |= _Stale.SHAPE
            self.stack.put(number, int(getattr(event.above_sibling, "id", event.above_sibling)))
        elif event.type == X.CirculateNotify:
            self.stack.put(number, None if event.place == X.PlaceOnTop else 0)
        else:
            self._show(window, shown=event.type == X.MapNotify)

    def _show(self, one: _Window, *, shown: bool) -> None:
        one.is_shown = shown
        one.has_remains &= shown
        one.doubt |= _Stale.ALL if shown else _Stale.NAMES
        if shown and one.properties.is_popup:  # programs reuse these for other owners
            one.inherited = False
            one.focus = 0

    def _note_framed(self, parent: int) -> None:
        """Handle a frame that has received a window, which may have closed before it can be examined."""
        if (one := self.stack.windows.get(self._within.get(parent, parent))) is not None:
            one.doubt |= _Stale.ALL
            one.has_remains = True

    def _mark_stale(self, window: int, what: _Stale) -> None:
        """Mark a window, or the top-level window that contains it, to be queried again."""
        if (one := self.stack.windows.get(self._within.get(window, window))) is not None:
            one.doubt |= what

    def _add(self, window: Any, rect: Rect) -> None:
        number = int(window.id)
        one = _Window(rect)
        if number & ~self._connection.display.info.resource_id_mask == 0:
            return  # the server's own overlay window, on which a compositor paints the others
        self.stack.windows.pop(number, None)
        self.stack.windows[number] = one
        with suppress(error.XError):  # already destroyed; its pending events show whether it was mapped
            self._watch(window, number)
            one.rect, attributes = _outer(window.get_geometry()), window.get_attributes()
            one.is_shown = attributes.map_state != X.IsUnmapped
            if attributes.win_class != X.InputOutput:
                del self.stack.windows[number]

    def _watch(self, window: Any, top: int) -> None:
        window.change_attributes(event_mask=X.SubstructureNotifyMask | X.PropertyChangeMask)
        self._within[int(window.id)] = top
        if self._has_shapes:
            window.shape_select_input(1)

    # ------------------------------------------------------------------ window queries

    def _examine(self) -> bool:
        """Query the windows that may have changed, and return whether there were any.

        Windows that are not shown are included: a minimised window can still open a pop-up.
        """
        doubtful = [(number, window) for number, window in self.stack.windows.items() if window.doubt]
        for number, one in doubtful:
            window = self._connection.create_resource_object("window", number)
            with suppress(error.XError):  # the window or a child has just closed; it stays marked as stale
                if one.doubt & _Stale.PARTS:
                    was_covered = one.is_shown and one.is_hidden and bool(one.programs)
                    one.programs = self._programs(window)
                    one.has_remains = (one.has_remains or was_covered) and not one.programs
                if one.doubt & (_Stale.PARTS | _Stale.NAMES):
                    one.properties, one.owner = describe(self._connection, one.programs or [window], shown=one.is_shown)
                if one.is_shown and one.properties.is_popup and not one.focus:
                    one.focus = self._focus()
                one.solid = self._solid(window, one) if one.is_shown else []
                one.doubt = _Stale(0)
        return bool(doubtful)

    def _decide(self) -> None:
        windows = self.stack.windows
        properties = {
            number: replace(window.properties, owner=self._within.get(window.owner), opened_over=window.focus)
            for number, window in windows.items()
        }
        for one in windows.values():
            one.inherited &= one.properties.role is not WindowRole.MAIN and one.properties.in_use
        covered = covered_windows(
            self._hidden, properties, [number for number, window in windows.items() if window.inherited]
        )
        for number, one in windows.items():
            one.is_hidden = number in covered or bool(one.doubt) or one.has_remains
            one.inherited |= number in covered and one.is_shown and not is_named(self._hidden, one.properties)

    def _focus(self) -> int:
        """Find the top-level window that has the keyboard focus."""
        window = self._connection.get_input_focus().focus
        if isinstance(window, int) or window == self._root:  # the focus follows the pointer
            return int(getattr(self._root.query_pointer().child, "id", 0))
        return top_level(window)

    def _programs(self, window: Any) -> list[Any]:
        """Find the application windows in a frame, which are all at the same depth, or the window itself."""
        level = [window]
        top = int(window.id)
        for _ in range(DEPTH_MAX):
            for one in level:
                self._watch(one, top)
            if named := [one for one in level if is_client(self._connection, one)]:
                return named
            level = [child for one in level for child in one.query_tree().children]
        return []

    def _solid(self, window: Any, one: _Window) -> list[Rect]:
        """Return the opaque parts of a window. A window without a class is not assumed to have any."""
        whole = [Rect(0, 0, *one.rect.size)]
        border = int(window.get_geometry().border_width)
        if self._has_shapes:
            shapes = window.shape_get_rectangles(0).rectangles
            whole = [Rect(at.x, at.y, at.x + at.width, at.y + at.height).moved(border, border) for at in shapes]
        if self._connection.get_selection_owner(self._connection.get_atom("_NET_WM_CM_S0")) != X.NONE:
            for program in one.programs:
                if (opaque := self._opaque(window, program, border)) is not None:
                    whole = [part.within(other) for part in whole for other in opaque]
        return whole if one.properties.classes else []

    def _opaque(self, window: Any, program: Any, border: int) -> list[Rect] | None:
        """Return the parts that an application declares opaque to the compositor, or None if all of it is opaque."""
        for candidate in (window, program):
            opacity = candidate.get_full_property(self._connection.get_atom("_NET_WM_WINDOW_OPACITY"), Xatom.CARDINAL)
            if opacity is not None and int(opacity.value[0]) < _OPAQUE:
                return []
        if program.get_geometry().depth != _WITH_ALPHA:
            return None
        reply = program.get_full_property(self._connection.get_atom("_NET_WM_OPAQUE_REGION"), Xatom.CARDINAL)
        four = [] if reply is None else [reply.value[at : at + 4] for at in range(0, len(reply.value) - 3, 4)]
        at = window.translate_coords(program, 0, 0)
        left = int(at.x) + border
        top = int(at.y) + border
        return [Rect(x, y, x + width, y + height).moved(left, top) for x, y, width, height in four]


def _outer(shape: Any) -> Rect:
    """Return a window's rectangle including its border."""
    across = shape.width + 2 * shape.border_width
    down = shape.height + 2 * shape.border_width
    return Rect(shape.x, shape.y, shape.x + across, shape.y + down)
