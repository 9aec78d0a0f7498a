"""The audit stream: user activity on a desktop as JSON lines, without the typed text.

It records that, where and when a user worked. Keys are reduced to a class (character, editing key and so on) and
*counted* per class in windows of 500 ms, which are aligned to the session clock and not to the first key. Individual
keystroke times would allow text to be guessed from the typing rhythm, and the order of keys would reveal word
boundaries. The amount typed in each half second remains visible, so a password's length does, but its characters do
not. Key codes and keysyms are discarded inside one function, before anything is stored.

Each line is a UTF-8 object with sorted keys and no spaces. `t` is Unix ms (for a window, its start) and `k` is one of:
- `key`: `w` is the window in ms, `n` is {class: presses}, `m` is {class: presses with Control, Alt or Super held};
- `button`: `w`, and `n` as {button: presses} (4 to 7 are wheel steps). Both can state their origin (input_origins.py);
- `focus`: `class`, `pid` and optionally `title` of the newly active window, or null if there is none. The title is also
  null if the window is covered, or if a single other window is being recorded;
- `clipboard`: `selection`, and `class` and `pid` of its new owner. The content is never requested;
- `gap`: a `source` that this X server cannot report, and the `reason`;
- `dropped`: `n` events exceeded the limit of a window;
- `start`, `end`, `clock` and the `gap` of a `stream`: written by node.sessions.recording.recorder.

Wayland tells no program about other programs' input, focus or clipboard, and Xwayland reports only what concerns X
windows. `gap` lines say so. `audit_wayland` replaces `audit` in a session that is not recorded through an X display.
"""

import contextlib
import select
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

import trio
from Xlib import X, error
from Xlib.ext import record
from Xlib.protocol import rq

from consensus.backoff import doubled
from consensus.ids import Millis
from pipeline.proofs.wording import DISPLAY_GONE, HELD_UP, X_SILENT, Wording
from pipeline.sources.activity.audit_buffer import WINDOW_MS, AuditBuffer, key_class
from pipeline.sources.activity.input_origins import FAKE_INPUT, GuestSources, PressOrigins
from pipeline.sources.x11.covered_windows import RedactionRules
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.monitors import is_xwayland
from pipeline.sources.x11.properties import title as title_of
from pipeline.sources.x11.selection import has_identity
from pipeline.sources.x11.stacking import WindowTracker
from pipeline.sources.x11.x11_requests import use_xkb
from pipeline.stream import Gap, Piece

TEXT_MAX: Final = 256
"""Maximum characters recorded of a title or window class. Both are set by the application itself."""

BEAT_S: Final = 2.0
"""Interval at which an idle X server is pinged."""
SILENT_S: Final = 5.0
"""A server that has not responded for this long is considered stalled."""
RETRY_S: Final = (0.25, 60.0)
"""Initial and maximum delay before reconnecting to a server that keeps exiting."""

_Connections: TypeAlias = tuple[Any, Any, Any]
_SELECTIONS: Final = ("CLIPBOARD", "PRIMARY")
_HELD: Final = X.ControlMask | X.Mod1Mask | X.Mod4Mask
_OWNER_CHANGED: Final = 7
"""XFixes event mask (three bits): owner set, its window destroyed, its client closed."""
UNOBSERVED: Final = {
    "keys": "the owner's keys and buttons",
    "focus": "changes of the focus",
    "clipboard": "the clipboard's owners",
}
"""The sources of the audit trail that Wayland hides, and what is missing without each."""
UNOBSERVED_IN_WINDOW: Final = (
    "the desktop does not report whether the picked window is visible: it is also recorded while it is minimised"
)


class _TitleScope(NamedTuple):
    """Determines which window titles are omitted from the audit trail."""

    hidden: RedactionRules
    only: str


async def audit(
    send: "trio.MemorySendChannel[Piece]",
    *,
    display: str,
    now: Callable[[], Millis],
    stop: trio.Event,
    titles: bool = True,
    hidden: str = "",
    only: str = "",
    window_ms: int = WINDOW_MS,
    patient: bool = False,
    log: AuditBuffer | None = None,
    sources: GuestSources | None = None,
    task_status: "trio.TaskStatus[None]" = trio.TASK_STATUS_IGNORED,
) -> None:
    """Watch user activity on a display until `stop` is set, and send it in batches as audit trail lines.

    If the X server restarts, stalls or drops a connection, a Gap reports the period and the reason. The task counts as
    started once all available events are subscribed. A server without the RECORD extension produces a `gap` line for
    keys and buttons.

    `now` is also called from threads. `hidden` is the policy's redaction rules, as encoded by `RedactionRules.text`.
    `only` is the identity of the single window being recorded, if any. Raises NoDisplayError if the display is
    unavailable at the start, unless `patient` is set. `log` is a buffer into which the caller also counts.
    """
    scope = _TitleScope(RedactionRules.read(hidden), only) if titles else None
    hearing = _AuditSender(send, now, log or AuditBuffer(now, window_ms), task_status.started)
    hearing.sources = sources or GuestSources()
    begun = trio.current_time()
    wait = RETRY_S[0]
    connections: _Connections | None = None
    try:
        connections = await _connect(display)
    except NoDisplayError as error:
        if not patient:
            raise
        hearing.lose(DISPLAY_GONE, detail=str(error))
    while not stop.is_set():
        if connections is None:
            connections = await _reconnect(display, stop, wait)
            begun = trio.current_time()
            wait = doubled(wait, RETRY_S[1])
            continue
        reason = await _listen(connections, hearing, stop, titles=scope)
        if not stop.is_set():
            hearing.lose(DISPLAY_GONE, detail=f"the X server of {display} has gone: {reason}")
        # Back off if the server exits again immediately, because every attempt leaves a gap.
        wait = wait if trio.current_time() - begun < RETRY_S[1] else RETRY_S[0]
        connections = None
    if connections is not None:  # `stop` was set while they were being opened
        _close(connections)
    await hearing.end()


def note_unobserved(log: AuditBuffer, *, sees_x_windows: bool) -> None:
    """Add a `gap` line for each source that Wayland hides."""
    for source, what in UNOBSERVED.items():
        extent = "recorded only for X windows" if sees_x_windows else "not recorded"
        log.add("gap", source=source, reason=f"this is a Wayland session: {what} are {extent}")


async def audit_wayland(
    send: "trio.MemorySendChannel[Piece]",
    log: AuditBuffer,
    stop: trio.Event,
    task_status: "trio.TaskStatus[None]" = trio.TASK_STATUS_IGNORED,
    *,
    is_window: bool = False,
) -> None:
    """State what cannot be recorded, and then send the guests' input that is counted in `log` until `stop` is set."""
    note_unobserved(log, sees_x_windows=False)
    if is_window:
        log.add("gap", source="visibility", reason=UNOBSERVED_IN_WINDOW)
    task_status.started()
    while True:
        is_last = stop.is_set()
        if (fragment := log.take(everything=is_last)) is not None:
            await send.send(fragment)
        if is_last:
            return
        with trio.move_on_after(log.left_s()):
            await stop.wait()


class _AuditSender:
    """Sends the collected audit lines, and tracks the periods in which the X server was unavailable."""

    def __init__(
        self,
        send: "trio.MemorySendChannel[Piece]",
        now: Callable[[], Millis],
        log: AuditBuffer,
        started: Callable[[], None],
    ) -> None:
        self._send = send
        self._now = now
        self.log = log
        self.sources = GuestSources()
        self._started: Callable[[], None] | None = started
        self._lost: tuple[Millis, Wording, str] | None = None
        self._beat = time.monotonic(), now()
        self._checked_at = time.monotonic()

    def note_response(self) -> None:
        """Note that the X server has just responded. Called from a thread."""
        self._beat = time.monotonic(), self._now()

    async def begin(self) -> None:
        """Note that all events are subscribed, initially or after a reconnect."""
        self.note_response()
        await self.check_server()
        self._start()

    def _start(self) -> None:
        if self._started is not None:
            self._started()
            self._started = None

    def lose(self, reason: Wording, since: Millis | None = None, *, detail: str = "") -> None:
        """Start a gap in the audit trail. If one is already open, only its reason is replaced."""
        first = self._now() if since is None else since
        self._lost = (self._lost[0] if self._lost else first), reason, detail

    async def check_server(self) -> None:
        """Start a gap if the X server has stalled, or send the open gap if it responds again."""
        at, when = self._beat
        previous, self._checked_at = self._checked_at, time.monotonic()
        if self._checked_at - at > SILENT_S:
            was_held_up = self._checked_at - previous > SILENT_S
            self.lose(HELD_UP if was_held_up else X_SILENT, when)
        elif self._lost:
            await self._send_gap(when)

    async def flush(self, *, everything: bool) -> None:
        """Send the audit lines of all batching intervals that have ended."""
        if (fragment := self.log.take(everything=everything)) is not None:
            await self._send.send(fragment)

    async def end(self) -> None:
        """Send the remaining lines and any open gap."""
        await self.flush(everything=True)
        if self._lost:
            await self._send_gap(self._now())
        self._start()

    async def _send_gap(self, last: Millis) -> None:
        assert self._lost is not None
        first, reason, detail = self._lost
        self._lost = None
        await self._send.send(Gap(first, max(first, last), reason, detail))


async def _reconnect(display: str, stop: trio.Event, wait: float) -> _Connections | None:
    """Wait for the display's next server and connect to it. Return None if `stop` is set first."""
    connections: _Connections | None = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_cancel_when, stop, nursery.cancel_scope)
        await trio.sleep(wait)
        while connections is None:
            with contextlib.suppress(NoDisplayError):
                connections = await _connect(display)
                break
            await trio.sleep(RETRY_S[0])
        nursery.cancel_scope.cancel()
    return connections


async def _connect(display: str) -> _Connections:
    """Open three connections: one to control key recording, one to receive key events, and one for window events."""

    def connect() -> _Connections:
        with contextlib.ExitStack() as undone:
            opened = []
            for _ in range(3):
                opened.append(open_display(display))
                undone.callback(opened[-1].close)
            undone.pop_all()
        return opened[0], opened[1], opened[2]

    return await trio.to_thread.run_sync(connect, abandon_on_cancel=True)


async def _cancel_when(event: trio.Event, scope: trio.CancelScope) -> None:
    await event.wait()
    scope.cancel()


async def _listen(
    connections: _Connections, hearing: _AuditSender, stop: trio.Event, *, titles: _TitleScope | None
) -> str:
    """Send events until `stop` is set or a connection is lost, and return the reason for the loss."""
    control, keys, view = connections
    limiter = trio.CapacityLimiter(2)
    heard = [trio.Event(), trio.Event()]
    over = trio.Event()
    lost: list[str] = []
    token = trio.lowlevel.current_trio_token()

    async def watch(watching: Callable[[Callable[[], None]], None], event: trio.Event) -> None:
        reason = await trio.to_thread.run_sync(
            _until_lost, lambda: watching(lambda: token.run_sync_soon(event.set)), limiter=limiter
        )
        event.set()
        if reason is not None:
            lost.append(reason)
            over.set()

    quiet = trio.CancelScope()

    def wake() -> None:
        quiet.cancel()

    hearing.log.on_first = partial(token.run_sync_soon, wake)

    async def begin_when_ready() -> None:
        for event in heard:
            await event.wait()
        if not over.is_set():
            await hearing.begin()

    try:
        async with trio.open_nursery() as nursery:
            try:
                nursery.start_soon(watch, lambda ready: _watch_keys(control, keys, hearing, ready), heard[0])
                nursery.start_soon(watch, lambda ready: _watch_windows(view, hearing, ready, titles=titles), heard[1])
                nursery.start_soon(_either, stop, over)
                nursery.start_soon(begin_when_ready)
                while not over.is_set():
                    with trio.move_on_after(BEAT_S) as quiet:
                        if hearing.log.is_empty:
                            await over.wait()
                    with trio.move_on_after(0 if hearing.log.is_empty else hearing.log.left_s()):
                        await over.wait()
                    if all(event.is_set() for event in heard):
                        await hearing.check_server()
                    await hearing.flush(everything=over.is_set())
            finally:
                nursery.cancel_scope.cancel()
                for connection in connections:
                    _shut_down(connection)
    finally:
        _close(connections)
    return lost[0] if lost else ""


def _close(connections: _Connections) -> None:
    for connection in connections:
        with contextlib.suppress(error.ConnectionClosedError, OSError):
            connection.close()


async def _either(stop: trio.Event, over: trio.Event) -> None:
    await stop.wait()
    over.set()


def _shut_down(connection: Any) -> None:
    """Shut down a connection on which a thread is blocked, even if the server no longer responds."""
    with contextlib.suppress(OSError):
        connection.display.socket.shutdown(socket.SHUT_RDWR)


def _until_lost(watching: Callable[[], None]) -> str | None:
    """Run a watcher and return the reason why it failed, or None if it has nothing to watch."""
    try:
        watching()
    except (error.ConnectionClosedError, OSError) as problem:
        return str(problem)
    except Exception as problem:  # python-xlib fails on unexpected data; that must cause a gap, not end the recording
        return f"{type(problem).__name__}: {problem}"
    return None


def _watch_keys(control: Any, keys: Any, hearing: _AuditSender, ready: Callable[[], None]) -> None:
    """Count key and button presses until the connection is closed. RECORD reports them for all clients."""
    log, origins = hearing.log, PressOrigins(hearing.sources)
    if not control.has_extension("RECORD"):
        log.add("gap", source="keys", reason="the X server has no RECORD extension: keys and buttons are not recorded")
        return
    classes = {code: key_class(control.keycode_to_keysym(code, 0)) for code in range(8, 256)}
    nothing = (0, 0)
    xtest = control.display.get_extension_major("XTEST") if control.has_extension("XTEST") else 0
    wanted = {
        "core_requests": nothing,
        "core_replies": nothing,
        "ext_requests": (xtest, xtest, FAKE_INPUT, FAKE_INPUT),
        "ext_replies": (0, 0, 0, 0),
        "delivered_events": nothing,
        "device_events": (X.KeyPress, X.ButtonPress),
        "errors": nothing,
        "client_started": False,
        "client_died": False,
    }
    # Only clients without XKB are told of a new keymap. If X.Org writes such an event to this connection while it has
    # recorded data for it, it releases one output buffer twice, and later crashes.
    use_xkb(keys)
    context = control.record_create_context(0, [record.AllClients], [wanted])
    control.sync()  # the server must know the context before the other connection enables it
    event_field = rq.EventField(None)

    def heard(reply: Any) -> None:
        if reply.category == record.StartOfData:
            ready()
        if reply.category == record.FromClient and not reply.client_swapped:
            origins.note_requests(reply.id_base, reply.data)
        if reply.category != record.FromServer or reply.client_swapped:
            return
        data = reply.data
        while data:
            event, data = event_field.parse_binary_value(data, keys.display, None, None)
            origin = origins.origin_of(event.type, event.detail)
            if event.type == X.KeyPress:
                log.count("key", classes.get(event.detail, "other"), held=bool(event.state & _HELD), origin=origin)
            elif event.type == X.ButtonPress:
                log.count("button", str(event.detail), origin=origin)

    keys.record_enable_context(context, heard)
    raise OSError("it no longer tells of keys")


def _watch_windows(view: Any, hearing: _AuditSender, ready: Callable[[], None], *, titles: _TitleScope | None) -> None:
    """Log the active window and the clipboard's owner, at the start and after every change."""
    log = hearing.log
    if is_xwayland(view):
        note_unobserved(log, sees_x_windows=True)
    root = view.screen().root
    active = view.intern_atom("_NET_ACTIVE_WINDOW")
    root.change_attributes(event_mask=X.PropertyChangeMask)
    tracker = (
        WindowTracker(view, titles.hidden, X.PropertyChangeMask)
        if titles and titles.hidden != RedactionRules()
        else None
    )
    selections = {view.intern_atom(name): name for name in _SELECTIONS}
    clipboard = view.has_extension("XFIXES")
    if clipboard:
        view.xfixes_query_version()
        for atom in selections:
            view.xfixes_select_selection_input(root, atom, _OWNER_CHANGED)
    else:
        log.add(
            "gap", source="clipboard", reason="the X server has no XFIXES extension: clipboard owners are not recorded"
        )
    shown = 0

    def look() -> None:
        nonlocal shown
        window = _number(root, active) or 0
        if window != shown:
            shown = window
            title = {"title": _title(view, window, tracker, titles.only)} if titles else {}
            log.add("focus", **_owner(view, window), **title)

    look()
    view.sync()
    ready()
    while True:
        # Use select, because next_event holds a python-xlib lock that closing the connection would wait for.
        while not view.pending_events():
            if not select.select([view.fileno()], [], [], BEAT_S)[0]:
                view.sync()
            hearing.note_response()
        event = view.next_event()
        if tracker is not None:
            tracker.update(event)
        if event.type == X.PropertyNotify and event.atom == active and event.window == root:
            look()
        elif clipboard and event.type == view.extension_event.SetSelectionOwnerNotify[0]:
            owner = getattr(event.owner, "id", event.owner)
            log.add("clipboard", selection=selections.get(event.selection, "other"), **_owner(view, owner))


def _owner(view: Any, window: int) -> dict[str, object]:
    """Return a window's class and PID. Each is None if it is not set or the window has closed."""
    name: str | None = None
    with contextlib.suppress(error.XError):
        pair = view.create_resource_object("window", window).get_wm_class() if window else None
        name = pair[1][:TEXT_MAX] if pair else None
    pid = _number(view.create_resource_object("window", window), view.intern_atom("_NET_WM_PID")) if window else None
    return {"class": name, "pid": pid}


def _title(view: Any, number: int, tracker: WindowTracker | None, only: str) -> str | None:
    window = view.create_resource_object("window", number)
    text = None
    if number and (not only or has_identity(view, window, only)):
        with contextlib.suppress(error.XError):
            text = title_of(view, window) if tracker is None else tracker.visible_title(number)
    return text[:TEXT_MAX] if text else None


def _number(window: Any, atom: int) -> int | None:
    """Return the first number in a window property."""
    with contextlib.suppress(error.XError):
        reply = window.get_full_property(atom, X.AnyPropertyType)
        if reply is not None and len(reply.value) and not isinstance(reply.value, bytes | str):
            return int(reply.value[0])
    return None
