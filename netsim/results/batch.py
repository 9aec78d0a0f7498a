"""Batches: one scenario run with several seeds in parallel, and the statistics over them.

    seeds ── one process each: `lucid-netsim run … --seed S --json` ──→ results ──→ seeds.json

A run's results depend only on its seed, so they are the same as in sequential runs, except for the timing and memory
metrics in MACHINE. Ctrl-C stops the running seeds and keeps the finished ones.
"""

import json
import os
import re
import signal
import subprocess
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.errors import LucidError
from netsim.catalogue import SCENARIOS
from netsim.results.comparison import is_counter, leaves
from netsim.results.lines import SummaryItem, SummaryTable, lines_of
from netsim.results.metrics import Metric
from netsim.results.significance import Estimate, estimate
from netsim.results.verdict import PHRASES, conclude_batch, describe_evidence, sum_affected
from netsim.scenario_kinds import kind_of
from pipeline.programs import python_command

FILE: Final = "seeds.json"
PROGRESS: Final = re.compile(r"(\d+\.\d) %\n")
"""Matches a line of `run --progress`."""
MACHINE: Final = frozenset({"wall_s", "cpu_s", "peak_mb", "events_per_s"})
"""The metrics that depend on the computer and differ in every run."""


class SeedFailedError(LucidError):
    """A run produced no result. The message names the seed and quotes its error output."""


class Batch(NamedTuple):
    """The results of one scenario, in order of seed."""

    results: tuple[Mapping[str, Any], ...]
    partial: bool
    """Whether some seeds have no result."""


def play(
    words: Sequence[str], seeds: Sequence[int], jobs: int, out: Path | None, on_progress: Callable[[float, int], None]
) -> Batch:
    """Call `lucid-netsim run` with the given arguments for each seed, `jobs` at a time.

    If `out` is given, each run writes its report to a subdirectory. The callback receives the number of finished runs,
    counting running ones fractionally, and the total. Raise SeedFailedError if a run produces no result.
    """
    running: set[subprocess.Popen[str]] = set()
    over = threading.Event()
    lock = threading.Lock()
    shares = dict.fromkeys(seeds, 0.0)

    def reach(seed: int, share: float) -> None:
        with lock:
            shares[seed] = share
            on_progress(sum(shares.values()), len(seeds))

    def one(seed: int) -> Mapping[str, Any] | None:
        more = [] if out is None else ["--out", str(folder(out, seed))]
        command = python_command("netsim", "run", *words, "--seed", seed, "--json", "--progress", *more)
        with lock:
            if over.is_set():
                return None
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            running.add(process)
        complained: list[str] = []
        listener = threading.Thread(target=_listen, args=(process, partial(reach, seed), complained))
        with process:
            listener.start()
            assert process.stdout is not None
            lines = process.stdout.read().splitlines()
            listener.join()
        with lock:
            running.discard(process)
        reach(seed, 1.0)
        if over.is_set():
            return None
        if process.returncode > 1 or not lines:
            stderr = "".join(complained).strip() or "no error output"
            raise SeedFailedError(f"seed {seed} exited with code {process.returncode}: {stderr}")
        summary: Mapping[str, Any] = json.loads(lines[-1])
        return summary

    def stop() -> None:
        over.set()
        with lock:
            for process in running:
                process.send_signal(signal.SIGINT)

    with ThreadPoolExecutor(jobs) as pool:
        futures = [pool.submit(one, seed) for seed in seeds]
        try:
            runs = [future.result() for future in futures]
        except KeyboardInterrupt:
            stop()
            runs = [future.result() if future.done() and future.exception() is None else None for future in futures]
        except SeedFailedError:
            stop()
            raise
    results = tuple(one for one in runs if one is not None)
    return Batch(results, len(results) < len(seeds))


def _listen(process: subprocess.Popen[str], reach: Callable[[float], None], complained: list[str]) -> None:
    """Read a run's progress from its stderr and collect all other lines."""
    assert process.stderr is not None
    for line in process.stderr:
        if match := PROGRESS.fullmatch(line):
            reach(float(match[1]) / 100)
        else:
            complained.append(line)


def folder(out: Path, seed: int) -> Path:
    """Return a seed's subdirectory in a batch's output directory."""
    return out / f"seed-{seed}"


def cores() -> int:
    """Return the number of CPU cores available to this process."""
    return len(os.sched_getaffinity(0))


def figures(results: Iterable[Mapping[str, Any]]) -> dict[str, list[float]]:
    """Return the values of each metric that all runs have, in run order. A missing counter is 0."""
    flat = [dict(leaves(result)) for result in results]
    names = dict.fromkeys(name for one in flat for name in one)
    by_name = {}
    for name in names:
        values = [one.get(name, 0 if is_counter(name) else None) for one in flat]
        if None not in values:
            by_name[name] = [float(value) for value in values if value is not None]
    return by_name


def merge_results(batch: Batch) -> dict[str, Any]:
    """Return a batch as JSON data: its settings, each run's result and each metric's statistics."""
    first = batch.results[0]
    over: dict[str, Estimate] = {name: estimate(values) for name, values in figures(batch.results).items()}
    pooled = kind_of(first["scenario"]).findings(batch.results) if first["scenario"] in SCENARIOS else []
    return {
        "scenario": first["scenario"],
        "nodes": first["nodes"],
        "options": first["options"],
        "faults": first.get("faults", []),
        "virtual_s": first["virtual_s"],
        "seeds": [result["seed"] for result in batch.results],
        "partial": batch.partial,
        **conclude_batch(batch.results, pooled, is_partial=batch.partial),
        "affected": sum_affected(batch.results),
        "network_create": first.get("network_create"),
        "figures": {name: _estimate_to_json(one) for name, one in over.items()},
        "runs": list(batch.results),
    }


def _estimate_to_json(figure: Estimate) -> dict[str, Any]:
    """Return an estimate as JSON data. Seeds that all observed nothing give no interval."""
    return figure._asdict() | ({} if figure.least or figure.most else {"low": None, "high": None})


def format_summary(numbers: Mapping[str, Any]) -> list[str]:
    """Return the summary lines for the terminal: the key metrics, and where to find the others."""
    seeds = len(numbers["seeds"])
    summary: list[SummaryItem] = [
        f"{numbers['scenario']}, {numbers['nodes']} nodes, {seeds} seeds: {PHRASES[numbers['verdict']]}"
    ]
    summary += [f"seed {seed}: {check} failed" for seed, check in numbers["broken"].items()]
    rows = [("", "mean", "95 % interval", "min", "max", "")]
    for name, metric in key_metrics(numbers).items():
        one = numbers["figures"][name]
        mean, least, most = (metric.format(one[field]) for field in ("mean", "least", "most"))
        rows.append((metric.title, mean, format_interval(metric, one), least, most, metric.unit))
    left = len(numbers["figures"]) - len(rows) + 1
    more = f"{left} more metrics: use --json to print them, or --out to write a report"
    return lines_of([*summary, SummaryTable(rows, frozenset({0, 5})), more, *describe_evidence(numbers)])


def format_interval(metric: Metric, one: Mapping[str, Any]) -> str:
    """Format the confidence interval of a key metric. One seed has none, and equal values need none."""
    if one["least"] == one["most"]:
        return "unknown" if one["seeds"] == 1 else "" if one["most"] else "none observed"
    return f"{metric.format(max(0.0, one['low']))} … {metric.format(one['high'])}"


def key_metrics(numbers: Mapping[str, Any]) -> dict[str, Metric]:
    """Return the key metrics that all runs of a batch have. An economy scenario has one per table row."""
    rows = {
        name: Metric(name.removeprefix("rows.").removesuffix(".ratio"), "share of slots per share of work")
        for name in numbers["figures"]
        if name.startswith("rows.") and name.endswith(".ratio")
    }
    decides = kind_of(numbers["scenario"]).decides
    return rows | {name: metric for name, metric in decides.items() if name in numbers["figures"]}
