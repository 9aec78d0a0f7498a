"""Anti-entropy: each node syncs its logs with one peer after another, and both sides receive what they are missing.

Push gossip alone misses nodes even without loss. In each interval a node therefore starts a sync (a "repair" in the
code) with the connected peer that has waited longest, breaking ties at random. The initiator drives it, and the
responder keeps no state between frames:

    1  compare everything      two fingerprints; if equal, as is usual, the sync ends: 51 bytes out, 4 back
    2  split the directory     alternately, 16 parts each (two levels per round trip), until ≤ 64 authors remain
    3  fetch                   send our marks for a range; the response has what we miss and flags what the peer misses
    4  push                    send what the peer is missing
    5  repeat for index logs   a page of owners, each compared separately because nodes store different ones

Ranges are split by rank, which finds k differences in O(k log n). A per-author vector would cost 160 KB each time for
10,000 authors. A prefix tree is unsuitable because authors choose their IDs and could crowd into one branch.

**Convergence.** A completed sync leaves both nodes with the join of their peer directories. The same holds for indexes
that both store and that the initiator has or finds in its directory (a tenth of a 10,000-node directory per sync). A
node syncs with each of its d peers within d rounds. Once faults stop, a connected network therefore converges within d
× diameter rounds for any random choices, and in O(log n) on average.

**Trust.** All entries are validated, and a frame with one invalid entry is rejected entirely. Counts and fingerprints
only guide the search, so a lying peer can waste at most `steps` exchanges, one sync at a time, before it must wait its
turn. An unanswered exchange is abandoned in the next round, and entries already received are kept.

Source: docs/internals/architecture.md.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.backoff import doubled
from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.reasons import Acceptance
from consensus.time_units import MINUTE_MS
from node.overlay.feeds.entries import MARK, LogItem, find
from node.overlay.feeds.logs import EntryCheck, Learned, Logs, Out
from node.overlay.feeds.ranges import (
    WHOLE,
    build_range_request,
    compare_ranges,
    covers,
    order,
    owners,
    pieces,
    point,
    remaining_spans,
    select_entries,
    split_span,
)
from node.overlay.feeds.reconcile_frames import (
    ENTRIES_BYTES_MAX,
    ENTRIES_MAX,
    HAVES_MAX,
    RANGES_MAX,
    AskRanges,
    Cuts,
    FetchEntries,
    GiveEntries,
    Message,
    PushEntries,
    RangeDifferences,
    Span,
    TookEntries,
    read_frame,
    write_frame,
)
from node.overlay.machine import CancelTimer, Channel, Noted, Rejected, Send, SetTimer, TimerKey

if TYPE_CHECKING:
    from random import Random

ROUND: TimerKey = ("reconcile", "round")
EQUAL: Final = write_frame(RangeDifferences(()))


@dataclass(frozen=True, slots=True)
class ReconcileLimits:
    """Intervals and limits for anti-entropy. The defaults suit Tor."""

    interval_ms: int = 60_000
    """The time between rounds, ± 25 %. An idle round costs 55 bytes of payload."""
    unchanged_ms: int = 600_000
    """How long a peer with equal logs is skipped while ours stay the same. If its logs change, it starts the sync."""
    retry_ms: int = 5_000
    """The delay after a failed sync. It doubles up to `interval_ms`."""
    compared: int = 2
    """`retry_ms` also applies until this many peers have been synced with. An owner that has lost its disk writes
    nothing before then (node/sessions/index/index_log.py).
    """
    wait_ms: int = 45_000
    """The response timeout, which equals the time after which a silent peer is considered lost."""
    repair_ms: int = 600_000
    """The timeout for a whole sync. A new node needs 160 exchanges for 10,000 entries, ~4 minutes over Tor."""
    repairs: int = 2
    """Concurrent syncs. A second keeps a silent peer from blocking everything, and more would fetch the same data."""
    steps: int = 512
    """The maximum exchanges per sync."""
    pending: int = 1024
    """The maximum spans and entries queued in one sync. The rest is left for the next."""
    leaf: int = 64
    """A range with at most this many authors is not split further."""
    owners: int = 256
    """Index logs compared per sync, at 70 bytes each, if the two nodes' sets differ."""
    partners: int = 256
    requests: int = 600
    """The limit per peer and minute."""
    bytes: int = 8 << 20
    """Entry bytes exchanged per peer and minute, enough for its whole directory."""


class Reconciled(NamedTuple):
    """Event: a log sync with a peer found a difference or did not complete."""

    peer: NodeId
    complete: bool
    learned: int
    pushed: int
    exchanges: int


@dataclass(slots=True)
class _Repair:
    exchange: int
    deadline: Millis
    ends: Millis
    asked: Message
    indexes: bool = False
    """Whether index logs still have to be compared individually."""
    asks: list[Span] = field(default_factory=list)
    fetches: list[Span] = field(default_factory=list)
    pushes: list[LogItem] = field(default_factory=list)
    haves: list[list[LogItem]] = field(default_factory=list)
    """The items behind the marks in the outstanding FetchEntries, one list per span."""
    steps: int = 1
    learned: int = 0
    pushed: int = 0
    cut_short: bool = False


@dataclass(slots=True)
class _Partner:
    visited: int = 0
    repair: _Repair | None = None
    opening: bytes = b""
    """The first frame of the last sync."""
    equal_until: int = 0
    minute: int = -1
    requests: int = 0
    bytes: int = 0


class Reconciler:
    """One node's anti-entropy protocol for its logs."""

    def __init__(
        self,
        logs: Logs,
        rng: "Random",
        next_exchange: Callable[[], int],
        limits: ReconcileLimits | None = None,
    ) -> None:
        self._logs = logs
        self._rng = rng
        self._next_exchange = next_exchange
        self._limits = limits or ReconcileLimits()
        self._partners: dict[NodeId, _Partner] = {}
        self._round = 1
        self._running = 0
        self.compared: dict[NodeId, None] = {}
        """The first peers with which a sync has completed. Any entries of ours that they stored have been received."""
        self._failures = 0
        self._owner = b""
        self._opening: tuple[tuple[bytes, bytes], bytes] = ((b"", b""), b"")

    def start(self, _now: Millis) -> list[Out]:
        """Do nothing: rounds start with the first peer."""
        return []

    def on_peer_up(self, now: Millis, peer: NodeId, dialled: bool) -> list[Out]:
        """Add a peer. If we dialled it and no sync is running, sync immediately instead of waiting for its turn."""
        if peer in self._partners or len(self._partners) >= self._limits.partners:
            return []
        partner = self._partners[peer] = _Partner()
        out: list[Out] = [self._arm(now)] if len(self._partners) == 1 else []
        if dialled and not self._running:
            out += self._open(now, peer, partner, None)
        return out

    def on_peer_lost(self, _now: Millis, peer: NodeId) -> list[Out]:
        """Remove a peer, aborting any sync with it."""
        partner = self._partners.pop(peer, None)
        if partner is None:
            return []
        out = self._close(peer, partner, complete=False) if partner.repair is not None else []
        return out if self._partners else [*out, CancelTimer(ROUND)]

    def on_failed(self, now: Millis, peer: NodeId, exchange: int) -> list[Out]:
        """Abort the log sync whose request to this peer failed, and schedule the next sync early."""
        partner = self._partners.get(peer)
        if partner is None or partner.repair is None or partner.repair.exchange != exchange:
            return []
        return [*self._close(peer, partner, complete=False), self._arm(now)]

    def on_timer(self, now: Millis, key: TimerKey) -> list[Out]:
        """Abort timed-out log syncs, and start one with the peer that has waited longest."""
        if key != ROUND or not self._partners:
            return []
        out: list[Out] = []
        idle: list[NodeId] = []
        longest = self._round
        for peer, partner in self._partners.items():
            repair = partner.repair
            if repair is not None:
                if now < repair.deadline and now < repair.ends:
                    continue
                out += self._close(peer, partner, complete=False)
            if partner.visited < longest:
                longest = partner.visited
                idle.clear()
            if partner.visited == longest:
                idle.append(peer)
        self._round += 1
        if idle and self._running < self._limits.repairs:
            peer = idle[self._rng.randrange(len(idle))]
            partner = self._partners[peer]
            if now < partner.equal_until and partner.opening == self._opening_frame():
                partner.visited = self._round
            else:
                out += self._open(now, peer, partner, None)
        out.append(self._arm(now))
        return out

    def nudge(self, now: Millis, author: NodeId, peers: int = 3) -> list[Out]:
        """Sync one owner's session index with a few peers now, because it has a new entry."""
        idle = [peer for peer, partner in self._partners.items() if partner.repair is None]
        out: list[Out] = []
        for peer in self._rng.sample(idle, min(peers, len(idle), self._limits.repairs - self._running)):
            out += self._open(now, peer, self._partners[peer], author)
        return out

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Out]:
        """Handle a response (positive exchange) or a request (negative)."""
        partner = self._partners.get(peer)
        if partner is None or exchange == 0:
            return [Noted(Rejected(peer, "a frame outside a connection or an exchange"))]
        repair = partner.repair
        try:
            if exchange < 0:
                return self._answer(now, peer, partner, frame, exchange)
            if repair is not None and repair.exchange == exchange:
                return self._on_response(now, peer, partner, repair, frame)
        except MalformedError as error:
            return [Noted(Rejected(peer, str(error)))]
        return [Noted(Rejected(peer, "a response to no open exchange"))]

    # Initiator

    def _arm(self, now: Millis) -> SetTimer:
        limits = self._limits
        delay = limits.interval_ms
        if self._failures:
            delay = doubled(limits.retry_ms, delay, self._failures - 1)
        elif len(self.compared) < limits.compared and not self._partners.keys() <= self.compared.keys():
            delay = min(delay, limits.retry_ms)
        return SetTimer(ROUND, Millis(now + delay * 3 // 4 + self._rng.randrange(delay // 2 + 1)))

    def _open(self, now: Millis, peer: NodeId, partner: _Partner, owner: NodeId | None) -> list[Out]:
        """Start syncing all logs with a peer, or only one owner's session index."""
        if owner is None:
            frame = self._opening_frame()
            partner.visited = self._round
        else:
            frame = write_frame(build_range_request(self._logs, [point(owner)]))
        partner.opening = frame
        partner.equal_until = 0
        spans = WHOLE if owner is None else (point(owner),)
        limits = self._limits
        deadline = Millis(now + limits.wait_ms)
        ends = Millis(now + limits.repair_ms)
        # A response is checked only against the spans, so the request's fingerprints are not kept.
        repair = partner.repair = _Repair(self._next_exchange(), deadline, ends, AskRanges(spans, ()))
        self._running += 1
        return [Send(peer, Channel.LOGS, frame, repair.exchange)]

    def _opening_frame(self) -> bytes:
        directory = self._logs.directory
        index = self._logs.index
        marks = directory.fingerprint(0, len(directory.authors)), index.fingerprint(0, len(index.authors))
        if marks != self._opening[0]:
            self._opening = marks, write_frame(AskRanges(WHOLE, marks))
        return self._opening[1]

    def _close(self, peer: NodeId, partner: _Partner, *, complete: bool) -> list[Out]:
        repair = partner.repair
        partner.repair = None
        self._running -= 1
        self._failures = 0 if complete else self._failures + 1
        if complete and peer not in self.compared and len(self.compared) < self._limits.partners:
            self.compared[peer] = None
        if repair is None or (complete and repair.steps == 1):
            return []
        return [Noted(Reconciled(peer, complete, repair.learned, repair.pushed, repair.steps))]

    def _on_response(self, now: Millis, peer: NodeId, partner: _Partner, repair: _Repair, frame: bytes) -> list[Out]:
        out: list[Out] = []
        if frame != EQUAL or not isinstance(repair.asked, AskRanges):
            match repair.asked, read_frame(frame):
                case AskRanges(spans, _), RangeDifferences(parts):
                    self._refine(repair, spans, parts)
                case FetchEntries() as fetch, GiveEntries() as given:
                    out = self._receive(now, peer, repair, fetch, given)
                case PushEntries(entries), TookEntries(taken) if taken <= len(entries):
                    repair.pushed += taken
                case _:
                    raise MalformedError("a peer's log sync response does not match the request")
        elif repair.steps == 1:
            partner.equal_until = now + self._limits.unchanged_ms
        question = self._next_request(repair)
        if question is None or repair.steps >= self._limits.steps:
            complete = question is None and not repair.cut_short
            out += self._close(peer, partner, complete=complete)
            return out if complete else [*out, self._arm(now)]
        repair.asked = question
        repair.exchange = self._next_exchange()
        repair.deadline = Millis(now + self._limits.wait_ms)
        repair.steps += 1
        out.append(Send(peer, Channel.LOGS, write_frame(question), repair.exchange))
        return out

    def _next_request(self, repair: _Repair) -> Message | None:
        """Return the next request, None when done. Comparisons go first to save round trips, unless fetches pile up."""
        if repair.fetches and not (repair.asks and len(repair.fetches) <= self._limits.pending // 2):
            return self._fetch(repair)
        if repair.pushes and not repair.asks:
            return self._push(repair)
        if not repair.asks and repair.indexes:
            repair.indexes = False
            repair.asks = self._owners()
        if not repair.asks:
            return None
        spans, repair.asks = repair.asks[-RANGES_MAX:], repair.asks[:-RANGES_MAX]
        return build_range_request(self._logs, sorted(spans, key=order))

    def _owners(self) -> list[Span]:
        page, self._owner = owners(self._logs, self._owner, self._limits.owners)
        return [point(owner) for owner in page]

    def _refine(self, repair: _Repair, spans: tuple[Span, ...], parts: tuple[tuple[int, Cuts], ...]) -> None:
        """Queue the author ranges in which a peer's logs differ, unless any part of its response is invalid."""
        for span, count, mark in pieces(spans, parts):
            if span == WHOLE[1]:
                repair.indexes = True
                continue
            shelf = self._logs.shelf(span.log)
            start, end = shelf.span(span.low, span.high)
            if shelf.fingerprint(start, end) == mark:
                continue
            few = end - start <= self._limits.leaf or (count <= self._limits.leaf and end - start <= HAVES_MAX)
            spans_next = [span] if few else split_span(shelf, span, start, end)
            queue = repair.fetches if few else repair.asks
            room = self._limits.pending - len(queue)
            queue += spans_next[: max(room, 0)]
            repair.cut_short |= len(spans_next) > room

    def _fetch(self, repair: _Repair) -> FetchEntries:
        chosen: list[tuple[Span, list[LogItem], bytes]] = []
        count = 0
        while repair.fetches and len(chosen) < RANGES_MAX:
            span = repair.fetches[-1]
            shelf = self._logs.shelf(span.log)
            items = list(islice(shelf.items(*shelf.span(span.low, span.high)), HAVES_MAX))
            marks = [item.digest[:MARK] for item in items]
            marks += self._logs.declined_marks(span.log, span.low, span.high)[: HAVES_MAX - len(items)]
            if chosen and count + len(marks) > HAVES_MAX:
                break
            count += len(marks)
            chosen.append((span, items, b"".join(marks)))
            repair.fetches.pop()
        chosen.sort(key=lambda part: order(part[0]))
        repair.haves = [items for _, items, _ in chosen]
        return FetchEntries(tuple(span for span, _, _ in chosen), tuple(marks for _, _, marks in chosen))

    def _push(self, repair: _Repair) -> PushEntries:
        entries: list[bytes] = []
        size = 0
        while repair.pushes and len(entries) < ENTRIES_MAX and size < ENTRIES_BYTES_MAX:
            entries.append(repair.pushes.pop().raw)
            size += len(entries[-1])
        return PushEntries(tuple(entries))

    def _receive(
        self, now: Millis, peer: NodeId, repair: _Repair, fetch: FetchEntries, given: GiveEntries
    ) -> list[Out]:
        """Store the entries in a response. Nothing changes unless the whole response matches the request."""
        rest, advanced = remaining_spans(fetch, given)
        checked = self._check_all(now, given.entries)
        for entry in checked:
            if not any(covers(span, entry.chain[0]) for span in fetch.spans):
                raise MalformedError("a peer sent a log entry that was not requested")
        out = self._admit_all(peer, checked)
        learned = _count_learned(out)
        repair.learned += learned
        if rest and (learned or (advanced and given.entries)):
            repair.fetches += rest
        elif rest:
            repair.cut_short = True
        for items, bits in zip(repair.haves, given.missing, strict=True):
            missing = int.from_bytes(bits, "little")
            for at, item in enumerate(items):
                if missing >> at & 1 and find(self._logs.shelf(item.log).chain(item.author), item.seq) == item:
                    if len(repair.pushes) < self._limits.pending:
                        repair.pushes.append(item)
                    else:
                        repair.cut_short = True
        repair.haves = []
        return out

    # Responder

    def _answer(self, now: Millis, peer: NodeId, partner: _Partner, frame: bytes, exchange: int) -> list[Out]:
        minute = now // MINUTE_MS
        requests, size = (partner.requests, partner.bytes) if minute == partner.minute else (0, 0)
        if requests >= self._limits.requests:
            raise MalformedError(f"a peer sent more than {self._limits.requests} log sync requests in a minute")
        out: list[Out] = []
        answer = EQUAL
        if frame != self._opening_frame():
            match read_frame(frame):
                case AskRanges(spans, marks):
                    answer = write_frame(compare_ranges(self._logs, spans, marks, self._limits.leaf))
                case FetchEntries(spans, haves):
                    given = select_entries(self._logs, spans, haves, self._limits.bytes - size)
                    answer = write_frame(given)
                    size += sum(map(len, given.entries))
                case PushEntries(entries):
                    size += sum(map(len, entries))
                    if size > self._limits.bytes:
                        raise MalformedError(
                            f"a peer exchanged more than {self._limits.bytes} bytes of log entries in a minute"
                        )
                    out = self._admit_all(peer, self._check_all(now, entries))
                    answer = write_frame(TookEntries(_count_learned(out)))
                case _:
                    raise MalformedError("a peer sent a log sync response where a request was expected")
        partner.minute = minute
        partner.requests = requests + 1
        partner.bytes = size
        out.append(Send(peer, Channel.LOGS, answer, exchange))
        return out

    def _check_all(self, now: Millis, entries: tuple[bytes, ...]) -> list[EntryCheck]:
        """Validate a frame's entries. One invalid entry invalidates the whole frame."""
        checked = [self._logs.check(now, entry) for entry in entries]
        for one in checked:
            if one.acceptance is Acceptance.REJECT:
                raise MalformedError(one.reason)
        return checked

    def _admit_all(self, peer: NodeId, checked: list[EntryCheck]) -> list[Out]:
        out: list[Out] = []
        for entry in checked:
            out += self._logs.admit(peer, entry)
        return out


def _count_learned(out: list[Out]) -> int:
    return sum([isinstance(action, Noted) and isinstance(action.fact, Learned) for action in out])
