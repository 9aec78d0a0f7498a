"""Benchmark of gossip with 20 processes on loopback, compared with go-libp2p, rust-libp2p and js-libp2p.

All use 200 B messages, StrictSign, the same links and the same mesh degrees (D = 6, between 4 and 12). Lucid runs its
whole peer, including the DHT, logs and replicas, while the others run only gossipsub. Each round restarts every
implementation, in random order.

CPU time is summed over all processes from the first message to the last delivery, so it includes heartbeats, and is
divided by the numbers of messages and nodes. A phase ends when all messages have arrived, or when none has arrived for
QUIET_S. Bytes include TCP/IP, and are counted on the loopback device of the benchmark's own network namespace.
"""

import random
import statistics
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench.measure import spread, table
from tests.bench.netcrowd import PYTHON, NodeGroup, compiled, js, wait_until
from tests.bench.netload import DEGREE_LOW, TOPIC

QUIET_S: Final = 15.0
WARM_UP_RATE: Final = 20
OURS: Final = "ours"


class GossipLoad(NamedTuple):
    """The network and the messages of a round."""

    nodes: int = 20
    cycles: int = 4
    """Each gives a node up to two links."""
    settle_s: float = 8.0
    warm_up: int = 400
    """The number of uncounted messages, for JavaScript's JIT."""
    phases: tuple[tuple[int, int], ...] = ((4, 60), (20, 200))
    """The rate per second and the total number of messages, which random nodes publish."""
    burst: int = 500


FULL: Final = GossipLoad()
SMALLEST: Final = {"load": GossipLoad(nodes=5, cycles=20, settle_s=1, warm_up=2, phases=((20, 5),), burst=5)}


class Phase(NamedTuple):
    """The results of one phase."""

    delivered: float
    """The percentage of expected deliveries."""
    cpu_ms: float
    """Per message and node."""
    kb: float
    """Per message and node."""
    p50_ms: float
    p99_ms: float
    took_s: float


class Round(NamedTuple):
    """The results of one round of one implementation."""

    idle: float
    """The percentage of a core per node."""
    mb: float
    mesh: float
    phases: Mapping[str, Phase]


def measure(command: Sequence[str], seed: int, load: GossipLoad) -> Round:
    """Run one round of one implementation."""
    rng = random.Random(seed)
    with NodeGroup(command, load.nodes) as crowd:
        crowd.link(seed, load.cycles)
        if not wait_until(lambda: min(one["mesh"] for one in crowd.ask_all("state")) >= DEGREE_LOW, 60):
            raise RuntimeError(f"a mesh still has fewer than {DEGREE_LOW} peers after a minute")
        time.sleep(load.settle_s)
        _phase(crowd, _plan(rng, load.nodes, WARM_UP_RATE, range(load.warm_up)))
        time.sleep(load.settle_s)
        before, began = crowd.cpu_s(), time.monotonic()
        time.sleep(load.settle_s)
        idle = 100 * (crowd.cpu_s() - before) / (time.monotonic() - began) / load.nodes
        first, phases = load.warm_up, dict[str, Phase]()
        for rate, count in load.phases:
            phases[f"{rate}/s"] = _phase(crowd, _plan(rng, load.nodes, rate, range(first, first + count)))
            first += count
        states = crowd.ask_all("state")
        start = time.monotonic() + 0.5
        burst = {rng.randrange(load.nodes): [(number, start) for number in range(first, first + load.burst)]}
        phases["burst"] = _phase(crowd, burst)
        mesh = statistics.mean(one["mesh"] for one in states)
        return Round(idle, crowd.mean_mb(), mesh, phases)


def _plan(rng: random.Random, nodes: int, rate: int, numbers: range) -> dict[int, list[tuple[int, float]]]:
    start = time.monotonic() + 0.5
    plan: dict[int, list[tuple[int, float]]] = {}
    for index, number in enumerate(numbers):
        plan.setdefault(rng.randrange(nodes), []).append((number, start + index / rate))
    return plan


def _loopback_bytes() -> int:
    (line,) = (line for line in Path("/proc/self/net/dev").read_text().splitlines() if line.split()[0] == "lo:")
    return int(line.split()[1])


def _phase(crowd: NodeGroup, plan: Mapping[int, Sequence[tuple[int, float]]]) -> Phase:
    count = sum(map(len, plan.values()))
    expected = count * (len(crowd) - 1)
    before, bytes_before, began = crowd.cpu_s(), _loopback_bytes(), time.monotonic()
    crowd.ask({number: {"do": "publish", "plan": part} for number, part in plan.items()})
    last, moved, cpu = 0, max(at for part in plan.values() for _, at in part), before
    end, bytes_after = began, bytes_before
    time.sleep(max(0.0, moved - time.monotonic()))
    while last < expected and time.monotonic() - moved < QUIET_S:
        time.sleep(0.5)
        states = crowd.ask_all("state")
        if (got := sum(one["got"] for one in states)) > last:
            last, moved = got, max(moved, time.monotonic())
            end, cpu, bytes_after = time.monotonic(), crowd.cpu_s(), _loopback_bytes()
    ours = {message for part in plan.values() for message, _ in part}  # excludes late messages of the previous phase
    came = [each for got in crowd.ask_all("results") for each in got if each[0] in ours]
    waits = sorted(wait for _, wait, _ in came) or [float("nan")]
    return Phase(
        100 * len(came) / expected,
        1000 * (cpu - before) / count / len(crowd),
        (bytes_after - bytes_before) / 1000 / count / len(crowd),
        1000 * waits[len(waits) // 2],
        1000 * waits[int(0.99 * (len(waits) - 1))],
        end - began,
    )


def _ratios(ours: Sequence[Round], theirs: Sequence[Round], phase: str) -> str:
    """Compare a phase round by round, since the machine's speed drifts."""
    pairs = [(one.phases[phase], other.phases[phase]) for one, other in zip(ours, theirs, strict=True)]
    return ", ".join(
        f"{label} {spread([getattr(one, field) / getattr(other, field) for one, other in pairs])}"
        for label, field in (("CPU", "cpu_ms"), ("bytes", "kb"), ("p50", "p50_ms"))
    )


def main(_: Path, rounds: int, *, load: GossipLoad = FULL) -> None:
    """Run the benchmark and print its results."""
    commands = {
        OURS: (*PYTHON, "tests.bench.netours"),
        "go-libp2p": compiled("go", topics=[TOPIC]),
        "rust-libp2p": compiled("rust", topics=[TOPIC]),
        "js-libp2p": js("gossip.mjs"),
    }
    seen: dict[str, list[Round]] = {name: [] for name in commands}
    for number in range(1, rounds + 1):
        for name in random.sample(sorted(commands), len(commands)):
            seen[name].append(one := measure(commands[name], number, load))
            summaries = [f"{phase} {of.delivered:.0f} % {of.cpu_ms:.2f} ms" for phase, of in one.phases.items()]
            print(f"  round {number}, {name}: {', '.join(summaries)}", flush=True)
    print(f"  {load.nodes} processes, {rounds} rounds; median [lowest … highest]")
    for phase in seen[OURS][0].phases:
        heads = ("delivered %", "CPU ms per message and node", "kB", "p50 ms", "p99 ms", "last delivery, s")
        forms = ("{:.1f}", "{:.2f}", "{:.2f}", "{:.1f}", "{:.0f}", "{:.1f}")
        rows = [[phase, *heads]]
        for name, all_of in seen.items():
            columns = zip(*(one.phases[phase] for one in all_of), strict=True)
            rows.append([name, *(spread(values, form) for values, form in zip(columns, forms, strict=True))])
        table(rows)
        for name in [*commands][1:]:
            print(f"  ours / {name}: {_ratios(seen[OURS], seen[name], phase)}")
    table(
        [
            ("idle", "% of a core per node", "MB per node", "peers in the mesh"),
            *(
                (
                    name,
                    spread([one.idle for one in of]),
                    spread([one.mb for one in of], "{:.0f}"),
                    spread([one.mesh for one in of], "{:.1f}"),
                )
                for name, of in seen.items()
            ),
        ]
    )
