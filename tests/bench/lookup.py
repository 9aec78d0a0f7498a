"""Benchmark of Lucid's routing table and lookup, compared with PyPI's kademlia package.

Both get the same nodes, contacts, targets and alpha, and all nodes are honest. Each size and round runs in its own
process, with different nodes.

The columns up to `rounds` come from lookups in which all round trips take equally long; `rounds` is the number of
consecutive round trips. `seconds` and the recall next to it come from the same lookups with log-normal round-trip times
(median 1 s, σ 0.5), as on established Tor circuits. The package waits for the slowest response of each round, here
without its own timeout, while Lucid skips nodes that respond too slowly.
"""

import gc
import json
import random
import statistics
import sys
import time
from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.ids import Millis, NodeId
from node.overlay.kademlia.lookup import Lookup, LookupLimits
from node.overlay.kademlia.routing import RoutingLimits, Table, key_position
from tests.bench.measure import run_json, spread, table
from tests.node.overlay.kad_world import START, follow, nodes_of, tor_ms, true_nearest
from tests.node.overlay.kademlia_package import WideTable, crawl, table_of

SMALLEST: Final = {"node_counts": (50,)}
LOOK_UPS: Final = 150
K: Final = 20


class Case(NamedTuple):
    """A lookup configuration: the implementation, its concurrent queries and its disjoint paths."""

    name: str
    alpha: int
    paths: int


CASES: Final = (
    Case("kademlia, alpha 3", 3, 0),
    Case("ours, alpha 3, 1 path", 3, 1),
    Case("kademlia, alpha 10", 10, 0),
    Case("ours, alpha 10, 1 path", 10, 1),
    Case("ours as shipped: alpha 10, 2 paths", LookupLimits().alpha, LookupLimits().paths),
)


class Network:
    """Nodes with up to k contacts per distance, stored both in Lucid's routing table and in the package's."""

    def __init__(self, size: int, seed: int) -> None:
        self.rng = random.Random(seed)
        self.nodes = nodes_of(self.rng, size)
        self.by_position = {key_position(node): node for node in self.nodes}
        everybody = sorted(self.by_position)
        contacts = {at: _contacts(everybody, at, self.rng) for at in self.by_position}
        self.contacts = statistics.mean(map(len, contacts.values()))
        self.theirs: dict[int, WideTable]
        self.ours: dict[int, Table]
        self.theirs, their_cost = _built(lambda: {at: table_of(at, known, K) for at, known in contacts.items()})
        self.ours, our_cost = _built(lambda: {at: self._ours(at, known) for at, known in contacts.items()})
        self.build = {"kademlia": [cost / size for cost in their_cost], "ours": [cost / size for cost in our_cost]}
        for at, known in contacts.items():
            assert len(self.ours[at]) == sum(map(len, self.theirs[at].buckets)) == len(known)

    def _ours(self, at: int, contacts: Sequence[int]) -> Table:
        made = Table(self.by_position[at], RoutingLimits(bucket=K))
        for contact in contacts:
            made.on_response(START, self.by_position[contact])
        return made

    def closest(self, at: int, target: int) -> list[NodeId]:
        """Return a Lucid node's response to a query."""
        return self.ours[at].closest(target, K)

    def look_up(self, case: Case, me: int, target: int, ms: Callable[[], int]) -> tuple[list[int], int, int]:
        """Run a lookup, and return the positions found, the number of queries and the duration."""
        if not case.paths:
            nearest, queries, _, took = crawl(self.theirs, me, target, K, case.alpha, ms)
            return nearest, queries, took
        limits = LookupLimits(k=K, alpha=case.alpha, paths=case.paths)
        lookup = Lookup(Millis(0), target, self.closest(me, target), self.by_position[me], limits)
        ended, _ = follow(lookup, lambda node: (ms(), self.closest(key_position(node), target)))
        return [key_position(node) for node in lookup.nearest()], lookup.queries, ended


def _contacts(everybody: Sequence[int], at: int, rng: random.Random) -> list[int]:
    """Return up to k nodes per distance bucket of `at`, in random order. `everybody` must be sorted."""
    contacts: list[int] = []
    for bit in range(255, 225, -1):
        low = ((at >> bit) ^ 1) << bit
        part = range(bisect_left(everybody, low), bisect_left(everybody, low + (1 << bit)))
        contacts += [everybody[number] for number in (part if len(part) <= K else rng.sample(part, K))]
    rng.shuffle(contacts)
    return contacts


def _built(make: Callable[[], dict[int, Any]]) -> tuple[dict[int, Any], tuple[float, float]]:
    """Return the result of `make`, with its CPU time in ms and its memory in KB."""
    gc.collect()
    memory, began = _resident_kb(), time.process_time()
    made = make()
    return made, ((time.process_time() - began) * 1e3, _resident_kb() - memory)


def _resident_kb() -> float:
    return next(
        float(line.split()[1]) for line in Path("/proc/self/status").read_text().splitlines() if "VmRSS" in line
    )


def measure(size: int, seed: int) -> dict[str, Any]:
    """Run one round at one size, and return the measurements of each case."""
    network = Network(size, seed)
    positions = list(network.by_position)
    tasks: list[tuple[int, int, list[int]]] = []
    while len(tasks) < LOOK_UPS:
        me, target = network.rng.choice(positions), network.rng.getrandbits(256)
        truth = [key_position(node) for node in true_nearest(network.nodes, target, K)]
        if me not in truth:  # a node is never its own contact
            tasks.append((me, target, truth))
    figures: dict[str, Any] = {"contacts": network.contacts}
    for case in CASES:
        side = "ours" if case.paths else "kademlia"
        began = time.process_time()
        done = [network.look_up(case, me, target, lambda: 1000) for me, target, _ in tasks]
        cpu = time.process_time() - began
        ms = partial(tor_ms, random.Random(seed))
        slow = [network.look_up(case, me, target, ms) for me, target, _ in tasks]
        truths = [truth for _, _, truth in tasks]
        figures[case.name] = {
            "build_ms": network.build[side][0],
            "kb": network.build[side][1],
            "answer": 100
            * statistics.mean(_answer_recall(network, side, near[0], target) for _, target, near in tasks),
            "recall": _recall(done, truths),
            "nearest": 100
            * statistics.mean(truth[0] in nearest for (nearest, *_), truth in zip(done, truths, strict=True)),
            "queries": statistics.mean(queries for _, queries, _ in done),
            "rounds": statistics.mean(ms / 1000 for *_, ms in done),
            "seconds": statistics.median(ms for *_, ms in slow) / 1000,
            "slow_recall": _recall(slow, truths),
            "cpu_ms": 1000 * cpu / LOOK_UPS,
        }
    return figures


def _recall(done: Sequence[tuple[list[int], int, int]], truths: Sequence[list[int]]) -> float:
    """Return the mean percentage of the k nearest nodes that the lookups found."""
    return 100 * statistics.mean(
        len({*nearest} & {*truth}) / K for (nearest, *_), truth in zip(done, truths, strict=True)
    )


def _answer_recall(network: Network, side: str, at: int, target: int) -> float:
    """Return the share of a node's k nearest contacts that its response contains.

    This matters only near the target. Far from it, the target's bucket holds all k.
    """
    contacts = [node.long_id for bucket in network.theirs[at].buckets for node in bucket.get_nodes()]
    truth = {*sorted(contacts, key=target.__xor__)[:K]}
    if side == "kademlia":
        return len(truth & {*network.theirs[at].nearest(target, K)}) / len(truth)
    return len(truth & {key_position(node) for node in network.closest(at, target)}) / len(truth)


COLUMNS: Final = {
    "build_ms": ("table, CPU ms", "{:.2f}"),
    "kb": ("KB", "{:.0f}"),
    "answer": ("nearest node's answer: recall %", "{:.1f}"),
    "recall": ("look-up: recall %", "{:.1f}"),
    "nearest": ("nearest found %", "{:.1f}"),
    "queries": ("queries", "{:.1f}"),
    "rounds": ("rounds", "{:.1f}"),
    "seconds": ("seconds", "{:.1f}"),
    "slow_recall": ("recall % then", "{:.1f}"),
    "cpu_ms": ("CPU ms, all nodes", "{:.2f}"),
}


def main(folder: Path, rounds: int, *, node_counts: Sequence[int] = (1000, 5000, 10_000)) -> None:
    """Run the benchmark and print its table."""
    for size in node_counts:
        runs = [
            run_json([sys.executable, "-P", "-m", "tests.bench.lookup", str(size), str(number)], cwd=folder)
            for number in range(1, rounds + 1)
        ]
        print(
            f"  {size:,} nodes, {statistics.mean(run['contacts'] for run in runs):.0f} contacts each, "
            f"{rounds} networks, {LOOK_UPS} look-ups of random keys in each",
            flush=True,
        )
        rows = [("", *(head for head, _ in COLUMNS.values()))]
        rows += [
            (case.name, *(spread([run[case.name][key] for run in runs], form) for key, (_, form) in COLUMNS.items()))
            for case in CASES
        ]
        table(rows)


if __name__ == "__main__":
    print(json.dumps(measure(int(sys.argv[1]), int(sys.argv[2]))))
