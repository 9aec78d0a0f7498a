"""What a person does on a desktop, without what they write: the audit stream, JSON lines.

The rule: it tells that somebody worked, where and when, never what they typed. Keys are known by class only (a
character, an editing key, ...), and they are *counted* per class over windows of 500 ms, aligned to the session's clock and
not to the first key: single keystroke times let text be guessed from typing rhythm, and an order of keys would tell
words apart. What remains visible is how much was typed in which half second, so the length of a password is; its
letters are not. Key codes and key symbols are forgotten inside one function, before anything is kept.

Every line is an object with sorted keys, no spaces, UTF-8: `t` Unix ms (of a window: its start) and `k`, one of
- `key`: `w` the window in ms, `n` {class: presses}, `m` {class: of these, with Control, Alt or Super held};
- `button`: `w`, `n` {button: presses} (4 to 7 are wheel steps);
- `focus`: `class`, `pid` and, if wanted, `title` of the window that became active; null when there is none. The title
  of a window that is covered, or is not the one window that is recorded, is null too;
- `clipboard`: `selection`, and `class` and `pid` of its new owner, whose content is never asked for;
- `gap`: `source` that this X server cannot tell of and the `reason`; `dropped`: `n` events beyond what a window keeps;
- `start`, `end`, `clock` and the `gap` of a `stream`: written by the session (node/sessions/recorder).
Windows of native Wayland clients are not seen.
"""

import contextlib
import json
import select
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeAlias

import trio
from Xlib import X, error
from Xlib.ext import record
from Xlib.protocol import rq

from consensus.ids import Millis
from pipeline.sources.display import NoDisplayError, open_display
from pipeline.sources.ownership import Hidden
from pipeline.sources.properties import title as title_of
from pipeline.sources.selection import has_identity
from pipeline.sources.stacking import WindowTracker
from pipeline.stream import Fragment, Gap, Piece

WINDOW_MS: Final = 500
LINES_MAX: Final = 1_000
TEXT_MAX: Final = 256
"""Characters kept of a title or a window class; both are what a program says of itself."""

BEAT_S: Final = 2.0
"""How often the server is asked for a sign of life when nothing happens."""
SILENT_S: Final = 5.0
"""After so long without one it is stalled."""
RETRY_S: Final = (0.25, 60.0)
"""How soon a server is tried again, and at most, when it ends again and again."""

_Connections: TypeAlias = tuple[Any, Any, Any]
_SELECTIONS: Final = ("CLIPBOARD", "PRIMARY")
_HELD: Final = X.ControlMask | X.Mod1Mask | X.Mod4Mask
_OWNER_CHANGED: Final = 7
"""XFixes: owner set, its window destroyed, its client closed (three bits)."""


def line(kind: str, t: Millis, **fields: object) -> bytes:
    """One canonical audit line with its newline."""
    whole = {**fields, "t": t, "k": kind}
    return json.dumps(whole, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode() + b"\n"


def key_class(keysym: int) -> str:
    """What sort of key an X key symbol is: char, edit, nav, enter, mod, fn or other.

    Source: X11/keysymdef.h; dead keys and the keypad's digits and signs are characters.
    """
    if keysym in {0xFF0D, 0xFF8D}:
        return "enter"
    if keysym in {0xFF08, 0xFF09, 0xFF63, 0xFF89, 0xFF9E, 0xFF9F, 0xFFFF}:
        return "edit"
    if 0xFF50 <= keysym <= 0xFF58 or 0xFF95 <= keysym <= 0xFF9D:
        return "nav"
    if 0xFFE1 <= keysym <= 0xFFEE or 0xFE01 <= keysym <= 0xFE13 or keysym in {0xFF14, 0xFF7E, 0xFF7F}:
        return "mod"
    if 0xFFBE <= keysym <= 0xFFE0:
        return "fn"
    keypad = keysym == 0xFF80 or 0xFFAA <= keysym <= 0xFFBD
    if 0x20 <= keysym < 0xFE00 or 0xFE50 <= keysym <= 0xFE93 or keypad or 0x01000100 <= keysym <= 0x0110FFFF:
        return "char"
    return "other"


class _TitleScope(NamedTuple):
    """Which windows' titles stay out of the trail."""

    hidden: Hidden
    only: str


class Log:
    """Collects what the watching threads see until the next window is over; bounded, and safe for several threads."""

    def __init__(self, now: Callable[[], Millis], window_ms: int) -> None:
        self._now = now
        self._window = window_ms
        self._lock = threading.Lock()
        self._counts: dict[tuple[int, str], tuple[Counter[str], Counter[str]]] = {}
        self._lines: list[tuple[int, bytes]] = []
        self._dropped = 0

    def count(self, kind: str, what: str, *, held: bool = False) -> None:
        """One more press of this class of key, or of this button."""
        with self._lock:
            t = self._now()
            slot = (t - t % self._window, kind)
            if slot not in self._counts and len(self._counts) >= LINES_MAX:
                self._dropped += 1
                return
            presses, with_modifier = self._counts.setdefault(slot, (Counter(), Counter()))
            presses[what] += 1
            if held:
                with_modifier[what] += 1

    def tell(self, kind: str, **fields: object) -> None:
        """One line of its own, at its own time."""
        with self._lock:
            if len(self._lines) >= LINES_MAX:
                self._dropped += 1
                return
            t = self._now()
            self._lines.append((t, line(kind, t, **fields)))

    def left_s(self) -> float:
        """Until the present window is over."""
        return (self._window - self._now() % self._window) / 1000

    def take(self, *, everything: bool = False) -> Fragment | None:
        """The lines of all windows that are over, in the order of their time; with `everything` also of the present one."""
        with self._lock:
            now = self._now()
            over = sorted(slot for slot in self._counts if everything or slot[0] + self._window <= now)
            for slot in over:
                presses, with_modifier = self._counts.pop(slot)
                t, kind = slot
                fields: dict[str, object] = {"w": self._window, "n": presses}
                if kind == "key":
                    fields["m"] = with_modifier
                self._lines.append((t, line(kind, Millis(t), **fields)))
            if self._dropped:
                self._lines.append((now, line("dropped", now, n=self._dropped)))
            lines, self._lines, self._dropped = sorted(self._lines), [], 0
        if not lines:
            return None
        return Fragment(b"".join(text for _, text in lines), Millis(lines[0][0]), now)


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
    task_status: "trio.TaskStatus[None]" = trio.TASK_STATUS_IGNORED,
) -> None:
    """Watches a display until `stop`, and sends what happened after every window.

    Its X server may end and another take its place, stall, or cut a connection: a Gap says for how long nothing was heard,
    and why. Started when it can hear everything it ever will. A server without RECORD gives a `gap` line for keys and
    buttons. `now` is also called from threads. Raises NoDisplay when there is no display to begin with, unless `patient`.
    `hidden` is what a policy covers, as Hidden.text writes it; `only` is the identity of the one window that is recorded.
    """
    scope = _TitleScope(Hidden.read(hidden), only) if titles else None
    hearing = _Hearing(send, now, Log(now, window_ms), task_status.started)
    begun, wait = trio.current_time(), RETRY_S[0]
    connections: _Connections | None = None
    try:
        connections = await _connected(display)
    except NoDisplayError as error:
        if not patient:
            raise
        hearing.lose(str(error))
    while not stop.is_set():
        if connections is None:
            connections = await _reconnected(display, stop, wait)
            begun, wait = trio.current_time(), min(2 * wait, RETRY_S[1])
            continue
        reason = await _listen(connections, hearing, stop, titles=scope)
        if not stop.is_set():
            hearing.lose(f"the X server of {display} has gone: {reason}")
        # A server that ends again at once is not asked all the time: each time leaves a gap.
        wait = wait if trio.current_time() - begun < RETRY_S[1] else RETRY_S[0]
        connections = None
    await hearing.end()


class _Hearing:
    """What was heard, on its way out, and since when nothing was."""

    def __init__(
        self, send: "trio.MemorySendChannel[Piece]", now: Callable[[], Millis], log: Log, started: Callable[[], None]
    ) -> None:
        self._send, self._now, self.log = send, now, log
        self._started: Callable[[], None] | None = started
        self._lost: tuple[Millis, str] | None = None
        self._beat = time.monotonic(), now()

    def answered(self) -> None:
        """The server has just answered; called from a thread."""
        self._beat = time.monotonic(), self._now()

    async def begin(self) -> None:
        """Everything can be heard now, for the first time or again."""
        self.answered()
        await self.look()
        self._start()

    def _start(self) -> None:
        if self._started is not None:
            self._started()
            self._started = None

    def lose(self, reason: str, since: Millis | None = None) -> None:
        """Nothing is heard any more; of several reasons the last one counts."""
        first = self._now() if since is None else since
        self._lost = (self._lost[0] if self._lost else first), reason

    async def look(self) -> None:
        """Tell what was missed if the server answers, or take note that it does not."""
        at, when = self._beat
        if time.monotonic() - at > SILENT_S:
            self.lose("the X server did not answer", when)
        elif self._lost:
            await self._missed(when)

    async def tell(self, *, everything: bool) -> None:
        """Send the lines of all windows that are over."""
        if (fragment := self.log.take(everything=everything)) is not None:
            await self._send.send(fragment)

    async def end(self) -> None:
        """Send all that is left, and what was missed up to now."""
        await self.tell(everything=True)
        if self._lost:
            await self._missed(self._now())
        self._start()

    async def _missed(self, last: Millis) -> None:
        assert self._lost is not None
        first, reason = self._lost
        self._lost = None
        await self._send.send(Gap(first, max(first, last), reason))


async def _reconnected(display: str, stop: trio.Event, wait: float) -> _Connections | None:
    """Connections to the display's next server, as soon as there is one; None when `stop` comes first."""
    found: _Connections | None = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_cancel_when, stop, nursery.cancel_scope)
        await trio.sleep(wait)
        while found is None:
            with contextlib.suppress(NoDisplayError):
                found = await _connected(display)
                break
            await trio.sleep(RETRY_S[0])
        nursery.cancel_scope.cancel()
    return found


async def _connected(display: str) -> _Connections:
    """One connection to control the watching of keys, one to hear them, and one for the windows."""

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


async def _listen(connections: _Connections, hearing: _Hearing, stop: trio.Event, *, titles: _TitleScope | None) -> str:
    """Sends what happens until `stop` or until a connection is lost, and why it was."""
    control, keys, view = connections
    limiter, heard, over = trio.CapacityLimiter(2), [trio.Event(), trio.Event()], trio.Event()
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

    async def tell() -> None:
        for event in heard:
            await event.wait()
        if not over.is_set():
            await hearing.begin()

    try:
        async with trio.open_nursery() as nursery:
            try:
                nursery.start_soon(watch, lambda ready: _watch_keys(control, keys, hearing.log, ready), heard[0])
                nursery.start_soon(watch, lambda ready: _watch_windows(view, hearing, ready, titles=titles), heard[1])
                nursery.start_soon(_either, stop, over)
                nursery.start_soon(tell)
                while not over.is_set():
                    with trio.move_on_after(hearing.log.left_s()):
                        await over.wait()
                    if all(event.is_set() for event in heard):
                        await hearing.look()
                    await hearing.tell(everything=over.is_set())
            finally:
                nursery.cancel_scope.cancel()
                for connection in connections:
                    _cut(connection)
    finally:
        for connection in connections:
            with contextlib.suppress(error.ConnectionClosedError, OSError):
                connection.close()
    return lost[0] if lost else ""


async def _either(stop: trio.Event, over: trio.Event) -> None:
    await stop.wait()
    over.set()


def _cut(connection: Any) -> None:
    """Ends a connection under a thread that is blocked on it, even when the server no longer answers."""
    with contextlib.suppress(OSError):
        connection.display.socket.shutdown(socket.SHUT_RDWR)


def _until_lost(watching: Callable[[], None]) -> str | None:
    """Watches, and says why that ended; None when there is nothing to watch."""
    try:
        watching()
    except (error.ConnectionClosedError, OSError) as problem:
        return str(problem)
    except Exception as problem:  # python-xlib trips over what it does not expect: that costs a gap, and no recording
        return f"{type(problem).__name__}: {problem}"
    return None


def _watch_keys(control: Any, keys: Any, log: Log, ready: Callable[[], None]) -> None:
    """Counts keys by class and buttons until the connection is cut: RECORD sees them whatever client they go to."""
    if not control.has_extension("RECORD"):
        log.tell("gap", source="keys", reason="the X server has no RECORD extension: keys and buttons are not recorded")
        return
    classes = {code: key_class(control.keycode_to_keysym(code, 0)) for code in range(8, 256)}
    nothing = (0, 0)
    wanted = {
        "core_requests": nothing,
        "core_replies": nothing,
        "ext_requests": (0, 0, 0, 0),
        "ext_replies": (0, 0, 0, 0),
        "delivered_events": nothing,
        "device_events": (X.KeyPress, X.ButtonPress),
        "errors": nothing,
        "client_started": False,
        "client_died": False,
    }
    context = control.record_create_context(0, [record.AllClients], [wanted])
    control.sync()  # the server must know the context before the other connection enables it
    event_field = rq.EventField(None)

    def heard(reply: Any) -> None:
        if reply.category == record.StartOfData:
            ready()
        if reply.category != record.FromServer or reply.client_swapped:
            return
        data = reply.data
        while data:
            event, data = event_field.parse_binary_value(data, keys.display, None, None)
            if event.type == X.KeyPress:
                log.count("key", classes.get(event.detail, "other"), held=bool(event.state & _HELD))
            elif event.type == X.ButtonPress:
                log.count("button", str(event.detail))

    keys.record_enable_context(context, heard)
    raise OSError("it no longer tells of keys")


def _watch_windows(view: Any, hearing: _Hearing, ready: Callable[[], None], *, titles: _TitleScope | None) -> None:
    """Tells which window is active and who owns the clipboard, at the start and at every change."""
    log, root, active = hearing.log, view.screen().root, view.intern_atom("_NET_ACTIVE_WINDOW")
    root.change_attributes(event_mask=X.PropertyChangeMask)
    tracker = WindowTracker(view, titles.hidden, X.PropertyChangeMask) if titles and titles.hidden != Hidden() else None
    selections = {view.intern_atom(name): name for name in _SELECTIONS}
    clipboard = view.has_extension("XFIXES")
    if clipboard:
        view.xfixes_query_version()
        for atom in selections:
            view.xfixes_select_selection_input(root, atom, _OWNER_CHANGED)
    else:
        log.tell(
            "gap", source="clipboard", reason="the X server has no XFIXES extension: clipboard owners are not recorded"
        )
    shown = 0

    def look() -> None:
        nonlocal shown
        window = _number(root, active) or 0
        if window != shown:
            shown = window
            title = {"title": _title(view, window, tracker, titles.only)} if titles else {}
            log.tell("focus", **_owner(view, window), **title)

    look()
    view.sync()
    ready()
    while True:
        # select, because next_event holds a lock of python-xlib that the cut of the connection would wait for.
        while not view.pending_events():
            if not select.select([view.fileno()], [], [], BEAT_S)[0]:
                view.sync()
            hearing.answered()
        event = view.next_event()
        if tracker is not None:
            tracker.update(event)
        if event.type == X.PropertyNotify and event.atom == active and event.window == root:
            look()
        elif clipboard and event.type == view.extension_event.SetSelectionOwnerNotify[0]:
            owner = getattr(event.owner, "id", event.owner)
            log.tell("clipboard", selection=selections.get(event.selection, "other"), **_owner(view, owner))


def _owner(view: Any, window: int) -> dict[str, object]:
    """Class and process of a window, null where it does not say or has closed meanwhile."""
    name: str | None = None
    with contextlib.suppress(error.XError):
        pair = view.create_resource_object("window", window).get_wm_class() if window else None
        name = pair[1][:TEXT_MAX] if pair else None
    pid = _number(view.create_resource_object("window", window), view.intern_atom("_NET_WM_PID")) if window else None
    return {"class": name, "pid": pid}


def _title(view: Any, number: int, tracker: WindowTracker | None, only: str) -> str | None:
    window, text = view.create_resource_object("window", number), None
    if number and (not only or has_identity(view, window, only)):
        with contextlib.suppress(error.XError):
            text = title_of(view, window) if tracker is None else tracker.visible_title(number)
    return text[:TEXT_MAX] if text else None


def _number(window: Any, atom: int) -> int | None:
    """The first number of a window's property."""
    with contextlib.suppress(error.XError):
        found = window.get_full_property(atom, X.AnyPropertyType)
        if found is not None and len(found.value) and not isinstance(found.value, bytes | str):
            return int(found.value[0])
    return None
