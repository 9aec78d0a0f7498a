"""The list of an application's windows. It appears at the bottom while there are several, or one is minimised.

It also takes Alt+Tab, but only meanwhile: an RDP or VNC client has to pass that on. It can start no program.
"""

import select
from contextlib import closing, suppress
from typing import Any, Final

import trio
from Xlib import XK, X, Xatom, Xutil
from Xlib.error import XError

from node.virtual_desktops.canvas import Box, Canvas, Label, Shape, paint
from node.virtual_desktops.windows import BY_USER, ask_manager, has_flag, managed_windows
from pipeline.sources.x11.covered_windows import PANEL_CLASS
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.properties import numbers, title
from pipeline.sources.x11.viewport import XErrorTranslator

HEIGHT: Final = 32
ENTRY_WIDTH: Final = 240
_CLOSE_WIDTH: Final = 24
_TITLE_CHARACTERS: Final = 200
_PANEL, _ENTRY, _CURRENT, _TEXT = 0x1C2733, 0x364452, 0x3D6FA5, 0xFFFFFF
_CANCEL_CHECK_S: Final = 0.25
_WATCHED: Final = "_NET_CLIENT_LIST _NET_ACTIVE_WINDOW _NET_DESKTOP_GEOMETRY _NET_WM_STATE _NET_WM_NAME WM_NAME"


async def show_window_list(display: str) -> None:
    """Keep the list on a display until cancelled. Raises NoDisplayError."""

    def show() -> None:
        with (
            XErrorTranslator(display),
            closing(open_display(display)) as connection,
            closing(Canvas(connection.screen().root_depth)) as canvas,
        ):
            _WindowList(connection, canvas).run()

    await trio.to_thread.run_sync(show, abandon_on_cancel=True)


class _WindowList:
    def __init__(self, connection: Any, canvas: Canvas) -> None:
        self._connection, self._canvas, self._root = connection, canvas, connection.screen().root
        self._entries = list[tuple[Any, Box]]()
        self._current = 0
        self._root.change_attributes(event_mask=X.PropertyChangeMask)
        atom = connection.get_atom
        bar = self._bar = self._root.create_window(0, 0, 1, HEIGHT, 0, X.CopyFromParent, event_mask=X.ButtonPressMask)
        bar.set_wm_class("lucid-windows", PANEL_CLASS)  # it shows titles, so a policy has to cover it like the panel
        bar.set_wm_hints(flags=Xutil.InputHint, input=False)
        bar.set_wm_protocols([atom("_NET_WM_PING")])  # a guest's later keys wait for the answer
        bar.change_property(atom("_NET_WM_WINDOW_TYPE"), Xatom.ATOM, 32, [atom("_NET_WM_WINDOW_TYPE_DOCK")])
        bar.change_property(atom("_NET_WM_STRUT"), Xatom.CARDINAL, 32, [0, 0, 0, HEIGHT])

    def run(self) -> None:
        connection = self._connection
        watched = {*map(connection.get_atom, _WATCHED.split())}
        self._update()
        while True:
            trio.from_thread.check_cancelled()
            connection.flush()
            if not connection.pending_events():
                select.select([connection], [], [], _CANCEL_CHECK_S)
                continue
            event = connection.next_event()
            if event.type == X.PropertyNotify and event.atom in watched:
                self._update()
            elif event.type == X.ButtonPress and event.detail == X.Button1:
                self._click(event.event_x)
            elif event.type == X.KeyPress:
                self._switch()
            elif event.type == X.ClientMessage:
                ask_manager(connection, self._root, "WM_PROTOCOLS", *event.data[1])

    def _click(self, x: int) -> None:
        for window, box in self._entries:
            if box.x <= x < box.x + box.width - _close_width(box):
                ask_manager(self._connection, window, "_NET_ACTIVE_WINDOW", BY_USER)
            elif box.x <= x < box.x + box.width:
                ask_manager(self._connection, window, "_NET_CLOSE_WINDOW", X.CurrentTime, BY_USER)

    def _switch(self) -> None:
        """Go round the list. The order of use would only alternate, because the Keys panel releases Alt each time."""
        if self._entries:
            self._current = (self._current + 1) % len(self._entries)
            window, _ = self._entries[self._current]
            ask_manager(self._connection, window, "_NET_ACTIVE_WINDOW", BY_USER)
            window.set_input_focus(X.RevertToPointerRoot, X.CurrentTime)  # for the keys that the grab has held back
        self._connection.allow_events(X.AsyncKeyboard, X.CurrentTime)

    def _update(self) -> None:
        connection, root = self._connection, self._root
        titles, has_minimised = dict[Any, str](), False
        managed = {window.id: window for window in managed_windows(connection)}
        for window in managed.values():
            with suppress(XError):  # it has just closed
                window.change_attributes(event_mask=X.PropertyChangeMask)
                has_minimised |= has_flag(connection, window, "STATE", "HIDDEN")
                has_owner = managed.keys() & numbers(connection, window, "WM_TRANSIENT_FOR")
                if not has_owner or has_flag(connection, window, "WINDOW_TYPE", "NORMAL"):  # a dialog stays on top
                    titles[window] = " ".join(title(connection, window)[:_TITLE_CHARACTERS].split()) or "Untitled"
        tab = connection.keysym_to_keycode(XK.XK_Tab)
        if len(titles) > 1 or (titles and has_minimised):
            self._draw(titles)
            for locks in (0, X.Mod2Mask):
                root.grab_key(tab, X.Mod1Mask | locks, False, X.GrabModeAsync, X.GrabModeSync)
        elif self._entries:
            self._entries = []
            self._bar.unmap()
            root.ungrab_key(tab, X.AnyModifier)

    def _draw(self, titles: dict[Any, str]) -> None:
        connection, root = self._connection, self._root
        screen, listed = root.get_geometry(), [window.id for window in titles]
        front = numbers(connection, root, "_NET_CLIENT_LIST_STACKING") + numbers(connection, root, "_NET_ACTIVE_WINDOW")
        self._current = next((listed.index(number) for number in reversed(front) if number in listed), 0)
        step, whole = min(ENTRY_WIDTH, screen.width // len(titles)), Box(0, 0, screen.width, HEIGHT)
        self._entries = [(window, Box(at * step + 2, 3, step - 2, HEIGHT - 6)) for at, window in enumerate(titles)]
        shapes = [Shape(whole, _PANEL)]
        for at, (window, box) in enumerate(self._entries):
            cross = box._replace(x=box.x + box.width - _close_width(box) + 6, width=_close_width(box))
            shapes += [
                Shape(box, _CURRENT if at == self._current else _ENTRY),
                Shape(box._replace(x=box.x + 6, width=cross.x - box.x - 12), _TEXT, Label(titles[window], 13)),
                Shape(cross, _TEXT, Label("×", 16)),
            ]
        paint(self._bar, screen.depth, self._canvas, whole, tuple(shapes))
        self._bar.configure(y=screen.height - HEIGHT, width=screen.width)
        self._bar.clear_area()
        self._bar.map()


def _close_width(entry: Box) -> int:
    """Return the width of an entry's button for closing. A narrow entry has none, since it would be hit by mistake."""
    return _CLOSE_WIDTH if entry.width >= 3 * _CLOSE_WIDTH else 0
