"""Benchmark of simulating one month of the poot-baseline scenario. Each run is a separate process on one core.

`ms per slot` is the CPU time for one slot and its share of an epoch: leader election among all nodes, nine witnesses
per node, and settlement. The election is that of consensus.members.schedule and costs one hash per node.
"""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.bench.measure import run_json, spread, table

SEED: Final = 1
MONTH: Final = 30 * 24 * 60
SMALLEST: Final = {"node_counts": (20,), "virtual_minutes": 1440}


def main(
    folder: Path, rounds: int, *, node_counts: Sequence[int] = (100, 300, 1000), virtual_minutes: int = MONTH
) -> None:
    """Run the benchmark and print its table."""
    rows: list[tuple[str, ...]] = [("nodes", "slots", "wall s", "CPU s", "ms per slot", "MB")]
    for nodes in node_counts:
        words = ["run", "poot-baseline", "--nodes", str(nodes), "--seed", str(SEED), "--json"]
        words += ["--minutes", str(virtual_minutes), "--option", "rules=1"]
        runs = [run_json([sys.executable, "-P", "-m", "netsim", *words], cwd=folder) for _ in range(rounds)]
        if len({run["digest"] for run in runs}) > 1:
            raise RuntimeError(f"{nodes} nodes: one seed gave different traces")
        slots = runs[0]["slots"]
        cpu = [run["cpu_s"] for run in runs]
        spreads = [
            spread([run["wall_s"] for run in runs], "{:.1f}"),
            spread(cpu, "{:.1f}"),
            spread([1000 * one / slots for one in cpu]),
            spread([run["peak_mb"] for run in runs], "{:.0f}"),
        ]
        rows.append((f"{nodes:,}", f"{slots:,}", *spreads))
    table(rows)
