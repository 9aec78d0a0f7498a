"""The comparison of two batches: each metric's means, their ratio, and whether the difference is significant.

The p-values are corrected for the number of metrics. Timing and memory metrics (netsim.results.batch.MACHINE) get none,
because they depend on the computer's other load.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from netsim.results.batch import MACHINE, figures
from netsim.results.comparison import SETTINGS, faults_differ, set_differently
from netsim.results.lines import SummaryTable
from netsim.results.significance import LEVEL, Estimate, estimate, holm, min_p_value, p_value, seeds_needed
from netsim.results.verdict import TOO_FEW_SAMPLES, describe_seed_failure


class FigureRow(NamedTuple):
    """One metric, compared between two batches. A batch is one scenario run with several seeds."""

    name: str
    a: Estimate
    b: Estimate
    chance: float | None
    """The corrected p-value, or None if the metric was not tested."""

    @property
    def ratio(self) -> float | None:
        """B's mean divided by A's, or None if that is undefined."""
        return self.b.mean / self.a.mean if self.a.mean else None

    @property
    def differs(self) -> bool:
        """Whether the difference is significant."""
        return self.chance is not None and self.chance < LEVEL


class BatchComparison(NamedTuple):
    """The comparison of two batches of runs.

    It holds the settings that differ, whether both used the same seeds, the number of seeds needed if there are too
    few, and the metrics.
    """

    differ: list[str]
    paired: bool
    needed: int | None
    rows: list[FigureRow]

    @property
    def verdict(self) -> str:
        """Whether the batches differ: "differs", "no difference found", or "inconclusive" with too few seeds."""
        if any(row.differs for row in self.rows):
            return "differs"
        return "no difference found" if self.needed is None else "inconclusive"


def runs_of(numbers: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the runs of a batch, or a single result as a list of one."""
    return list(numbers["runs"]) if "runs" in numbers else [numbers]


def compare_batches(a: Mapping[str, Any], b: Mapping[str, Any]) -> BatchComparison:
    """Compare two batches on the metrics that both have."""
    mine = runs_of(a)
    other = runs_of(b)
    paired = [one["seed"] for one in mine] == [one["seed"] for one in other]
    ours = figures(mine)
    theirs = figures(other)
    names = [name for name in ours if name in theirs]
    asked = {
        name: p_value(ours[name], theirs[name], paired=paired)
        for name in names
        if name not in MACHINE and not name.startswith("load.cpu") and ours[name] != theirs[name]
    }
    corrected = holm(asked)
    least = min_p_value(len(mine), len(other), paired=paired) * max(1, len(asked))
    needed = None if least < LEVEL else seeds_needed(max(1, len(asked)))
    rows = [FigureRow(name, estimate(ours[name]), estimate(theirs[name]), corrected.get(name)) for name in names]
    differ = _differences(mine[0], other[0], mine, other)
    differ += [f"{name} was interrupted" for name, side in (("A", a), ("B", b)) if side.get("partial")]
    return BatchComparison(differ, paired, needed, rows)


def _differences(
    a: Mapping[str, Any], b: Mapping[str, Any], mine: Sequence[Mapping[str, Any]], other: Sequence[Mapping[str, Any]]
) -> list[str]:
    differences = set_differently(a, b, [key for key in SETTINGS if key != "seed"])
    differences += faults_differ(a, b)
    if a["virtual_s"] != b["virtual_s"]:
        differences.append(f"virtual seconds: {a['virtual_s']:g} and {b['virtual_s']:g}")
    if len(mine) != len(other):
        differences.append(f"seeds: {len(mine)} and {len(other)}")
    return differences + [
        f"in {name}, {describe_seed_failure(run['seed'], run['broken']['check'])}"
        for name, runs in (("A", mine), ("B", other))
        for run in runs
        if run.get("broken") and run["broken"]["check"] != TOO_FEW_SAMPLES
    ]


def summarize(compared: BatchComparison) -> tuple[list[str], SummaryTable]:
    """Return the summary sentences and the table of all metrics."""
    lines = [f"differs: {sentence}" for sentence in compared.differ] or ["the same settings"]
    lines.append(
        "seeds are paired: each metric is compared seed by seed" if compared.paired else "seeds are not paired"
    )
    if compared.needed is not None:
        lines.append(
            "inconclusive: too few seeds for a significant result: with this many metrics, "
            f"both sides need at least {compared.needed}"
        )
    else:
        count = sum(row.differs for row in compared.rows)
        lines.append(
            f"{count} of {len(compared.rows)} metrics differ significantly (p < {LEVEL}); "
            "for the others, ± (the 95 % interval) shows how large a difference could be hidden"
        )
    rows = [("", "A", "B", "B / A", "p-value", "")]
    for row in compared.rows:
        ratio = "–" if row.ratio is None else f"{row.ratio:.3f}"
        luck = "–" if row.chance is None else f"{row.chance:.3g}"
        rows.append(
            (row.name, _format_estimate(row.a), _format_estimate(row.b), ratio, luck, "differs" if row.differs else "")
        )
    return lines, SummaryTable(rows)


def _format_estimate(one: Estimate) -> str:
    return f"{one.mean:,.5g}" + (f" ± {one.high - one.mean:.2g}" if one.least < one.most else "")
