"""Repairing under-replicated chunks, removing failed storage nodes, and giving up this node's own replicas.

The owner repairs a chunk if it has it. Otherwise each epoch's seed selects one live holder, which asks the owner first.
`release` is the only way in which a held replica is deleted.

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Callable, Mapping
from typing import Final

from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas.placement import MEMBERS_MAX, REPLICAS, lots, repairer
from node.overlay.machine import Action, Channel, Noted, Rejected, Send
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import Lost, RejectReplica
from node.overlay.replica_protocol.replica_frames import OfferAnswer
from node.overlay.replicas.challenges import ChallengeScheduler
from node.overlay.replicas.custody import Custody, ReplicateLimits
from node.overlay.replicas.custody_index import is_short
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.leases import Leases
from node.overlay.replicas.placement_jobs import PlacementJobs
from node.overlay.replicas.register import PlacementRegistry

MOVED_CHUNKS: Final = 32
MOVED_BYTES: Final = 64_000_000
"""What an owner offers in one epoch, of chunks that lack only a holder that is always on."""


class Repairs:
    """Replaces the lost replicas of one node's chunks. `seeds` is shared and ends with the current epoch's seed."""

    def __init__(
        self,
        me: NodeId,
        network: Network,
        limits: ReplicateLimits,
        custodies: CustodyTable,
        register: PlacementRegistry,
        watch: ChallengeScheduler,
        placing: PlacementJobs,
        seeds: Mapping[int, Digest],
        is_here: Callable[[Digest], bool],
        leases: Leases,
    ) -> None:
        self._me = me
        self._network = network
        self._limits = limits
        self._custodies = custodies
        self._register = register
        self._watch = watch
        self._placing = placing
        self._seeds = seeds
        self._is_here = is_here
        self._leases = leases

    def repair_watched(self, now: Millis) -> list[Action]:
        """Start the repairs needed by the chunks that are in memory and being challenged."""
        self._placing.take_unplaced()
        if not self._custodies.totals.short:
            return []
        short = [custody for custody in self._custodies.watched.values() if is_short(custody, self._custodies.copies)]
        return [action for custody in short for action in self.repair(now, custody)]

    def move_to_always_on(self, now: Millis, seed: Digest) -> list[Action]:
        """Start this epoch's moves. The seed chooses among the watched chunks, so refused ones block no others."""
        policy, copies = self._register.policy, self._register.copies_sought(self._me)
        if not policy.is_current or not policy.always_on:
            return []
        lacking = [
            custody
            for custody in self._custodies.watched.values()
            if custody.owned and policy.always_on.isdisjoint(custody.ring) and not is_short(custody, copies)
        ]
        lacking.sort(key=lambda custody: (custody.deposit.chunk < seed, custody.deposit.chunk))
        actions: list[Action] = []
        moved = 0
        for custody in lacking[:MOVED_CHUNKS]:
            if moved < MOVED_BYTES and self._is_here(custody.deposit.chunk):
                moved += custody.deposit.size
                actions += self._placing.add_always_on_copy(now, custody)
        return actions

    def repair(self, now: Millis, custody: Custody) -> list[Action]:
        """Look for the holders that a chunk is missing, if that is our task in this epoch."""
        chunk = custody.deposit.chunk
        vacant = custody.vacant
        copies = self._register.copies_sought(custody.deposit.owner)
        if not is_short(custody, copies) or self._leases.is_reclaimed(custody.deposit.owner):
            return []
        if chunk not in self._custodies.watched and self._placing.loads()[1] >= self._limits.waiting_max:
            return []  # the sweep returns to it
        if custody.owned:
            if not self._is_here(chunk):
                return []
            turns = zip(custody.replicas_to_place(copies), [*vacant, *[None] * REPLICAS], strict=False)
            return [action for j, old in turns for action in self._placing.begin(now, chunk, j, old)]
        epoch = self._placing.slot // self._limits.hour_slots
        seed = self._seeds.get(epoch)
        if seed is None or now < custody.owner_until or self._placing.under_way(chunk):
            return []
        if (now < custody.placing_until and not vacant) or self._custodies.may_be_deleted(custody):
            return []
        if repairer(lots(self._network, seed, chunk, epoch), custody.ring) != self._me:
            return []
        return self._placing.begin(now, chunk, custody.mine, vacant[0] if vacant else None)

    # Holders that stop counting

    def give_up(self, now: Millis, custody: Custody, node: NodeId) -> list[Action]:
        """Stop counting a storage node's replica of a chunk. It counts again if the node later passes a challenge."""
        holding = custody.holders[node]
        holding.live = False
        holding.recall = False
        holding.misses = 0
        custody.vacant = [*custody.vacant[1 - MEMBERS_MAX :], node]
        custody.update_ring(self._me)
        lost: list[Action] = [] if custody.ring or not custody.owned else [Noted(Lost(custody.deposit.chunk))]
        return [*self._custodies.save(custody), *lost, *self.repair(now, custody)]

    def strike_off(self, now: Millis, custody: Custody, node: NodeId) -> list[Action]:
        """Remove a node permanently from a chunk's storage nodes."""
        actions = self.give_up(now, custody, node) if custody.holders[node].live else []
        self.forget_holder(custody, node)
        return [*actions, *self._custodies.save(custody)]

    def forget_holder(self, custody: Custody, node: NodeId) -> None:
        """Remove a storage node from a chunk's record. The caller saves the record."""
        self._watch.forget(custody.deposit.chunk, node)
        del custody.holders[node]
        custody.asked.pop(node, None)

    def on_released(self, now: Millis, peer: NodeId, chunk: Digest) -> list[Action]:
        """Handle a notice that a holder has no replica, or that the owner has deleted the chunk."""
        custody = self._custodies.get(chunk)
        if custody is None:
            return self._custodies.removals.on_reminder(peer, chunk)
        if not custody.owned and peer == custody.deposit.owner:
            return self._custodies.removals.set_erased(chunk, peer) + self.release(custody)
        if peer not in custody.holders:
            return self._custodies.note_barred_file(chunk, peer, has_file=False)
        if self._watch.is_asking(peer, chunk):
            self._watch.health.on_lost_replica(now, peer)
        is_first_loss = peer not in custody.left
        custody.pass_over(peer, self._limits.ranks_max)
        actions = self._custodies.removals.set_heir(chunk, peer, is_heir=False) + self.strike_off(now, custody, peer)
        # Only now is it a candidate, and perhaps the only one. If it keeps dropping the replica, it waits for an epoch.
        return actions + self.repair(now, custody) if is_first_loss else actions

    def on_missing(self, now: Millis, peer: NodeId, chunk: Digest, holder: NodeId, exchange: int) -> list[Action]:
        """Handle a report that a storage node of our chunk is gone: repair, unless we saw it pass a challenge."""
        custody = self._custodies.get(chunk)
        sender = None if custody is None else custody.holders.get(peer)
        if custody is None or not custody.owned or sender is None or not sender.live:
            return [Noted(Rejected(peer, "a missing-holder notice from a node that is not a live holder"))]
        holding = custody.holders.get(holder)
        if holding is None or not holding.live:
            actions = self.repair(now, custody)
        elif chunk not in self._custodies.watched:  # we cannot confirm it yet, so the holders repair it
            self._custodies.watch(custody, now)
            holding.recall = True
            return [Send(peer, Channel.REPLICAS, frames.reply(OfferAnswer.BUSY), exchange)]
        elif self._watch.vouches_for(now, holder, holding):
            self._watch.double_check(holder, chunk)
            return [Send(peer, Channel.REPLICAS, frames.reply(OfferAnswer.HELD), exchange)]
        else:
            actions = self.give_up(now, custody, holder)
            holding.recall = True  # if it admits the loss it may store the replica again, which a small network needs
        answer = (
            OfferAnswer.YES if self._is_here(chunk) else OfferAnswer.BUSY
        )  # after YES, all holders would wait for us
        return [*actions, Send(peer, Channel.REPLICAS, frames.reply(answer), exchange)]

    # Holders that serve corrupt data

    def reject(self, now: Millis, order: RejectReplica) -> list[Action]:
        """Replace a holder that served corrupt data or none. The last known copy is never rejected."""
        chunk, node, is_corrupt = order
        custody = self._custodies.get(chunk)
        if custody is None or node not in custody.holders or not (custody.owned or self._register.has_holder_audits):
            return []
        if not self._is_here(chunk) and not any(other != node for other in custody.ring):
            return []
        self._register.unreliable[node] = None
        if not custody.owned:  # the others would not take a holder's word, and make their own downloads
            return self._bar(now, custody, node)
        others = [other for other in custody.holders if other != node and self._register.is_current(other)]
        notices = [Send(other, Channel.REPLICAS, frames.encode_revoked(chunk, node)) for other in others]
        deletion = [Send(node, Channel.REPLICAS, frames.encode_released(chunk))] if is_corrupt else []
        barring = self._bar(now, custody, node) + self._custodies.note_barred_file(chunk, node, has_file=True)
        return [*deletion, *notices, *barring]

    def on_revoked(self, now: Millis, peer: NodeId, chunk: Digest, node: NodeId) -> list[Action]:
        """Handle the owner's notice that another holder has served corrupt data."""
        custody = self._custodies.get(chunk)
        if custody is not None and peer != custody.deposit.owner:
            return [Noted(Rejected(peer, "a revocation that is not the owner's"))]
        if custody is None or len(self._custodies.barred(chunk)) >= self._limits.ranks_max:
            return []
        if node not in custody.holders:
            return self._custodies.bar(chunk, node)
        custody.owner_until = Millis(now + self._limits.transfer_ms)
        return self._bar(now, custody, node)

    def revocations(self, custody: Custody, holder: NodeId) -> list[Action]:
        """Return the notices that stop a new holder of our chunk from counting nodes that served corrupt data."""
        chunk = custody.deposit.chunk
        barred = self._custodies.barred(chunk) if custody.owned and self._register.is_current(holder) else []
        return [Send(holder, Channel.REPLICAS, frames.encode_revoked(chunk, node)) for node in barred]

    def _bar(self, now: Millis, custody: Custody, node: NodeId) -> list[Action]:
        self._watch.health.on_lost_replica(now, node)
        custody.pass_over(node, self._limits.ranks_max)
        barred = self._custodies.bar(custody.deposit.chunk, node)
        return [*barred, *self.strike_off(now, custody, node), *self.repair(now, custody)]

    # Our own membership

    def release(self, custody: Custody) -> list[Action]:
        """Delete the replica that we hold. The chunk's other members are notified when its file is gone."""
        deposit, removals = custody.deposit, self._custodies.removals
        actions = self.forget(custody)
        members = [deposit.owner]  # a holder that has missed a deletion would take our notice for a loss, and repair it
        if not removals.is_erased(deposit.chunk, deposit.owner):
            members += custody.holders
            for heir in removals.heirs(deposit.chunk):
                actions += removals.set_heir(deposit.chunk, heir, is_heir=False)
        return actions + removals.begin(deposit.chunk, deposit.roots[custody.mine], members)

    def forget(self, custody: Custody) -> list[Action]:
        """Stop tracking a chunk that this node owned or stored."""
        chunk = custody.deposit.chunk
        self._watch.forget(chunk)
        self._placing.cancel_chunk(chunk)
        return self._custodies.remove(custody)
