"""The invariants of every overlay simulation: complete peer directories, successful lookups, no honest node blocked."""

from collections import deque
from collections.abc import Iterable
from typing import Final

from consensus.ids import NodeId
from netsim.engine.checks import Check, Report
from netsim.engine.world import World
from netsim.peers.metrics import OverlayMetrics
from node.overlay.peer import Blocked

KEPT_TIMES: Final = 4
KEPT_ANYWAY: Final = 64
LOOKED_AT: Final = 64


class Directories(Check):
    """Checks that every running node has every author's newest peer directory entry at the end."""

    def __init__(self, measures: OverlayMetrics) -> None:
        self.measures = measures

    def end(self, world: World, report: Report) -> None:
        """Compare all nodes."""
        del world
        missing = self.measures.missing()
        if missing:
            node, digest = missing[0]
            report(node, f"{len(missing)} entries are missing on running nodes, starting with {digest.hex()[:8]}")


class LookUps(Check):
    """Checks that enough lookups found their node."""

    def __init__(self, measures: OverlayMetrics, least: int) -> None:
        self.measures = measures
        self.least = least

    def end(self, world: World, report: Report) -> None:
        """Compare the share of successful lookups with the minimum."""
        del world
        done = self.measures.look_ups
        successes = sum(one.found for one in done)
        if 1000 * successes < self.least * len(done):
            report(-1, f"{successes} of {len(done)} lookups found their node, but {self.least} per 1,000 are required")


class Trust(Check):
    """Checks that no honest node blocks another, whatever the links do to their messages."""

    def __init__(self, honest: Iterable[NodeId]) -> None:
        self.honest = frozenset(honest)

    def watch(self, world: World, report: Report) -> None:
        """Watch for blocked peers."""

        def blocked(_now: int, index: int, fact: Blocked) -> None:
            if fact.peer in self.honest:
                report(index, f"honest node {fact.peer.hex()[:8]} was blocked with a score of {fact.score:.0f}")

        world.on_fact(Blocked, blocked)


class LinksTook(Check):
    """Checks that the configured loss, duplication and reordering really occurred, or the run would prove nothing."""

    def end(self, world: World, report: Report) -> None:
        """Compare the link model with the counters."""
        model = world.links
        counts = world.counts
        for done, share in (("lost", model.loss), ("doubled", model.doubled), ("overtaken", model.overtaken)):
            if share and not counts[f"frames {done}"]:
                report(-1, f"no frame was {done}, although {share} per 1,000 should have been")


class KeptBounded(Check):
    """Checks for memory leaks: once idle, no container of an honest node exceeds a few times the nodes plus messages.

    This detects, for example, a queue that is never drained. It inspects every container reachable from a state
    machine, on at most 64 nodes.
    """

    def __init__(self, measures: OverlayMetrics, honest: Iterable[NodeId]) -> None:
        self.measures = measures
        self.honest = frozenset(honest)

    def end(self, world: World, report: Report) -> None:
        """Compare each node's largest container with the limit."""
        most = KEPT_TIMES * (len(world.nodes) + len(self.measures.sent)) + KEPT_ANYWAY
        for node in [node for node in world.nodes if node.up and node.id in self.honest][:LOOKED_AT]:
            name, size = largest(node.machine)
            if size > most:
                report(
                    node.index, f"{name} holds {size} items while the network is idle, but at most {most} are expected"
                )
                return


def largest(machine: object) -> tuple[str, int]:
    """Return the name and size of the largest container reachable from a state machine through overlay objects."""
    seen = set[int]()
    worst = ("nothing", 0)
    left: list[tuple[object, str]] = [(machine, type(machine).__name__)]
    while left:
        one, name = left.pop()
        if id(one) in seen:
            continue
        seen.add(id(one))
        if isinstance(one, dict | list | set | deque):
            worst = max(worst, (name, len(one)), key=lambda each: each[1])
            inner = one.values() if isinstance(one, dict) else one
            left.extend((value, name) for value in inner if not isinstance(value, int | str | bytes | float))
        elif type(one).__module__.startswith("node.overlay"):
            slots = {slot for kind in type(one).__mro__ for slot in getattr(kind, "__slots__", ())}
            fields = sorted({*slots, *getattr(one, "__dict__", ())})
            left.extend((getattr(one, field, None), f"{type(one).__name__}.{field}") for field in fields)
    return worst
