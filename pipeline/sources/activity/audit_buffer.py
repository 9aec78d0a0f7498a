"""Encoding and buffering audit events. pipeline.sources.activity.audit describes the format and collects the events."""

import json
import threading
from collections import Counter
from collections.abc import Callable
from typing import Final

from consensus.ids import Millis
from pipeline.stream import Fragment

WINDOW_MS: Final = 500
LINES_MAX: Final = 1_000
UNKNOWN_ORIGIN: Final = ""
NOT_THROUGH_LUCID: Final = "other"
"""The origins of a press besides a guest's key in hex."""


def line(kind: str, t: Millis, **fields: object) -> bytes:
    """Encode one canonical audit line, including its newline."""
    whole = {**fields, "t": t, "k": kind}
    return json.dumps(whole, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode() + b"\n"


def has_event(lines: bytes, kind: str) -> bool:
    """Return whether encoded lines include an event of this kind. No text can imitate one: its quotes are escaped."""
    return f'"k":"{kind}"'.encode() in lines


def key_class(keysym: int) -> str:
    """Classify an X keysym as char, edit, nav, enter, mod, fn or other.

    Dead keys and the keypad's digits and operators count as characters. Source: X11/keysymdef.h.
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


class AuditBuffer:
    """A bounded, thread-safe buffer of the events seen by the watcher threads until their time window ends."""

    def __init__(self, now: Callable[[], Millis], window_ms: int) -> None:
        self._now = now
        self._window = window_ms
        self._lock = threading.Lock()
        self._counts: dict[tuple[int, str, str], tuple[Counter[str], Counter[str]]] = {}
        self._lines: list[tuple[int, bytes]] = []
        self._dropped = 0
        self.on_first: Callable[[], None] = lambda: None
        """Called, in the caller's thread, when an event is about to enter the empty buffer."""

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to take, now or when the current interval ends."""
        with self._lock:
            return not (self._counts or self._lines)

    def _announce(self) -> None:
        if not (self._counts or self._lines):
            self.on_first()

    def count(self, kind: str, what: str, *, held: bool = False, origin: str = UNKNOWN_ORIGIN) -> None:
        """Count one press of a key class or button."""
        with self._lock:
            self._announce()
            t = self._now()
            slot = (t - t % self._window, kind, origin)
            if slot not in self._counts and len(self._counts) >= LINES_MAX:
                self._dropped += 1
                return
            presses, with_modifier = self._counts.setdefault(slot, (Counter(), Counter()))
            presses[what] += 1
            if held:
                with_modifier[what] += 1

    def add(self, kind: str, **fields: object) -> None:
        """Add an event as its own audit line, stamped with the current time."""
        with self._lock:
            self._announce()
            if len(self._lines) >= LINES_MAX:
                self._dropped += 1
                return
            t = self._now()
            self._lines.append((t, line(kind, t, **fields)))

    def left_s(self) -> float:
        """Return the seconds until the current batching interval ends."""
        return (self._window - self._now() % self._window) / 1000

    def take(self, *, everything: bool = False) -> Fragment | None:
        """Remove and return the audit lines of finished intervals in order. `everything` adds the current one."""
        with self._lock:
            now = self._now()
            over = sorted(slot for slot in self._counts if everything or slot[0] + self._window <= now)
            for slot in reversed(over):  # those of unknown origin last
                presses, with_modifier = self._counts.pop(slot)
                t, kind, origin = slot
                fields: dict[str, object] = {"w": self._window, "n": presses}
                if kind == "key":
                    fields["m"] = with_modifier
                if origin == NOT_THROUGH_LUCID:
                    fields["sent_through_lucid"] = False
                elif origin != UNKNOWN_ORIGIN:
                    fields["node"] = origin
                    if unknown := self._counts.get((t, kind, UNKNOWN_ORIGIN)):  # Xwayland reports them a second time
                        self._counts[t, kind, UNKNOWN_ORIGIN] = unknown[0] - presses, unknown[1] - with_modifier
                if presses:
                    self._lines.append((t, line(kind, Millis(t), **fields)))
            if self._dropped:
                self._lines.append((now, line("dropped", now, n=self._dropped)))
            lines = sorted(self._lines)
            self._lines = []
            self._dropped = 0
        if not lines:
            return None
        return Fragment(b"".join(text for _, text in lines), Millis(lines[0][0]), now)
