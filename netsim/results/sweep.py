"""Sweeps: one scenario run with several values of one or two options, or at several sizes, and its key metrics."""

import re
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import Path
from typing import Any, Final, TypeAlias

from netsim.catalogue import UnknownScenarioError, named
from netsim.explain import describe_option
from netsim.network_rules import describe_voters
from netsim.results import page
from netsim.results.batch import Batch, format_interval, key_metrics
from netsim.results.chart import COLOURS, LETTER, WIDTH, Axis, Figure, Panel, Series
from netsim.results.lines import SummaryTable, lines_of
from netsim.results.metrics import Metric
from netsim.results.run import capitalise, table, to_json, write_charts
from netsim.results.verdict import (
    HELD,
    INCOMPLETE,
    INTERRUPTED,
    PASSING,
    PHRASES,
    describe_evidence,
    describe_failed_run,
    describe_seed_failure,
    worst,
)
from netsim.scenarios import format_option, parse_option
from pipeline import durable

FILE: Final = "sweep.json"
TABLE: Final = "sweep.csv"
NODES: Final = "nodes"

Axes: TypeAlias = Mapping[str, Sequence[float]]
"""The swept options, then NODES if it is swept, each with ascending values. Charts show the first horizontally."""


def find(settings: Mapping[str, str], sizes: Sequence[int]) -> Axes:
    """Return the settings that have a list of values. Raise UnknownScenarioError for an invalid list."""
    lists = {name: text for name, text in settings.items() if "," in text}
    if NODES in lists:
        raise UnknownScenarioError(f"the size is not an option: use --nodes {lists[NODES]}")
    if len(lists) > 2:
        raise UnknownScenarioError(
            f"a sweep varies at most two options: give a single value for all but two of {', '.join(lists)}"
        )
    axes: dict[str, Sequence[float]] = {}
    for name, text in lists.items():
        words = [word.strip() for word in text.strip("[]").split(",")]
        axes[name] = sorted({parse_option(name, word) for word in words if word})
        # a leading zero suggests a thousands separator, as in 60,000
        if len(axes[name]) < len(words) or any(re.match(r"0\d", word) for word in words):
            raise UnknownScenarioError(
                f"the option {name} must be a number, or different numbers such as {name}=5,20,50, not {text}"
            )
    return {**axes, NODES: sorted(sizes)} if len(sizes) > 1 else axes


def combinations(axes: Axes) -> list[dict[str, float]]:
    """Return the settings of each run. The first axis varies fastest."""
    return [dict(zip(axes, reversed(values), strict=True)) for values in product(*reversed([*axes.values()]))]


def options_of(settings: Mapping[str, float]) -> dict[str, str]:
    """Return the swept options of one run as text, without its size."""
    return {name: format_option(value) for name, value in settings.items() if name != NODES}


def describe(settings: Mapping[str, float]) -> str:
    """Format the swept settings of one run."""
    return ", ".join(f"{name}={format_option(value)}" for name, value in settings.items())


def folder(out: Path, settings: Mapping[str, float]) -> Path:
    """Return a run's subdirectory in a sweep's output directory."""
    return out / "-".join(f"{name}-{format_option(value)}" for name, value in settings.items())


def columns(settings: Mapping[str, float]) -> dict[str, float]:
    """Return the swept settings of one run as table columns. Options get a prefix, since some metrics share a name."""
    return {name if name == NODES else f"option.{name}": value for name, value in settings.items()}


def merge(axes: Axes, batches: Sequence[Batch], merged: Sequence[Mapping[str, Any] | None]) -> dict[str, Any]:
    """Return a sweep as JSON data, given the batch of each combination and, if it has results, its JSON data."""
    planned = combinations(axes)
    option = next(iter(axes))
    points = [
        {"value": settings[option], "settings": settings, **numbers}
        for settings, numbers in zip(planned, merged, strict=True)
        if numbers is not None
    ]
    failed = [
        {"settings": settings, **run}
        for settings, batch in zip(planned, batches, strict=True)
        for run in batch.failed_runs()
    ]
    is_partial = any(batch.partial for batch in batches)
    verdict = INCOMPLETE if failed else INTERRUPTED if is_partial else worst([point["verdict"] for point in points])
    return {
        "scenario": points[0]["scenario"],
        "nodes": None if NODES in axes else points[0]["nodes"],
        "seeds": sorted({seed for point in points for seed in point["seeds"]}),
        "option": option,
        "axes": dict(axes),
        "partial": is_partial,
        "ok": verdict in PASSING,
        "verdict": verdict,
        "failed_runs": failed,
        "points": points,
    }


def _curves(numbers: Mapping[str, Any]) -> dict[str, list[Mapping[str, Any]]]:
    """Group the points that differ only on the first axis, by the description of their other settings."""
    curves: dict[str, list[Mapping[str, Any]]] = {}
    for point in numbers["points"]:
        others = {name: value for name, value in point["settings"].items() if name != numbers["option"]}
        curves.setdefault(describe(others), []).append(point)
    return curves


def _describe_axis(numbers: Mapping[str, Any], name: str) -> str:
    return "number of nodes" if name == NODES else describe_option(named(numbers["scenario"]), name)


def _metrics(numbers: Mapping[str, Any]) -> dict[str, Metric]:
    return {name: metric for point in numbers["points"] for name, metric in key_metrics(point).items()}


def _tables(numbers: Mapping[str, Any]) -> list[SummaryTable]:
    return [_table(numbers, others, points) for others, points in _curves(numbers).items()]


def _table(numbers: Mapping[str, Any], others: str, points: Sequence[Mapping[str, Any]]) -> SummaryTable:
    heading = numbers["option"] + (f" (with {others})" if others else "")
    rows = [(heading, *(f"{point['value']:,}" for point in points), "")]
    for name, metric in _metrics(numbers).items():
        estimates = [point["figures"].get(name) for point in points]
        rows.append((metric.title, *(metric.format(one["mean"]) if one else "–" for one in estimates), metric.unit))
        if len(numbers["seeds"]) > 1:
            rows.append(("  95 % interval", *(format_interval(metric, one) if one else "" for one in estimates), ""))
    rows.append(("verdict", *(point["verdict"] for point in points), ""))
    return SummaryTable(rows, frozenset({0, len(points) + 1}))


def _title(numbers: Mapping[str, Any]) -> str:
    seeds = len(numbers["seeds"])
    size = f"{numbers['nodes']} nodes, " if numbers["nodes"] else ""
    axes = " by ".join(f"{len(values)} values of {name}" for name, values in numbers["axes"].items())
    return f"{numbers['scenario']}, {size}{axes}, {seeds} seed{'s' if seeds > 1 else ''} each"


def _notes(numbers: Mapping[str, Any]) -> list[str]:
    """Return the evidence for each value, and a warning if chance cannot be told from the option's effect."""
    measured = [point["settings"] for point in numbers["points"]]
    notes = [
        f"{describe(run['settings'])}: {describe_failed_run(run)}"
        for run in numbers["failed_runs"]
        if run["settings"] not in measured  # the others are part of their point's evidence
    ]
    for point in numbers["points"]:
        failures = [describe_seed_failure(seed, check) for seed, check in point["broken"].items()]
        notes += [f"{describe(point['settings'])}: {line}" for line in (*describe_evidence(point), *failures)]
    if any(point["figures"].get("checkpoints_overdue", {}).get("mean") for point in numbers["points"]):
        notes.append("overdue checkpoints count with their wait so far, so those times to finality are lower bounds")
    if len(numbers["seeds"]) == 1:
        notes.append("with one seed, a difference between values can be chance: add --seeds 4 for intervals")
    return notes


def _create_commands(numbers: Mapping[str, Any]) -> list[str]:
    commands = {point["network_create"]: describe(point["settings"]) for point in numbers["points"]}
    if len(commands) == 1:
        return [*commands]
    return [f"{command}  # {settings}" for command, settings in commands.items()]


def _admissions(numbers: Mapping[str, Any]) -> list[str]:
    """Return whom to admit: once if all values agree, and otherwise for each value."""
    lines = {describe(point["settings"]): describe_voters(point.get("network_spec")) for point in numbers["points"]}
    first, *others = lines.values()
    if all(other == first for other in others):
        return first
    return [f"with {settings}, {line}" for settings, own in lines.items() for line in own]


def format_summary(numbers: Mapping[str, Any]) -> list[str]:
    """Return the lines for the terminal."""
    commands = [f"{page.TESTNET}: {command}" for command in _create_commands(numbers)] + _admissions(numbers)
    return lines_of(
        [f"{_title(numbers)}: {PHRASES[numbers['verdict']]}", *_tables(numbers), *_notes(numbers), *commands]
    )


def _series(curves: Mapping[str, Sequence[Mapping[str, Any]]], name: str, factor: float) -> tuple[Series, ...]:
    """Return a line for each curve of a metric, dots for the runs that did not pass, and the intervals."""
    lines = []
    failed: dict[str, list[tuple[float, float]]] = {}
    ends = []
    for others, points in curves.items():
        passed: list[tuple[float, float]] = []
        for point in (point for point in points if name in point["figures"]):
            figure = point["figures"][name]
            means = passed if point["ok"] else failed.setdefault(" ".join((point["verdict"], others)).strip(), [])
            means.append((point["value"], factor * figure["mean"]))
            if figure["seeds"] > 1 and figure["high"] is not None:
                ends += [(point["value"], max(0.0, factor * figure[end])) for end in ("low", "high")]
        lines.append(Series(others or "mean", "linked dots", passed))
    dots = (Series(label, "dots", means) for label, means in sorted(failed.items()))
    return tuple(series for series in (*lines, *dots, Series("95 % interval", "ranges", ends)) if series.points)


def _value_axis(unit: str, series: Sequence[Series]) -> Axis:
    """Return an axis from zero, or a logarithmic one if the smallest mean would look like zero on it."""
    means = [value for one in series if one.kind != "ranges" for _, value in one.points]
    return Axis(f"{unit} (log scale)", is_log=True) if 0 < 100 * min(means) < max(means) else Axis(unit, 0)


def figures(numbers: Mapping[str, Any]) -> list[Figure]:
    """Return one chart for each key metric, with its 95 % interval if there are several seeds."""
    option = numbers["option"]
    label = f"{option}: {_describe_axis(numbers, option)}"
    axis = Axis(label if LETTER * len(label) < WIDTH else option)
    curves = _curves(numbers)
    charts = []
    for number, (name, metric) in enumerate(_metrics(numbers).items(), 1):
        measured = {
            others: known
            for others, points in curves.items()
            if (known := [point for point in points if name in point["figures"]])
        }
        known = max(measured.values(), key=len)  # the caption compares runs that differ in one setting
        first, last = (
            f"{metric.format(point['figures'][name]['mean'])} at {describe(point['settings'])}"
            + ("" if point["verdict"] == HELD else f" ({point['verdict']})")
            for point in (known[0], known[-1])
        )
        groups = {metric.unit: _series(curves, name, metric.factor)}
        is_crowded = len(groups[metric.unit]) > COLOURS or len(numbers["axes"]) > 2
        # Without one of the curves, the others would change their colours or lose their legend.
        if len(curves) > 1 and (is_crowded or len(measured) < len(curves)):
            groups = {
                f"{metric.unit}, with {others}": _series({"": points}, name, metric.factor)
                for others, points in curves.items()
            }
        panels = tuple(Panel(axis, _value_axis(unit, series), series) for unit, series in groups.items() if series)
        charts.append(
            Figure(f"sweep-{number}", metric.title, f"{metric.title} ({metric.unit}): {first}; {last}", panels)
        )
    return charts


def write(out: Path, numbers: Mapping[str, Any]) -> None:
    """Write a sweep's results, table, charts and HTML page. Raise OSError if writing fails."""
    points = numbers["points"]
    durable.write(out / FILE, to_json(numbers))
    table(
        out / TABLE,
        [
            {**point["settings"], "verdict": point["verdict"], "metric": name, **point["figures"][name]}
            for point in points
            for name in key_metrics(point)
        ],
    )
    charts = figures(numbers)
    write_charts(out, charts)
    links = "; ".join(
        f'<a href="{folder(Path(), point["settings"]) / page.NAME}">{describe(point["settings"])}</a>'
        for point in points
    )
    parts = [
        f"<h1>{page.text(_title(numbers))}</h1>",
        *(f"<p><code>{name}</code>: {page.text(_describe_axis(numbers, name))}.</p>" for name in numbers["axes"]),
        f'<p class="{page.answer_class(numbers)}">{capitalise(PHRASES[numbers["verdict"]].lower())}.</p>',
        *(page.render_table(summary.rows[0], summary.rows[1:], 1) for summary in _tables(numbers)),
        f"<h2>Charts</h2>{page.render_chart_grid(page.render_charts(charts))}",
        page.render_list("Evidence", _notes(numbers)),
        f"<p>Reports of the individual values: {links}.</p>",
        page.render_testnet([*_create_commands(numbers), *(f"# {line}" for line in _admissions(numbers))]),
    ]
    durable.write(out / page.NAME, page.document(_title(numbers), parts).encode())
