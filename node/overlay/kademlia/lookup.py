"""One iterative lookup for the k peers nearest to a point, independent of the wire format.

`due` returns the peers to query, and `on_response`, `on_failure` and `expire` report the outcomes. The design suits
Tor, where a query takes a second, occasionally ten, and dead peers are common:

* There are no rounds. Whenever fewer than alpha queries are pending, the next nearest candidate is queried. An overdue
  query (`patience_ms`) stops counting as pending, and its peer does not count among the nearest until it responds. A
  slow peer therefore delays nothing, but its late response is still used.
* There are d disjoint paths (S/Kademlia §4.4). The seeds are dealt into d candidate lists. A peer is queried on only
  one path, and its results go only to that path, so a liar misleads just its own. Each path continues until the k
  nearest in its list have responded.
* Unreliable referrals are discounted. Once three of a peer's referrals have failed or are overdue, and they outnumber
  those that responded, candidates known only through that peer are skipped. Otherwise twenty invented IDs near the
  target would cost twenty timeouts.
* Distant peers cost nothing, since they are queried only while no nearer one is known. A response with more than k
  peers cannot be honest, and its referrals are ignored.

A lookup always terminates, because queries, candidates and total time are bounded. In an honest network whose buckets
hold up to k of the existing nodes, it finds the true k nearest (a property test checks this). It has no defence against
IDs ground for one key, which is why nothing safety-critical depends on the DHT.

The table was measured with 1,000 nodes, a log-normal round trip of 1 s (σ 0.5), 2.5 s extra to build a circuit to four
in five peers, 10 % dead peers and a patience of 4 s (3 s for alpha = 3). Figures in brackets are with circuits already
built and 5 % dead. In the last rows, 20 % of the nodes return invented peers near the target, and "k nearest" means the
honest ones.

    alpha  d   median       95 %         queries      of the k nearest found
      3    2   23.5 (9.8) s 29.0 (13.7)  27.8 (23.2)  97.0 (99.6) %
      8    2   14.0 (6.2)   19.0 (9.4)   32.1 (27.6)  96.9 (99.6)
     10    1   11.7 (5.9)   13.8 (8.6)   31.6 (28.6)  95.2 (99.8)
     10    2   12.2 (6.3)   14.5 (10.5)  34.1 (29.7)  95.8 (99.8)
     10    3   12.8 (5.8)   16.1 (9.7)   36.1 (29.9)  96.0 (99.8)
     10    1   liars 24.6   35.5         70.3         93.6
     10    2   liars 21.0   30.7         69.7         100.0
     10    4   liars 19.7   29.8         68.0         100.0

Hence alpha = 10 and d = 2: a second path costs 5 % in time and queries and defeats the liars, and more paths add
nothing. Without discounting referrals, d = 2 found 87 % and took 41.7 s.

Source: Kademlia §2.3; Baumgart and Mies, S/Kademlia (2007) §4.4; libp2p specs, kad-dht; docs/internals/architecture.md.
"""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from consensus.ids import Millis, NodeId
from node.overlay.kademlia.routing import key_position

NEW: Final = 0
WAITING: Final = 1
OVERDUE: Final = 2
LONG: Final = 3
ANSWERED: Final = 4
FAILED: Final = 5

_ASKED: Final = (WAITING, OVERDUE, LONG)
_LATE: Final = (OVERDUE, LONG)
_INTRODUCERS_MAX: Final = 4  # referrers remembered per candidate; enough for one to be honest


@dataclass(frozen=True, slots=True)
class LookupLimits:
    """Limits for one lookup. It holds at most `queries` × `k` candidates of about 300 bytes, or 0.7 MB."""

    k: int = 20  # peers to find; also the most that one response may name
    alpha: int = 10  # concurrent queries over all paths
    paths: int = 2  # disjoint paths
    # Covers 99 % of queries over an existing circuit, and half of those that must build one.
    patience_ms: int = 4_000
    whole_ms: int = 60_000  # the lookup then ends with its current result
    queries: int = 120  # four times what a network of 10,000 honest nodes needs
    candidates: int = 128  # nearest candidates kept per path
    lies: int = 3  # failed referrals before a peer's other referrals may be skipped


class LookupStep(NamedTuple):
    """A peer that a lookup has queried."""

    hop: int
    distance: int
    node: NodeId
    introducer: NodeId | None
    state: int


class _Candidate:
    """A peer that a lookup may query, and the state of our query to it."""

    __slots__ = ("broken", "depth", "distance", "introducers", "kept", "listed", "node", "path", "state")

    def __init__(self, node: NodeId, distance: int, depth: int, introducers: "tuple[_Candidate, ...]") -> None:
        self.node = node
        self.distance = distance
        self.depth = depth  # queries on the path to it, including its own
        self.introducers = introducers  # empty if it came from our own table
        self.path = 0  # the path that queried it
        self.listed = 0  # one bit for each path that lists it
        self.state = NEW
        self.kept = 0  # its referrals that responded
        self.broken = 0  # its referrals that failed


class _Path:
    """The peers to query on one path of a lookup, nearest first, with their distances in a list for fast bisection."""

    __slots__ = ("bit", "candidates", "distances")

    def __init__(self, number: int) -> None:
        self.bit = 1 << number
        self.distances: list[int] = []
        self.candidates: list[_Candidate] = []

    def __len__(self) -> int:
        return len(self.candidates)

    def enlist(self, candidate: _Candidate, most: int) -> None:
        """Insert a new candidate if it is among the `most` nearest."""
        distances = self.distances
        candidates = self.candidates
        at = bisect_left(distances, candidate.distance)
        if at == most:
            return
        distances.insert(at, candidate.distance)
        candidates.insert(at, candidate)
        candidate.listed |= self.bit
        if len(distances) > most:
            distances.pop()
            candidates.pop().listed &= ~self.bit

    def remove(self, candidate: _Candidate) -> None:
        """Remove a listed candidate."""
        at = bisect_left(self.distances, candidate.distance)
        del self.distances[at], self.candidates[at]
        candidate.listed &= ~self.bit


class Lookup:
    """A lookup in progress. Once `done` is set it stays set, and `nearest` returns the result."""

    __slots__ = (
        *(
            "_asked_again",
            "_candidates",
            "_due_at",
            "_flight",
            "_limits",
            "_me",
            "_overdue",
            "_paths",
            "_target",
            "_turn",
        ),
        *("done", "queries", "rounds"),
    )

    def __init__(self, now: Millis, target: int, seeds: Sequence[NodeId], me: NodeId, limits: LookupLimits) -> None:
        self._target = target
        self._me = me
        self._limits = limits
        self._due_at = now + limits.whole_ms
        self._candidates: dict[NodeId, _Candidate] = {}
        self._paths = tuple([_Path(number) for number in range(limits.paths)])
        self._flight: dict[_Candidate, int] = {}  # pending queries and their send times, oldest first
        self._overdue: dict[_Candidate, int] = {}  # overdue queries that get a little more time
        self._turn = 0  # the path that queried last
        self._asked_again = False  # whether the target itself has been retried
        self.done = False
        self.queries = 0
        self.rounds = 0  # the longest chain of dependent queries
        for turn, node in enumerate(seeds):
            if node != me and node not in self._candidates:
                candidate = self._candidates[node] = _Candidate(node, key_position(node) ^ target, 1, ())
                self._paths[turn % limits.paths].enlist(candidate, limits.candidates)

    def due(self, now: Millis) -> list[NodeId]:
        """Return the peers to query now. Set `done` if there is nothing left to query or wait for."""
        if self.done:
            return []
        room = min(self._limits.alpha - len(self._flight), self._limits.queries - self.queries)
        asked: list[NodeId] = []
        wanted = [self._unqueried(path) for path in self._paths] if room > 0 else []
        while room > len(asked) and any(wanted):
            path = self._turn = (self._turn + 1) % len(wanted)
            if wanted[path]:
                candidate = wanted[path].pop()
                if candidate.state == NEW:  # otherwise another path got there first
                    candidate.state = WAITING
                    candidate.path = path
                    self._flight[candidate] = now
                    asked.append(candidate.node)
        self.queries += len(asked)
        spent = self.queries >= self._limits.queries and not self._flight
        if not asked and (spent or all(map(self._is_exhausted, self._paths))):
            self.done = True
        return asked

    def on_response(self, node: NodeId, closer: Sequence[NodeId]) -> None:
        """Process a response, even an overdue one. A response from a peer that was not queried is ignored."""
        candidates = self._candidates
        candidate = candidates.get(node)
        if candidate is None or candidate.state not in _ASKED:
            return
        if self._flight.pop(candidate, None) is None:
            self._overdue.pop(candidate, None)
        state = candidate.state
        candidate.state = ANSWERED
        for introducer in candidate.introducers:
            introducer.kept += 1
            if state != WAITING:
                introducer.broken -= 1
        depth = candidate.depth
        self.rounds = max(self.rounds, depth)
        if not candidate.distance:
            self.done = True  # the target itself has responded
        limits = self._limits
        if len(closer) > limits.k:
            return
        path = self._paths[candidate.path]
        bit = path.bit
        depth = depth + 1
        itself = (candidate,)
        target = self._target
        for named in closer:
            known = candidates.get(named)
            if known is None:
                if named != self._me:
                    known = candidates[named] = _Candidate(named, key_position(named) ^ target, depth, itself)
                    path.enlist(known, limits.candidates)
                continue
            if known.state == NEW:
                introducers = known.introducers
                if 0 < len(introducers) < _INTRODUCERS_MAX and candidate not in introducers:
                    known.introducers += itself
            if not known.listed & bit and known.state != FAILED and known is not candidate:
                path.enlist(known, limits.candidates)

    def on_failure(self, node: NodeId) -> None:
        """Record that a peer will not respond."""
        candidate = self._candidates.get(node)
        if candidate is None or candidate.state not in _ASKED:
            return
        if self._flight.pop(candidate, None) is None:
            self._overdue.pop(candidate, None)
        if not candidate.distance and not self._asked_again:
            # One dial in twenty fails over Tor, and no other peer can substitute for the target, so retry once.
            self._asked_again = True
            candidate.state = NEW
            return
        self._fail(candidate)

    def expire(self, now: Millis) -> None:
        """Stop waiting for overdue queries, and end the lookup if its total time is up."""
        patience = self._limits.patience_ms
        for waiting, late, state in (
            (self._flight, now - patience, OVERDUE),
            (self._overdue, now - 2 * patience, LONG),
        ):
            while waiting:
                candidate = next(iter(waiting))
                if waiting[candidate] > late:
                    break
                asked = waiting.pop(candidate)
                candidate.state = state
                if state == OVERDUE:
                    self._overdue[candidate] = asked
                    for introducer in candidate.introducers:
                        introducer.broken += 1
        if now >= self._due_at:
            self.done = True

    def wake(self) -> Millis:
        """Return when `expire` should next be called, if nothing else happens first."""
        at = self._due_at
        patience = self._limits.patience_ms
        for asked in self._flight.values():
            at = min(at, asked + patience)
            break
        for asked in self._overdue.values():
            at = min(at, asked + 2 * patience)
            break
        return Millis(at)

    def nearest(self) -> list[NodeId]:
        """Return up to k peers that responded, nearest first."""
        answered = [candidate for candidate in self._candidates.values() if candidate.state == ANSWERED]
        answered.sort(key=_distance)
        return [candidate.node for candidate in answered[: self._limits.k]]

    def hops(self) -> int:
        """Return the number of queries on the path to the nearest responding peer, or 0 if none responded."""
        answered = [candidate for candidate in self._candidates.values() if candidate.state == ANSWERED]
        return min(answered, key=_distance).depth if answered else 0

    def steps(self) -> tuple[LookupStep, ...]:
        """Return the queried peers by hop, and within a hop the nearest last."""
        asked = [candidate for candidate in self._candidates.values() if candidate.state != NEW]
        asked.sort(key=lambda candidate: (candidate.depth, -candidate.distance))
        return tuple(
            LookupStep(one.depth, one.distance, one.node, self.introducer(one.node), one.state) for one in asked
        )

    def introducer(self, node: NodeId) -> NodeId | None:
        """Return the peer that first referred us to `node`, or None if the lookup started with it."""
        candidate = self._candidates.get(node)
        return candidate.introducers[0].node if candidate is not None and candidate.introducers else None

    def _unqueried(self, path: _Path) -> list[_Candidate]:
        """Return the unqueried candidates among a path's k nearest, with the nearest last."""
        wanted: list[_Candidate] = []
        count = 0
        k = self._limits.k
        lies = self._limits.lies
        for candidate in path.candidates:
            state = candidate.state
            if state == NEW:
                introducers = candidate.introducers
                if introducers and introducers[0].broken >= lies and not self._is_credible(candidate):
                    continue
                wanted.append(candidate)
            elif state in _LATE:
                continue
            count += 1
            if count == k:
                break
        wanted.reverse()
        return wanted

    def _is_exhausted(self, path: _Path) -> bool:
        """Return whether a path's k nearest have responded, or all its candidates have that did not time out."""
        count = 0
        overdue = long = False
        for candidate in path.candidates:
            state = candidate.state
            if state == ANSWERED:
                count += 1
                if count == self._limits.k:
                    return True
            elif not candidate.distance and state in _ASKED:
                return False  # nothing can replace the target, so its circuit gets the full timeout
            elif state == OVERDUE:
                overdue = True
            elif state == LONG:
                long = True
            elif state == WAITING or self._is_credible(candidate):
                return False
        # Until some peer has responded, keep waiting even for very late queries.
        return not (overdue or (long and not self.rounds))

    def _is_credible(self, candidate: _Candidate) -> bool:
        introducers = candidate.introducers
        if not introducers:
            return True
        for introducer in introducers:
            if introducer.broken < self._limits.lies or introducer.broken <= introducer.kept:
                return True
        return False

    def _fail(self, candidate: _Candidate) -> None:
        if candidate.state == WAITING:
            for introducer in candidate.introducers:
                introducer.broken += 1
        candidate.state = FAILED
        for path in self._paths:
            if candidate.listed & path.bit:
                path.remove(candidate)


def _distance(candidate: _Candidate) -> int:
    return candidate.distance
