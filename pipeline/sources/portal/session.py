"""The portal session of a recording. It outlives the desktop's sessions, which a lock or a changed monitor ends.

| what happens | what the desktop does | what this module does |
| --- | --- | --- |
| the screen is locked | GNOME closes its session, Plasma does not | a gap until it is unlocked |
| the owner presses the stop button | closes its session; the token still works | ends for good |
| a monitor is rotated or resized | stops the stream, but still accepts input | a gap and a new session |
| the same without input, or on GNOME 43 | closes its session | a gap and a new session |
| a monitor is moved or scaled on Plasma | nothing | notices it by polling; a gap and a new session |
| the last streamed monitor is unplugged | Plasma closes its session | a gap and a new session |
| the portal or its back end crashes | nothing | a gap and a new session |

A desktop's session ends with its D-Bus connection, so the recorder holds it, and not the screen process.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from typing import Any, Final

import trio

from pipeline.proofs import wording
from pipeline.session import cause
from pipeline.sources.portal import consent, dialog
from pipeline.sources.portal.bus import DAEMON, Bus, PortalError, Signal, open_bus
from pipeline.sources.portal.layout import PortalStream
from pipeline.sources.portal.monitors import MonitorChoice, identify
from pipeline.sources.portal.options import PortalOptions
from pipeline.sources.rectangles import Rect

DIALOG_S: Final = 300.0
"""How long the first dialog may stay unanswered. A dialog during a recording waits, and the recording has a gap."""
RESTORE_S: Final = 3.0
"""After this long, a remembered consent has probably not been accepted, and the dialog is shown."""
SETTLE_S: Final = 1.5
"""How long the cause of an interruption may take to show. GNOME reports a lock only after its animation."""
POLL_S: Final = 1.0
"""How often the monitors are listed while the portal would not report their change."""
RESTARTS: Final = 3
"""Consecutive failed attempts to start a new session after which the recording ends."""

LOCKED: Final = wording.LOCKED
STOPPED: Final = wording.SHARING_STOPPED
ASKING: Final = wording.SHARING_ASKED
EXTENDING: Final = wording.SHARING_EXTENDED
RELEASED: Final = wording.SHARING_RELEASED
MOVED: Final = wording.MONITOR_CHANGED
CRASHED: Final = wording.PORTAL_CRASHED

_SCREEN_SAVERS: Final = ("org.gnome.ScreenSaver", "org.freedesktop.ScreenSaver")


class PortalSession:
    """The desktop's permission to capture, and perhaps to send input. Create it with `open_portal`."""

    def __init__(self, bus: Bus, abilities: dialog.Abilities, options: PortalOptions) -> None:
        self.bus = bus
        self.abilities = abilities
        self.is_window = options.window
        self.streams: tuple[PortalStream, ...] = ()
        """The recorded streams. While `is_live`, each has its place in the picture."""
        self.devices = dialog.InputDevices(0)
        self.has_clipboard = False
        self.generation = 0
        """The number of desktop sessions so far. Pressed keys and the clipboard's ownership end with each."""
        self.ended = trio.Event()
        """Set when the session has ended for good. `interruption` says why."""
        self.has_failed = False
        """Whether it ended against the owner's will."""
        self._options = options
        self._with_input = options.is_shared and not options.window and bool(abilities.remote_desktop)
        self._token = consent.load_token(options.token_file) if options.token_file and not options.choose_again else ""
        self._choice = MonitorChoice(options, is_plasma=abilities.is_plasma, with_input=self._with_input)
        self._handle = self._closed_handle = ""
        self._trouble = ""
        self._has_crashed = self._is_locked = self._has_pictures = self._is_asking = False
        self._is_paused = self._is_released = False
        self._previous_token: str | None = None
        """The consent that applies again if the owner cancels the dialog of `ask_again`."""
        self._changed = trio.Event()

    @property
    def interruption(self) -> str:
        """Why the desktop provides no pictures at the moment, or "" if it should."""
        if self.ended.is_set():
            return self._trouble
        if self._is_locked:
            return LOCKED
        return f"{self._trouble}; {ASKING}" if self._is_asking and self._trouble else self._trouble

    @property
    def is_live(self) -> bool:
        """Whether the desktop's current picture is being recorded. Input must be sent only then."""
        return self._has_pictures and not self.interruption

    @property
    def pointer_origin(self) -> PortalStream | None:
        """The only stream in which the pointer can be placed reliably, or None if that works in all of them.

        Before 5.27.8, Plasma applies every position to its last stream. Only the major version can be told.
        """
        is_plasma_5 = self.abilities.is_plasma and self.abilities.remote_desktop == 1
        return self._choice.last_stream if is_plasma_5 else None

    @property
    def changed(self) -> trio.Event:
        """An event that is set by the next change of any attribute. Read it again for each wait."""
        return self._changed

    async def call(self, interface: str, method: str, signature: str = "", *args: Any) -> tuple[Any, ...]:
        """Call a method of a portal interface, such as "RemoteDesktop". Raises PortalError.

        The session's handle is the first argument, and is part of neither `signature` nor `args`.
        """
        if self._trouble:
            raise PortalError(self._trouble)
        return await self.bus.call(
            dialog.SERVICE, dialog.PATH, f"{dialog.PREFIX}{interface}.{method}", f"o{signature}", self._handle, *args
        )

    @contextmanager
    def signals(self, interface: str) -> Iterator[trio.MemoryReceiveChannel[Signal]]:
        """Receive the signals of a portal interface for this session, also after restarts, without the handle."""
        send, receive = trio.open_memory_channel[Signal](float("inf"))

        def listen(signal: Signal) -> None:
            # The connection has one session at a time, whose first signals can precede the answer to Start.
            if signal.interface == dialog.PREFIX + interface:
                send.send_nowait(signal._replace(body=signal.body[1:]))

        with self.bus.listening(listen):
            yield receive

    def ask_again(self) -> None:
        """Show the dialog again, so that the owner can allow input. The recording has a gap until it is answered."""
        if self._with_input and not self._trouble:
            self._previous_token, self._token = self._token, ""
            self.interrupt(EXTENDING)

    def set_paused(self, *, is_paused: bool) -> None:
        """Close the desktop's session while nothing reads its streams, if a token can restore it without a dialog.

        GNOME Shell 48 can crash if the monitors change while a stream has lost its reader.
        """
        self._is_paused = is_paused and bool(self._token)
        if self._is_paused:
            self.interrupt(RELEASED)
        self._announce()

    async def wait_released(self) -> None:
        """Wait until a pause has closed the desktop's session, if it is going to."""
        await self._wait_until(lambda: self._is_released or not self._is_paused or self.ended.is_set())

    # Reports of the screen process (pipeline.sources.portal.feed)

    def note_pictures(self, rects: Sequence[Rect] | None) -> None:
        """Note that the streams are recorded at these places, or with None that they are not recorded."""
        self._has_pictures = rects is not None
        if rects is not None:
            self.streams = tuple(replace(one, rect=rect) for one, rect in zip(self.streams, rects, strict=True))
        self._announce()

    def interrupt(self, reason: str) -> None:
        """Give up the desktop's current session. A new one is started unless the owner has stopped the sharing."""
        self._trouble = self._trouble or reason
        self.note_pictures(None)

    # The desktop's sessions

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        """Get the owner's consent, and then keep a session until it ends for good. Only the start raises errors."""
        with self.bus.listening(self._on_signal):
            async with trio.open_nursery() as nursery:
                await self._start_first()
                task_status.started()
                nursery.start_soon(self._end_with_bus, nursery.cancel_scope)
                if self._options.is_shared:
                    nursery.start_soon(dialog.inhibit_idle, self.bus, "The desktop is shared")
                while not self.ended.is_set():
                    await self._wait_for_trouble()
                    await self._recover()
                nursery.cancel_scope.cancel()

    async def _start_first(self) -> None:
        if self.is_window and not self.abilities.has_windows:
            raise PortalError("this desktop's portal cannot share a single window: leave --window out")
        if self._options.is_shared and not self.is_window and not self._with_input:
            self._options.notify("this desktop's portal offers no remote control: guests can only watch")
        if await self._ask_locked():
            raise PortalError(f"{LOCKED}: unlock it, and run the command again")
        with trio.move_on_after(DIALOG_S):
            await self._start()
            return
        raise PortalError(
            f"the desktop's dialog was not answered within {DIALOG_S / 60:g} minutes: run the command again, and "
            "choose Share on the desktop's screen"
        )

    async def _start(self) -> None:
        was_remembered = bool(self._token)
        await self._choice.offer(self._pick_monitors)
        grant = await self._ask()
        streams = await self._select(grant, is_restored=was_remembered)
        # With one of its monitors switched off, a token gives a session that has input devices but no streams.
        if not streams and was_remembered:
            await dialog.close_session(self.bus, grant.handle)
            self._options.notify("a monitor that you shared before is no longer available: choose again")
            self._keep_token("")
            grant = await self._ask()
            streams = await self._select(grant, is_restored=False)
        if not streams:
            await dialog.close_session(self.bus, grant.handle)
            self._keep_token("")
            raise PortalError("the dialog did not share the screen: run the command again, and select a monitor")
        if self._with_input and not grant.devices:
            self._options.notify(
                "“Allow Remote Interaction” was off, so guests can only watch: to let them type and click, type "
                "`allow`, and switch it on when the desktop asks again"
            )
        self._handle, self.streams = grant.handle, streams
        self.devices, self.has_clipboard = grant.devices, grant.has_clipboard
        self.generation += 1
        self._has_crashed = self._is_released = False
        self._trouble = STOPPED if self._closed_handle == grant.handle else ""
        self.note_pictures(None)

    async def _ask(self) -> dialog.DesktopSession:
        """Start a session of the desktop, with advice if its dialog appears, and keep its token."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._advise)
            try:
                grant = await dialog.start_session(
                    self.bus, self.abilities, self._token, with_input=self._with_input, window=self.is_window
                )
            finally:
                self._is_asking = False
            nursery.cancel_scope.cancel()
        self._previous_token = None
        # A remembered refusal of input would be restored forever, without a dialog in which to change it.
        self._keep_token(grant.token, is_stored=bool(grant.devices) or not self._with_input)
        return grant

    async def _advise(self, task_status: trio.TaskStatus[None]) -> None:
        task_status.started()
        if self._token:
            await trio.sleep(RESTORE_S)
        self._is_asking = True
        self._announce()
        steps = "pick the window" if self.is_window else "select the monitors"
        steps += ", switch on “Allow Remote Interaction” if guests may type and click" if self._with_input else ""
        if self._with_input and self.abilities.is_plasma:
            steps = "check that Lucid asks for remote control"
        self._options.notify(f"waiting for the desktop's dialog: {steps}, then choose Share (Ctrl-C cancels)")

    def _keep_token(self, token: str, *, is_stored: bool = True) -> None:
        self._token = token
        if self._options.token_file is not None:
            try:
                consent.store_token(self._options.token_file, token if is_stored else "")
            except OSError as problem:
                self._options.notify(f"your consent cannot be remembered ({problem}): the desktop will ask again")

    async def _select(self, grant: dialog.DesktopSession, *, is_restored: bool) -> tuple[PortalStream, ...]:
        """Return the streams to record, or none if the owner has to choose again."""
        if self.is_window or not grant.streams:
            return grant.streams
        try:
            return await self._choice.select(grant.streams, is_restored=is_restored)
        except PortalError:
            await dialog.close_session(self.bus, grant.handle)
            raise

    async def _pick_monitors(self) -> tuple[PortalStream, ...]:
        """Let the owner pick monitors in the dialog of a session that is never read."""
        self._is_asking = True
        self._announce()
        self._options.notify("waiting for the desktop's dialog: select the monitors that guests may see")
        try:
            grant = await dialog.start_session(
                self.bus, self.abilities, "", with_input=False, window=False, remember=False
            )
        finally:
            self._is_asking = False
        try:
            return await identify(grant.streams, await self._options.connectors())
        finally:
            await dialog.close_session(self.bus, grant.handle)

    async def _wait_for_trouble(self) -> None:
        """Wait for an interruption. Plasma goes on streaming a moved monitor, which would misplace zones and clicks."""
        while not self._trouble:
            with trio.move_on_after(POLL_S if self.abilities.is_plasma else float("inf")) as quiet:
                await self._wait_until(lambda: bool(self._trouble))
            if quiet.cancelled_caught and await self._choice.has_moved():
                self.interrupt(MOVED)

    async def _monitors_explain_closing(self) -> bool:
        """Return whether the monitors have changed in a way that makes this desktop close its session."""
        if self.abilities.is_plasma:
            return await self._choice.may_all_be_gone()
        return not (self._with_input and self._token) and await self._choice.has_moved()

    async def _recover(self) -> None:
        """Find out why the desktop's session was interrupted, and start a new one unless the owner ended it."""
        # Look at once, so that a change after the stop button is not taken for the cause.
        has_moved = await self._monitors_explain_closing()
        if has_moved and self._trouble not in {LOCKED, RELEASED, CRASHED}:
            self._trouble = MOVED  # the gap must not blame the stop button
        # The stop button also stops the stream, and that can be noticed before the session is reported closed.
        with trio.move_on_after(SETTLE_S):
            await self._wait_until(lambda: self._is_locked or self._trouble == RELEASED)
        is_closed = self._closed_handle == self._handle or not await dialog.close_session(self.bus, self._handle)
        if is_closed and not self._has_crashed and self._trouble != LOCKED and not await self._ask_locked():
            if not has_moved:
                self._end(STOPPED, has_failed=False)
                return
            self._trouble = MOVED
        self._is_released = True
        self._announce()
        failures = 0
        while True:
            await self._wait_until_startable()
            try:
                await consent.register(self.bus, None)  # a portal that was restarted has forgotten us
                await self._start()
            except* dialog.DeclinedError:
                self._on_declined()
            except* PortalError as problems:
                failures += not await self._ask_locked()
                if failures == RESTARTS:
                    self._end(f"screen sharing could not be started again: {cause(problems)}", has_failed=True)
            else:
                return
            if self.ended.is_set():
                return
            await trio.sleep(SETTLE_S)

    async def _wait_until_startable(self) -> None:
        """Wait for the end of a lock or a pause, and for the monitor of `--monitor`, which no dialog can replace."""
        while True:
            name = await self._choice.find_missing()
            if self._is_locked or self._is_paused:
                await self._changed.wait()
                continue
            if not name:
                return
            if self._trouble != (reason := f"{wording.MONITOR_OFF}: {name}"):
                self._trouble = reason
                self._announce()
                self._options.notify(f"{reason}; connect it to continue, or start again with another --monitor")
            await trio.sleep(POLL_S)

    def _on_declined(self) -> None:
        """End the session, unless the cancelled dialog only asked to extend an earlier consent."""
        previous, self._previous_token = self._previous_token, None
        self._token = previous or ""
        if previous is None:
            self._end("the desktop's dialog was cancelled", has_failed=False)
        elif not previous:
            self._options.notify(
                "the desktop cannot restore your earlier consent, and asks once more: choose Share to continue, or "
                "Cancel to end the session"
            )

    async def _ask_locked(self) -> bool:
        for service in _SCREEN_SAVERS:
            with suppress(PortalError):
                (is_active,) = await self.bus.call(service, "/" + service.replace(".", "/"), f"{service}.GetActive")
                self._set_locked(is_locked=bool(is_active))
                break
        return self._is_locked

    def _set_locked(self, *, is_locked: bool) -> None:
        self._is_locked = is_locked
        if is_locked:
            self._trouble = self._trouble and LOCKED
            self.note_pictures(None)
        self._announce()

    def _on_signal(self, signal: Signal) -> None:
        if self.ended.is_set():
            return
        if (signal.interface, signal.member) == (f"{dialog.PREFIX}Session", "Closed"):
            self._closed_handle = signal.path
            if signal.path == self._handle:
                reason = MOVED if self._trouble == MOVED else STOPPED
                self._trouble = CRASHED if self._has_crashed else LOCKED if self._is_locked else reason
                self.note_pictures(None)
        elif signal.interface in _SCREEN_SAVERS and signal.member == "ActiveChanged":
            self._set_locked(is_locked=bool(signal.body[0]))
        elif (signal.interface, signal.member) == (DAEMON, "NameOwnerChanged"):
            name, previous, _ = signal.body
            # The GTK back end runs beside the desktop's own, and has no part in screen sharing.
            if previous and name != f"{dialog.BACK_END}.gtk" and self._handle and self._closed_handle != self._handle:
                self._has_crashed = True
                self.interrupt(CRASHED)

    async def _end_with_bus(self, scope: trio.CancelScope) -> None:
        await self.bus.lost.wait()
        self._end("the desktop session has ended", has_failed=False)
        scope.cancel()

    def _end(self, reason: str, *, has_failed: bool) -> None:
        self._trouble, self.has_failed = reason, has_failed
        self.ended.set()
        self.note_pictures(None)

    def _announce(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def _wait_until(self, holds: Callable[[], bool]) -> None:
        while not holds():
            await self._changed.wait()


@asynccontextmanager
async def open_portal(options: PortalOptions) -> AsyncIterator[PortalSession]:
    """Get the owner's consent, and keep the session until the context exits. Raises PortalError, in a group."""
    async with open_bus(options.address) as bus, trio.open_nursery() as nursery:
        await consent.register(bus, options.applications)
        session = PortalSession(bus, await dialog.find_abilities(bus), options)
        await bus.subscribe(sender=dialog.SERVICE, path_namespace=dialog.PATH)
        for name in (dialog.SERVICE, dialog.BACK_END):
            await bus.subscribe(sender=DAEMON, member="NameOwnerChanged", first_argument_under=name)
        for service in _SCREEN_SAVERS:
            await bus.subscribe(sender=service, interface=service, member="ActiveChanged")
        await nursery.start(session.run)
        yield session
        nursery.cancel_scope.cancel()
