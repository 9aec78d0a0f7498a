"""Benchmark of what a batch of the simulator costs beyond its simulations, on this computer and on a Dask cluster.

A batch of very short runs is timed with one seed and with more, one run at a time. The difference, less the time of the
simulations themselves, is the overhead per run. The cluster is the one of the tests, with a single worker.
"""

import json
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from tests.bench.measure import spread, table
from tests.netsim.clusters import ADDRESS, Cluster

RUN: Final = ("run", "agree-steady", "--nodes=2", "--minutes=60", "--option=hour_slots=3", "--option=report_slots=6")
PLACES: Final = {"this computer": ("--jobs=1",), "cluster": ("--cluster", ADDRESS)}
SMALLEST: Final = {"more_seeds": 1}


def _overhead_s(cluster: Cluster, seeds: int, words: tuple[str, ...]) -> float:
    began = time.monotonic()
    client = cluster.start_client(*RUN, f"--seeds={seeds}", "--json", *words)
    out, err = client.communicate()
    if client.returncode:
        raise RuntimeError(err)
    return time.monotonic() - began - sum(run["wall_s"] for run in json.loads(out)["runs"])


def main(folder: Path, rounds: int, *, more_seeds: int = 20) -> None:
    """Print the overhead per run and per command."""
    rows = [("runs on", "ms per run", "ms per command")]
    with TemporaryDirectory(dir=folder) as empty, closing(Cluster(Path(empty))) as cluster:
        cluster.start_worker("worker", cluster.lucid)
        for name, words in PLACES.items():
            _overhead_s(cluster, 1, words)  # a worker imports Lucid only once
            times = [[_overhead_s(cluster, seeds, words) for seeds in (1, 1 + more_seeds)] for _ in range(rounds)]
            per_run = [1_000 * (many - one) / more_seeds for one, many in times]
            per_command = [1_000 * one - run for (one, _), run in zip(times, per_run, strict=True)]
            rows.append((name, spread(per_run, "{:.0f}"), spread(per_command, "{:.0f}")))
    table(rows)
