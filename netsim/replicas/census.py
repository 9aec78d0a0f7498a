"""How many copies of each chunk there are, for how long, and what that says about losses.

A copy is a replica that a true holder has signed for and still has: what a liar signs for is a claim, and no copy even while it
shows the truth; what is on a node that left for good, or on a disk that is lost or damaged, is none. A copy counts while somebody
can read it: one on a node that is down, frozen or cut off counts again when it is back. A chunk is lost when its last copy ceases
to be while its owner is away. Losses are rare, so they are told in two ways:

* counted, with the exact 95 % bounds of a Poisson count (Garwood, 1936: one-sided each);
* expected: holders depart independently and without memory, so the chance that a chunk with one copy is lost in dt is
  exactly dt / mean lifetime. The sum over all time that chunks had but one copy estimates the same number without bias,
  from far more cases; its standard error is taken between stretches of time.

Chunks that share holders are lost together, so with few nodes for many chunks the losses cluster: bounds and error are
then somewhat too narrow.

closed_form says what to expect: a holder departs (rate 3/L), and both others follow before the repair, at T, is done.
"""

from collections import Counter, deque
from dataclasses import dataclass
from math import exp, sqrt
from typing import Any, Final

from consensus.ids import Digest
from consensus.replicas.placement import REPLICAS
from netsim.engine.world import World
from netsim.replicas.adversaries import SERVED, SHOWN, THROWN
from node.overlay.machine import Rejected
from node.overlay.replicas.custody import (
    Challenged,
    Discard,
    Repaired,
    RepairStarted,
    ReplicaDamaged,
    Stored,
    Uncounted,
    Unplaced,
)

YEAR_MS: Final = 365 * 86_400_000
COPIES_SHOWN: Final = 4
"""Chunks with that many copies or more are one class."""
LEFT, UNREAD, CLAIMED, SPARE, LYING = "left", "away", "claimed", "spare", "by_liars"
"""In whose place a copy is made: each that is made counts once, so that together they are all."""


@dataclass(frozen=True, slots=True)
class Copies:
    """The chunks at a moment, by how many copies of each can be read."""

    day: float
    nodes: int
    none: int
    one: int
    two: int
    three: int
    more: int
    repairs: int
    last_copy_ms: int
    """Chunk-milliseconds so far with a single copy, that no online owner could replace."""


class Census:
    """All copies of all chunks, kept up to date by what the nodes note."""

    def __init__(self, world: World, begun: int, mean_ms: int | None) -> None:
        """mean_ms is the mean lifetime of a holder, None when nobody departs."""
        self.world, self.begun, self.mean_ms = world, begun, mean_ms
        self.holders: dict[Digest, dict[int, None]] = {}
        self.held: dict[int, dict[Digest, None]] = {}
        self.guarded: dict[Digest, bool] = {}  # whether the owner of a chunk stays online
        self.since: dict[Digest, int] = {}  # until when a chunk's time is booked
        self.spent: Counter[int] = Counter()  # chunk-milliseconds with so many copies
        self.last_copy_ms = 0
        self.gone: dict[Digest, deque[int]] = {}  # when the copies ceased to be that nobody has replaced yet
        self.hidden: dict[int, int] = {}  # holders whose copies nobody can read now, and since when
        self.unnoticed: dict[
            Digest, dict[int, None]
        ] = {}  # copies that are gone or damaged, and whose holders do not know
        self.unread_ms = 0  # chunk-milliseconds in which there was a copy, and nobody could read any
        self.liars: dict[int, bool] = {}  # and whether challenges find each out
        self.claims: dict[Digest, dict[int, None]] = {}
        self.claimed: dict[int, dict[Digest, None]] = {}
        self.stirred: dict[Digest, int] = {}  # when something last left a chunk short: a departure, a claim
        self.losses: list[tuple[int, Digest]] = []
        self.repairs_ms: list[int] = []
        self.samples: list[Copies] = []
        self.rejections: Counter[str] = Counter()
        self.uncounted: Counter[str] = Counter()
        self.answers: Counter[bool] = Counter()  # challenges, passed or not
        self.made: Counter[str] = Counter()  # copies, by whose place they took
        self.searches: Counter[str] = Counter()  # for holders in the place of others: begun, and how they ended
        self.searching: dict[tuple[int, Digest, int], None] = {}
        self.departed = 0
        self.observed: int | None = None

    def chunk(self, chunk: Digest, *, guarded: bool) -> None:
        """One more chunk, of which there is no copy yet."""
        self.holders[chunk], self.guarded[chunk], self.gone[chunk], self.claims[chunk] = {}, guarded, deque(), {}

    def distrust(self, node: int, *, is_found_out: bool) -> None:
        """A holder that lies, and whether challenges find it out."""
        self.liars[node] = is_found_out

    def readable(self, chunk: Digest) -> int:
        """Copies that somebody can read now."""
        return sum(node not in self.hidden for node in self.holders[chunk])

    def lasting(self, chunk: Digest) -> int:
        """Copies that can be read, those whose holders have not noticed yet that they cannot, and claims that nobody can find out."""
        unknown = len(self.unnoticed.get(chunk, ())) + sum(not self.liars[node] for node in self.claims[chunk])
        return self.readable(chunk) + unknown

    def last_change(self, chunk: Digest) -> int:
        """When something last left a chunk short that has not been undone."""
        return max(self.begun, self.stirred.get(chunk, 0), *(self.hidden.get(node, 0) for node in self.holders[chunk]))

    def watch(self, every_ms: int) -> None:
        """Begin to follow the nodes."""
        world = self.world
        world.on_fact(Stored, self._stored)
        world.on_fact(Repaired, lambda now, _node, fact: self._stir(now, fact.chunk, world.by_id[fact.new].index))
        world.on_fact(ReplicaDamaged, lambda _now, node, fact: self._noticed(node, fact.chunk))
        world.on_fact(RepairStarted, lambda _now, node, fact: self._search((node, fact.chunk, fact.j)))
        world.on_fact(Repaired, lambda _now, node, fact: self._end_search((node, fact.chunk, fact.j), "found"))
        world.on_fact(Unplaced, lambda _now, node, fact: self._end_search((node, fact.chunk, fact.j), "nobody"))
        world.on_fact(Discard, lambda _now, node, fact: self._released(node, fact.chunk))
        world.on_fact(Rejected, lambda _now, _node, fact: self.rejections.update([fact.reason]))
        world.on_fact(Uncounted, lambda _now, _node, fact: self.uncounted.update([fact.reason]))
        world.on_fact(Challenged, lambda _now, _node, fact: self.answers.update([fact.passed]))
        world.every(every_ms, self.sample)

    def observe(self) -> None:
        """Count from now on."""
        self.observed = self.world.now
        for counter in (self.made, self.searches, self.answers):
            counter.clear()
        self.searching.clear()
        self.since = dict.fromkeys(self.holders, self.observed)
        for chunk in self.holders:
            self._left(chunk)

    def _passed(self, chunk: Digest) -> None:
        """Book the time that a chunk has spent with the copies that it had until now."""
        if self.observed is None or chunk not in self.since:
            return
        span, copies = self.world.now - self.since[chunk], self.readable(chunk)
        self.since[chunk] = self.world.now
        self.spent[copies] += span
        if not self.guarded[chunk]:
            self.last_copy_ms += span if len(self.holders[chunk]) == 1 else 0
            self.unread_ms += 0 if copies else span

    def _search(self, key: tuple[int, Digest, int]) -> None:
        self.searches["begun"] += 1
        self.searching[key] = None

    def _end_search(self, key: tuple[int, Digest, int], how: str) -> None:
        """A search is over; an owner's first placement is none."""
        if key in self.searching:
            del self.searching[key]
            self.searches[how] += 1

    def _stored(self, now: int, node: int, fact: Any) -> None:
        chunk = fact.chunk
        if node in self.liars:
            self.made[LYING] += 1
            self.claims[chunk][node] = None
            self.claimed.setdefault(node, {})[chunk] = None
            self._stir(now, chunk, node)
            return
        self._passed(chunk)
        if self.gone[chunk]:
            self.made[LEFT] += 1
            self.repairs_ms.append(now - self.gone[chunk].popleft())
        else:
            unread = self.readable(chunk) < len(self.holders[chunk])
            self.made[UNREAD if unread else CLAIMED if self.claims[chunk] else SPARE] += 1
        self.holders[chunk][node] = None
        self.held.setdefault(node, {})[chunk] = None

    def _stir(self, now: int, chunk: Digest, node: int) -> None:
        """A liar has found belief, perhaps once more."""
        if node in self.liars:
            self.stirred[chunk] = now

    def _left(self, chunk: Digest) -> None:
        """Book the loss if no copy is left and nobody can make one."""
        if chunk in self.since and not self.holders[chunk] and not self.guarded[chunk]:
            self.losses.append((self.world.now, chunk))
            del self.since[chunk]

    def _released(self, node: int, chunk: Digest) -> None:
        self.unnoticed.get(chunk, {}).pop(node, None)
        if node in self.claims.get(chunk, ()):
            del self.claims[chunk][node], self.claimed[node][chunk]
        if node in self.holders.get(chunk, ()):
            self._passed(chunk)
            del self.holders[chunk][node], self.held[node][chunk]
            self._left(chunk)

    def hide(self, node: int, *, is_hidden: bool) -> None:
        """From now on nobody can read what a holder has, or somebody can again."""
        if is_hidden == (node in self.hidden):
            return
        for chunk in self.held.get(node, ()):
            self._passed(chunk)
        if is_hidden:
            self.hidden[node] = self.world.now
        else:
            del self.hidden[node]

    def spoil(self, node: int, chunk: Digest) -> None:
        """The bytes of a copy are gone or damaged, whether or not its holder knows."""
        if node in self.holders.get(chunk, ()):
            self._passed(chunk)
            del self.held[node][chunk]
            self._cease(node, chunk)
            self.unnoticed.setdefault(chunk, {})[node] = None

    def _noticed(self, node: int, chunk: Digest) -> None:
        """A holder has found out that its copy is none, and lets go of it."""
        self.spoil(node, chunk)
        if self.unnoticed.get(chunk, {}).pop(node, 0) is None:
            self.stirred[chunk] = self.world.now

    def _cease(self, node: int, chunk: Digest) -> None:
        """A copy is no more, and another one has to be made."""
        left = self.holders[chunk]
        del left[node]
        self.stirred[chunk] = self.world.now
        if len(left) < REPLICAS:
            self.gone[chunk].append(self.world.now)
        self._left(chunk)

    def depart(self, node: int) -> None:
        """A holder has left for good, with all that it held."""
        self.departed += 1
        for chunk in self.claimed.pop(node, {}):
            del self.claims[chunk][node]
            self.stirred[chunk] = self.world.now
        for chunk in self.held.pop(node, {}):
            self._passed(chunk)
            self._cease(node, chunk)
        for chunk in [chunk for chunk, nodes in self.unnoticed.items() if node in nodes]:
            self._noticed(node, chunk)
        self.hidden.pop(node, None)

    def sample(self) -> None:
        """Look at all chunks."""
        for chunk in self.holders:
            self._passed(chunk)
        count = Counter(min(self.readable(chunk), COPIES_SHOWN) for chunk in self.holders)
        up = sum(node.up for node in self.world.nodes)
        day = (self.world.now - self.begun) / 86_400_000
        none, one, two, three, more = (count[copies] for copies in range(COPIES_SHOWN + 1))
        repairs = len(self.repairs_ms)
        self.samples.append(Copies(day, up, none, one, two, three, more, repairs, self.last_copy_ms))

    def numbers(self) -> dict[str, Any]:
        """What was measured, as JSON has it; years are chunk-years."""
        for chunk in self.holders:
            self._passed(chunk)
        years = sum(self.spent.values()) / YEAR_MS
        lost = len(self.losses)
        low, high = poisson_bounds(lost)
        whole = sum(self.spent.values())
        unread = sum(not self.readable(chunk) and bool(held) for chunk, held in self.holders.items())
        numbers: dict[str, Any] = {
            "chunks": len(self.holders),
            "chunk_years": round(years, 3),
            "lost": lost,
            "lost_a_year": _rate(lost, years),
            "lost_a_year_95": [_rate(low, years), _rate(high, years)],
            "unreadable": unread,
            "readable_share": round(1 - self.unread_ms / whole, 6) if whole else None,
            "departed": self.departed,
            "copies_made": self.made.total(),
            "copies_made_for": {place: self.made[place] for place in (LEFT, UNREAD, CLAIMED, SPARE, LYING)},
            "lies": {name: self.world.counts[name] for name in (THROWN, SHOWN, SERVED)},
            "repairs": len(self.repairs_ms),
            "repair_h": quantiles(self.repairs_ms),
            "repairs_started": self.searches["begun"],
            "repaired": self.searches["found"],
            "unplaced": self.searches["nobody"],
            "repairs_unfinished": self.searches["begun"] - self.searches["found"] - self.searches["nobody"],
            "years_with_copies": {str(copies): round(ms / YEAR_MS, 5) for copies, ms in sorted(self.spent.items())},
        }
        if self.mean_ms is not None:
            expected, error = self.expected()
            numbers["lost_expected"] = round(expected, 4)
            numbers["lost_a_year_expected"] = _rate(expected, years)
            numbers["lost_a_year_expected_error"] = _rate(error, years)
            if self.repairs_ms:
                mean = sum(self.repairs_ms) / len(self.repairs_ms)
                numbers["lost_a_year_closed_form"] = float(f"{closed_form(self.mean_ms, mean):.3g}")
        return numbers

    def expected(self) -> tuple[float, float]:
        """The losses that the time on last copies makes expect, and their standard error."""
        if self.mean_ms is None:
            return 0.0, 0.0
        steps = [b.last_copy_ms - a.last_copy_ms for a, b in zip(self.samples, self.samples[1:], strict=False)]
        mean = sum(steps) / max(1, len(steps))
        spread = sqrt(sum((step - mean) ** 2 for step in steps))
        return self.last_copy_ms / self.mean_ms, spread / self.mean_ms


def _rate(count: float, years: float) -> float | None:
    return float(f"{count / years:.3g}") if years else None


def quantiles(spans_ms: list[int]) -> dict[str, float] | None:
    """Median, 90th and 99th of 100, greatest and mean, in hours; None of nothing."""
    if not spans_ms:
        return None
    ranked = sorted(spans_ms)
    at = {"p50": 50, "p90": 90, "p99": 99, "max": 100}
    found = {name: ranked[min(len(ranked) - 1, len(ranked) * share // 100)] for name, share in at.items()}
    return {name: round(ms / 3_600_000, 2) for name, ms in (*found.items(), ("mean", sum(ranked) // len(ranked)))}


def closed_form(mean_ms: float, repair_ms: float) -> float:
    """Losses a chunk-year when holders live for mean_ms, exponentially, and each departure is repaired after repair_ms.

    3λ · ∫₀ᵀ 2λ · λ(T − s) ds = 3λ · (λT)², for λT far below 1. With repairs that last exponentially it would be twice as much.
    """
    return REPLICAS * YEAR_MS / mean_ms * (repair_ms / mean_ms) ** 2


def poisson_bounds(count: int, miss: float = 0.05) -> tuple[float, float]:
    """The means below and above which so few, or so many, events come with a chance of `miss`; counts up to some 500."""
    return _solve(count - 1, 1 - miss) if count else 0.0, _solve(count, miss)


def _solve(count: int, chance: float) -> float:
    """The mean of a Poisson variable that is at most count with that chance, by halving an interval."""
    low, high = 0.0, 20.0 + 2.0 * count
    for _ in range(60):
        middle = (low + high) / 2
        term = total = exp(-middle)
        for number in range(1, count + 1):
            term *= middle / number
            total += term
        low, high = (middle, high) if total > chance else (low, middle)
    return high
