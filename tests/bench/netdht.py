"""Benchmark of DHT reads with 50 processes on loopback, compared with Go's, Rust's and js-libp2p's, all with k = 20.

Every node starts with three contacts and looks up its own ID until all routing tables have K contacts, for at most
FILLS rounds. Random nodes then put KEYS values, one at a time, and other nodes get each value GETS times. A get returns
a value once a quorum of five has responded and each one's Ed25519 signature is verified. js-libp2p instead returns when
the lookup ends, and verifies nothing. Times are measured in the requesting node.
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
from tests.bench.netcrowd import PYTHON, NodeGroup, compiled, js
from tests.bench.netours import SEED_KEYS, OurNode

K: Final = 20
FILLS: Final = 4
KEYS: Final = 20
GETS: Final = 3
OURS: Final = "ours"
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
        for name in range(KEYS):
            at = rng.randrange(nodes)
            ((_, answer),) = crowd.ask({at: {"do": "put", "name": str(name)}}).items()
            put[answer["address"]] = at
        took, right = [], 0
        before = crowd.cpu_s()
        wanted = [(address, name) for name, address in enumerate(put)] * GETS
        for address, name in rng.sample(wanted, len(wanted)):
            at = rng.choice([number for number in range(nodes) if number != put[address]])
            ((_, answer),) = crowd.ask({at: {"do": "get", "address": address}}).items()
            took.append(answer.get("ms", float("inf")))
            right += answer.get("found") == f"the value of {name}"
        cpu = crowd.cpu_s() - before
        if not right:
            raise RuntimeError(f"no value was found by {' '.join(command)}")
        took.sort()
        middle, high = took[len(took) // 2], took[9 * len(took) // 10]
        return Round(
            100 * right / len(took),
            middle,
            high,
            1000 * cpu / len(took),
            statistics.mean(contacts),
        )


def main(_: Path, rounds: int, *, nodes: int = 50) -> None:
    """Run the benchmark and print its results."""
    commands = {
        OURS: (*PYTHON, "tests.bench.netdht"),
        "go-libp2p": compiled("go", dht=True),
        "rust-libp2p": compiled("rust", dht=True),
        "js-libp2p": js("dht.mjs"),
    }
    seen: dict[str, list[Round]] = {name: [] for name in commands}
    for number in range(1, rounds + 1):
        for name in random.sample(sorted(commands), len(commands)):
            seen[name].append(one := measure(commands[name], number, nodes))
            print(f"  round {number}, {name}: {one.found:.0f} %, p50 {one.p50_ms:.0f} ms", flush=True)
    print(f"  {nodes} processes, {KEYS} values, {KEYS * GETS} gets, {rounds} rounds; median [lowest … highest]")
    heads = ("found %", "get p50 ms", "p90 ms", "CPU ms per get, all nodes", "contacts")
    rows = [["", *heads]]
    for name, of in seen.items():
        rows.append([name, *(spread(one, "{:.1f}") for one in zip(*of, strict=True))])
    table(rows)
    for name in [*commands][1:]:
        ratios = [ours.p50_ms / theirs.p50_ms for ours, theirs in zip(seen[OURS], seen[name], strict=True)]
        print(f"  get p50 of ours / {name}: {spread(ratios)}")


if __name__ == "__main__":
    trio.run(OurNode(int(sys.argv[1]), PeerLimits(), SEED_KEYS).run)
