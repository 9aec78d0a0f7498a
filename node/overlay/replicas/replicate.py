"""Replication: stores a sealed chunk on several independent storage nodes and keeps it there, even without its owner.

    owner ── Place ──→ placement_jobs ──→ offers (on the holder) ── receipt ──→ all members of the chunk
    each epoch: challenges ──→ a holder that fails for 24 h is given up ──→ placement_jobs: the next in its order

A chunk's members are its owner and its holders. They share no state: each stores the others' receipts and trusts only
its own challenges. Each epoch's seed selects one live holder to repair, and it asks the owner first. Differing views
can produce a surplus copy. When receipts are renewed at the change of era, any holder that ranks below enough others
releases its replica.

This module connects the components. Custodies are stored on disk (custody_table), and rotated through memory if there
are many (sweep).

Source: docs/internals/protocol.md §4, docs/internals/architecture.md.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.records import pack
from consensus.replicas.deposits import Deposit
from consensus.replicas.placement import REPLICAS, Registrant
from node.overlay.machine import (
    Action,
    Channel,
    Finished,
    Noted,
    Rejected,
    Send,
    SetTimer,
    TimerKey,
    Unreadable,
    Verify,
)
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import (
    AdoptReplicas,
    Discard,
    Discarded,
    Fetched,
    KeepAtMost,
    Place,
    RejectReplica,
    ReplicaDamaged,
    ReplicaFound,
    ReplicaMissing,
    SegmentsRead,
    StoragePolicy,
    Stored,
    WithdrawChunk,
)
from node.overlay.replica_protocol.limits import Shedding
from node.overlay.replicas import receipt_rules
from node.overlay.replicas.challenges import ASKS, ChallengeScheduler
from node.overlay.replicas.custody import TABLE, Custody, ReplicateLimits, Signs, read_deposit_file
from node.overlay.replicas.custody_index import HOLDINGS, read_held
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.eviction import Evictor
from node.overlay.replicas.exclusion import Exclusions
from node.overlay.replicas.inventory import Inventory
from node.overlay.replicas.leases import Leases
from node.overlay.replicas.membership import Membership
from node.overlay.replicas.offers import OfferHandler, Transfer
from node.overlay.replicas.placement_jobs import PlacementJobs
from node.overlay.replicas.reclaim import Reclaimer
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.replicas.renewal import Renewals
from node.overlay.replicas.repair import Repairs
from node.overlay.replicas.retries import NEVER
from node.overlay.replicas.self_check import SELF_CHECK, SelfCheck
from node.overlay.replicas.sweep import SWEEP, Sweep
from node.overlay.replicas.withdrawal import Withdrawals
from node.overlay.rows import RowAccess, RowKey, TransientRows, walk

if TYPE_CHECKING:
    from random import Random

ROUND: Final[TimerKey] = ("replicate", "round")
JOBS: Final[TimerKey] = ("replicate", "jobs")
ORDERS: Final = (
    Place,
    WithdrawChunk,
    RejectReplica,
    AdoptReplicas,
    KeepAtMost,
    StoragePolicy,
    Fetched,
    SegmentsRead,
    Discarded,
    ReplicaFound,
    ReplicaMissing,
)
"""The commands that this component handles."""


class Replicator:
    """One node's replication component, in the roles of owner, holder and challenger."""

    def __init__(
        self,
        me: NodeId,
        network: Network,
        rng: "Random",
        limits: ReplicateLimits,
        keys: Signs,
        verify: Verify,
        seed_at: Callable[[int], Digest | None],
        next_exchange: Callable[[], int],
        kept: Iterable[tuple[RowKey, bytes]] = (),
        is_here: Callable[[Digest], bool] = lambda _chunk: True,
        has_room: Callable[[int], bool] = lambda _size: True,
        *,
        rows: RowAccess | None = None,
        is_current: Callable[[NodeId], bool] = lambda _node: True,
        shedding: Callable[[], Shedding] = lambda: Shedding.NONE,
    ) -> None:
        """Initialise. `kept` is the "replicas" table, used without `rows`. peer.py documents the callables."""
        self._me = me
        self._network = network
        self._rng = rng
        self._limits = limits
        self._keys = keys
        self._verify = verify
        self._shedding = shedding
        self._next_exchange = next_exchange
        rows = TransientRows(TABLE, kept, derived=[HOLDINGS]) if rows is None else rows
        self._seeds: dict[int, Digest] = {}
        self._epoch = 0
        custodies = self._custodies = CustodyTable(me, network, limits, rows)
        register = self._register = PlacementRegistry(network, limits, is_current)
        watch = self._watch = ChallengeScheduler(
            me, network, limits, custodies, self._seeds, rng, is_current, shedding, register.permits
        )
        self._self_check = SelfCheck(limits, custodies)
        placing = self._placing = PlacementJobs(me, limits, custodies, register, seed_at, next_exchange)

        def accepts(size: int) -> bool:
            return shedding() is Shedding.NONE and has_room(size)

        self.leases = Leases(limits, custodies, register)
        repairs = self._repairs = Repairs(
            me, network, limits, custodies, register, watch, placing, self._seeds, is_here, self.leases
        )
        self._release = repairs.release
        self._reclaimer = Reclaimer(me, custodies, self.leases, repairs.release)
        taking = self._taking = OfferHandler(
            me, network, limits, custodies, register, verify, seed_at, accepts, self._reclaimer
        )
        self._renewals = Renewals(me, keys, limits, custodies, register, repairs)
        self.withdrawals = Withdrawals(me, network, limits, rows)
        self._members = Membership(
            me,
            network,
            limits,
            verify,
            custodies,
            register,
            watch,
            placing,
            repairs,
            self.withdrawals,
            self._on_admitted,
        )
        self._exclusions = Exclusions(me, limits, custodies, register, watch, placing, repairs)
        self._sweep = Sweep(
            me, limits, custodies, register, watch, placing, repairs, self._renewals, self._exclusions, rng
        )
        self._yielding = Evictor(
            me, register, limits, custodies, placing, taking, repairs.release, self._reclaimer, watch.up
        )
        self.handover = self._yielding.progress
        self.inventory = Inventory(
            me, network, custodies, placing, taking, register, self._renewals.current, self._yielding, watch.up
        )
        self._calls: dict[Digest, int] = {}
        self._deferred: dict[Digest, Place] = {}
        """New deposits that wait for the answers to offers of the old ones. They apply when an epoch starts."""
        self._frames: dict[NodeId, int] = {}
        self._armed: Millis | None = None

    def start(self, now: Millis) -> list[Action]:
        """Load the stored chunk records, and restart interrupted replica transfers."""
        actions = self._custodies.start(now)
        self._sweep.start(now)
        self.leases.start()
        for _, data in walk(self._custodies.rows, TABLE, ("in",)):
            try:
                actions += self._taking.resume(now, data)
            except MalformedError:  # a damaged row; the other members repair its chunk
                actions.append(Noted(Unreadable(1)))
        for chunk, custody in self._custodies.watched.items():
            for j, node in custody.copying.items():
                actions += self._placing.resume(now, (chunk, j), node)
        return self._end_step(now, actions)

    def on_registry(self, now: Millis, era: int, registry: Sequence[Registrant]) -> list[Action]:
        """Add an era's storage nodes, used for placement. After `start`, supply the last three, oldest first."""
        copies = self._register.copies_sought(self._me)
        if self._register.enter(era, registry):
            self._placing.on_candidate(now)
        has_grown = bool(self._seeds) and self._register.copies_sought(self._me) > copies
        actions = self._repairs.repair_watched(now) if has_grown else []
        for custody in list(self._custodies.watched.values()):
            for node in receipt_rules.find_misplaced(self._register, custody, self._me, self._network):
                actions += self._repairs.strike_off(now, custody, node)
        return self._end_step(now, actions)

    def on_seed(self, now: Millis, epoch: int, seed: Digest) -> list[Action]:
        """Start an epoch: schedule its challenges and repair under-replicated chunks.

        Also call this with the current epoch straight after `start`, because receipts cannot be dated until then.
        """
        self._seeds[epoch] = seed
        while len(self._seeds) > self._limits.seeds_max:
            del self._seeds[next(iter(self._seeds))]
        is_new_day = epoch // self._limits.sync_hours != self._epoch // self._limits.sync_hours
        self._epoch = self._renewals.epoch = epoch
        self._custodies.now = now
        self._placing.new_epoch(self._slot())
        self._frames.clear()
        self._watch.new_epoch()
        self._taking.corrupt_senders.new_epoch()
        self.withdrawals.new_epoch()
        actions = self.withdrawals.remind() if is_new_day else []
        if self._custodies:
            delay = self._rng.randrange(self._limits.jitter_ms + 1)
            actions.append(SetTimer(ROUND, Millis(now + delay)))
        actions += self.leases.on_epoch(epoch, seed)
        self._reclaimer.on_epoch(seed)
        actions += self._reopen_deferred() + self._exclusions.on_epoch(now) + self._repairs.repair_watched(now)
        return self._end_step(now, actions + self._yielding.on_epoch(now))

    def on_peer_up(self, now: Millis, peer: NodeId, _dialled: bool) -> list[Action]:
        """Record a connection. While we have one, missed challenges count against the holder."""
        self._watch.on_peer_up(peer)
        self.withdrawals.on_heard(now, peer)
        return self._end_step(now, self._placing.on_peer_up(now, peer))

    def on_peer_lost(self, now: Millis, peer: NodeId) -> list[Action]:
        """Record a disconnection. Challenges and exchanges with that peer time out or fail separately."""
        self._watch.up.pop(peer, None)
        self._placing.on_peer_lost(now, peer)
        return self._end_step(now, [])

    def on_failed(self, now: Millis, _peer: NodeId, exchange: int) -> list[Action]:
        """Handle the failure of one of our offers or notices."""
        self._custodies.removals.referrals.pop(exchange, None)
        return self._end_step(now, self._placing.on_failed(now, exchange))

    def on_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        """Handle a challenge round, a background maintenance step, or a challenge, placement or transfer timeout."""
        if key == ROUND:
            return self._end_step(now, self._round(now))
        if key == SWEEP:
            return self._end_step(now, self._sweep.on_timer(now))
        if key == SELF_CHECK:
            return self._self_check.on_timer(now)
        if key == ASKS:
            actions, failed = self._watch.on_deadline(now)
            for chunk, node in failed:
                actions += self._repairs.give_up(now, self._custodies[chunk], node)
            return self._end_step(now, actions)
        self._armed = None
        actions = self._placing.on_deadline(now) + self._taking.on_deadline(now)
        return self._end_step(now, actions + self._retry(now) + self.withdrawals.retry(now, self._watch.up))

    def _retry(self, now: Millis) -> list[Action]:
        """Repeat the placements, repairs and handovers whose retry is due."""
        chunks, is_all = self._placing.take_retries(now)
        self._sweep.try_backlog(self._custodies.totals.short if is_all else 0)
        actions: list[Action] = []
        for custody in map(self._custodies.get, chunks):
            if custody is not None:
                actions += self._repairs.repair(now, custody) + self._exclusions.enforce(now, custody)
        return actions + self._yielding.on_epoch(now) if chunks else actions

    def _round(self, now: Millis) -> list[Action]:
        actions = self._sweep.on_round(now, is_yielding=self._yielding.excess().includes)
        actions += self._renewals.renew(now, self._custodies.watched.values())
        if self._epoch % self._limits.sync_hours == 0:
            for custody in self._custodies.watched.values():
                if len(custody.ring) != self._register.copies_sought(custody.deposit.owner):
                    actions += receipt_rules.introductions(self._limits, custody, self._me, self._slot())
        if self._shedding() is Shedding.NONE:
            actions += self._repairs.move_to_always_on(now, self._seeds[self._epoch])
        actions += self._self_check.begin(now, self._epoch, self._seeds[self._epoch])
        return actions + self._watch.begin(now, self._epoch)

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int = 0) -> list[Action]:
        """Handle a peer's frame. An invalid one yields a single Rejected and nothing else."""
        try:
            spoken = frames.read(frame)
        except MalformedError as fault:
            return [Noted(Rejected(peer, str(fault)))]
        solicited = isinstance(spoken, frames.SegmentsShown)
        spent = 0
        if not solicited:
            spent = self._frames.get(peer, 0) + 1
            if spent > self._limits.frames_peer_max or (spent == 1 and len(self._frames) >= self._limits.peers_max):
                return [Noted(Rejected(peer, "too many frames in one epoch"))]
        actions = self._dispatch_frame(now, peer, spoken, exchange)
        match actions:
            case [Noted(Rejected())]:
                return actions
            case _:
                self._watch.heard = now
                actions += self.leases.on_frame(peer, spoken)
                if not solicited:
                    self._frames[peer] = spent + receipt_rules.count_ignored(actions)
                return actions if solicited else self._end_step(now, actions)

    def _dispatch_frame(self, now: Millis, peer: NodeId, spoken: frames.ReplicaFrame, exchange: int) -> list[Action]:
        if (exchange < 0) is not isinstance(spoken, (frames.ReplicaOffer, frames.HolderMissing)):
            return [Noted(Rejected(peer, "a frame on the wrong kind of stream"))]
        removals = self._custodies.removals
        match spoken:
            case frames.SegmentsShown():
                return self._watch.on_shown(now, peer, spoken)
            case frames.SegmentsAsked() | frames.SampleRequest():
                return self._watch.on_asked(peer, spoken)
            case frames.ReceiptsNotice():
                return self._members.on_receipts(now, peer, spoken)
            case frames.ReplicaOffer():
                return self._taking.on_offer(now, peer, spoken, exchange, self._slot())
            case frames.ReplicaReply() if exchange in removals.referrals and removals.referrals[exchange][0] == peer:
                return removals.on_referred(exchange)
            case frames.ReplicaReply(answer):
                return self._placing.on_reply(now, peer, exchange, answer)
            case frames.CopyUndone(chunk) | frames.ReplicaReleased(chunk) if chunk in self.withdrawals:
                return self.withdrawals.on_released(now, peer, chunk)
            case frames.CopyUndone(chunk, j):
                return self._placing.on_undone(now, peer, (chunk, j))
            case frames.ReplicaReleased(chunk):
                return self._repairs.on_released(now, peer, chunk) + removals.refer(peer, chunk, self._next_exchange)
            case frames.HolderMissing(chunk, holder) if chunk in self.withdrawals:
                return self.withdrawals.on_missing(now, peer, chunk, holder, exchange)
            case frames.HolderMissing(chunk, holder):
                return self._repairs.on_missing(now, peer, chunk, holder, exchange)
            case frames.LeaseNotice():
                return self.leases.on_notice(peer, spoken)
            case frames.HolderRevoked(chunk, holder):
                return self._repairs.on_revoked(now, peer, chunk, holder)

    def on_command(self, now: Millis, call: int, order: object) -> list[Action]:
        """Handle a replication command from the host (one of the types in ORDERS)."""
        match order:
            case Place():
                return self._end_step(now, self._place(now, call, order))
            case WithdrawChunk(chunk):
                return self._end_step(now, self._withdraw(now, call, chunk))
            case RejectReplica():
                return self._end_step(now, self._repairs.reject(now, order))
            case AdoptReplicas():
                actions, adopted = self._members.adopt(now, order)
                return self._end_step(now, [*actions, Finished(call, adopted)])
            case KeepAtMost():
                return self._end_step(now, [*self._yielding.on_bound(now, order), Finished(call, None)])
            case StoragePolicy():
                return self._end_step(now, [*self._on_policy(now, order), Finished(call, None)])
            case Fetched():
                actions, transfer = self._taking.on_fetched(order)
                return self._end_step(now, actions if transfer is None else actions + self._on_stored(now, transfer))
            case SegmentsRead():
                actions, damaged = self._watch.on_read(order)
                return actions + self._release_damaged(damaged + self._self_check.on_read(order))
            case Discarded():
                return self._custodies.removals.on_discarded(order)
            case ReplicaMissing(root):
                held = read_held(("held", root), self._custodies.rows.get(HOLDINGS, ("held", root)))
                return [] if held is None else self._release_damaged([held.chunk])
            case ReplicaFound():
                actions = self._on_found(now, order)
                return self._end_step(now, [*actions, Finished(call, bool(actions))])
            case _:
                raise TypeError(f"{order!r} is not a replication command")

    def _on_policy(self, now: Millis, order: StoragePolicy) -> list[Action]:
        before = self._register.policy
        actions = self._exclusions.adopt(order) + self.leases.renew_listed()
        after = self._register.policy
        has_limits = any(policy.excluded or policy.restricted for policy in (before, after))
        rules = {(policy.excluded, policy.admitted, policy.restricted, policy.is_current) for policy in (before, after)}
        if has_limits and len(rules) > 1:
            self._sweep.review_all()
            self._placing.on_candidate(now)
            actions += self._exclusions.on_epoch(now)
        if before.owner_limits != after.owner_limits and self._seeds:
            actions += self._yielding.on_epoch(now)
        return actions

    def _slot(self) -> int:
        return self._epoch * self._limits.hour_slots

    def _end_step(self, now: Millis, actions: list[Action]) -> list[Action]:
        """Bring forward any timers that are now due earlier, and unload the chunk records that this step has read."""
        dropped = self._custodies.trim(self._placing.chunks)
        actions += [Finished(self._calls.pop(chunk), None) for chunk in dropped if chunk in self._calls]
        actions += self._sweep.arm(now)
        at = min(self._placing.deadline(), self.withdrawals.deadline())
        incoming = self._taking.deadline()
        if incoming is not None and incoming < at:
            at = incoming
        if at < NEVER and (self._armed is None or at < self._armed):
            self._armed = at
            actions.append(SetTimer(JOBS, at))
        return actions

    # Placement, as the owner

    def _place(self, now: Millis, call: int, order: Place) -> list[Action]:
        actions = self._taking.drop(order.chunk)  # another node's deposit under our digest would conflict
        custody = self._custodies.get(order.chunk)
        if custody is not None and not custody.owned:
            actions = actions + self._release(custody)
            custody = None
        actions += self.withdrawals.revoke(order.chunk)
        if custody is None:
            custody = Custody(*self._sign_deposit(order), owned=True)
            self._custodies.add(custody, now)
        else:
            self._reopen(custody, order)
        earlier = self._calls.get(order.chunk)
        self._calls[order.chunk] = call
        actions += [] if earlier is None else [Finished(earlier, None)]
        return [
            *actions,
            *self._custodies.save(custody),
            *self._repairs.repair(now, custody),
            *self._finish_if_placed(custody),
        ]

    def _sign_deposit(self, order: Place) -> tuple[Deposit, bytes, bytes]:
        deposit = order.deposit(self._network, self._me)
        packed = pack(deposit)
        return deposit, packed, self._keys.sign("deposit", self._network, packed)

    def _reopen(self, custody: Custody, order: Place) -> None:
        """Replace a deposit that no node has accepted. The caller saves the record."""
        is_postdated = receipt_rules.is_postdated(self._limits, custody.deposit.opened, self._slot())
        if not custody.reopens(order, is_postdated=is_postdated):
            return
        if self._placing.may_be_accepted(order.chunk):
            self._deferred[order.chunk] = order
        else:
            self._placing.cancel_chunk(order.chunk)  # its jobs offer the old deposit
            custody.commit(*self._sign_deposit(order))

    def _reopen_deferred(self) -> list[Action]:
        orders, self._deferred = self._deferred, {}
        actions: list[Action] = []
        for chunk, order in orders.items():
            if (custody := self._custodies.get(chunk)) is not None:
                self._reopen(custody, order)
                actions += self._custodies.save(custody)
        return actions

    def _on_admitted(self, custody: Custody, ends_job: bool) -> list[Action]:
        if ends_job:
            self._sweep.try_backlog(REPLICAS)  # the backlog keeps moving for as long as holders accept it
        return self._finish_if_placed(custody)

    def _finish_if_placed(self, custody: Custody) -> list[Action]:
        """Return the result of the Place command once every replica of the chunk has a storage node."""
        chunk = custody.deposit.chunk
        placed = receipt_rules.settlement(custody) if chunk in self._calls else None
        return [] if placed is None else [Finished(self._calls.pop(chunk), placed)]

    def _withdraw(self, now: Millis, call: int, chunk: Digest) -> list[Action]:
        """Start withdrawing one of our chunks from its holders. The command finishes immediately."""
        custody = self._custodies.get(chunk)
        actions = self.withdrawals.begin(now, chunk, custody, self._custodies.barred_with_file(chunk))
        actions += self._repairs.forget(custody) if custody is not None and custody.owned else []
        return actions + [
            Finished(finished_call, None) for finished_call in dict.fromkeys((self._calls.pop(chunk, call), call))
        ]

    # Our own receipts, as a holder

    def _on_stored(self, now: Millis, transfer: Transfer) -> list[Action]:
        custody = transfer.custody(Millis(now - self._limits.seen_ms - 1))
        return self._custodies.removals.set_erased(transfer.deposit.chunk, None) + self._hold(now, custody, transfer.j)

    def _hold(self, now: Millis, custody: Custody, j: int) -> list[Action]:
        self._renewals.sign(custody, j)
        custody.update_ring(self._me)
        custody.placing_until = Millis(now + self._limits.repair_ms)
        self._custodies.add(custody, now)
        assert custody.signed is not None
        frame = frames.encode_receipts_notice((custody.signed,))
        sends: list[Action] = [Send(node, Channel.REPLICAS, frame) for node in custody.members()]
        return [*self._custodies.save(custody), *sends, Noted(Stored(custody.deposit.chunk, j, self._me))]

    def _release_damaged(self, chunks: Iterable[Digest]) -> list[Action]:
        actions: list[Action] = []
        for custody in [self._custodies[chunk] for chunk in dict.fromkeys(chunks) if chunk in self._custodies]:
            actions += [Noted(ReplicaDamaged(custody.deposit.chunk, custody.mine)), *self._release(custody)]
        return actions

    def _on_found(self, now: Millis, order: ReplicaFound) -> list[Action]:
        """Rebuild the record of a replica file, or delete the file if it is unwanted. In doubt, do nothing."""
        custodies = self._custodies
        try:
            custody = read_deposit_file(order.deposit_file, self._network, self._verify, now)
        except MalformedError:
            return []
        chunk, owner, roots = custody.deposit.chunk, custody.deposit.owner, custody.deposit.roots
        is_busy = chunk in custodies.removals or custodies.rows.get(TABLE, ("in", chunk)) is not None
        if is_busy or owner == self._me or order.root not in roots:
            return []
        if (known := custodies.peek(chunk)) is not None:  # we have accepted another replica of it since
            return [Noted(Discard(chunk, order.root))] if known.deposit.roots == roots else []
        if not order.is_intact or custodies.removals.is_erased(chunk, owner):
            return custodies.removals.begin(chunk, order.root, [owner])
        actions = self._hold(now, custody, roots.index(order.root))
        if not self._seeds:  # the receipt could not be dated, so the first round renews it
            actions = [action for action in actions if not isinstance(action, Send)]
        return [*custodies.rows.put(TABLE, ("rebuilt", chunk), b""), *actions]
