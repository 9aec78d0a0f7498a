"""Benchmark of how the simulator scales with the number of nodes, for the bootstrap scenario.

Each run is a separate process on one core. `events/CPU-s` is based on CPU time, so it is reliable on a busy machine;
`events/s` is based on wall time. `state machines %` is the share of CPU time spent in the peers' state machines instead
of the simulator. Measuring it adds overhead, so each size has a separate run for it.
"""

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from netsim.__main__ import perform
from netsim.engine.faults import Plan
from netsim.peers.setup import stage
from netsim.scenarios import named, recipe
from tests.bench.measure import own_peak_mb, run_json, spread, table

SEED: Final = 7
OPTIONS: Final = {"join_s": "60", "messages": "60", "look_ups": "200"}
SMALLEST: Final = {"node_counts": (10,), "virtual_minutes": 15}


def peers(nodes: int, minutes: int, *, counts: bool) -> dict[str, Any]:
    """Simulate full peers once in this process. With `counts`, also measure the state machines' CPU time."""
    empty = _peak_kb()
    what = recipe(named("bootstrap"), nodes, SEED, minutes, OPTIONS, Plan())
    made = stage(what, cpu_ns=time.thread_time_ns if counts else None)
    wall, cpu, interrupted = perform(made, what)
    if interrupted:
        raise KeyboardInterrupt
    kb = _peak_kb()
    return {
        "nodes": nodes,
        "minutes": minutes,
        "events": made.world.events,
        "wall_s": wall,
        "cpu_s": cpu,
        "mb": kb / 1000,
        "kb_per_node": (kb - empty) / nodes,
        "broken": None if made.broken is None else made.broken.sentence,
        "digest": made.world.digest(),
        "machine_percent": 100 * sum(node.cpu_ns for node in made.world.nodes) / 1e9 / cpu,
    }


def _peak_kb() -> int:
    return round(own_peak_mb() * 1000)


COLUMNS: Final = {
    "wall_s": ("wall s", "{:.1f}"),
    "events_per_s": ("events/s", "{:,.0f}"),
    "events_per_cpu_s": ("events/CPU-s", "{:,.0f}"),
    "cpu_ms_per_node_hour": ("CPU ms/node/virtual h", "{:.0f}"),
    "mb": ("MB", "{:.0f}"),
    "kb_per_node": ("KB/node", "{:.0f}"),
}


def _derived(run: dict[str, Any]) -> dict[str, Any]:
    return run | {
        "events_per_s": run["events"] / run["wall_s"],
        "events_per_cpu_s": run["events"] / run["cpu_s"],
        "cpu_ms_per_node_hour": run["cpu_s"] * 1000 / run["nodes"] / (run["minutes"] / 60),
    }


def _runs(nodes: int, minutes: int, rounds: int, folder: Path) -> list[dict[str, Any]]:
    """Run the rounds of one size, which may differ only in time and memory."""
    command = [sys.executable, "-P", "-m", "tests.bench.netsim"]
    what = [str(nodes), str(minutes)]
    share = run_json([*command, "counted", *what], cwd=folder)["machine_percent"]
    done = []
    for number in range(rounds):
        run = run_json([*command, "peers", *what], cwd=folder) | {"machine_percent": share}
        if run["broken"]:
            raise RuntimeError(f"{nodes} nodes: {run['broken']}")
        done.append(_derived(run))
        print(
            f"    round {number + 1}  {nodes:>6,} nodes  {run['wall_s']:8.1f} s  {run['cpu_s']:8.1f} CPU-s", flush=True
        )
    if len({run["digest"] for run in done}) > 1:
        raise RuntimeError(f"{nodes} nodes: one seed gave different traces")
    return done


def main(
    folder: Path, rounds: int, *, node_counts: Sequence[int] = (100, 300, 1000), virtual_minutes: int = 60
) -> None:
    """Run the benchmark and print its table."""
    print(f"  bootstrap, seed {SEED}, {virtual_minutes} virtual minutes; {rounds} rounds", flush=True)
    rows = [("nodes", "events", *(head for head, _ in COLUMNS.values()), "state machines %")]
    for nodes in node_counts:
        runs = _runs(nodes, virtual_minutes, rounds, folder)
        spreads = [spread([run[key] for run in runs], form) for key, (_, form) in COLUMNS.items()]
        rows.append((f"{nodes:,}", f"{runs[0]['events']:,}", *spreads, f"{runs[0]['machine_percent']:.0f}"))
    table(rows)


if __name__ == "__main__":
    print(json.dumps(peers(int(sys.argv[2]), int(sys.argv[3]), counts=sys.argv[1] == "counted")))
