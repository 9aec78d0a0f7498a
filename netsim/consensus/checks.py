"""The observer of a consensus scenario, and the invariants that are checked against its records."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from consensus.blocks.actions import DoubleHeard, NewBlock, NewFinal
from consensus.ids import Digest, NodeId
from consensus.params import SERVER_RANK
from netsim.consensus.network import ConsensusOnlyNode, SharedConsensusSetup
from netsim.engine.checks import Check, Report
from netsim.engine.world import World

LAG_HOURS: Final = 3
"""The largest acceptable finality lag in epochs. The requirement is 3 epochs at 80 % uptime."""

FILLED: Final = 990
"""The number of slots per 1,000 that must have a block."""


class ConsensusObserver:
    """The blocks and final checkpoints that all nodes have reported, and which nodes are honest."""

    def __init__(self, world: World, society: SharedConsensusSetup, crooked: frozenset[int]) -> None:
        self.world = world
        self.society = society
        self.crooked = crooked
        self.begun = world.now
        self.slot_ms = society.law.params.slot_ms
        self.hour_ms = self.slot_ms * society.law.params.hour_slots
        self.blocks: dict[Digest, NewBlock] = {}
        self.seen_ms: dict[Digest, int] = {}
        self.spread_ms: list[int] = []
        self.lags: list[int] = []
        self.last: NewFinal | None = None
        self.conflict: str | None = None
        self.weights: list[int] = []
        """The mean number of bytes that a running honest node stores, at the end of each epoch."""
        world.on_fact(NewBlock, self._on_block)
        world.on_fact(NewFinal, self._on_final)
        world.every(self.hour_ms, self._weigh)

    def _weigh(self) -> None:
        honest = [node for node in self.world.nodes if node.index not in self.crooked and node.up]
        kept = sum(len(value) for node in honest for value in node.records.values())
        self.weights.append(kept // max(1, len(honest)))

    def _on_block(self, now: int, _index: int, fact: NewBlock) -> None:
        first = self.seen_ms.setdefault(fact.block, now)
        self.blocks[fact.block] = fact
        self.spread_ms.append(now - first)

    def _on_final(self, now: int, index: int, fact: NewFinal) -> None:
        if index in self.crooked:
            return
        self.lags.append((now - self.begun) // self.hour_ms - fact.point.hour)
        if self.last is None or fact.point.hour > self.last.point.hour:
            if self.last is not None and not self._follows(fact.point.block, self.last.point.block):
                self.conflict = (
                    f"node {index} finalised epoch {fact.point.hour}, which does not descend from epoch "
                    f"{self.last.point.hour}"
                )
            self.last = fact
        elif not self._follows(self.last.point.block, fact.point.block):
            self.conflict = (
                f"node {index} finalised epoch {fact.point.hour}, which is not an ancestor of epoch "
                f"{self.last.point.hour}"
            )

    def _follows(self, block: Digest, ancestor: Digest) -> bool:
        """Return whether `block` descends from `ancestor`. Every block descends from the genesis."""
        root = self.society.genesis.id
        while block not in {ancestor, root}:
            block = self.blocks[block].parent
        return ancestor in {block, root}

    @property
    def honest(self) -> list[ConsensusOnlyNode]:
        """The state machines of the running honest nodes."""
        nodes = (node for node in self.world.nodes if node.index not in self.crooked and node.machine is not None)
        return [node.machine for node in nodes if isinstance(node.machine, ConsensusOnlyNode)]

    def canonical(self) -> list[NewBlock]:
        """Return the blocks of the branch that most honest nodes follow, newest first."""
        heads = Counter(node.participant.head().id for node in self.honest)
        block = max(heads, key=lambda head: (heads[head], head), default=self.society.genesis.id)
        chain = []
        while block in self.blocks:
            chain.append(self.blocks[block])
            block = self.blocks[block].parent
        return chain

    def numbers(self) -> dict[str, Any]:
        """Return the final metrics as JSON data."""
        chain = self.canonical()
        # a slot that starts as the run ends has no block yet
        begins = (self.world.now - 1 - self.begun) // self.slot_ms
        slots = max(1, begins - 1)  # nodes do not sign in slot 1, the first after they start
        server = self.society.law.server
        spread = sorted(self.spread_ms)
        lags = sorted(self.lags)
        half = len(self.weights) // 2
        grown = (self.weights[-1] - self.weights[half]) / max(1, len(self.weights) - 1 - half) if self.weights else 0.0
        return {
            "slots": slots,
            "blocks": len(chain),
            "filled": round(len(chain) / slots, 4),
            "forked": len(self.blocks) - len(chain),
            "by_rank": {str(rank): count for rank, count in sorted(Counter(block.rank for block in chain).items())},
            "server_share_blocks": round(sum(block.entity == server for block in chain) / max(1, len(chain)), 4),
            "fallback_share": round(sum(block.rank == SERVER_RANK for block in chain) / max(1, len(chain)), 4),
            "final_hour": min((node.participant.final.hour for node in self.honest), default=0),
            "final_lag_hours": {"p50": _percentile(lags, 50), "max": _percentile(lags, 100)},
            "spread_ms": {"p50": _percentile(spread, 50), "p99": _percentile(spread, 99)},
            "bytes_per_node_s": round(self.world.rate(self.begun, lambda node: node.bytes_in), 1),
            "disk_bytes_per_hour": round(grown),
            "expelled": sorted(
                {self._number(node) for one in self.honest for node in one.participant.head().checkpoint.expelled}
            ),
        }

    def _number(self, node: bytes) -> int:
        return self.society.ids.index(NodeId(node))


def _percentile(numbers: Sequence[int], percent: int) -> int | None:
    return numbers[(len(numbers) - 1) * percent // 100] if numbers else None


class NoConflict(Check):
    """Checks that no two honest nodes finalise conflicting checkpoints."""

    def __init__(self, chronicle: ConsensusObserver) -> None:
        self.chronicle = chronicle

    def watch(self, world: World, report: Report) -> None:
        """Check after each finalised checkpoint."""

        def look(_now: int, index: int, _fact: NewFinal) -> None:
            if self.chronicle.conflict is not None:
                report(index, self.chronicle.conflict)

        world.on_fact(NewFinal, look)


class Finalises(Check):
    """Checks that finality lags by at most three epochs on every running honest node at the end."""

    def __init__(self, chronicle: ConsensusObserver) -> None:
        self.chronicle = chronicle

    def end(self, world: World, report: Report) -> None:
        """Check every honest node."""
        hour = (world.now - self.chronicle.begun) // self.chronicle.hour_ms
        for node in self.chronicle.honest:
            if node.participant.final.hour < hour - LAG_HOURS:
                number = self.chronicle.society.ids.index(node.me)
                report(
                    number, f"in epoch {hour}, its last final checkpoint is from epoch {node.participant.final.hour}"
                )
                return


class Filled(Check):
    """Checks that enough slots have a block on the honest nodes' branch."""

    def __init__(self, chronicle: ConsensusObserver, least: int) -> None:
        self.chronicle = chronicle
        self.least = least

    def end(self, world: World, report: Report) -> None:
        """Compare the share of filled slots with the minimum."""
        del world
        numbers = self.chronicle.numbers()
        if 1000 * numbers["blocks"] < self.least * numbers["slots"]:
            report(
                -1,
                f"{numbers['blocks']} of {numbers['slots']} slots have a block, "
                f"but {self.least} per 1,000 are required",
            )


class NobodyFaulted(Check):
    """Checks that no honest node is expelled or wrongly detects a duplicate of itself."""

    def __init__(self, chronicle: ConsensusObserver) -> None:
        self.chronicle = chronicle

    def watch(self, world: World, report: Report) -> None:
        """Watch for reports of duplicate processes."""

        def doubled(_now: int, index: int, fact: DoubleHeard) -> None:
            if index not in self.chronicle.crooked:
                report(index, f"it wrongly detected another process signing its {fact.what}")

        world.on_fact(DoubleHeard, doubled)

    def end(self, world: World, report: Report) -> None:
        """Check the list of expelled nodes."""
        del world
        for number in self.chronicle.numbers()["expelled"]:
            if number not in self.chronicle.crooked:
                report(number, "an honest node was expelled")


class CrookedCaught(Check):
    """Checks that every equivocating node is expelled by the end."""

    def __init__(self, chronicle: ConsensusObserver) -> None:
        self.chronicle = chronicle

    def end(self, world: World, report: Report) -> None:
        """Compare the equivocating nodes with the expelled ones."""
        del world
        missing = {*self.chronicle.crooked} - {*self.chronicle.numbers()["expelled"]}
        if missing:
            report(min(missing), f"{len(missing)} equivocating nodes were not expelled")
