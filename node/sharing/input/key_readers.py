"""Find out whether X programs have processed the keys that were sent to them.

A program looks up what a key means when it processes the event, which may be long after the key was pressed. A spare
key must keep its meaning until then. Any key can also make a program fetch the keymap, and Xlib never notices a change
that is made during a fetch. Source: EWMH (_NET_WM_PING); the X-Resource extension 1.2; proc(5); libX11's XKBBind.c.
"""

import re
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from Xlib import X, error
from Xlib.ext import res
from Xlib.protocol import event

from node.control.client import peer_pid

IDLE_SAMPLES: Final = 5
"""A program that answers no pings has caught up when it is found waiting for input this many times in a row."""
UNKNOWN_S: Final = 1.0
"""The time allowed to a program that answers no pings and whose process is not visible."""
FETCH_S: Final = 1.0
"""How long a keymap change waits for a busy program. One that takes longer is hanging, not fetching the keymap."""
_WAITS_FOR_INPUT: Final = re.compile(r"poll|select|unix_stream|^0$")
"""Kernel functions in which a thread waits for its connection. Kernels that hide the function report 0."""


@dataclass(slots=True)
class _Reader:
    window: Any
    since: float
    pinged: Any = None
    """The top-level window, if it answers pings."""
    stamp: int = 0
    """The timestamp of the pending ping."""
    process: Path | None = None
    """Its directory in /proc. None until the window has been examined."""
    idle: int = 0


class KeyReaders:
    """The programs that were sent input, such as a spare (remapped) key, and may not have processed it yet."""

    def __init__(self, connection: Any, *, waits_for_running: bool = True) -> None:
        """Take over the events of a connection.

        Without `waits_for_running`, a program that answers no pings gets only UNKNOWN_S unless it is halted. A terminal
        that is flooded with output is never idle, and yet reads its keys.
        """
        self._display = connection
        self._waits_for_running = waits_for_running
        self._root = connection.screen().root
        self._protocols, self._ping = (connection.intern_atom(name) for name in ("WM_PROTOCOLS", "_NET_WM_PING"))
        self._readers = dict[int, _Reader]()
        self._stamp = 0
        self._change_waits_since: float | None = None

    def focus(self) -> int:
        """Return the ID of the window that receives keys, or 0."""
        return focused_window(self._display)

    def note(self) -> None:
        """Remember that the focused program is being sent a temporarily remapped key."""
        self.watch(self.focus())

    def watch(self, window: int) -> None:
        """Start waiting for a window's program to process the input that it has been sent."""
        if window:
            self._readers[window] = _Reader(self._display.create_resource_object("window", window), time.monotonic())

    def caught_up(self) -> bool:
        """Return whether every watched program has processed its input. Does not block."""
        if not self._readers:
            return True
        answers = set[int]()
        self._display.sync()
        while self._display.pending_events():
            message = self._display.next_event()
            if message.type == X.ClientMessage and message.data[1][0] == self._ping:
                answers.add(message.data[1][1])
        for window, reader in tuple(self._readers.items()):
            with suppress(error.XError):  # a window that has closed reads nothing more
                if reader.stamp not in answers and self._is_busy(reader):
                    continue
            del self._readers[window]
        if not self._readers:
            self._root.change_attributes(event_mask=X.NoEventMask)
        self._display.flush()
        return not self._readers

    def is_behind(self, window: int) -> bool:
        """Return whether one watched program has yet to process its input. Does not block."""
        return not self.caught_up() and window in self._readers

    def allow_keymap_change(self) -> bool:
        """Return whether the keymap can change without the focused program missing the change. Does not block."""
        if self._change_waits_since is None:
            self._change_waits_since = time.monotonic()
            self.note()
        return self.caught_up() or time.monotonic() - self._change_waits_since >= FETCH_S

    def key_sent(self) -> None:
        """Record that a key was sent, so that the next keymap change waits for the focused program again."""
        self._change_waits_since = None

    def forget(self) -> None:
        """Stop waiting for all programs."""
        self._readers.clear()
        self._root.change_attributes(event_mask=X.NoEventMask)
        self._display.flush()

    def forget_unfocused(self) -> None:
        """Stop waiting for programs that no longer receive keys."""
        focus = self.focus()
        self._readers = {window: reader for window, reader in self._readers.items() if window == focus}

    def _is_busy(self, reader: _Reader) -> bool:
        reader.window.get_geometry()
        if reader.process is None:
            reader.pinged, reader.process = (
                self._pingable(reader.window),
                process_folder(self._display, reader.window.id),
            )
        if reader.pinged is not None:
            reader.stamp = reader.stamp or self._send_ping(reader.pinged)
            return True
        if not self._waits_for_running and _is_halted(reader.process):
            reader.since = time.monotonic()
            return True
        is_idle = _is_idle(reader.process)
        if (is_idle is None or not self._waits_for_running) and time.monotonic() - reader.since >= UNKNOWN_S:
            return False
        reader.idle = reader.idle + 1 if is_idle else 0
        return reader.idle < IDLE_SAMPLES

    def _pingable(self, window: Any) -> Any:
        while window and window != self._root:
            if self._ping in window.get_wm_protocols():
                return window
            window = window.query_tree().parent
        return None

    def _send_ping(self, window: Any) -> int:
        # Qt takes the stamp for the server's time, which is the monotonic clock, so it must not be in the future.
        self._stamp = max(self._stamp + 1, time.monotonic_ns() // 1_000_000 - 1000)
        stamp = self._stamp & 0xFFFFFFFF
        self._root.change_attributes(event_mask=X.SubstructureNotifyMask)
        data = 32, [self._ping, stamp, window.id, 0, 0]
        window.send_event(event.ClientMessage(window=window, client_type=self._protocols, data=data))
        return stamp


def focused_window(connection: Any) -> int:
    """Return the ID of the window that receives keys, or 0."""
    root = connection.screen().root
    window = connection.get_input_focus().focus
    if window in (X.PointerRoot, root):
        window = root.query_pointer().child
    return int(getattr(window, "id", 0))


def is_same_client(connection: Any, window: int, other: int) -> bool:
    """Return whether two windows were created over the same connection."""
    return not (window ^ other) & ~connection.display.info.resource_id_mask


def process_of(connection: Any, window: int) -> int:
    """Return the ID of the process that created a window, or 0."""
    if not (window and connection.has_extension(res.extname)):
        return 0
    reply = connection.res_query_client_ids([{"client": window, "mask": res.LocalClientPIDMask}]).ids
    return next((int(client.value[0]) for client in reply if client.value), 0)


def process_folder(connection: Any, window: int) -> Path:
    """Return the directory in /proc of the process that created a window. It does not exist if that is unknown.

    A server in an enclosure numbers processes as its own PID namespace does, so its own /proc applies.
    """
    processes = Path("/proc")
    with suppress(OSError):  # it is on another machine, or hidden
        server = processes / str(peer_pid(connection.display.socket))
        if _pid_levels(server) > _pid_levels(processes / "self"):
            processes = server / "root/proc"
    return processes / str(process_of(connection, window))


def _pid_levels(process: Path) -> int:
    return len((process / "status").read_bytes().partition(b"\nNSpid:")[2].partition(b"\n")[0].split())


def program_name(connection: Any, window: int) -> str:
    """Return the name of the program that created a window, for a message."""
    try:
        return (process_folder(connection, window) / "comm").read_text("utf-8", "replace").strip() or "a program"
    except (OSError, error.XError):
        return "a program"


def is_main_thread_idle(process: Path) -> bool | None:
    """Return whether the first thread of a process waits for input, or None if the process is not visible."""
    try:
        return _waits_for_input(process)
    except OSError:
        return None


def _is_idle(process: Path) -> bool | None:
    """Return whether a thread of a process waits for input, or None if the process is not visible."""
    try:
        return any(map(_waits_for_input, (process / "task").iterdir()))
    except OSError:
        return None


def _is_halted(process: Path) -> bool:
    """Return whether a process is stopped or waits for a disk."""
    try:
        return _state(process) in {b"T", b"t", b"D"}
    except OSError:
        return False


def _waits_for_input(thread: Path) -> bool:
    return _state(thread) == b"S" and bool(_WAITS_FOR_INPUT.search((thread / "wchan").read_text(encoding="utf-8")))


def _state(thread: Path) -> bytes:
    return (thread / "stat").read_bytes().rpartition(b") ")[2][:1]
