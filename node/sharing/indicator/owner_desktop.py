"""Connects the indicator, the notifications and the hotkey to a session that runs in trio.

A question is asked in one place: on Live now while that has the focus, or else in a notification, which a screen reader
can read. The indicator takes it over if the notification cannot answer it, or if the owner presses Answer here.
"""

import math
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from node.sharing.indicator.display_loop import DisplayCallbacks, DisplayLoop
from node.sharing.indicator.notification import RECORDING_TITLE, TITLE, Announcements, announce_end, notify
from node.sharing.indicator.view import (
    Action,
    Decision,
    DesktopView,
    Pointer,
    Question,
    SharedArea,
    Shortcut,
)

START_S: Final = 10.0
STOP_S: Final = 2.0
"""How long starting and stopping wait for an X server that does not respond."""
ENDED: Final = "The recording has ended."


class OwnerDesktop:
    """The owner's view of a session on an X display, which may be Xwayland's. Callbacks run in the trio thread."""

    def __init__(
        self,
        display: str,
        on_stop: Callable[[], None],
        on_revoke: Callable[[], None],
        on_answer: Callable[[int | bytes, Decision], None],
        warn: Callable[[str], None],
        *,
        shortcuts: Mapping[Shortcut, Callable[[], None]] | None = None,
        area: SharedArea | None = None,
    ) -> None:
        self._display = display
        self._on_stop = on_stop
        self._on_revoke = on_revoke
        self._on_answer = on_answer
        self._shortcuts = shortcuts or {}
        self._warn = warn
        self._area = area or SharedArea()
        self._pointers: Mapping[bytes, Pointer] = {}
        self._view = DesktopView((), None, "")
        self._prompt_changed = trio.Event()
        self._page_has_focus = False
        self._is_taken_over = self._is_unanswerable = False
        """Whether the owner has moved the open question to the indicator, and whether its notification has failed."""
        self._waker: socket.socket | None = None
        self._ready = trio.Event()
        self._warnings = set[str]()
        self.hotkey = ""
        """The key combination that revokes all rights, or empty if there is none. Valid once `run` has started."""
        self.has_indicator = self.has_markers = False
        """Whether the display can show the indicator, and guests' pointers. Valid once `run` has started."""
        self._announcements = Announcements(on_stop)
        self._is_recording = False

    @property
    def _title(self) -> str:
        return TITLE if self._view.is_shared else RECORDING_TITLE

    def announce(self, topic: str, text: str) -> None:
        """Show text as a notification, which replaces the last on its topic."""
        self._announcements.add(topic, self._title, text)

    def announce_recording(self, text: str) -> None:
        """Announce that the recording has begun. Its end is then announced when `run` ends."""
        self._is_recording = True
        self.announce("recording", text)

    def show(self, view: DesktopView) -> None:
        """Set the content of the indicator and the notifications. This never blocks, and may be called before `run`."""
        previous = self._view
        self._view = view
        if view.question != previous.question:
            self._is_taken_over = False
            self._ask_anew()
        if view != previous:
            self._wake()

    def note_page_focus(self, has_focus: bool) -> None:
        """Note whether the owner is looking at Live now."""
        was_on_page = self._is_on_page
        self._page_has_focus = has_focus
        if self._is_on_page != was_on_page:
            self._ask_anew()

    @property
    def _is_on_page(self) -> bool:
        question = self._view.question
        return self._page_has_focus and question is not None and question.is_in_web_ui

    def _ask_anew(self) -> None:
        self._is_unanswerable = False
        self._prompt_changed.set()
        self._wake()

    def _on_unanswerable(self) -> None:
        self._is_unanswerable = True
        self._wake()

    def _indicator_view(self) -> DesktopView:
        return self._view._replace(is_asked_elsewhere=not (self._is_taken_over or self._is_unanswerable))

    def point(self, pointers: Mapping[bytes, Pointer]) -> None:
        """Set the places at which guests point, by their nodes. This never blocks."""
        if pointers != self._pointers:
            self._pointers = pointers
            self._wake()

    def _wake(self) -> None:
        if self._waker is not None:
            with suppress(OSError):  # earlier wake-ups are still unread
                self._waker.send(b"\0")

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Update the indicator and notifications until cancelled. A missing desktop feature causes one warning."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run_display)
            nursery.start_soon(self._run_notifications)
            nursery.start_soon(self._announce_end)
            with trio.move_on_after(START_S):
                await self._ready.wait()
            if not self._ready.is_set():
                self._warn_once(
                    "display", f"The display {self._display} does not respond; the indicator appears when it does"
                )
            task_status.started()

    async def _run_display(self) -> None:
        send, receive = trio.open_memory_channel[Callable[[], None]](math.inf)
        token = trio.lowlevel.current_trio_token()
        finished = trio.Event()

        def in_trio(function: Callable[..., None], *arguments: object) -> None:
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(send.send_nowait, partial(function, *arguments))

        def on_exit(result: Callable[[], None]) -> None:
            in_trio(result)  # raises what the thread raised
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(finished.set)

        self._waker, wakeups = socket.socketpair()
        self._waker.setblocking(False)
        callbacks = self._on_action, self._on_ready, self._warn_once, self._on_indicator
        handlers = (partial(in_trio, callback) for callback in callbacks)
        state = self._indicator_view, lambda: self._pointers
        loop = DisplayLoop(self._display, self._area, wakeups, DisplayCallbacks(*state, *handlers))
        trio.lowlevel.start_thread_soon(loop.run, lambda outcome: on_exit(outcome.unwrap), name="indicator")
        try:
            async for call in receive:
                call()
        finally:
            self._waker.close()
            self._waker = None
            with trio.move_on_after(STOP_S, shield=True):
                await finished.wait()

    async def _run_notifications(self) -> None:
        while True:
            self._prompt_changed = trio.Event()
            async with trio.open_nursery() as nursery:
                if (question := self._view.question) is not None and not (self._is_on_page or self._is_taken_over):
                    on_decision = partial(self._on_action, question=question)
                    nursery.start_soon(notify, question, on_decision, TITLE, self._on_unanswerable)
                else:  # GNOME shows one notification at a time, so an announcement would hold a question back
                    nursery.start_soon(self._announcements.show)
                await self._prompt_changed.wait()
                nursery.cancel_scope.cancel()

    async def _announce_end(self) -> None:
        try:
            await trio.sleep_forever()
        finally:
            if self._is_recording:
                await announce_end(self._title, ENDED)

    def _on_action(self, action: Action, question: Question | None) -> None:
        match action:
            case "stop":
                self._on_stop()
            case "revoke":
                self._on_revoke()
            case "copy" | "record" | "reply" | "dismiss":
                self._shortcuts[action]()
            case "answer":
                self._is_taken_over = True
                self._ask_anew()
            case "move":
                pass
            case _ if question is not None and question == self._view.question:
                self._on_answer(question.key, action)

    def _on_ready(self, hotkey: str) -> None:
        self.hotkey = hotkey
        self._ready.set()

    def _on_indicator(self, is_shown: bool, has_markers: bool) -> None:
        self.has_indicator, self.has_markers = is_shown, has_markers

    def _warn_once(self, kind: str, message: str) -> None:
        if kind not in self._warnings:  # the cause in the message may vary between attempts
            self._warnings.add(kind)
            self._warn(message)
