"""Handing over replicas when a storage node reduces its capacity, limits an owner or leaves permanently.

    KeepAtMost ── each epoch, while over the limit ──→ the replica is offered to the next node in its order
                                                    └→ enough others are seen to hold the chunk ──→ released

Replicas with the most other holders go first. No state is persisted: after a restart the host sets the limit again, and
the holders are known from their receipts. A replica that no node accepts is kept, unless the disk is completely full.
In that case replicas with two other holders that are online are released, and those holders repair them.

Several holders may need space at the same moment, before they hear of each other. They therefore draw lots for each
chunk in each epoch, and the winner keeps its copy in that epoch and the next.

A node that leaves a small network cannot find R others. It releases a replica once all nodes that stay have proved
their copies.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from functools import partial
from typing import Final

from consensus.ids import Millis, NodeId
from node.overlay.machine import Action
from node.overlay.replica_protocol.host_messages import KeepAtMost
from node.overlay.replicas.custody import Custody, ReplicateLimits
from node.overlay.replicas.custody_index import HOLDINGS, read_held
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.excess import Excess, HandoverState
from node.overlay.replicas.offers import OfferHandler
from node.overlay.replicas.placement_jobs import PlacementJobs
from node.overlay.replicas.receipt_rules import has_lasting_copies
from node.overlay.replicas.reclaim import Reclaimer, holder_lot
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.rows import RowCursor

ENOUGH: Final = 2
"""The number of other holders required to release a replica even when the disk is full."""
_HANDOVER_EPOCHS: Final = 6
"""The time for handing an excess over, after which lapsed replicas are removed without a successor."""
_SEARCHED: Final = 8
"""The index rows read for each free place in memory, since a limited owner's replicas may be few among many."""


class Evictor:
    """Keeps the data that a node stores for others under a limit. `release` deletes a replica."""

    def __init__(
        self,
        me: NodeId,
        register: PlacementRegistry,
        limits: ReplicateLimits,
        custodies: CustodyTable,
        placing: PlacementJobs,
        taking: OfferHandler,
        release: Callable[[Custody], list[Action]],
        reclaimer: Reclaimer,
        connected: Container[NodeId],
    ) -> None:
        self._me = me
        self._register = register
        self._leaving_since: Millis | None = None
        self._limits = limits
        self._custodies = custodies
        self._placing = placing
        self._taking = taking
        self._release = release
        self._reclaimer = reclaimer
        self._connected = connected
        self._excess_since: Millis | None = None
        self._next = RowCursor(custodies.rows, HOLDINGS, ("held",))

    def excess(self) -> Excess:
        """Return the bytes above the offered space and above the limits for owners."""
        return Excess(self._taking.excess(), self._custodies.owner_bytes, self._register.policy.owner_limits)

    def progress(self) -> tuple[int, list[HandoverState]]:
        """Return the bytes to hand over, and the states of those replicas that are in memory."""
        return self.excess().size, sorted({self._state(custody) for custody in self._surplus(self.excess())})

    def _state(self, custody: Custody) -> HandoverState:
        register, owner = self._register, custody.deposit.owner
        if self._is_replaced(custody):
            return HandoverState.CONFIRMING
        if self._custodies.may_be_deleted(custody):
            return HandoverState.REBUILT
        if custody.copying:
            return HandoverState.TRANSFERRING
        if any(node not in custody.ring and register.is_lasting(owner, node) for node in register.entities):
            return HandoverState.NOT_ACCEPTED
        return HandoverState.NO_SUCCESSOR

    def on_bound(self, now: Millis, order: KeepAtMost) -> list[Action]:
        """Apply a new limit on the bytes stored for other nodes."""
        self._taking.most = min(order.size, self._limits.quota_bytes)
        lapsed = self._remove_lapsed(Excess(self._taking.excess(), {}, {})) if order.at_once else []
        self._watch_more(now)
        over_quota = Excess(self._taking.excess(), {}, {})  # an owner's limit never justifies fewer copies
        needed = self._release_surplus(over_quota, partial(self._may_go_at_once, now)) if order.at_once else []
        return [*lapsed, *needed, *self.on_epoch(now)]

    def _may_go_at_once(self, now: Millis, custody: Custody) -> bool:
        """Return whether enough other holders are online. Those without a connection are challenged next."""
        online = []
        for node, holding in custody.holders.items():
            is_answering = node in self._connected or holding.has_passed_since(now - self._limits.epoch_ms)
            if holding.live and not holding.misses and is_answering:
                online.append(node)
            holding.recall |= holding.live and node not in self._connected
        return len(online) >= ENOUGH and not self._must_keep(custody, online)

    def _must_keep(self, custody: Custody, others: Iterable[NodeId]) -> bool:
        """Return whether the other holders may be relying on our copy, as we would on theirs."""
        chunk, epoch = custody.deposit.chunk, self._placing.slot // self._limits.hour_slots
        staying = [node for node in others if node not in self._register.policy.leaving]
        return any(
            all(holder_lot(chunk, node, salt) < holder_lot(chunk, self._me, salt) for node in staying)
            for salt in (b"%d" % epoch, b"%d" % (epoch - 1))
        )

    def on_epoch(self, now: Millis) -> list[Action]:
        """Delete the replicas that other nodes have taken over, and look for storage nodes for the remaining excess.

        A handover takes several epochs, and each call moves every surplus replica on by a step. It is offered to a
        successor. Once there is one, the holders without a recent proof are challenged. When enough of them have
        passed, it is released. A receipt alone never releases a replica here, because its signer may have lost the copy
        since.

        The steps run in reverse, so that what is released is not offered again.
        """
        fresh = now - self._limits.seen_ms
        is_leaving = self._me in self._register.policy.leaving
        if not is_leaving:
            self._leaving_since = None
        elif not self._leaving_since:
            self._leaving_since = now
        proved_since = max(fresh, self._leaving_since or fresh)
        # Two nodes that leave together must hear of each other first, or each would rely on the other's copy.
        is_announced = now - (self._leaving_since or now) >= self._limits.epoch_ms

        def may_go(custody: Custody) -> bool:
            proved = [node for node, holder in custody.holders.items() if holder.has_passed_since(fresh)]
            if len(proved) >= self._copies_needed(custody) and not self._must_keep(custody, proved):
                return True
            return is_announced and has_lasting_copies(self._register, custody, proved_since=proved_since)

        actions = self._release_surplus(self.excess(), may_go)
        if not self.excess().size:
            self._excess_since = None
        elif not self._excess_since:
            self._excess_since = now
        if now - (self._excess_since or now) >= _HANDOVER_EPOCHS * self._limits.epoch_ms:
            actions += self._remove_lapsed(self.excess())
        self._watch_more(now)
        for custody in self._surplus(self.excess()):
            if self._is_replaced(custody):
                for holding in custody.holders.values():
                    holding.recall |= holding.live and not holding.has_passed_since(proved_since)
            elif not self._custodies.may_be_deleted(custody):
                actions += self._placing.hand_over(now, custody)
        return actions

    def _is_replaced(self, custody: Custody) -> bool:
        """Return whether enough other nodes have signed for a chunk, so that only their proofs are missing."""
        if _live(custody) >= self._copies_needed(custody):
            return True
        return self._me in self._register.policy.leaving and has_lasting_copies(self._register, custody)

    def _copies_needed(self, custody: Custody) -> int:
        return self._register.handover_copies(custody.deposit.owner, self._me)

    def _remove_lapsed(self, excess: Excess) -> list[Action]:
        actions: list[Action] = []
        for held in self._reclaimer.candidates():
            if excess.includes(held.owner):
                excess.deduct(held.owner, held.size)
                actions += self._reclaimer.remove([held])
        return actions

    def _watch_more(self, now: Millis) -> None:
        """Start challenges for enough chunks to cover the excess: only they can show a replica is safe elsewhere."""
        custodies = self._custodies
        excess = self.excess()
        if not excess.size or not custodies.is_partial:
            return
        for watched in custodies.watched.values():
            if watched.mine >= 0:
                excess.deduct(watched.deposit.owner, watched.deposit.size)
        space = self._limits.watched_max * 3 // 4 - len(custodies.watched)  # the rest is for samples and new chunks
        for key, row in self._next.take(space * _SEARCHED) if excess.size and space > 0 else ():
            held = read_held(key, row)
            if held is None or held.chunk in custodies.watched or not excess.includes(held.owner):
                continue
            if (custody := custodies.get(held.chunk)) is not None and custodies.watch(custody, now):
                excess.deduct(held.owner, held.size)
                space -= 1
            if not space or not excess.size:
                self._next.after = key
                return

    def _release_surplus(self, excess: Excess, may_go: Callable[[Custody], bool]) -> list[Action]:
        return [action for custody in list(self._surplus(excess, may_go)) for action in self._release(custody)]

    def _surplus(self, excess: Excess, may_go: Callable[[Custody], bool] = lambda _custody: True) -> Iterator[Custody]:
        """Yield enough replicas to cover the excess, starting with those that have the most other holders."""
        if not excess.size:
            return
        held = [custody for custody in self._custodies.watched.values() if custody.mine >= 0 and may_go(custody)]
        for custody in sorted(held, key=lambda one: (-_live(one), holder_lot(one.deposit.chunk, self._me))):
            if excess.includes(custody.deposit.owner):
                excess.deduct(custody.deposit.owner, custody.deposit.size)
                yield custody


def _live(custody: Custody) -> int:
    """Count the other holders that are live."""
    return sum(holder.live for holder in custody.holders.values())
