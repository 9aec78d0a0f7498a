"""The census of chunk copies over time.

A copy is a replica that an honest node has signed for and still has. A dishonest node's receipt is only a claim, even
while it passes challenges. A replica on a departed node or on a lost or damaged disk is not a copy. A copy on a node
that is offline, frozen or cut off is unreadable until the node returns. A chunk is lost when its last copy disappears
while its owner is offline. netsim.replicas.loss_estimate derives the loss rate.
"""

from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from math import exp, lgamma, log, sqrt
from statistics import fmean
from typing import Any, Final

from consensus.ids import Digest
from consensus.time_units import DAY_MS, HOUR_MS, YEAR_MS
from netsim.engine.world import World
from netsim.replicas.adversaries import SERVED, SHOWN, THROWN
from node.overlay.machine import Rejected
from node.overlay.replica_protocol.host_messages import (
    Challenged,
    Discard,
    Repaired,
    RepairStarted,
    ReplicaDamaged,
    Stored,
    Uncounted,
    Unplaced,
)

COPIES_SHOWN: Final = 4
"""Chunks with this many copies or more are counted together."""
LEFT = "left"
UNREAD = "away"
CLAIMED = "claimed"
SPARE = "spare"
LYING = "by_liars"
"""The reasons for making a copy. Each copy is counted under exactly one."""
DEPARTURE: Final = "departure"
DISK: Final = "disk"
ROT: Final = "rot"
"""The causes of a lost copy. They take different times to notice."""


@dataclass(frozen=True, slots=True)
class Copies:
    """A sample of the chunks, grouped by their number of readable copies."""

    day: float
    nodes: int
    none: int
    one: int
    two: int
    three: int
    more: int
    repairs: int
    last_copy_ms: int
    """The chunk-milliseconds so far with a single copy and no online owner to replace it."""


class Census:
    """Tracks every copy of every chunk from the events that the nodes emit."""

    def __init__(self, world: World, begun: int, wanted: int) -> None:
        """Create a census. `wanted` is the number of copies that each chunk should have."""
        self.world = world
        self.begun = begun
        self.wanted = wanted
        self.holders: dict[Digest, dict[int, None]] = {}
        self.held: dict[int, dict[Digest, None]] = {}
        self.guarded: dict[Digest, bool] = {}  # whether each chunk's owner stays online
        self.since: dict[Digest, int] = {}  # the time up to which each chunk has been accounted for
        self.spent: Counter[int] = Counter()  # chunk-milliseconds by number of copies
        self.last_copy_ms = 0
        self.gone: dict[Digest, deque[tuple[int, str]]] = {}  # when and why each copy that is still missing was lost
        self.unhindered_ms: dict[str, list[int]] = defaultdict(list)  # repair times by cause: see _is_unhindered
        self.enough_since: int | None = begun  # since when there have been enough usable nodes for all copies
        self.hidden: dict[int, int] = {}  # nodes whose copies are unreadable, and since when
        self.unnoticed: dict[Digest, dict[int, None]] = {}  # lost or damaged copies that their nodes have not noticed
        self.unread_ms = 0  # chunk-milliseconds in which copies existed but none was readable
        self.liars: dict[int, bool] = {}  # dishonest nodes, and whether challenges detect each
        self.claims: dict[Digest, dict[int, None]] = {}
        self.claimed: dict[int, dict[Digest, None]] = {}
        self.claimed_at: dict[Digest, int] = {}  # each chunk's last false claim
        self.claimed_ms = 0  # copy-milliseconds in which a claim took the place of a copy
        self.claims_made = 0
        self.standing: Counter[Digest] = Counter()  # each chunk's claims that no honest copy has replaced yet
        self.stirred: dict[Digest, int] = {}  # the last departure or false claim that affected each chunk
        self.losses: list[tuple[int, Digest]] = []
        self.repairs_ms: list[int] = []
        self.samples: list[Copies] = []
        self.short: list[int] = []  # for each sample, the chunks with fewer readable copies than wanted
        self.surplus: list[int] = []  # and those with more
        self.rejections: Counter[str] = Counter()
        self.uncounted: Counter[str] = Counter()
        self.answers: Counter[bool] = Counter()  # challenges, by whether they were passed
        self.made: Counter[str] = Counter()  # copies made, by reason
        self.searches: Counter[str] = Counter()  # searches for a replacement node: started, and by outcome
        self.searching: dict[tuple[int, Digest, int], None] = {}
        self.departed = 0
        self.observed: int | None = None

    def chunk(self, chunk: Digest, *, guarded: bool) -> None:
        """Start tracking a chunk without copies yet. `guarded` means its owner stays online and can re-encode it."""
        self.holders[chunk], self.guarded[chunk], self.gone[chunk], self.claims[chunk] = {}, guarded, deque(), {}

    def distrust(self, node: int, *, is_found_out: bool) -> None:
        """Mark a storage node as dishonest, and record whether challenges detect it."""
        self.liars[node] = is_found_out

    def note_usable(self, nodes: int) -> None:
        """Record the number of storage nodes that are registered and have not departed."""
        if nodes < self.wanted:
            self.enough_since = None
        elif self.enough_since is None:
            self.enough_since = self.world.now

    def readable(self, chunk: Digest) -> int:
        """Return the number of copies that are readable now."""
        return sum(node not in self.hidden for node in self.holders[chunk])

    def lasting(self, chunk: Digest) -> int:
        """Return the number of copies that appear to exist: readable ones, unnoticed losses and undetectable claims."""
        unknown = len(self.unnoticed.get(chunk, ())) + sum(not self.liars[node] for node in self.claims[chunk])
        return self.readable(chunk) + unknown

    def last_change(self, chunk: Digest) -> int:
        """Return the time of the last unresolved event that left a chunk under-replicated."""
        return max(self.begun, self.stirred.get(chunk, 0), *(self.hidden.get(node, 0) for node in self.holders[chunk]))

    def watch(self, every_ms: int) -> None:
        """Subscribe to the nodes' events and start sampling."""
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
        """Start the measurement period now, resetting the counters from the initial placement."""
        self.observed = self.world.now
        for counter in (self.made, self.searches, self.answers):
            counter.clear()
        self.searching.clear()
        self.claims_made = sum(map(len, self.claims.values()))
        self.since = dict.fromkeys(self.holders, self.observed)
        for chunk in self.holders:
            self._left(chunk)

    def _passed(self, chunk: Digest) -> None:
        """Account for the time that a chunk has spent with its current number of copies."""
        if self.observed is None or chunk not in self.since:
            return
        span = self.world.now - self.since[chunk]
        copies = self.readable(chunk)
        self.since[chunk] = self.world.now
        self.spent[copies] += span
        # An exposed withholder keeps its file, so only the honest copies show that it has been replaced.
        missing = max(0, self.wanted - len(self.holders[chunk]))
        self.standing[chunk] = min(self.standing[chunk], len(self.claims[chunk]), missing)
        self.claimed_ms += span * self.standing[chunk]
        if not self.guarded[chunk]:
            self.last_copy_ms += span if len(self.holders[chunk]) == 1 else 0
            self.unread_ms += 0 if copies else span

    def _search(self, key: tuple[int, Digest, int]) -> None:
        self.searches["begun"] += 1
        self.searching[key] = None

    def _end_search(self, key: tuple[int, Digest, int], how: str) -> None:
        """Record the outcome of a search for a replacement. An owner's initial placement does not count."""
        if key in self.searching:
            del self.searching[key]
            self.searches[how] += 1

    def _stored(self, now: int, node: int, fact: Any) -> None:
        chunk = fact.chunk
        self._passed(chunk)
        if node in self.liars:
            self.made[LYING] += 1
            self.claims_made += 1
            self.standing[chunk] += 1
            self.claims[chunk][node] = None
            self.claimed.setdefault(node, {})[chunk] = None
            self._stir(now, chunk, node)
            return
        if self.gone[chunk]:
            self.made[LEFT] += 1
            at, cause = self.gone[chunk].popleft()
            self.repairs_ms.append(now - at)
            if self._is_unhindered(chunk, at):
                self.unhindered_ms[cause].append(now - at)
        else:
            unread = self.readable(chunk) < len(self.holders[chunk])
            self.made[UNREAD if unread else CLAIMED if self.claims[chunk] else SPARE] += 1
        self.holders[chunk][node] = None
        self.held.setdefault(node, {})[chunk] = None

    def _stir(self, now: int, chunk: Digest, node: int) -> None:
        """Record that a dishonest node was accepted for a chunk, possibly not for the first time."""
        if node in self.liars:
            self.stirred[chunk] = self.claimed_at[chunk] = now

    def _left(self, chunk: Digest) -> None:
        """Record a loss if the chunk has no copy left and no owner to make one."""
        if chunk in self.since and not self.holders[chunk] and not self.guarded[chunk]:
            self.losses.append((self.world.now, chunk))
            del self.since[chunk]

    def _released(self, node: int, chunk: Digest) -> None:
        self.unnoticed.get(chunk, {}).pop(node, None)
        if node in self.claims.get(chunk, ()):
            self._passed(chunk)
            del self.claims[chunk][node], self.claimed[node][chunk]
            if not self.liars[node]:  # until now, its claim has counted as a lasting copy
                self.stirred[chunk] = self.world.now
        if node in self.holders.get(chunk, ()):
            self._passed(chunk)
            del self.holders[chunk][node], self.held[node][chunk]
            self._left(chunk)

    def hide(self, node: int, *, is_hidden: bool) -> None:
        """Mark a node's copies as unreadable, or as readable again."""
        if is_hidden == (node in self.hidden):
            return
        for chunk in self.held.get(node, ()):
            self._passed(chunk)
        if is_hidden:
            self.hidden[node] = self.world.now
        else:
            del self.hidden[node]

    def spoil(self, node: int, chunk: Digest, cause: str) -> None:
        """Record that a copy is lost or damaged, whether or not its node has noticed."""
        if node in self.holders.get(chunk, ()):
            self._passed(chunk)
            del self.held[node][chunk]
            self._cease(node, chunk, cause)
            self.unnoticed.setdefault(chunk, {})[node] = None

    def _noticed(self, node: int, chunk: Digest) -> None:
        """Record that a node has noticed a bad copy and dropped it."""
        self.spoil(node, chunk, DISK)
        if self.unnoticed.get(chunk, {}).pop(node, 0) is None:
            self.stirred[chunk] = self.world.now

    def _cease(self, node: int, chunk: Digest, cause: str) -> None:
        """Remove a copy, which now needs a replacement."""
        left = self.holders[chunk]
        del left[node]
        self.stirred[chunk] = self.world.now
        if len(left) < self.wanted:
            self.gone[chunk].append((self.world.now, cause))
        self._left(chunk)

    def depart(self, node: int) -> None:
        """Record that a node has left permanently with all its copies."""
        self.departed += 1
        for chunk in self.claimed.pop(node, {}):
            self._passed(chunk)
            del self.claims[chunk][node]
            self.stirred[chunk] = self.world.now
        for chunk in self.held.pop(node, {}):
            self._passed(chunk)
            self._cease(node, chunk, DEPARTURE)
        for chunk in [chunk for chunk, nodes in self.unnoticed.items() if node in nodes]:
            self._noticed(node, chunk)
        self.hidden.pop(node, None)

    def account(self) -> None:
        """Bring the times of all chunks up to now."""
        for chunk in self.holders:
            self._passed(chunk)

    def sample(self) -> None:
        """Take a sample of all chunks."""
        self.account()
        readable = [self.readable(chunk) for chunk in self.holders]
        self.short.append(sum(copies < self.wanted for copies in readable))
        self.surplus.append(sum(copies > self.wanted for copies in readable))
        count = Counter(min(copies, COPIES_SHOWN) for copies in readable)
        up = sum(node.up for node in self.world.nodes)
        day = (self.world.now - self.begun) / DAY_MS
        none, one, two, three, more = (count[copies] for copies in range(COPIES_SHOWN + 1))
        repairs = len(self.repairs_ms)
        self.samples.append(Copies(day, up, none, one, two, three, more, repairs, self.last_copy_ms))

    def unreplaced_ms(self) -> list[int]:
        """Return how long each copy that was not replaced has been missing: until now, or until its chunk was lost."""
        ended = {chunk: at for at, chunk in self.losses}
        return [ended.get(chunk, self.world.now) - at for chunk, times in self.gone.items() for at, _ in times]

    def _is_unhindered(self, chunk: Digest, lost_at: int) -> bool:
        """Return whether a repair has waited neither for a new member nor for a false claim to be exposed."""
        has_nodes = self.enough_since is not None and self.enough_since <= lost_at
        return has_nodes and self.claimed_at.get(chunk, 0) < lost_at

    def unhindered_repair_ms(self, cause: str, assumed_ms: float) -> float:
        """Return the mean repair time for a cause, without the delays that the formula adds itself.

        If no such repair has finished, return `assumed_ms` or the longest wait, whichever is longer.
        """
        waits = [
            self.world.now - at
            for chunk in self.since
            for at, why in self.gone[chunk]
            if why == cause and self._is_unhindered(chunk, at)
        ]
        finished = self.unhindered_ms[cause]
        return fmean(_with_long_waits(finished, waits)) if finished else max([assumed_ms, *waits])

    def mean_claim_ms(self) -> float:
        """Return the mean time for which a claim stands in for a copy. Claims that still do so lengthen it."""
        standing = sum(self.standing[chunk] for chunk in self.since)
        return self.claimed_ms / max(1, self.claims_made - standing)

    def numbers(self) -> dict[str, Any]:
        """Return the measurements as JSON data. Years are chunk-years."""
        self.account()
        years = sum(self.spent.values()) / YEAR_MS
        lost = len(self.losses)
        low, high = poisson_bounds(lost)
        whole = sum(self.spent.values())
        unread = sum(not self.readable(chunk) and bool(held) for chunk, held in self.holders.items())
        repair_times = _with_long_waits(self.repairs_ms, self.unreplaced_ms())
        return {
            "chunks": len(self.holders),
            "chunk_years": round(years, 3),
            "lost": lost,
            "lost_a_year": rate_of(lost, years),
            "lost_a_year_95": [rate_of(low, years), rate_of(high, years)],
            "unreadable": unread,
            "readable_share": round(1 - self.unread_ms / whole, 6) if whole else None,
            "departed": self.departed,
            "copies_made": self.made.total(),
            "copies_made_for": {cause: self.made[cause] for cause in (LEFT, UNREAD, CLAIMED, SPARE, LYING)},
            "lies": {name: self.world.counts[name] for name in (THROWN, SHOWN, SERVED)},
            "repairs": len(self.repairs_ms),
            "repair_h": quantiles(repair_times),
            "copies_unreplaced": len(self.unreplaced_ms()),
            "repairs_started": self.searches["begun"],
            "repaired": self.searches["found"],
            "unplaced": self.searches["nobody"],
            "repairs_unfinished": self.searches["begun"] - self.searches["found"] - self.searches["nobody"],
            "years_with_copies": {str(copies): round(ms / YEAR_MS, 5) for copies, ms in sorted(self.spent.items())},
        }

    def single_copy_ms(self) -> tuple[float, float]:
        """Return the chunk-milliseconds on a single copy, and their standard error between the samples' intervals."""
        steps = [b.last_copy_ms - a.last_copy_ms for a, b in zip(self.samples, self.samples[1:], strict=False)]
        mean = sum(steps) / max(1, len(steps))
        spread = sqrt(sum((step - mean) ** 2 for step in steps))
        return self.last_copy_ms, spread


def _with_long_waits(finished_ms: list[int], waiting_ms: list[int]) -> list[int]:
    """Return the times of the finished repairs, and of the unfinished ones that have taken longer than their mean.

    A shorter wait says little about the time that its repair will take, and would make repairs look faster.
    """
    usual = sum(finished_ms) / max(1, len(finished_ms))
    return [*finished_ms, *(waited for waited in waiting_ms if waited > usual)]


def rate_of(count: float, years: float) -> float | None:
    """Return a quotient with three significant digits, or None if the divisor is 0."""
    return float(f"{count / years:.3g}") if years else None


def quantiles(spans_ms: list[int]) -> dict[str, float] | None:
    """Return the p50, p90, p99, maximum and mean in hours, or None for an empty list."""
    if not spans_ms:
        return None
    ranked = sorted(spans_ms)
    at = {"p50": 50, "p90": 90, "p99": 99, "max": 100}
    values = {name: ranked[min(len(ranked) - 1, len(ranked) * share // 100)] for name, share in at.items()}
    return {name: round(ms / HOUR_MS, 2) for name, ms in (*values.items(), ("mean", sum(ranked) // len(ranked)))}


def poisson_bounds(count: int, miss: float = 0.05) -> tuple[float, float]:
    """Return lower and upper bounds of a Poisson mean, each with error probability `miss`."""
    return _solve(count - 1, 1 - miss) if count else 0.0, _solve(count, miss)


def _solve(count: int, chance: float) -> float:
    """Find by bisection the mean of a Poisson variable that is at most `count` with probability `chance`."""
    low = 0.0
    high = 20.0 + 2.0 * count
    for _ in range(60):
        middle = (low + high) / 2
        total = sum(exp(number * log(middle) - middle - lgamma(number + 1)) for number in range(count + 1))
        low, high = (middle, high) if total > chance else (low, middle)
    return high
