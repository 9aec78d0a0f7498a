"""The checks of what rules 4 promise to a club of part-time machines: fair credit, no unearned vote, no unfair miss.

They judge by what the nodes really stored and when they really ran, not by what the chain has recorded of that.

Source: docs/internals/protocol.md §4, §6, §7.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from consensus.blocks.actions import DutyDone, NewBlock
from consensus.blocks.checkpoint import Checkpoint
from consensus.blocks.state import at_slot, must_publish
from consensus.ids import Digest, NodeId
from consensus.params import RULES_1
from consensus.time_units import HOUR_MS, WEEK_MS
from netsim.consensus.network import ConsensusOnlyNode
from netsim.consensus.observer import ConsensusObserver
from netsim.consensus.recovery import HandoverCheck
from netsim.engine.checks import Check, Report
from netsim.engine.world import Started, World

CREDIT_TOLERANCE: Final = 0.2
DAILY_HOURS: Final = 8
WORKING_DAYS: Final = 5
OPEN_VOTERS: Final = 7
"""The fewest voters that may gain one by work."""


class CreditFollowsWork(Check):
    """Checks that in the last settled week, each node's share of the credit is within 20 % of its share of the work.

    Work is storage times hours. The check covers the nodes that are on for eight hours a day, on five days or more.
    """

    def __init__(self, observer: ConsensusObserver, stored_mb: Sequence[int]) -> None:
        self._observer = observer
        self._stored_mb = stored_mb
        self._online = [bytearray() for _ in stored_mb]
        """For each node, whether it ran in the middle of each slot."""

    def watch(self, world: World, report: Report) -> None:
        """Record which nodes run."""
        del report

        def sample() -> None:
            for node, online in zip(world.nodes, self._online, strict=True):
                online.append(node.up)

        world.every(self._observer.slot_ms, sample, start=world.now + self._observer.slot_ms // 2)

    def shares(self) -> list[dict[str, Any]]:
        """Return the week of each storing node as JSON data, or nothing unless all were members for the whole week."""
        observer = self._observer
        heads = (node.participant.head().checkpoint for node in observer.honest)
        at = max(heads, key=lambda checkpoint: checkpoint.epoch, default=observer.society.genesis.checkpoint)
        epochs = -(-WEEK_MS // observer.epoch_ms)
        week = at.tally.epochs[-epochs:]
        storing = {number: observer.society.ids[number] for number, mb in enumerate(self._stored_mb) if mb}
        if len(week) < epochs or week[0].epoch < self._first_epoch(at, [*storing.values()]):
            return []
        size = observer.society.spec.params.hour_slots
        online = {number: self._online[number][week[0].epoch * size :][: epochs * size] for number in storing}
        work = {number: self._stored_mb[number] * online[number].count(1) for number in storing}
        credit = {
            number: sum(entry.work for epoch in week if (entry := epoch.get(node))) for number, node in storing.items()
        }
        day = b"\1" * (DAILY_HOURS * HOUR_MS // observer.slot_ms)
        return [
            {
                "node": number,
                "stored_gb": round(self._stored_mb[number] / 1_000),
                "hours": round(online[number].count(1) * observer.slot_ms / HOUR_MS, 1),
                "share_work": work[number] / max(1, sum(work.values())),
                "share_credit": credit[number] / max(1, sum(credit.values())),
                "is_covered": day in online[number] and online[number].count(1) >= WORKING_DAYS * len(day),
            }
            for number in storing
        ]

    def _first_epoch(self, at: Checkpoint, nodes: Sequence[NodeId]) -> int:
        """Return the epoch from which credit is due. A newcomer is a member from the second era on."""
        spec = self._observer.society.spec
        eras = max(int(not {*nodes} <= {*spec.founders}), spec.rules_4_era or 0)
        return min(at.epoch, eras * spec.params.era_hours)

    def end(self, world: World, report: Report) -> None:
        """Compare the shares."""
        del world
        for row in self.shares():
            if row["is_covered"] and abs(row["share_credit"] / row["share_work"] - 1) > CREDIT_TOLERANCE:
                report(
                    row["node"],
                    f"node {row['node']} stores {row['stored_gb']} GB for {row['hours']:g} hours a week, which is "
                    f"{100 * row['share_work']:.1f} % of the work, "
                    f"but got {100 * row['share_credit']:.1f} % of the credit",
                )


class VotesEarned(HandoverCheck):
    """Checks that a node becomes a voter only by admission or, among seven voters or more, by storing something."""

    def __init__(self, observer: ConsensusObserver, first_epoch: int, stored_mb: Sequence[int]) -> None:
        super().__init__(observer, first_epoch)
        self._stored_mb = stored_mb

    def applies(self, before: Checkpoint) -> bool:
        """Cover the handovers under every quorum rule, since rules 4 can begin before that of rules 1 has ended."""
        del before
        return True

    def violations(self, before: Checkpoint, after: Checkpoint) -> Iterator[tuple[NodeId, str]]:
        """Yield the new voters that nobody admitted, unless their work may stand in for that."""
        society = self.observer.society
        admitted = {*society.spec.founders, *(before.roster.admitted if before.roster else ())}
        admitted |= {request.node for request in society.requests if request.admit and request.epoch <= before.named}
        for node in sorted(after.key_of.keys() - before.key_of.keys() - admitted):
            if not self._stored_mb[society.ids.index(node)]:
                yield node, "became a voter without work or admission"
            elif len(before.voters) < OPEN_VOTERS:
                yield node, f"joined {len(before.voters)} voters without a decision"


class MissesDeserved(Check):
    """Checks that no running leader is charged with a miss in a slot that it had to leave to the fallback proposers."""

    def __init__(self, observer: ConsensusObserver, first_epoch: int) -> None:
        self._observer = observer
        self._first_epoch = first_epoch
        self._judged = set[Digest]()
        self._started: dict[int, int] = {}
        self._published = set[tuple[int, int]]()
        self._unfair: list[tuple[int, str]] = []
        self.slots_left = 0
        """The blocks that followed the turn of a leader that was not obliged to publish."""

    def watch(self, world: World, report: Report) -> None:
        """Judge each block once, on the first node that has applied it."""
        del report
        world.on_fact(Started, lambda now, index, _fact: self._started.update({index: now}))
        world.on_fact(DutyDone, self._on_signed)
        world.on_fact(NewBlock, self._on_block)

    def _on_signed(self, _now: int, index: int, duty: DutyDone) -> None:
        if duty.what == "block":
            self._published.add((index, duty.at))

    def _on_block(self, _now: int, index: int, block: NewBlock) -> None:
        observer = self._observer
        node, spec = observer.world.nodes[index].machine, observer.society.spec
        if not block.rank or block.block in self._judged or not isinstance(node, ConsensusOnlyNode):
            return
        parent, state = (node.participant.tree.state(name) for name in (block.parent, block.block))
        if parent is None or state is None:
            return
        self._judged.add(block.block)
        at = state.checkpoint
        if at.epoch < self._first_epoch or at.rules == RULES_1:  # rules 1 oblige no leader in any slot
            return
        if must_publish(spec, at_slot(spec, parent, block.slot), block.slot):
            return
        self.slots_left += 1
        began = observer.begun + block.slot * observer.slot_ms
        for leader in (observer.world.by_id[NodeId(entity)] for entity in state.published[-1].missed):
            is_running = leader.up and self._started[leader.index] < began and leader.index not in observer.crooked
            if is_running and (leader.index, block.slot) not in self._published:
                sentence = f"node {leader.index} was charged with a miss in slot {block.slot}, which it had to leave"
                self._unfair.append((leader.index, f"{sentence} to the fallback proposers"))

    def end(self, world: World, report: Report) -> None:
        """Report the first unfair miss. It harms no later slot, so the run can go on to test the other promises."""
        del world
        for index, sentence in self._unfair[:1]:
            report(index, sentence)
