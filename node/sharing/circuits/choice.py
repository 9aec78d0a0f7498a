"""The guest's decisions about its circuits, without I/O: which one carries the picture, and when to dial or close one.

Every circuit is pinged at the same moments, and is judged only against the others. A suspended owner or a lost link
silences them all, and so causes no switch. The viewer has the same rules, in page/src/circuits/choice.ts.
"""

from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass, field
from math import inf
from typing import Final, Generic, NamedTuple, TypeVar

from consensus.backoff import doubled

Key = TypeVar("Key", bound=Hashable)

TICK_MS: Final = 100
PING_MS: Final = 400
GRACE_MS: Final = 200
"""How long the chosen circuit may deliver nothing after another has answered a ping that it has not."""
AVOID_MS: Final = 10_000
"""How long a circuit that has stalled is not chosen for its speed."""
DRAIN_MS: Final = 2_000
"""How long a circuit stays open after the picture has left it, for the frames that are on their way."""
DEAD_MS: Final = 10_000
"""How far a circuit's answers may lag behind another's before it is closed. Shared stalls do not count."""
SHARED_STALL_MS: Final = 2_000
"""A silence of all circuits that lasts this long suggests that they share a relay."""
STALLS_KEPT: Final = 16
SAMPLES_MIN: Final = 4
SAMPLES_KEPT: Final = 25
"""A circuit's round trip is the shortest of its recent ones, which leaves out the queues of the moment."""
GAIN_MS: Final = 20
"""The least difference between round trips that counts. Tor Browser's clock ticks every 16.7 ms."""
CANDIDATES: Final = 8
KEPT: Final = 3
"""The chosen circuit and two spares. One spare would too often share a guard with it."""
OPEN_MAX: Final = KEPT + 1
"""With the first circuit. A browser needs a temporary address for each of the others."""
SLOW_DIAL_MS: Final = 10_000
"""The age from which the search no longer waits for a dial, whose address may be queued behind other guests'."""
REPLACE_MS: Final = 60_000
REPLACE_LAST_SPARE_MS: Final = 10_000
"""The pauses between dials after the candidates. They double with each failure in a row, up to DOUBLINGS times."""
DOUBLINGS: Final = 5


class CircuitStep(NamedTuple, Generic[Key]):
    """What the guest must do now."""

    pings: bool
    dials: bool
    closes: list[Key]


@dataclass(slots=True)
class _Record:
    answered: int
    """The time of the newest ping that the circuit has answered."""
    samples: deque[int] = field(default_factory=lambda: deque(maxlen=SAMPLES_KEPT))
    stalled_at: float = -inf
    left_at: float = -inf


class CircuitChoice(Generic[Key]):
    """Chooses among the circuits of one connection. Times are milliseconds on a monotonic clock.

    The search keeps the best two candidates and replaces the third. While the third is slow to come, it replaces the
    second instead, and the first circuit is the spare. The first circuit is given up once there are enough others,
    because file transfers use it.
    """

    def __init__(self, first: Key, now: int) -> None:
        self.chosen = self._first = first
        self.number = 1
        """Counts the choices, so that the owner can ignore one that a stalled circuit delivers late."""
        self._records = {first: _Record(now)}
        self._pinged_at = self._dialled_at = -inf
        self._doubted_at = inf
        self._heard_at = now
        self._dials = self._failures = 0
        self._dialling = list[int]()
        """When each dial under way began."""
        self._was_all_silent = False
        self._shared_stalls = deque[tuple[int, int]](maxlen=STALLS_KEPT)

    def on_dialled(self, now: int, began: int, circuit: Key | None) -> None:
        """Add the circuit that the dial of the tick at `began` has opened, or note that the dial has failed."""
        self._dialling.remove(began)
        if circuit is None:
            self._failures += 1
        else:
            self._records[circuit] = _Record(now)

    def on_closed(self, now: int, circuit: Key) -> None:
        """Forget a circuit. If it was the chosen one, choose the best of those that have answered lately."""
        if (record := self._records.pop(circuit, None)) is None:
            return
        self._failures += not record.samples
        if circuit == self.chosen and self._records:
            newest = max(other.answered for other in self._records.values())
            self._choose(now, self._answering_since(newest - PING_MS)[0])

    def on_heard(self, now: int, circuit: Key) -> None:
        """Note that a circuit has delivered any message."""
        if now - self._heard_at >= SHARED_STALL_MS:
            self._shared_stalls.append((self._heard_at, now))
        self._heard_at = now
        if circuit == self.chosen:
            self._doubted_at = inf

    def on_pong(self, now: int, circuit: Key, sent: int) -> None:
        """Note the answer to the ping that was sent at a time."""
        if (record := self._records.get(circuit)) is None or not record.answered <= sent <= now:
            return
        if not record.samples:
            self._failures = 0
        record.answered = sent
        record.samples.append(now - sent)
        if sent > self._records[self.chosen].answered:
            self._doubted_at = min(self._doubted_at, now)

    def tick(self, now: int) -> CircuitStep[Key]:
        """Decide what is due. Call this every TICK_MS, and when a circuit has closed."""
        if not self._records:
            return CircuitStep(pings=False, dials=False, closes=[])
        self._reconsider(now)
        if self._is_search_futile():
            self._dials = CANDIDATES
        closes = self._losers(now)
        for circuit in closes:
            self.on_closed(now, circuit)
        if pings := now - self._pinged_at >= PING_MS:
            self._pinged_at = now
        if dials := self._may_dial(now):
            self._dials, self._dialled_at = self._dials + 1, now
            self._dialling.append(now)
        return CircuitStep(pings, dials, closes)

    def _round_trip(self, circuit: Key) -> float:
        samples = self._records[circuit].samples
        return min(samples) if len(samples) >= SAMPLES_MIN else inf

    def _measured(self) -> list[Key]:
        """Return the circuits whose round trip is known, the best first."""
        return sorted((one for one in self._records if self._round_trip(one) < inf), key=self._round_trip)

    def _answering_since(self, time: int) -> list[Key]:
        """Return the circuits that have answered a ping of that time or a later one, the best first."""
        return sorted((one for one, record in self._records.items() if record.answered >= time), key=self._round_trip)

    def _candidates(self) -> list[Key]:
        """Return the measured circuits other than the first, the best first."""
        return [circuit for circuit in self._measured() if circuit != self._first]

    def _candidates_kept(self, now: int) -> int:
        if self._dials >= CANDIDATES:
            return KEPT
        is_held_up = self._first in self._records and any(now - began >= SLOW_DIAL_MS for began in self._dialling)
        return 1 if is_held_up else KEPT - 1

    def _is_first_unwanted(self) -> bool:
        enough = KEPT if self._dials < CANDIDATES else KEPT - 1
        return self._first in self._records and len(self._candidates()) >= enough

    def _is_search_futile(self) -> bool:
        """Return whether dials keep failing, or the best candidates are so alike that a better one is unlikely."""
        best = [self._round_trip(circuit) for circuit in self._candidates()]
        return self._failures >= KEPT or (len(best) >= KEPT and best[KEPT - 1] - best[0] <= GAIN_MS)

    def _choose(self, now: int, circuit: Key) -> None:
        if former := self._records.get(self.chosen):
            former.left_at = now
        self.chosen, self.number = circuit, self.number + 1
        self._doubted_at, self._pinged_at = inf, -inf

    def _reconsider(self, now: int) -> None:
        current = self._records[self.chosen]
        if now - self._doubted_at >= GRACE_MS:
            if ahead := [one for one in self._answering_since(current.answered + 1) if self._records[one].samples]:
                current.stalled_at = now
                self._choose(now, ahead[0])
            return
        unwanted = self._first if self._is_first_unwanted() else None
        to_beat = inf if self.chosen == unwanted else self._round_trip(self.chosen) - GAIN_MS
        for circuit in self._answering_since(current.answered - PING_MS * (self.chosen == unwanted)):
            is_steady = now - self._records[circuit].stalled_at >= AVOID_MS
            if circuit not in {self.chosen, unwanted} and is_steady and self._round_trip(circuit) < to_beat:
                self._choose(now, circuit)
                return

    def _lag(self, answered: int, newest: int) -> int:
        """Leave out shared stalls, so that the first circuit to recover from one does not condemn the others."""
        stalled = sum(max(0, min(end, newest) - max(start, answered)) for start, end in self._shared_stalls)
        return newest - answered - stalled

    def _losers(self, now: int) -> list[Key]:
        newest = max((record.answered for record in self._records.values() if record.samples), default=0)
        is_all_silent = now - self._heard_at >= SHARED_STALL_MS
        losers = [circuit for circuit, record in self._records.items() if self._lag(record.answered, newest) > DEAD_MS]
        ranked = self._measured()
        if self._is_first_unwanted():
            ranked = self._candidates()
            losers.append(self._first)
        losers += self._candidates()[self._candidates_kept(now) :]
        if is_all_silent and not self._was_all_silent and now - self._dialled_at >= REPLACE_MS:
            losers += [one for one in ranked if one != self.chosen][KEPT - 2 :]  # its successor may take other relays
        self._was_all_silent = is_all_silent
        drained = (one for one in dict.fromkeys(losers) if now - self._records[one].left_at >= DRAIN_MS)
        return [one for one in drained if one != self.chosen]

    def _may_dial(self, now: int) -> bool:
        count = len(self._records) + len(self._dialling)
        if self._dials < CANDIDATES:
            return count < (OPEN_MAX if self._first in self._records else KEPT)
        pause = doubled(REPLACE_MS if count > 1 else REPLACE_LAST_SPARE_MS, inf, min(self._failures, DOUBLINGS))
        return count < KEPT and now - self._dialled_at >= pause
