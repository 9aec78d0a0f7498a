"""Invariant checks, and the report of a violation.

A check subscribes to events, polls periodically or inspects the final state, and never changes anything. A run stops at
the first violation, because later ones may only be its consequences. An exception from a state machine always counts as
a violation.

`FaultsTook` checks that the planned faults really happened, since a fault without effect tests nothing.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, TypeAlias

from netsim.engine.fault_types import EVIDENCE, Cut
from netsim.engine.faults import Plan
from netsim.engine.world import StateMachineError, World

CUT_EVIDENCE: Final = ("frames sent into a cut", "frames lost to a cut", "dials into a cut")

NO_EFFECT: Final = frozenset({"FaultsTook", "LinksTook", "LiesTold", "AttackTook"})
"""The checks whose failure is no bug: the intended faults or attacks did not occur."""

Report: TypeAlias = Callable[[int, str], None]
"""Reports a violation, given the node (or -1 for the whole network) and a message."""


class Broken(NamedTuple):
    """A violated invariant."""

    check: str
    now: int  # simulation time in Unix milliseconds
    node: int  # -1 for the whole network
    sentence: str


class Check:
    """Base class of an invariant check. A subclass overrides `watch`, `end` or both."""

    def watch(self, world: World, report: Report) -> None:
        """Subscribe to events or schedule polling. Called once, before the run."""

    def end(self, world: World, report: Report) -> None:
        """Check the state at the end of the run."""


def judge(world: World, until: int, checks: Sequence[Check]) -> Broken | None:
    """Run a simulation under its checks and return the first violation, or None."""
    broken: list[Broken] = []

    def reporter(check: Check) -> Report:
        def report(node: int, sentence: str) -> None:
            broken.append(Broken(type(check).__name__, world.now, node, sentence))
            world.stop()

        return report

    reports = [(check, reporter(check)) for check in checks]
    for check, report in reports:
        check.watch(world, report)
    try:
        world.run(until)
    except StateMachineError as error:
        return Broken("MachineRaised", error.now, error.node, str(error))
    if not broken:
        for check, report in reports:
            check.end(world, report)
    return min(broken, key=lambda one: one.check in NO_EFFECT, default=None)


class TimeForward(Check):
    """Checks that a state machine's time never goes backwards between two restarts."""

    def __init__(self, every_ms: int) -> None:
        self.every_ms = every_ms
        self.seen: dict[tuple[int, int], int] = {}

    def watch(self, world: World, report: Report) -> None:
        """Poll all clocks periodically."""
        world.every(self.every_ms, lambda: self.end(world, report))

    def end(self, world: World, report: Report) -> None:
        """Report each node whose clock is earlier than at the previous check, unless it has restarted since."""
        for node in world.nodes:
            now = node.now(world.now)
            if now < self.seen.get((node.index, node.life), now):
                report(node.index, f"its time went back to {now}")
            self.seen[node.index, node.life] = now


class FaultsTook(Check):
    """Checks that every kind of planned fault happened, and that a cut blocked some traffic."""

    def __init__(self, plan: Plan) -> None:
        self.planned = list(dict.fromkeys(EVIDENCE[type(fault)] for fault in plan.faults))
        self.cuts = any(isinstance(fault, Cut) for fault in plan.faults)

    def end(self, world: World, report: Report) -> None:
        """Report each kind of planned fault that never happened, and cuts that blocked no traffic."""
        for counter in self.planned:
            if not world.effective(counter):
                outcome = "had an effect" if world.counts[counter] else "happened"
                report(-1, f"{counter} were planned, but none {outcome}")
        if self.cuts and not any(world.counts[counter] for counter in CUT_EVIDENCE):
            report(-1, "a cut was planned, but it never blocked a frame or a dial")
