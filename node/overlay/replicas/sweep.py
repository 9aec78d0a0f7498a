"""Maintenance of the chunk records that do not fit in memory, at a cost per epoch independent of their number.

Three cursors move through the rows:

    sample    in each round, watches the next chunks and some random ones, from which challenges draw their segments
    review    covers all chunks within an era, renewing receipts and applying sample results to a holder's replicas
    backlog   repairs under-replicated chunks, as fast as holders accept them

A node whose custodies are all watched does none of this.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from consensus.encoding import Value, encode
from consensus.ids import Digest, Millis, NodeId
from consensus.replicas.deposits import read_receipt
from node.overlay.machine import Action, SetTimer, TimerKey
from node.overlay.replicas.challenges import ChallengeScheduler
from node.overlay.replicas.custody import TABLE, Custody, ReplicateLimits
from node.overlay.replicas.custody_index import HOLDINGS, read_fields
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.exclusion import Exclusions
from node.overlay.replicas.holder_health import Presumption
from node.overlay.replicas.placement_jobs import PlacementJobs
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.replicas.renewal import Renewals
from node.overlay.replicas.repair import Repairs
from node.overlay.rows import RowCursor, RowKey

if TYPE_CHECKING:
    from random import Random

SWEEP: Final[TimerKey] = ("replicate", "sweep")
BATCH: Final = 128
"""Custodies in one step: about 20 ms, during which the daemon does nothing else."""
HURRIED_MS: Final = 250
"""The interval between steps while a repair is waiting for them."""
SAMPLED_SHARE: Final = 12
"""Each round watches the next `watched_max` divided by this in rotation, and half as many at random."""
RUN: Final = 8
"""Consecutive chunks watched from each random position. A holder could predict the rotation alone."""


class Sweep:
    """Cycles through the chunk records on disk to challenge their storage nodes, renew receipts and start repairs."""

    def __init__(
        self,
        me: NodeId,
        limits: ReplicateLimits,
        custodies: CustodyTable,
        register: PlacementRegistry,
        watch: ChallengeScheduler,
        placing: PlacementJobs,
        repairs: Repairs,
        renewals: Renewals,
        exclusions: Exclusions,
        rng: "Random",
    ) -> None:
        self._rng = rng
        self._me = me
        self._limits = limits
        self._custodies = custodies
        self._register = register
        self._watch = watch
        self._placing = placing
        self._repairs = repairs
        self._renewals = renewals
        self._exclusions = exclusions
        self._sample, self._review = (RowCursor(custodies.rows, TABLE, ("at",)) for _ in range(2))
        self._backlog = RowCursor(custodies.rows, HOLDINGS, ("short",))
        self._hurried = 0
        """Custodies to review at once, because a presumption about a holder has changed."""
        self._presumptions = 0
        self._backlog_due = 0
        """Under-replicated chunks to try before the backlog rests."""
        self._suspects = 0
        """Custodies that the review has put under watch in this epoch."""
        self._review_at = Millis(0)
        self._armed: Millis | None = None

    def start(self, now: Millis) -> None:
        """Resume at the stored cursors, and reload the chunks whose storage nodes were missing challenges."""
        match read_fields(self._custodies.rows.get(HOLDINGS, ("sweep",))):
            case [bytes(sample), bytes(review), *unsettled] if self._custodies.is_partial:
                self._sample.after = ("at", sample)
                self._review.after = ("at", review)
                for custody in self._load(("at", chunk) for chunk in unsettled if isinstance(chunk, bytes)):
                    self._custodies.watch(custody, now)

    def try_backlog(self, count: int) -> None:
        """Schedule repair attempts for `count` more under-replicated chunks."""
        self._backlog_due = min(self._backlog_due + count, self._custodies.totals.short)

    def review_all(self) -> None:
        """Review all chunk records at once."""
        self._hurried = len(self._custodies)

    def arm(self, now: Millis) -> list[Action]:
        """Return the timer for the next step, if it is due earlier than it is set for."""
        if not self._custodies.is_partial:
            return []
        if self._presumptions != self._watch.health.changes:
            self._presumptions, self._hurried = self._watch.health.changes, len(self._custodies)
        at = Millis(now + HURRIED_MS if self._hurried or self._backlog_due else max(self._review_at, now + HURRIED_MS))
        if self._armed is not None and self._armed <= at:
            return []
        self._armed = at
        return [SetTimer(SWEEP, at)]

    def on_timer(self, now: Millis) -> list[Action]:
        """Process the next batch of chunk records on disk.

        Batches are spread evenly, at the higher of two rates. One reviews all records while the receipts of the past
        era are still valid, but is capped, so that a large store does not keep the daemon busy. The other has no cap,
        and completes a pass in three quarters of an era: every record is then reviewed in each era, even on a node that
        is off for a quarter of the time.

        Repairs start only while the queue of placements is under half full, which leaves room for new recordings.
        """
        self._armed = None
        actions: list[Action] = []
        if self._hurried or now >= self._review_at:
            limits = self._limits
            count = len(self._custodies)
            in_overlap = min(limits.renewed, count // max(1, limits.overlap_hours))  # before the old receipts lapse
            per_epoch = max(BATCH, in_overlap, count * 4 // (3 * limits.era_hours))
            self._review_at = Millis(now + limits.epoch_ms * BATCH // per_epoch)
            batch = self._review.take(BATCH)
            self._hurried = max(0, self._hurried - len(batch)) if batch else 0
            actions += self._review_batch(now, self._load(key for key, _ in batch))
        if self._backlog_due and self._placing.loads()[1] < self._limits.waiting_max // 2:
            actions += self._repair_batch(now)
        return actions

    def _load(self, keys: Iterable[RowKey]) -> list[Custody]:
        """Return the chunk records with these keys that are readable and not already being challenged."""
        chunks = [Digest(key[1]) for key in keys if isinstance(key[1], bytes)]
        custodies = [self._custodies.get(chunk) for chunk in chunks if chunk not in self._custodies.watched]
        return [custody for custody in custodies if custody is not None]

    # Review

    def _review_batch(self, now: Millis, batch: list[Custody]) -> list[Action]:
        actions: list[Action] = []
        for custody in batch:
            actions += self._custodies.reindex(custody)
            actions += self._apply_presumptions(now, custody) + self._exclusions.enforce(now, custody)
            if self._suspects < self._limits.watched_max // 4 and self._is_suspect(now, custody):
                self._suspects += self._custodies.watch(custody, now)
                custody.recall_holders()
        return actions + self._renewals.renew(now, batch)

    def _apply_presumptions(self, now: Millis, custody: Custody) -> list[Action]:
        actions: list[Action] = []
        for node, holding in custody.holders.items():
            presumed = self._watch.health.presumed.get(node)
            if presumed is Presumption.GONE and holding.live:
                actions += self._repairs.give_up(now, custody, node)
                self.try_backlog(1)
            elif presumed is Presumption.BACK and not holding.live and not self._is_lapsed(holding.until):
                holding.live = True
                custody.vacant = [other for other in custody.vacant if other != node]
                custody.update_ring(self._me)
                actions += self._custodies.save(custody)
        return actions

    def _is_suspect(self, now: Millis, custody: Custody) -> bool:
        """Return whether a chunk may have a lost or surplus replica, and so should be challenged out of turn."""
        has_surplus = custody.mine >= 0 and len(custody.ring) > self._custodies.copies
        if has_surplus or self._exclusions.releasable(now, custody):
            return True
        live = [(node, holding) for node, holding in custody.holders.items() if holding.live]
        return any(self._is_lapsed(holding.until) or self._may_be_lost(now, custody, node) for node, holding in live)

    def _may_be_lost(self, now: Millis, custody: Custody, node: NodeId) -> bool:
        """Return whether a holder that is losing replicas has not signed for this one since that began."""
        since = self._watch.health.losing_since(now, node)
        if since is None:
            return False
        receipt = read_receipt(custody.holders[node].signed.packed, custody.deposit.network)
        epochs_ago = -((since - now) // self._limits.epoch_ms)
        return receipt.since < self._placing.slot - epochs_ago * self._limits.hour_slots

    def _is_lapsed(self, until: int) -> bool:
        """Return whether a receipt is so old that its holder's own review should have renewed it."""
        return until + self._limits.era_hours * self._limits.hour_slots < self._placing.slot

    # Backlog

    def _repair_batch(self, now: Millis) -> list[Action]:
        # Rows that are skipped cost a tenth of those that are read.
        rows = self._backlog.take(min(4 * BATCH, self._backlog_due))
        batch = self._load(key for key, row in rows if self._has_candidate(row))
        self._backlog_due = self._backlog_due - len(rows) if rows else 0
        actions = self._renewals.renew(now, batch)  # a holder's offer carries its own receipt
        for custody in batch:
            if custody.deposit.chunk in self._custodies:
                actions += self._repairs.repair(now, custody)
        return actions

    def _has_candidate(self, row: bytes) -> bool:
        """Return whether any node could become another holder of the chunk. In a small network there is often none."""
        nodes = self._register.entities
        match read_fields(row):
            case [int(copies), bytes(owner)]:
                return copies < len(nodes) - (owner in nodes)
            case _:
                return True

    # Samples

    def on_round(self, now: Millis, *, is_yielding: Callable[[NodeId], bool]) -> list[Action]:
        """Replace the in-memory chunks whose check is complete with the next ones. Call it before a challenge round."""
        custodies = self._custodies
        limits = self._limits
        if not custodies.is_partial:
            return []
        self._suspects = 0
        self.try_backlog(limits.waiting_max)
        actions: list[Action] = []
        for custody in [*custodies.watched.values()] if len(custodies) > limits.watched_max else ():
            actions += custodies.reindex(custody)
            if self._renewals.is_surplus(now, custody):
                actions += self._repairs.release(custody)
            elif self._is_settled(now, custody, is_yielding=is_yielding(custody.deposit.owner)):
                self._watch.forget(custody.deposit.chunk)
                custodies.unwatch(custody)
        wanted = min(max(1, limits.watched_max // SAMPLED_SHARE), limits.watched_max - len(custodies.watched))
        for custody in self._load(key for key, _ in (self._sample.take(wanted) if wanted > 0 else ())):
            custodies.watch(custody, now)
        for _ in range(wanted // (2 * RUN)):
            run = custodies.rows.page(TABLE, ("at",), ("at", self._rng.randbytes(32)), RUN)
            for custody in self._load(key for key, _ in run):
                custodies.watch(custody, now)
        return actions + self._save()

    def _is_settled(self, now: Millis, custody: Custody, *, is_yielding: bool) -> bool:
        limits = self._limits
        age = now - custody.watched_since
        if age >= 2 * limits.repair_ms and not _is_missing_challenges(custody):
            return True
        if age < limits.challenge_hours * limits.epoch_ms // 2 or (is_yielding and custody.mine >= 0):
            return False
        return not any(holder.recall or holder.misses for holder in custody.holders.values() if holder.live)

    def _save(self) -> list[Action]:
        positions = [b"" if cursor.after is None else cursor.after[1] for cursor in (self._sample, self._review)]
        unsettled = [chunk for chunk, custody in self._custodies.watched.items() if _is_missing_challenges(custody)]
        state: list[Value] = [*positions, *unsettled]
        return [*self._custodies.rows.put(HOLDINGS, ("sweep",), encode(state))]


def _is_missing_challenges(custody: Custody) -> bool:
    return any(holding.live and holding.misses for holding in custody.holders.values())
