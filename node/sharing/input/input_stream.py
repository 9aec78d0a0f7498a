"""One viewer's input in the order in which the guest made it, and how much of it the desktop has applied.

A loss closes the stream's epoch, and the rest of that epoch is refused. Nothing here does I/O or reads a clock.
"""

from collections import deque
from collections.abc import Iterable
from itertools import islice
from math import inf
from typing import Final, NamedTuple

from node.sharing.input.events import InputEvent, Stamp
from node.sharing.input.pauses import REST_S, Pauses
from pipeline.proofs.rights import CONTROL, Right

WAITING_MAX: Final = 600_000
"""Maximum events and pasted characters that wait, which is more than two of the longest messages contain."""
LOOKAHEAD: Final = 500
"""The number of upcoming events that are examined, for example so that one keymap change provides for their keys."""
NOTICE_S: Final = 1.0
"""A click that arrives sooner after a loss was made before the guest could know of it."""
RESUME_S: Final = 5.0
"""A guest without a Continue button who stops typing for this long is taken to have noticed a loss."""
HOVERING_S: Final = 6.0
"""How much hovering before an action keeps its rests. It is enough to pass through three submenus."""
CLOCK_DRIFT: Final = 0.001
"""How much faster than the desktop's clock a viewer's may run."""

TOO_MANY: Final = "too much input was already waiting"
INCOMPLETE: Final = "some input did not reach the desktop"

# Steps that the stream adds to the guest's events.
FETCH: Final = InputEvent("fetch", ())
"""Wait until a program has fetched the clipboard."""
SETTLE: Final = InputEvent("settle", ())
"""Wait for the effect of a shortcut, so that its acknowledgement says whether it copied."""
END: Final = InputEvent("end", ())
"""The end of an entry."""
BREAK: Final = InputEvent("break", ())
"""The position at which input is missing."""


class Loss(NamedTuple):
    """The input that was waiting when an epoch closed."""

    reason: str
    keys: int
    clicks: int


class InputStream:
    """The input of a viewer that numbers its entries, and opens the next epoch when the guest presses Continue."""

    waivable: frozenset[Right] = frozenset({Right.MOUSE})

    def __init__(self, name: str, now: float) -> None:
        self.name = name
        self.opened_at = self.heard_at = now
        self.waiting = deque[tuple[InputEvent, Stamp]]()
        self.pauses = Pauses()
        self.epoch = self.applied = self._received = self._partial = self._size = 0
        self.lost = ""
        """Why the epoch is closed; empty while it is open."""
        self.interruption = ""
        """Why a drag or a paste was abandoned, which makes the next step a loss."""
        self.missing = ""
        """The reason for the BREAK in `waiting`, behind which nothing is accepted."""
        self.waived = set(self.waivable)
        """The rights that the guest has never had. A click that only focuses the page is no loss."""
        self.aim: InputEvent | None = None
        """The guest's last movement, whether or not it was applied."""
        self.has_moved = False
        """Whether the guest has moved the mouse since the screen was last woken."""
        self.round_trip = 0.0
        """The age that input has on this connection even if nothing holds it up."""
        self._clock_offset = -inf
        """How far the desktop's clock is ahead of the viewer's, at least."""
        self.uploaded_at = -inf
        self.is_upload_refused = False
        """Whether pasted files have arrived but are not on the clipboard, which the viewer cannot know."""
        self.pasted = ""
        """The parts of a text for the clipboard that precede its last."""

    def receive(self, epoch: int, number: int, events: Iterable[InputEvent], stamp: Stamp) -> None:
        """Queue an entry, unless it is a duplicate or its epoch is closed."""
        if self.lost and epoch == self.epoch + 1:
            self._open_next_epoch()
        elif epoch > self.epoch and not self.waiting:  # another tab of the guest has replaced this stream meanwhile
            self._open_next_epoch()
            self.epoch = epoch
            self._break(INCOMPLETE, stamp)
        if self.lost or self.missing or epoch != self.epoch or number <= self._received:
            return
        if number > self._received + 1 or self._size > WAITING_MAX:
            self._break(TOO_MANY if self._size > WAITING_MAX else INCOMPLETE, stamp)
            return
        self._received, self.heard_at = number, stamp.arrived_at
        if stamp.made_at is not None:
            # Each entry was made between its frame and its arrival, so the freshest frame so far dates later entries.
            made_at = stamp.made_at * (1 - CLOCK_DRIFT)
            earliest = max(stamp.seen_at, min(made_at + self._clock_offset, stamp.arrived_at))
            self._clock_offset = earliest - made_at
            if earliest > stamp.seen_at:
                stamp = stamp._replace(shown_s=earliest - stamp.seen_at)
        stamp = stamp._replace(waived=frozenset(self.waived - stamp.held))
        for event in events:
            self._append(event, stamp)
            self.has_moved |= event.kind == "m"
            if event.is_shortcut:
                self._append(SETTLE, stamp)
            if event.is_paste_key:
                self._append(FETCH, stamp)
        self._append(END, stamp)
        self._end_entries()

    def advance(self) -> None:
        """Note that the first waiting event is done."""
        event, stamp = self._pop()
        self._partial += event not in {FETCH, SETTLE}
        if event.kind == "m":
            self.aim = event
        elif event.kind == "u":
            self.uploaded_at = stamp.arrived_at
        elif event.kind == "p":
            text, has_more = event.values
            self.pasted = self.pasted + text if has_more else ""
        self._end_entries()

    def close(self, reason: str, now: float) -> Loss:
        """Discard the waiting input, and refuse the rest of the epoch."""
        loss = self.count_waiting(reason)
        self.aim = next((event for event, _ in reversed(self.waiting) if event.kind == "m"), self.aim)
        self.waiting.clear()
        self.pauses = Pauses()
        self.lost, self.heard_at, self._size = reason, now, 0
        self.missing = self.interruption = self.pasted = ""
        return loss

    def count_waiting(self, reason: str) -> Loss:
        """Return what discarding the waiting input would lose."""
        keys = sum(event.kind == "k" for event, _ in self.waiting)
        return Loss(reason, keys, sum(event.is_press for event, _ in self.waiting))

    def is_only_hovering(self) -> bool:
        """Return whether so much mere movement is waiting that its beginning does not lead up to an action."""
        seconds, previous = 0.0, self.waiting[0][1].time
        for event, stamp in islice(self.waiting, LOOKAHEAD):
            seconds, previous = seconds + min(stamp.time - previous, REST_S), stamp.time
            if seconds > HOVERING_S or (event.kind != "m" and event is not END):
                break
        return seconds > HOVERING_S

    def coming_keysyms(self) -> list[int]:
        """Return the keys that follow the first waiting event."""
        later = islice(self.waiting, 1, LOOKAHEAD)
        return [event.values[0] for event, _ in later if event.kind == "k" and event.values[0]]

    def progress(self) -> dict[str, object]:
        """Return what the viewer is told."""
        loss = {"lost": self.lost, "partial": self._partial} if self.lost else {}
        return {"stream": self.name, "epoch": self.epoch, "applied": self.applied, **loss}

    def _open_next_epoch(self) -> None:
        self.epoch += 1
        self.applied = self._received = self._partial = 0
        self.lost, self.is_upload_refused = "", False

    def _break(self, reason: str, stamp: Stamp) -> None:
        self.missing = reason
        self._append(BREAK, stamp)

    def _append(self, event: InputEvent, stamp: Stamp) -> None:
        self.waiting.append((event, stamp))
        self._size += _size_of(event)

    def _pop(self) -> tuple[InputEvent, Stamp]:
        self._size -= _size_of(self.waiting[0][0])
        return self.waiting.popleft()

    def _end_entries(self) -> None:
        while self.waiting and self.waiting[0][0] is END:
            self._pop()
            self.applied, self._partial = self.applied + 1, 0


class UnnumberedStream(InputStream):
    """The input of a viewer of release 0.4.0 or earlier. A click or a pause in typing stands for Continue."""

    waivable = frozenset(CONTROL)

    def __init__(self, now: float) -> None:
        super().__init__("", now)
        self.typed_at = -inf
        """When the last key of an unfinished line arrived."""
        self._lost_at = -inf
        self._lost_keys = 0
        self._advice = ""

    def receive_next(self, events: list[InputEvent], stamp: Stamp) -> None:
        """Queue a message, or count its keys as lost."""
        keys = [event for event in events if event.kind == "k"]
        if self.lost and self._resumes(events, stamp):
            self._open_next_epoch()
        if not (self.lost or self.missing):
            self.receive(self.epoch, self._received + 1, events, stamp)
            if keys and not stamp.refusals[Right.KEYBOARD]:
                self.typed_at = -inf if keys[-1].is_enter else stamp.arrived_at
            elif any(event.is_press for event in events):
                self.typed_at = -inf
            return
        if keys:
            self._lost_keys, self.heard_at = self._lost_keys + len(keys), stamp.arrived_at
        for event in events:
            if event.kind == "m":
                self.aim, self.has_moved = event, True

    def close(self, reason: str, now: float) -> Loss:
        """Discard the waiting input, and refuse more until the guest clicks or pauses."""
        loss = super().close(reason, now)
        self._lost_at, self.typed_at = now, -inf
        self._lost_keys += loss.keys
        self._advice = f"{reason}. Check the result, then click the desktop to continue"
        return loss

    def progress(self) -> dict[str, object]:
        """Return `lost_keys`, which such a viewer shows whenever the total grows."""
        return {"total": self._lost_keys, "reason": self._advice}

    def _resumes(self, events: list[InputEvent], stamp: Stamp) -> bool:
        first = next((event for event in events if event.kind != "m"), None)
        if first is None or first.is_enter or stamp.seen_at < self._lost_at + NOTICE_S:
            return False
        return first.is_press or (first.kind in {"k", "p"} and stamp.arrived_at >= self.heard_at + RESUME_S)


def _size_of(event: InputEvent) -> int:
    return 1 + len(event.values[0]) if event.kind == "p" else 1
