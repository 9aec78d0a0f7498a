"""The checks that a club reaches no dead end: finality returns, and no handover takes a needless risk.

They judge by what the nodes really did and whom they could reach, not by the presence that the chain records.

Source: docs/internals/protocol.md §7.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Final

from consensus.blocks.actions import DutyDone
from consensus.blocks.checkpoint import Checkpoint
from consensus.ids import NodeId
from consensus.params import RULES_1
from netsim.consensus.life import ClubLife
from netsim.consensus.network import ConsensusOnlyNode
from netsim.consensus.observer import ConsensusObserver
from netsim.engine.checks import Check, Report
from netsim.engine.world import World
from node.overlay.consensus.clocks import LEAP_SLOTS, OFFSET_MS_MAX, timekeepers

RECOVERY_EPOCHS: Final = 6
"""The time within which a connected quorum must finalise a new checkpoint."""
LISTENING_EPOCHS: Final = 2
"""The extra time for a quorum that needs a restored voter."""
TRIAL_EPOCHS: Final = 2
"""How long before its handover a successor may have signed."""
VOTERS_KEPT: Final = 3


class Recovers(Check):
    """Checks that a connected quorum of the voters, with correct clocks and their journals, finalises in time.

    One restored voter counts too, if it reaches all the others, the voters are not changing, and it is no quorum by
    itself. That includes the quorum rule of the last final checkpoint, by which it may have finalised another branch.

    A node whose clock is ahead cannot know it unless it reaches enough correct ones. If it signs then, its journal
    silences it, so its clock counts as wrong until the time of that signature. While its chain advances or a member
    responds, only members can warn it, because otherwise strangers could halt a new network.
    """

    def __init__(self, observer: ConsensusObserver, life: ClubLife) -> None:
        self._observer = observer
        self._world = observer.world
        self._life = life
        self._silenced_until: dict[NodeId, int] = {}
        self._waiting: dict[NodeId, tuple[object, int]] = {}
        """For each node in a quorum, its situation and the time since which that has not changed."""

    def watch(self, world: World, report: Report) -> None:
        """Check in every slot."""
        slot_ms = self._observer.slot_ms
        world.on_fact(DutyDone, self._on_signed)
        world.every(slot_ms, lambda: self._look(report), start=world.now + slot_ms // 2)

    def _clock_error(self, node: NodeId) -> int:
        return self._world.by_id[node].now(self._world.now) - self._world.now

    def _is_on_time(self, node: NodeId) -> bool:
        return abs(self._clock_error(node)) <= OFFSET_MS_MAX

    def _reached(self, node: ConsensusOnlyNode) -> set[NodeId]:
        """Return the node and the running peers to which it has a working connection."""
        here = self._world.by_id[node.me].index
        blocked = self._world.circuits.blocked
        peers = (self._world.by_id[peer] for peer in node.peers)
        return {node.me} | {
            peer.id for peer in peers if peer.up and not (blocked(here, peer.index) or blocked(peer.index, here))
        }

    def _on_signed(self, now: int, index: int, _duty: DutyDone) -> None:
        node = self._world.nodes[index].machine
        if not isinstance(node, ConsensusOnlyNode) or self._clock_error(node.me) <= OFFSET_MS_MAX:
            return
        reached = self._reached(node)
        has_leapt = self._clock_error(node.me) > LEAP_SLOTS * self._observer.slot_ms
        members = reached & {node.me, *timekeepers(node.participant.head())}
        if len(members) > 1 or not has_leapt or self._silenced_until.get(node.me, 0) > now:
            reached = members
        if 2 * sum(map(self._is_on_time, reached)) < len(reached):
            self._world.counts["nodes that signed for the future unawares"] += node.me not in self._silenced_until
            self._silenced_until[node.me] = max(self._silenced_until.get(node.me, 0), now + self._clock_error(node.me))

    def _can_vote(self, name: NodeId, reached: set[NodeId]) -> bool:
        """Return whether a node's clock lets it vote, and whether it can fetch a lost chain up to its last source."""
        if not self._is_on_time(name) or self._silenced_until.get(name, 0) > self._world.now:
            return False
        source = self._life.lost_sources.get(self._world.by_id[name].index)
        if source is None:
            return True
        states = (node.participant.next()[0] for node in self._observer.honest if node.me in reached)
        return any(state.height and max(state.checkpoint.justified) >= source for state in states)

    def _quorums(self) -> Iterator[tuple[ConsensusOnlyNode, set[NodeId], int]]:
        """Yield each voter in a connected quorum, with the nodes that it reaches and the epochs that it may take."""
        world = self._world
        running = {node.me: node for node in self._observer.honest}
        reached = {name: self._reached(node) for name, node in running.items()}
        fit = {name for name in running if self._can_vote(name, reached[name])}
        restored = {world.nodes[index].id for index in self._life.without_journal}
        for name, node in running.items():
            group = reached[name]
            if 2 * sum(map(self._is_on_time, group)) <= len(group):
                continue  # the wrong clocks outvote the correct ones
            state = node.participant.next()[0]
            at = state.checkpoint
            voters = {voter for voter in fit & group & at.key_of.keys() if reached[voter] == group}
            if name not in voters - restored:
                continue
            is_complete = (
                voters == at.key_of.keys() == state.at_final.key_of.keys() == {one.node for one in at.next_voters}
            )
            may_have_forked = any(self._is_quorum(one, voters & restored) for one in (at, state.at_final))
            if self._is_quorum(at, voters - restored):
                yield node, group, RECOVERY_EPOCHS
            elif is_complete and len(voters & restored) == 1 and not may_have_forked:
                yield node, group, RECOVERY_EPOCHS + LISTENING_EPOCHS

    def _is_quorum(self, at: Checkpoint, voters: set[NodeId]) -> bool:
        founder = self._observer.society.spec.server
        is_needed = at.rules == RULES_1  # as the only fallback proposer
        return at.is_quorum(founder, voters) and (founder in voters or not is_needed)

    def _look(self, report: Report) -> None:
        world = self._world
        before, self._waiting = self._waiting, {}
        for node, group, epochs in self._quorums():
            final = node.participant.final.hour
            situation = final, epochs, {(name, world.by_id[name].life) for name in group}
            known, since = before.get(node.me, (None, 0))
            if known != situation:
                since = world.now
            self._waiting[node.me] = situation, since
            if world.now - since >= epochs * self._observer.epoch_ms:
                report(
                    world.by_id[node.me].index,
                    f"in epoch {self._observer.epoch}, a quorum has been connected for {epochs} epochs, "
                    f"but the last final checkpoint is from epoch {final} "
                    f"and the newest block from epoch {node.participant.head().checkpoint.epoch}",
                )


class HandoverCheck(Check, ABC):
    """Base class of a check of each completed handover that began in epoch `first_epoch` or later.

    It reports at the end of the run, so that it can say whether the club has paid for the violation.
    """

    def __init__(self, observer: ConsensusObserver, first_epoch: int) -> None:
        self.observer = observer
        self._first_epoch = first_epoch

    def applies(self, before: Checkpoint) -> bool:
        """Return whether the check covers a handover that follows this checkpoint."""
        return before.voters_rules != RULES_1

    @abstractmethod
    def violations(self, before: Checkpoint, after: Checkpoint) -> Iterator[tuple[NodeId, str]]:
        """Yield each node that the handover between two checkpoints treated wrongly, with a description."""

    def end(self, world: World, report: Report) -> None:
        """Check the handovers that the observer has seen."""
        final = self.observer.final_epoch
        stall = f"; finality ended in epoch {final}" if self.observer.epoch - final > RECOVERY_EPOCHS else ""
        for before, after in self.observer.handovers.values():
            if before.named >= self._first_epoch and self.applies(before):
                for node, what in self.violations(before, after):
                    index = world.by_id[node].index
                    report(index, f"in epoch {after.epoch}, node {index} {what}{stall}")


class KeepsThreeVoters(HandoverCheck):
    """Checks that only a dismissal, a resignation or an expulsion leaves fewer than three voters."""

    def violations(self, before: Checkpoint, after: Checkpoint) -> Iterator[tuple[NodeId, str]]:
        """Yield the voters that were removed although nobody had asked for it."""
        asked = {one.node for one in self.observer.society.requests if not one.admit and one.epoch <= after.epoch}
        if len(after.voters) < VOTERS_KEPT:
            for node in sorted(before.key_of.keys() - {*after.key_of, *after.expelled, *asked}):
                yield node, f"was removed for absence, which left {len(after.voters)} voters"


class SuccessorsSigned(HandoverCheck):
    """Checks that a node becomes a voter only after it has voted. Rules 2 have no trial, so any block will do."""

    def __init__(self, observer: ConsensusObserver, first_epoch: int) -> None:
        super().__init__(observer, first_epoch)
        self._signed = set[tuple[NodeId, int]]()

    def watch(self, world: World, report: Report) -> None:
        """Record the epochs in which each node signs."""
        del report

        def note(_now: int, index: int, duty: DutyDone) -> None:
            spec = self.observer.society.spec
            if duty.what == "vote":
                self._signed.add((world.nodes[index].id, duty.at))
            elif spec.rules_3_era is None:
                self._signed.add((world.nodes[index].id, duty.at // spec.params.hour_slots))

        world.on_fact(DutyDone, note)

    def violations(self, before: Checkpoint, after: Checkpoint) -> Iterator[tuple[NodeId, str]]:
        """Yield the new voters that signed nothing shortly before they took over."""
        epochs = range(before.named - TRIAL_EPOCHS, after.epoch)
        for node in sorted(after.key_of.keys() - before.key_of.keys()):
            is_honest = self.observer.world.by_id[node].index not in self.observer.crooked
            if is_honest and not any((node, epoch) in self._signed for epoch in epochs):
                yield node, f"became one of {len(after.voters)} voters without having signed"
