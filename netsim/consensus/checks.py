"""The invariants of a consensus scenario, which are checked against its observer's records."""

from typing import Final

from consensus.blocks.actions import DoubleHeard, NewFinal
from netsim.consensus.observer import ConsensusObserver
from netsim.engine.checks import Check, Report
from netsim.engine.world import World

LAG_EPOCHS: Final = 3
"""The largest acceptable finality lag in epochs. The requirement is 3 epochs at 80 % uptime."""

FILLED: Final = 990
"""The number of slots per 1,000 that must have a block."""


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

    def end(self, world: World, report: Report) -> None:
        """Check every node once more, because a node does not report what it finalises while it starts."""
        for node in self.chronicle.honest:
            index = world.by_id[node.me].index
            self.chronicle.compare(index, node.participant.final)
            if self.chronicle.conflict is not None:
                report(index, self.chronicle.conflict)
                return


class Finalises(Check):
    """Checks that finality lags by at most three epochs on every running honest node at the end."""

    def __init__(self, chronicle: ConsensusObserver) -> None:
        self.chronicle = chronicle

    def end(self, world: World, report: Report) -> None:
        """Check every honest node."""
        del world
        epoch = self.chronicle.epoch
        for node in self.chronicle.honest:
            if node.participant.final.hour < epoch - LAG_EPOCHS:
                number = self.chronicle.society.ids.index(node.me)
                report(
                    number, f"in epoch {epoch}, its last final checkpoint is from epoch {node.participant.final.hour}"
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
        for number in self.chronicle.expelled():
            if number not in self.chronicle.crooked:
                report(number, "an honest node was expelled")


class CrookedCaught(Check):
    """Checks that every equivocating node is expelled by the end."""

    def __init__(self, chronicle: ConsensusObserver, equivocators: frozenset[int]) -> None:
        self.chronicle = chronicle
        self.equivocators = equivocators

    def end(self, world: World, report: Report) -> None:
        """Compare the equivocating nodes with the expelled ones."""
        del world
        missing = self.equivocators - {*self.chronicle.expelled()}
        if missing:
            report(min(missing), f"{len(missing)} equivocating nodes were not expelled")
