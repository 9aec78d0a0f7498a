"""Decides how long an input event waits, so that a delay does not remove the pause that the guest made before it.

Programs give meaning to time: a window opens, a submenu unfolds, Escape stops being Alt. No list of such cases is
complete, so every interval is kept, except those within fluent typing and within a fast movement of the pointer.
Nothing here does I/O or reads a clock.
"""

from math import dist, inf
from typing import Final, NamedTuple

from node.sharing.input.events import InputEvent, Stamp

PAUSE_MAX_S: Final = 4.0
"""The longest pause that is kept after a key, a click or the wheel. A held button keeps its whole time."""
REST_S: Final = 2.0
"""The same after a movement, which is enough for a submenu or a tooltip."""
TYPING_S: Final = 0.4
"""A shorter interval between two characters is no pause. Qt's type-ahead search starts again after this time."""
JITTER_S: Final = 0.25
"""What a pause between characters may lose once the guest sees the first, so that jitter does not slow the echo."""
FLIGHT_S: Final = 0.1
"""A pointer that covers more than NEAR_PIXELS within this time is only passing."""
NEAR_PIXELS: Final = 8
PUNCTUAL_S: Final = 0.1
"""An event that is no later than this counts as on time, or the time that each takes to apply would add up."""
UNSEEN_SHARE: Final = 0.97
"""The part of a pause that is kept, so that even input without a break catches up."""
SEEN_SHARE: Final = 0.9
"""The same if the guest's picture already showed the earlier input. A guest who waits for it only repeats the delay."""
BACKLOG_S: Final = 2.0
"""Once waits add up to this, pauses are shortened further, or a guest who never rests would fall ever behind."""
ONE_WAIT_S: Final = 1.5
"""The most that one wait counts towards that. A single delay does not grow, and is no reason to hurry."""
CAUGHT_UP_S: Final = 0.5
"""The delay below which earlier waits are forgotten. It allows for jitter."""


class _Mark(NamedTuple):
    event: InputEvent
    made_at: float
    applied_at: float


class Pauses:
    """The last action and the last movement of one guest, from which the next event is timed."""

    def __init__(self) -> None:
        self.due_at = -inf
        """When the event that was scheduled last may be applied."""
        self._action: _Mark | None = None
        self._movement: _Mark | None = None
        self._has_settled = True
        self._was_busy = False
        self._delay_s = self._backlog_s = 0.0
        """How far the desktop is behind the guest, and the waits that have added up since it last caught up."""

    def schedule(self, event: InputEvent, stamp: Stamp, *, is_held: bool, keeps_rest: bool) -> None:
        """Set `due_at`. `is_held` says that the guest holds a button down."""
        self.due_at = stamp.arrived_at
        for mark, longest in ((self._action, PAUSE_MAX_S), (self._movement, REST_S * keeps_rest)):
            if mark:
                kept = _kept(mark, event, stamp, is_hurried=self._backlog_s > BACKLOG_S)
                pause = stamp.time - mark.made_at if is_held else min(kept, longest)
                self.due_at = max(self.due_at, mark.applied_at + pause)

    def note_applied(self, event: InputEvent, stamp: Stamp, now: float, round_trip: float) -> None:
        """Note that the scheduled event has been applied. `round_trip` is the age of input that nothing holds up."""
        is_punctual = 0 <= now - self.due_at <= PUNCTUAL_S and not event.is_escape
        mark = _Mark(event, stamp.time, self.due_at if is_punctual else now)
        delay_s = mark.applied_at - stamp.seen_at - stamp.shown_s - round_trip
        # Stalls on the way do not add up, because the desktop works on meanwhile. Waits here do, and those of a paste,
        # which the viewer holds back until the desktop has applied all earlier input.
        waited_s = inf if event.is_paste_key or event.kind in {"p", "u"} else now - stamp.arrived_at
        added_s = max(0.0, min(delay_s - self._delay_s, waited_s, ONE_WAIT_S))
        self._delay_s = delay_s
        self._backlog_s = self._backlog_s + added_s if delay_s > CAUGHT_UP_S else 0.0
        if event.kind == "m":
            self._movement = mark
        else:
            self._action, self._movement = mark, None
            self._has_settled = self._was_busy = False

    def note_desktop(self, now: float, *, is_busy: bool) -> None:
        """Start the pause after an action only when the desktop has handled that action."""
        if not self._has_settled and (is_busy or self._was_busy):
            self.restart(now)
        self._has_settled |= not is_busy
        self._was_busy = is_busy

    def restart(self, now: float) -> None:
        """Note that the last action has taken until now."""
        if self._action:
            self._action = self._action._replace(applied_at=max(self._action.applied_at, now - PUNCTUAL_S))

    def postpone(self, seconds: float) -> None:
        """Note a time in which the desktop stood still, and which is therefore no part of a pause."""
        self._action, self._movement = (
            mark and mark._replace(applied_at=mark.applied_at + seconds) for mark in (self._action, self._movement)
        )


def _kept(mark: _Mark, event: InputEvent, stamp: Stamp, *, is_hurried: bool) -> float:
    """Return the part of the interval between two events that can carry meaning.

    The cases go from the least meaning to the most. Fluent typing and a passing pointer have none, and that is where
    delayed input catches up. A pause between characters that the guest has seen may lose its jitter. Any other pause is
    kept nearly whole. A desktop that is far behind shortens it by up to a half, except after Escape, which a terminal
    would join with the next key. The result never exceeds the interval that the guest made.
    """
    interval, is_seen = stamp.time - mark.made_at, stamp.seen_at > mark.applied_at
    if mark.event.is_typing and event.is_typing and (is_seen or interval < TYPING_S):
        return 0.0 if interval < TYPING_S else interval - JITTER_S
    is_flight = mark.event.kind == event.kind == "m" and dist(mark.event.values, event.values) > NEAR_PIXELS
    if is_flight and interval < FLIGHT_S:
        return 0.0
    if is_hurried and not mark.event.is_escape:
        return max(interval * SEEN_SHARE - JITTER_S, interval / 2)
    return interval * (SEEN_SHARE if is_seen else UNSEEN_SHARE)
