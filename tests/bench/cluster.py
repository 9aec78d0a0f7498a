"""Benchmark of what a batch of the simulator costs beyond its simulations, on this computer and on a Dask cluster.

A batch of very short runs is timed with one seed and with more, one run at a time. The difference, less the time of the
simulations themselves, is the overhead per run. The cluster is the one of the tests, with a single worker, and its CPU
time includes that of the scheduler and the worker.
"""

import json
import os
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.bench.measure import cpu_of, spread, table
from tests.netsim.clusters import ADDRESS, Cluster

RUN: Final = ("run", "agree-steady", "--nodes=2", "--minutes=60", "--option=hour_slots=3", "--option=report_slots=6")
LOCAL: Final = ("--jobs=1",)
REMOTE: Final = ("--cluster", ADDRESS)
SMALLEST: Final = {"more_seeds": 1}


def _overhead_ms(cluster: Cluster, seeds: int, words: tuple[str, ...]) -> dict[str, float]:
    servers = (cluster.scheduler, *cluster.workers.values()) if words == REMOTE else ()

    def clocks() -> dict[str, float]:
        pids = (os.getpid(), *(server.pid for server in servers))
        return {"wall_s": time.monotonic(), "cpu_s": sum(cpu_of(pid, children=True) for pid in pids)}

    before = clocks()
    client = cluster.start_client(*RUN, f"--seeds={seeds}", "--json", *words)
    out, err = client.communicate()
    after = clocks()
    if client.returncode:
        raise RuntimeError(err)
    runs = json.loads(out)["runs"]
    return {clock: 1_000 * (after[clock] - before[clock] - sum(run[clock] for run in runs)) for clock in before}


def main(folder: Path, rounds: int, *, more_seeds: int = 20) -> None:
    """Print the overhead per run and per command."""
    rows = [("runs on", "ms per run", "ms per command", "CPU-ms per run", "CPU-ms per command")]
    with TemporaryDirectory(dir=folder) as empty, closing(Cluster(Path(empty))) as cluster:
        cluster.start_worker("worker", cluster.lucid)
        _overhead_ms(cluster, 1, REMOTE)  # a worker imports Lucid only once
        for name, words in (("this computer", LOCAL), ("a cluster", REMOTE)):
            pairs = [[_overhead_ms(cluster, seeds, words) for seeds in (1, 1 + more_seeds)] for _ in range(rounds)]
            cells = []
            for clock in ("wall_s", "cpu_s"):
                per_run = [(many[clock] - one[clock]) / more_seeds for one, many in pairs]
                per_command = [one[clock] - run for (one, _), run in zip(pairs, per_run, strict=True)]
                cells += [spread(per_run, "{:.0f}"), spread(per_command, "{:.0f}")]
            rows.append((name, *cells))
    table(rows)
