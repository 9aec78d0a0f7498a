"""Benchmark of DHT reads with 50 processes on loopback, compared with js-libp2p's kad-dht. Both use k = 20.

Every node starts with three contacts and looks up its own ID until all routing tables have K contacts, for at most
FILLS rounds. Random nodes then put KEYS values, one at a time, and other nodes get each value GETS times. A get returns
the newest value: in Lucid once a quorum of five has responded, in js-libp2p when the lookup ends. Lucid verifies an
Ed25519 signature on every value, and js-libp2p verifies nothing. Times are measured in the requesting node.
"""

import random
import statistics
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.overlay.peer import PeerLimits
from tests.bench.measure import spread, table
from tests.bench.netcrowd import PYTHON, NodeGroup, js
from tests.bench.netours import SEED_KEYS, OurNode

K: Final = 20
FILLS: Final = 4
KEYS: Final = 20
GETS: Final = 3
OURS, JS = "ours", "js-libp2p"
SMALLEST: Final = {"nodes": 4}


class Round(NamedTuple):
    """The results of one round of one implementation."""

    found: float
    """The percentage of gets that returned the right value."""
    p50_ms: float
    p90_ms: float
    cpu_ms: float
    """Per get, summed over all nodes."""
    contacts: float
    kept: float
    """The mean number of nodes that stored a value."""


def measure(command: Sequence[str], seed: int, nodes: int) -> Round:
    """Run one round of one implementation."""
    rng = random.Random(seed)
    with NodeGroup(command, nodes) as crowd:
        for number in range(nodes):
            crowd.ask({number: {"do": "meet", "all": crowd.addresses}})
        contacts = [0]
        for _ in range(FILLS):
            contacts = crowd.ask_all("fill")
            if min(contacts) >= K:
                break
        put: dict[str, int] = {}
        kept = []
        for name in range(KEYS):
            at = rng.randrange(nodes)
            ((_, answer),) = crowd.ask({at: {"do": "put", "name": str(name)}}).items()
            put[answer["address"]] = at
            kept.append(answer["kept"])
        took, right = [], 0
        before = sum(one["cpu"] for one in crowd.ask_all("state"))
        wanted = [(address, name) for name, address in enumerate(put)] * GETS
        for address, name in rng.sample(wanted, len(wanted)):
            at = rng.choice([number for number in range(nodes) if number != put[address]])
            ((_, answer),) = crowd.ask({at: {"do": "get", "address": address}}).items()
            took.append(answer.get("ms", float("inf")))
            right += answer.get("found") == f"the value of {name}"
        cpu = sum(one["cpu"] for one in crowd.ask_all("state")) - before
        if not right:
            raise RuntimeError(f"no value was found by {command[-1]}")
        took.sort()
        middle, high = took[len(took) // 2], took[9 * len(took) // 10]
        return Round(
            100 * right / len(took),
            middle,
            high,
            1000 * cpu / len(took),
            statistics.mean(contacts),
            statistics.mean(kept),
        )


def main(_: Path, rounds: int, *, nodes: int = 50) -> None:
    """Run the benchmark and print its results."""
    commands = {OURS: (*PYTHON, "tests.bench.netdht"), JS: js("dht.mjs")}
    seen: dict[str, list[Round]] = {name: [] for name in commands}
    for number in range(1, rounds + 1):
        for name in random.sample(sorted(commands), len(commands)):
            seen[name].append(one := measure(commands[name], number, nodes))
            print(f"  round {number}, {name}: {one.found:.0f} %, p50 {one.p50_ms:.0f} ms", flush=True)
    print(f"  {nodes} processes, {KEYS} values, {KEYS * GETS} gets, {rounds} rounds; median [lowest … highest]")
    heads = ("found %", "get p50 ms", "p90 ms", "CPU ms per get, all nodes", "contacts", "nodes per value")
    forms = ("{:.1f}", "{:.1f}", "{:.1f}", "{:.1f}", "{:.1f}", "{:.1f}")
    rows = [["", *heads]]
    for name, of in seen.items():
        rows.append([name, *(spread(one, form) for one, form in zip(zip(*of, strict=True), forms, strict=True))])
    table(rows)
    ratios = [ours.p50_ms / theirs.p50_ms for ours, theirs in zip(seen[OURS], seen[JS], strict=True)]
    print(f"  get p50 of ours / {JS}: {spread(ratios)}")


if __name__ == "__main__":
    trio.run(OurNode(int(sys.argv[1]), PeerLimits(), SEED_KEYS).run)
