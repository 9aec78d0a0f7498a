"""Find out when a click or a shortcut has taken effect on an X display, so that later keys cannot overtake it.

The server routes a key at once, but the focus moves only when the window manager has read the click. A request to
resize an unmapped window is redirected to the window manager, behind that click, so the new size proves that it has.
Source: the core protocol (ConfigureWindow, SubstructureRedirect); ICCCM §4.1.5 and §4.1.7.
"""

import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from math import inf
from typing import Final, TypeAlias

from Xlib import X, Xatom, error

from node.sharing.input.key_readers import (
    IDLE_SAMPLES,
    UNKNOWN_S,
    KeyReaders,
    is_main_thread_idle,
    is_same_client,
    process_folder,
    program_name,
)
from pipeline.sources.x11.display import open_display

Wait: TypeAlias = Iterator[None]
"""Yields for as long as it has to wait."""

PROMPT_S: Final = 0.003
"""A healthy window manager answers within this time, so waiting in place is faster than being polled again."""
IGNORED_S: Final = 0.1
"""A window manager that is idle after this time has read the request and ignored it, as some do in a menu."""
HANGING_S: Final = 2.0
"""A program that takes longer is named in a loss, and only a paste goes on waiting for its copy."""
WIDTHS: Final = 1000


class XBarrier:
    """The reactions to a guest's input that are still outstanding. No method waits for a halted program."""

    def __init__(self, display: str) -> None:
        """Connect to the display. Raises NoDisplayError."""
        self._display = open_display(display)
        self._root = self._display.screen().root
        self._probe = self._root.create_window(0, 0, 1, 1, 0, 0, X.InputOnly)
        self._width = 1
        self._readers = KeyReaders(self._display, waits_for_running=False)
        self._waits = deque[Wait]()
        self.is_press_unread = False
        """Whether the window manager's grab may still hold the last press back."""
        self.is_drag_unread = False
        """Whether a further movement could still be merged into the last one of a drag."""
        self.busy_program = ""
        """The hanging program for which all input waits, if any."""
        self._copier = (0, "")

    def close(self) -> None:
        """Close the connection."""
        self._display.close()

    def is_passed(self) -> bool:
        """Return whether all input so far has taken effect."""
        while self._waits:
            for _ in self._waits[0]:
                return False
            self._waits.popleft()
        return True

    def copying_program(self) -> str:
        """Return the hanging program that has yet to read the last copy shortcut, if any."""
        window, _ = self._copier
        if window and not self._readers.is_behind(window):
            self._copier = (0, "")
        return self._copier[1]

    def clear(self) -> None:
        """Stop waiting."""
        self._waits.clear()
        self.is_press_unread = self.is_drag_unread = False
        self.busy_program, self._copier = "", (0, "")
        self._readers.forget()

    def window_under_pointer(self) -> int:
        """Return the innermost window that contains the pointer, or 0 for the background."""
        window = self._root
        with suppress(error.XError):
            while child := window.query_pointer().child:
                window = child
        return 0 if window == self._root else int(window.id)

    def after_focus_change(self) -> None:
        """Note input on which only the window manager may act, such as the pointer entering another window."""
        if len(self._waits) <= 1:  # any other has not begun yet, and so covers this
            self._waits.append(self._wait_for_manager())

    def after_press(self) -> None:
        """Note a press of a button."""
        self.is_press_unread = True
        self._waits.append(self._wait_for_press())

    def after_drag(self, window: int = 0) -> None:
        """Note the last movement of a drag. The program of `window` has to read it, as well as the window manager."""
        self.is_drag_unread = True
        self._waits.append(self._wait_for_drag(window))

    def after_release(self, window: int) -> None:
        """Note the release of a button in a window."""
        self._waits.append(self._wait_for_click(window))

    def after_shortcut(self, release: Callable[[], None]) -> None:
        """Note a shortcut. `release` is called to release its modifiers once the window manager has read it."""
        self._waits.append(self._wait_for_shortcut(release))

    def after_clipboard_key(self, *, is_paste: bool) -> None:
        """Note that the last shortcut may make the focused program copy or paste."""
        self._waits.append(self._wait_for_paste() if is_paste else self._wait_for_copy())

    def _wait_for_press(self) -> Wait:
        yield from self._wait_for_manager()
        self.is_press_unread = False
        yield from self._wait_for_manager()

    def _wait_for_drag(self, window: int) -> Wait:
        if not is_same_client(self._display, window, self._manager_window()):
            yield from self._wait_for_program(window)
        yield from self._wait_for_manager()  # last, because a program with its own title bar hands the drag over
        self.is_drag_unread = False

    def _wait_for_click(self, window: int) -> Wait:
        yield from self._wait_for_manager()
        yield from self._wait_for_manager()  # its grab held back the pointer's later events until now
        # A panel moves the focus itself, as does a Java program. The focused program reads its own input in order.
        receivers = self._readers.focus(), self._manager_window()
        if window and not any(is_same_client(self._display, window, receiver) for receiver in receivers):
            yield from self._wait_for_program(window)
            yield from self._wait_for_manager()

    def _wait_for_shortcut(self, release: Callable[[], None]) -> Wait:
        yield from self._wait_for_manager()
        release()
        yield from self._wait_for_manager()

    def _wait_for_copy(self) -> Wait:
        focus = self._readers.focus()
        yield from self._wait_for_program(focus, 0 if focus == self._copier[0] else HANGING_S)
        self._copier = (focus, program_name(self._display, focus)) if self._readers.is_behind(focus) else (0, "")
        yield from self._wait_for_manager()

    def _wait_for_paste(self) -> Wait:
        focus = self._readers.focus()
        yield from self._wait_for_program(focus)
        if owner := self._display.get_selection_owner(self._display.get_atom("CLIPBOARD")):
            for window in (owner.id, focus, owner.id):  # a program asks for the types, and then for the content
                yield from self._wait_for_program(window)
        yield from self._wait_for_manager()

    def _wait_for_program(self, window: int, seconds: float = inf) -> Wait:
        self._readers.watch(window)
        since = time.monotonic()
        while self._readers.is_behind(window) and (waited := time.monotonic() - since) < seconds:
            if waited > HANGING_S and not self.busy_program:
                self.busy_program = program_name(self._display, window)
            yield
        self.busy_program = ""

    def _wait_for_manager(self) -> Wait:
        self._width = self._width % WIDTHS + 1
        self._probe.configure(width=self._width)
        since = time.monotonic()
        idle_samples = 0
        while self._probe.get_geometry().width != self._width and idle_samples < IDLE_SAMPLES:
            waited = time.monotonic() - since
            if waited < PROMPT_S:
                time.sleep(PROMPT_S / 20)
                continue
            if waited > IGNORED_S:
                if not self._root.get_attributes().all_event_masks & X.SubstructureRedirectMask:
                    return  # the window manager has exited with the request unread
                is_idle = is_main_thread_idle(process_folder(self._display, self._manager_window()))
                if is_idle is None and waited > UNKNOWN_S:
                    return
                idle_samples = idle_samples + 1 if is_idle else 0
            yield

    def _manager_window(self) -> int:
        check = self._root.get_property(self._display.get_atom("_NET_SUPPORTING_WM_CHECK"), Xatom.WINDOW, 0, 1)
        return int(check.value[0]) if check and len(check.value) else 0
