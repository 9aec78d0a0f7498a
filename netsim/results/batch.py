"""Batches: the results of one scenario with several seeds, and the statistics over them.

A run's results depend only on its seed, so they are the same wherever and in whatever order netsim.runs computes them,
except for the timing and memory metrics in MACHINE.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from netsim.catalogue import SCENARIOS
from netsim.results.comparison import is_counter, leaves
from netsim.results.lines import SummaryItem, SummaryTable, lines_of
from netsim.results.metrics import Metric
from netsim.results.significance import Estimate, estimate
from netsim.results.verdict import INCOMPLETE, PHRASES, conclude_batch, describe_evidence, sum_affected
from netsim.scenario_kinds import kind_of

FILE: Final = "seeds.json"
TABLE: Final = "runs.csv"
MACHINE: Final = frozenset({"wall_s", "cpu_s", "peak_mb", "events_per_s", "slots_per_s"})
"""The metrics that depend on the computer and differ in every run."""
_RUN_COLUMNS: Final = dict.fromkeys(("seed", "verdict", "check", "error", "digest"))


class Batch(NamedTuple):
    """The results of one scenario, in order of seed."""

    results: tuple[Mapping[str, Any], ...]
    partial: bool
    """Whether some seeds have no result."""
    failed: tuple[tuple[int, str], ...] = ()
    """The seeds whose run ended without a result, each with the reason."""

    def failed_runs(self) -> list[dict[str, Any]]:
        """Return the failed runs as JSON data."""
        return [{"seed": seed, "error": reason} for seed, reason in self.failed]


def folder(out: Path, seed: int) -> Path:
    """Return a seed's subdirectory in a batch's output directory."""
    return out / f"seed-{seed}"


def rows(batches: Iterable[tuple[Mapping[str, float], Batch]]) -> list[dict[str, Any]]:
    """Return one row for each run that has ended, given each batch with the columns that tell it from the others."""
    table: list[dict[str, Any]] = []
    for settings, batch in batches:
        ended = [{**run, "verdict": INCOMPLETE} for run in batch.failed_runs()]
        for result in batch.results:
            check = result["broken"] and result["broken"]["check"]
            outcome = {"seed": result["seed"], "verdict": result["verdict"], "check": check, "digest": result["digest"]}
            ended.append(outcome | dict(leaves(result)))
        table += [{**settings, **_RUN_COLUMNS, **run} for run in sorted(ended, key=lambda run: run["seed"])]
    names = dict.fromkeys(name for row in table for name in row)
    return [{name: row.get(name, 0 if is_counter(name) and row["digest"] else None) for name in names} for row in table]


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
        **({"verdict": INCOMPLETE} if batch.failed else {}),
        "failed_runs": batch.failed_runs(),
        "affected": sum_affected(batch.results),
        "network_spec": first.get("network_spec"),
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
