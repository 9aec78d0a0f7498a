"""Placing replicas: one job per replica, which tries the candidates in placement order until one signs a receipt.

    (waiting) → asking the owner → queued → offered → copying → receipt, or the next candidate

The owner is asked first only if another holder is repairing. A job is queued while its candidate is already fetching
the maximum number of our replicas. A job that finds no holder because something failed is repeated with backoff
(retries.py). Only one chunk at a time tries a silent candidate again, and the others follow once it is back. The same
goes for a candidate that had no space.

The owner encodes the missing replica. If the owner is offline, a holder copies its own replica unchanged to the next
node in that replica's order. That restores the number of copies, though not all three encodings until the owner
returns. Copies beyond the third repeat an encoding, and are placed after the first three.

Source: docs/internals/protocol.md §4, docs/internals/architecture.md.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Final, TypeAlias

from consensus.encoding import encode
from consensus.ids import Digest, Millis, NodeId
from consensus.replicas.deposits import Deposit
from consensus.replicas.placement import MEMBERS_MAX, REPLICAS, REVEALED, next_holder, opening_range
from node.overlay.machine import Action, Channel, Noted, Rejected, Send
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import DepositRefused, RepairStarted, Serve, Unplaced, Untimely
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replica_protocol.replica_frames import OfferAnswer, ReplicaOffer
from node.overlay.replicas.custody import TABLE, Custody
from node.overlay.replicas.custody_index import is_short, read_fields
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.receipt_rules import valid_receipts
from node.overlay.replicas.refusals import Refusals
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.replicas.retries import NEVER, RetrySchedule, SpaceRetries
from node.overlay.rows import RowAccess, RowKey

JobKey: TypeAlias = tuple[Digest, int]
RECEIPT_MS: Final = 10_000
"""The timeout for the receipt that follows a candidate's reply that it already holds the chunk."""
REMINDERS_MAX: Final = 3
"""The maximum repeated offers per job. Each restarts the candidate's timeout."""
TRANSIENT_REFUSALS: Final = frozenset({OfferAnswer.BUSY, OfferAnswer.NOT_PLACED, OfferAnswer.UNKNOWN})
"""Refusals that usually clear within seconds, once the candidate finishes a transfer or syncs the peer directory."""
_FULL: Final[RowKey] = ("full",)


class _Stage(Enum):
    ASKING = 1
    OFFERED = 2
    COPYING = 3
    QUEUED = 4
    CLAIMED = 5


class _Job:
    """The placement of one replica."""

    __slots__ = (
        "candidate",
        "deadline",
        "exchange",
        "offered",
        "old",
        "ranks",
        "refused",
        "reminders",
        "retry",
        "stage",
        "until",
    )

    def __init__(self, old: NodeId | None) -> None:
        self.old = old
        self.stage = _Stage.OFFERED
        self.candidate: NodeId | None = None
        self.exchange = 0
        self.deadline = NEVER
        self.until = NEVER
        """The end of the time for the transfer. `deadline` is earlier while the candidate is disconnected."""
        self.offered = Millis(0)
        self.reminders = 0
        self.ranks: tuple[NodeId, ...] = ()
        self.refused: dict[NodeId, None] = {}
        self.retry = False
        """Whether another attempt may succeed soon, if this one finds no holder."""


class FullMembers:
    """The members that have lately denied space to this node's own chunks.

    A session does not wait for copies beyond the third that only they could store. They are remembered for an era, even
    if they accept a smaller replica meanwhile, because each change makes the daemon recount all sessions.

        table      key       value
        replicas   "full"    [[node, epoch of its last refusal], …]
    """

    def __init__(self, limits: ReplicateLimits, rows: RowAccess) -> None:
        self._limits = limits
        self._rows = rows

    def recent(self, slot: int) -> dict[NodeId, int]:
        """Return the epoch of each member's last refusal, if it is within an era of the slot."""
        epoch = slot // self._limits.hour_slots
        members = {}
        for entry in read_fields(self._rows.get(TABLE, _FULL)):
            match entry:
                case [bytes(node), int(refused)] if abs(epoch - refused) <= self._limits.era_hours:
                    members[NodeId(node)] = refused
                case _:
                    pass
        return members

    def note(self, node: NodeId, slot: int) -> list[Action]:
        """Record a refusal, at most once in an epoch, and drop the outdated ones."""
        members, epoch = self.recent(slot), slot // self._limits.hour_slots
        if self._limits.initial_terms.copies == REPLICAS or members.get(node) == epoch:
            return []
        members[node] = epoch
        return [*self._rows.put(TABLE, _FULL, encode([*members.items()]))]


class PlacementJobs:
    """One node's searches for storage nodes, one job per replica, for its own chunks or for repairs."""

    def __init__(
        self,
        me: NodeId,
        limits: ReplicateLimits,
        custodies: CustodyTable,
        register: PlacementRegistry,
        seed_at: Callable[[int], Digest | None],
        next_exchange: Callable[[], int],
    ) -> None:
        self._me = me
        self._limits = limits
        self._register = register
        self._custodies = custodies
        self._seed_at = seed_at
        self._next_exchange = next_exchange
        self._jobs: dict[JobKey, _Job] = {}
        self._waiting: dict[JobKey, NodeId | None] = {}
        self._exchanges: dict[int, JobKey] = {}
        self._cancelled: dict[int, NodeId | None] = {}
        """The unanswered requests that no job awaits any more, with their recipients, whose replies are no offence."""
        self._queue_ms = max(limits.accept_ms, limits.epoch_ms // 4)
        """How long a job waits behind others, and so how long a stuck transfer can delay them."""
        self._declined: dict[Digest, None] = {}
        """Chunks being placed whose deposit a candidate has rejected."""
        self._claimed: dict[Digest, Millis] = {}
        """When a candidate first claimed to hold each chunk already."""
        self.slot = 0
        """The first slot of the current epoch. Receipts that expired before it are not forwarded."""
        self._silent: dict[NodeId, Digest] = {}
        """Candidates that did not answer their last offer, each with the chunk that tries it again."""
        self._overdue: dict[JobKey, dict[NodeId, None]] = {}
        """Candidates that were passed over without refusing. They may have fetched the replica all the same."""
        self._unplaced: dict[Digest, None] = {}
        """Watched chunks for which the last job found no holder."""
        self.refusals = Refusals(me, custodies, register)
        self.full_members = FullMembers(limits, custodies.rows)
        self._full: dict[tuple[NodeId, NodeId], int] = {}
        """The smallest replica for which each candidate had no space in this epoch, by candidate and owner."""
        self._retries = RetrySchedule[Digest](limits)
        self._space_retries = SpaceRetries(limits, self._may_need)
        self._has_overflowed = False
        """Whether some failed chunks are not in `_retries`. They follow when one of the others succeeds."""
        self._retry_all_at = NEVER

    def new_epoch(self, slot: int) -> None:
        """Start an epoch, in which full candidates are asked again."""
        self.slot = slot
        self._full.clear()
        self._retries.new_epoch()
        self._space_retries = SpaceRetries(self._limits, self._may_need)

    def _may_need(self, node: NodeId, chunk: Digest) -> bool:
        """Return whether a node's space could still help a chunk. Another owner's may be being handed over."""
        custody = self._custodies.peek(chunk)
        if custody is None or node in custody.ring:
            return False
        return not custody.owned or is_short(custody, self._register.copies_sought(self._me))

    def begin(self, now: Millis, chunk: Digest, j: int, old: NodeId | None) -> list[Action]:
        """Start looking for a holder, unless a job for this replica is already running or queued."""
        if (chunk, j) in self._jobs or (chunk, j) in self._waiting:
            return []
        if self._has_enough_jobs(chunk):
            return []
        self._waiting[chunk, j] = old
        return self._pump(now)

    def hand_over(self, now: Millis, custody: Custody) -> list[Action]:
        """Start looking for a successor for our replica, unless the last search failed and no retry is due."""
        chunk = custody.deposit.chunk
        return [] if chunk in self._unplaced else self.begin(now, chunk, custody.mine, None)

    def add_always_on_copy(self, now: Millis, custody: Custody) -> list[Action]:
        """Offer a further copy of our chunk, only to nodes that are always on. Another holder then has a surplus."""
        deposit, register = custody.deposit, self._register
        if self.under_way(deposit.chunk) or len(self._jobs) >= self._limits.jobs_max // 2:
            return []
        wanted = register.policy.always_on.difference([self._me], custody.holders, custody.left, register.unreliable)
        for j in reversed(range(REPLICAS)):  # the holder that ranks first, mostly of replica 0, never gives way
            if ranks := tuple(node for node in register.preferred(deposit, j) if node in wanted):
                job = self._jobs[deposit.chunk, j] = _Job(None)
                job.ranks = ranks
                return self._offer(now, (deposit.chunk, j), job)
        return []

    def _has_enough_jobs(self, chunk: Digest) -> bool:
        """Return whether our chunk has all its encodings, and the existing jobs will complete its copies."""
        custody = self._custodies.get(chunk)
        if custody is None or not custody.owned or custody.missing_replicas():
            return False
        return len(custody.ring) + self._count_jobs(chunk) >= self._custodies.copies

    def _count_jobs(self, chunk: Digest) -> int:
        return sum((chunk, j) in jobs for j in range(REPLICAS) for jobs in (self._jobs, self._waiting))

    def under_way(self, chunk: Digest) -> bool:
        """Return whether any replica of a chunk has a running or queued job. A holder repairs one at a time."""
        return self._count_jobs(chunk) > 0

    def may_be_accepted(self, chunk: Digest) -> bool:
        """Return whether a node is fetching a replica of a chunk, or has yet to answer an offer of one."""
        jobs = [self._jobs[chunk, j] for j in range(REPLICAS) if (chunk, j) in self._jobs]
        return any(job.stage in {_Stage.OFFERED, _Stage.COPYING} for job in jobs)

    def loads(self) -> tuple[int, int]:
        """Return the numbers of running and queued jobs."""
        return len(self._jobs), len(self._waiting)

    def deadline(self) -> Millis:
        """Return when the next job runs out of time or the next retry is due; NEVER without either."""
        retries = self._retry_all_at, self._retries.deadline(), self._space_retries.deadline()
        return min([*retries, *(job.deadline for job in self._jobs.values())])

    def chunks(self) -> set[Digest]:
        """Return the chunks that have a running job."""
        return {chunk for chunk, _ in self._jobs}

    def on_candidate(self, now: Millis) -> None:
        """Schedule a retry because a new storage node has appeared, which running placements may not know."""
        self._retries = RetrySchedule(self._limits)
        self._has_overflowed = False
        self._full.clear()
        for job in self._jobs.values():
            job.retry = True
        if self._unplaced or (self._custodies.is_partial and self._custodies.totals.short):
            self._retry_all_at = Millis(min(self._retry_all_at, now + self._limits.retry_ms))

    def take_retries(self, now: Millis) -> tuple[list[Digest], bool]:
        """Return the chunks whose retry is due, and whether those that are not in memory should be tried too."""
        chunks = self._retries.take_due(now)
        for node, chunk in self._space_retries.take_due(now):
            self._full.pop((node, self._custodies[chunk].deposit.owner), None)
            chunks.append(chunk)
        if is_all := now >= self._retry_all_at:
            self._retry_all_at = NEVER
            chunks += self.take_unplaced()
        for chunk in chunks:
            self._unplaced.pop(chunk, None)
        return [*dict.fromkeys(chunks)], is_all

    def take_unplaced(self) -> list[Digest]:
        """Return the in-memory chunks for which no storage node was found since the last call."""
        unplaced = [*self._unplaced]
        self._unplaced = {}
        return unplaced

    def _pump(self, now: Millis) -> list[Action]:
        actions: list[Action] = []
        occupied = self._occupied(now)
        for key, job in self._jobs.items():
            if job.stage is _Stage.QUEUED and occupied[job.candidate] < self._limits.incoming_peer_max:
                occupied[job.candidate] += 1
                actions += self._send_offer(now, key, job)
        while self._waiting and len(self._jobs) < self._limits.jobs_max:
            key = next(iter(self._waiting))
            old = self._waiting.pop(key)
            custody = self._custodies.get(key[0])
            if custody is None or (custody.owned and key[1] not in custody.replicas_to_place(self._custodies.copies)):
                continue
            job = self._jobs[key] = _Job(old)
            if custody.owned or old is None:
                actions += self._offer(now, key, job)
            else:
                job.stage = _Stage.ASKING
                job.candidate = custody.deposit.owner
                actions.append(self._exchange(now, key, job, frames.encode_holder_missing(key[0], old)))
        return actions

    def _occupied(self, now: Millis) -> Counter[NodeId | None]:
        """Count each candidate's recent offers that it has neither refused nor signed for."""
        return Counter(
            job.candidate for job in self._jobs.values() if job.offered and now - job.offered < self._queue_ms
        )

    def _exchange(self, now: Millis, key: JobKey, job: _Job, frame: bytes) -> Send:
        assert job.candidate is not None
        job.exchange = self._next_exchange()
        job.deadline = Millis(now + self._limits.accept_ms)
        self._exchanges[job.exchange] = key
        return Send(job.candidate, Channel.REPLICAS, frame, job.exchange)

    def _offer(self, now: Millis, key: JobKey, job: _Job) -> list[Action]:
        """Offer the replica to the next candidate. If there is none, the job ends and is retried later."""
        chunk, j = key
        custody = self._custodies[chunk]
        deposit = custody.deposit
        register = self._register
        actions: list[Action] = []
        if not job.ranks:
            job.ranks = register.preferred(deposit, j, self._wanted_first(custody, job))
            if job.old is not None:
                actions.append(Noted(RepairStarted(chunk, j, job.old)))
        taken = {register.entity(deposit.owner), register.entity(self._me)}
        taken |= {register.entity(node) for node in custody.holders}
        taken |= {
            register.entity(other.candidate)
            for number in range(REPLICAS)
            if number != j and (other := self._jobs.get((chunk, number))) is not None and other.candidate is not None
        }
        job.stage, job.offered, job.deadline = _Stage.QUEUED, Millis(0), Millis(now + self._queue_ms)
        job.refused |= dict.fromkeys(self._known_full(custody, job.ranks))
        asked_last = {*custody.left, *self._custodies.barred(chunk)}
        job.candidate = next_holder(job.ranks, register.entities, taken, job.refused.keys() | asked_last)
        if job.candidate is None:
            job.candidate = next_holder(job.ranks, register.entities, taken, job.refused)
        if job.candidate is None:
            del self._jobs[key]
            actions.append(Noted(Unplaced(chunk, j)))
            if chunk in self._custodies.watched:
                self._unplaced[chunk] = None
            for node in job.refused:
                if (node, deposit.owner) in self._full:
                    self._space_retries.add(now, node, chunk, deposit.size)
            if job.retry:
                self._has_overflowed |= not self._retries.add(now, chunk)
            if chunk in self._declined and not self.under_way(chunk):
                del self._declined[chunk]
                if custody.owned and self._is_unheld(now, custody) and self._untimely(deposit):
                    actions.append(Noted(Untimely(chunk)))
        elif self._occupied(now)[job.candidate] < self._limits.incoming_peer_max:
            actions += self._send_offer(now, key, job)
        return actions

    def _wanted_first(self, custody: Custody, job: _Job) -> frozenset[NodeId]:
        """Return the nodes that are always on, unless one of them keeps the chunk or is being offered it."""
        always_on = self._register.policy.always_on
        jobs = (self._jobs.get((custody.deposit.chunk, j)) for j in range(REPLICAS))
        holders = [node for node in custody.ring if node != self._me or job.old is not None]  # we may be handing over
        is_wanted = always_on.isdisjoint([*holders, *(other.candidate for other in jobs if other is not None)])
        return always_on if is_wanted else frozenset()

    def _known_full(self, custody: Custody, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return the nodes not worth asking for a copy beyond the third, for which a club may never have space."""
        if not REPLICAS <= len(custody.ring) < self._custodies.copies:
            return []
        deposit = custody.deposit
        return [node for node in nodes if self._full.get((node, deposit.owner), deposit.size + 1) <= deposit.size]

    def _on_full(self, now: Millis, key: JobKey, peer: NodeId) -> list[Action]:
        """Skip a candidate without space, for this job and for the further copies that are queued for it."""
        deposit = self._custodies[key[0]].deposit
        self._full[peer, deposit.owner] = min(deposit.size, self._full.get((peer, deposit.owner), deposit.size))
        behind = [other for other in self._queued_for(peer) if self._known_full(self._custodies[other[0]], [peer])]
        noted = self.full_members.note(peer, self.slot) if deposit.owner == self._me else []
        return noted + self._next(now, key, *behind)

    def _queued_for(self, node: NodeId | None) -> list[JobKey]:
        return [key for key, job in self._jobs.items() if job.stage is _Stage.QUEUED and job.candidate == node]

    def _send_offer(self, now: Millis, key: JobKey, job: _Job) -> list[Action]:
        custody = self._custodies[key[0]]
        job.stage = _Stage.OFFERED
        job.offered = now
        receipts = valid_receipts(self._limits, custody, self._me, self.slot).values()
        if custody.ring and not receipts:
            # An old deposit is refused without a receipt. We missed the renewals, which a challenge fetches.
            self._custodies.watch(custody, now)
            custody.recall_holders()
        listed = tuple(receipts)[-MEMBERS_MAX:]  # ours is the last; any others are introduced after the transfer
        frame = frames.offer(ReplicaOffer(custody.packed, custody.signature, key[1], listed))
        offer = self._exchange(now, key, job, frame)
        # The candidate fetches as soon as it accepts, which can be before its reply has been handled here.
        return [self._grant(key, job), offer]

    def _is_unheld(self, now: Millis, custody: Custody) -> bool:
        """Return whether a chunk has no holder, allowing a node that claims to hold it the usual time to prove it.

        This matters for an owner that has lost its disk and knows no holders.
        """
        claimed = self._claimed.get(custody.deposit.chunk)
        return not custody.ring and (claimed is None or now - claimed >= self._limits.repair_ms)

    def _untimely(self, deposit: Deposit) -> bool:
        """Return whether every node with our clock and chain would refuse to store the first replica of this chunk."""
        first, end = opening_range(self.slot // self._limits.hour_slots, self._limits.hour_slots)
        known = self._seed_at(deposit.opened + REVEALED)
        return not first <= deposit.opened < end or (known is not None and known != deposit.seed)

    def _next(self, now: Millis, *keys: JobKey) -> list[Action]:
        """Move to the next candidate after a refusal, failure or timeout."""
        return [action for key in keys for action in self._pass_over(now, key)] + self._pump(now)

    def _skip_unresponsive(self, now: Millis, key: JobKey) -> list[Action]:
        """Skip an unresponsive candidate, for this job and all jobs queued for it."""
        job = self._jobs[key]
        silent = job.candidate
        if silent in self._register.entities:
            probe = self._silent.get(silent)
            if probe is None or not (probe in self._retries or self.under_way(probe)):
                probe = self._silent[silent] = key[0]
            job.retry |= probe == key[0] and job.stage is not _Stage.ASKING
        self._note_overdue(key, job)
        return self._next(now, key, *self._queued_for(silent))

    def _note_overdue(self, key: JobKey, job: _Job) -> None:
        if job.candidate is not None and job.stage is not _Stage.ASKING:
            self._overdue.setdefault(key, {})[job.candidate] = None
            if len(self._overdue) > self._limits.waiting_max:
                del self._overdue[next(iter(self._overdue))]

    def _pass_over(self, now: Millis, key: JobKey) -> list[Action]:
        job = self._jobs[key]
        self._abandon_exchange(job)
        if job.stage is not _Stage.ASKING and job.candidate is not None:
            job.refused[job.candidate] = None
        custody = self._custodies[key[0]]
        forgotten = [] if custody.copying.pop(key[1], None) is None else self._custodies.save(custody)
        return forgotten + self._offer(now, key, job)

    def _abandon_exchange(self, job: _Job) -> None:
        """Stop waiting for the reply to a job's request, which may still arrive."""
        if self._exchanges.pop(job.exchange, None) is not None:
            self._cancelled[job.exchange] = job.candidate
            if len(self._cancelled) > self._limits.waiting_max:
                del self._cancelled[next(iter(self._cancelled))]

    def on_reply(self, now: Millis, peer: NodeId, exchange: int, answer: OfferAnswer) -> list[Action]:
        """Handle a node's reply to our replica offer, or the owner's reply to our report of a missing storage node."""
        if self._cancelled.get(exchange) == peer:
            del self._cancelled[exchange]
            return []
        key = self._exchanges.get(exchange)
        if key is None or self._jobs[key].candidate != peer:
            return [Noted(Rejected(peer, "an unsolicited reply"))]
        del self._exchanges[exchange]
        job = self._jobs[key]
        custody = self._custodies[key[0]]
        if answer in frames.SPACE_REFUSALS:
            self.refusals.note(peer, custody, answer)
        if job.stage is _Stage.ASKING and answer in {OfferAnswer.YES, OfferAnswer.HELD}:
            custody.owner_until = Millis(now + self._limits.transfer_ms)
            return self.drop(now, key)
        if job.stage is _Stage.OFFERED and answer in {OfferAnswer.LATE, OfferAnswer.EARLY, OfferAnswer.OTHER_SEED}:
            self._declined[key[0]] = None
            return [Noted(DepositRefused(*key, peer, answer)), *self._next(now, key)]
        if answer is OfferAnswer.HELD:
            self._claimed.setdefault(key[0], now)
            job.stage, job.offered, job.deadline = _Stage.CLAIMED, Millis(0), Millis(now + RECEIPT_MS)
            return self._pump(now)
        if job.stage is _Stage.ASKING or answer is not OfferAnswer.YES:
            job.retry |= job.stage is _Stage.OFFERED and answer in TRANSIENT_REFUSALS
            return self._on_full(now, key, peer) if answer in frames.SPACE_REFUSALS else self._next(now, key)
        self._on_returned(now, peer)
        custody.copying[key[1]] = peer
        heir = self._custodies.removals.set_heir(key[0], peer, is_heir=not custody.owned)
        return [*heir, *self._custodies.save(custody), self._serve(now, key, job)]

    def resume(self, now: Millis, key: JobKey, candidate: NodeId) -> list[Action]:
        """Resume a placement whose storage node was fetching the replica when this node stopped."""
        job = self._jobs[key] = _Job(None)
        job.candidate = candidate
        grant = self._serve(now, key, job)
        self.on_peer_lost(now, candidate)
        return [grant]

    def _serve(self, now: Millis, key: JobKey, job: _Job) -> Noted:
        self._exchanges.pop(job.exchange, None)
        job.stage = _Stage.COPYING
        job.deadline = job.until = Millis(now + self._limits.transfer_ms)
        return self._grant(key, job)

    def _grant(self, key: JobKey, job: _Job) -> Noted:
        assert job.candidate is not None
        deposit = self._custodies[key[0]].deposit
        root = deposit.roots[key[1]]
        return Noted(Serve(job.candidate, deposit.chunk, key[1], root, deposit.size, job.deadline))

    def on_failed(self, now: Millis, exchange: int) -> list[Action]:
        """Handle a failed exchange, if it belongs to a job."""
        self._cancelled.pop(exchange, None)
        key = self._exchanges.pop(exchange, None)
        return [] if key is None else self._skip_unresponsive(now, key)

    def on_peer_up(self, now: Millis, peer: NodeId) -> list[Action]:
        """Repeat the offers that a reconnected peer was fetching. Its receipt, or its disk, may have been lost."""
        self._on_returned(now, peer)
        actions: list[Action] = []
        for key, job in self._jobs.items():
            if job.stage is _Stage.COPYING and job.candidate == peer:
                job.deadline = job.until
                job.reminders += 1
                actions += self._send_offer(now, key, job) if job.reminders <= REMINDERS_MAX else []
        return actions

    def _on_returned(self, now: Millis, peer: NodeId) -> None:
        if self._silent.pop(peer, None) is not None:
            self.on_candidate(now)

    def on_peer_lost(self, now: Millis, peer: NodeId) -> None:
        """Give a candidate that was fetching only the time of a dial to reconnect."""
        for job in self._jobs.values():
            if job.stage is _Stage.COPYING and job.candidate == peer:
                job.deadline = Millis(min(job.deadline, now + self._limits.accept_ms))

    def on_undone(self, now: Millis, peer: NodeId, key: JobKey) -> list[Action]:
        """Handle a candidate's report that it could not fetch the replica, which can overtake its acceptance."""
        job = self._jobs.get(key)
        if job is None or job.candidate != peer or job.stage not in {_Stage.OFFERED, _Stage.COPYING}:
            return [Noted(Rejected(peer, "a failure report for an unknown transfer"))]
        job.retry = True
        self._note_overdue(key, job)
        return self._custodies.removals.set_heir(key[0], peer, is_heir=False) + self._next(now, key)

    def on_deadline(self, now: Millis) -> list[Action]:
        """Advance every job whose deadline has passed."""
        actions: list[Action] = []
        for key, job in [*self._jobs.items()]:
            if self._jobs.get(key) is not job or job.deadline > now:
                continue
            if job.stage is _Stage.QUEUED:
                actions += self._send_offer(now, key, job)
            elif job.stage is _Stage.CLAIMED:
                job.retry = True  # the receipt may have been lost
                actions += self._next(now, key)
            else:
                actions += self._skip_unresponsive(now, key)
        return actions

    def expects(self, key: JobKey, holder: NodeId) -> bool:
        """Return whether a receipt from this storage node would complete a replica's placement."""
        job = self._jobs.get(key)
        is_current = job is not None and job.stage is not _Stage.ASKING and job.candidate == holder
        return is_current or holder in self._overdue.get(key, ())

    def is_candidate(self, chunk: Digest, node: NodeId) -> bool:
        """Return whether we are offering any replica of a chunk to a node."""
        return any(self.expects((chunk, j), node) for j in range(REPLICAS))

    def old(self, key: JobKey) -> NodeId | None:
        """Return the holder that the job is replacing, or None."""
        return self._jobs[key].old if key in self._jobs else None

    def cancel(self, key: JobKey) -> None:
        """Remove a job, for example because its chunk is being released."""
        self._waiting.pop(key, None)
        self._overdue.pop(key, None)
        self._declined.pop(key[0], None)
        self._claimed.pop(key[0], None)
        job = self._jobs.pop(key, None)
        if job is not None:
            self._abandon_exchange(job)
            self._custodies[key[0]].copying.pop(key[1], None)

    def cancel_chunk(self, chunk: Digest) -> None:
        """Remove the jobs for all replicas of a chunk."""
        for j in range(REPLICAS):
            self.cancel((chunk, j))
        self._retries.forget(chunk)

    def finish(self, now: Millis, key: JobKey, holder: NodeId) -> list[Action]:
        """Complete a placement whose storage node has signed a receipt for the replica."""
        self._space_retries.on_stored(now, holder, key[0])
        if self._has_overflowed and key[0] in self._retries:
            self.on_candidate(now)
        self._retries.forget(key[0])  # the caller repeats the search for the chunk's other replicas
        self._unplaced.pop(key[0], None)
        return self.drop(now, key)

    def drop(self, now: Millis, key: JobKey) -> list[Action]:
        """Remove a finished or obsolete job, and start the next one in the queue."""
        self.cancel(key)
        return self._pump(now)
