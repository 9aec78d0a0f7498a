"""Sweeps: one scenario run with several values of one option, and the key metrics against that option."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from netsim.catalogue import UnknownScenarioError, named
from netsim.explain import describe_option
from netsim.results import page
from netsim.results.batch import format_interval, key_metrics
from netsim.results.chart import LETTER, WIDTH, Axis, Figure, Panel, Series
from netsim.results.lines import SummaryTable, lines_of
from netsim.results.metrics import Metric
from netsim.results.run import capitalise, table, write_charts
from netsim.results.verdict import HELD, INTERRUPTED, PASSING, PHRASES, describe_evidence, worst

FILE: Final = "sweep.json"


class OptionSweep(NamedTuple):
    """An option and its values in ascending order."""

    option: str
    values: tuple[int, ...]


def find(settings: Mapping[str, str]) -> OptionSweep | None:
    """Return the option that has a list of values, if any. Raise UnknownScenarioError for an invalid list."""
    lists = {name: text for name, text in settings.items() if "," in text}
    if len(lists) > 1:
        raise UnknownScenarioError(
            f"a sweep varies one option: give a single value for all but one of {', '.join(lists)}"
        )
    for name, text in lists.items():
        words = [word.strip() for word in text.strip("[]").split(",")]
        # a leading zero suggests a thousands separator, as in 60,000
        if not all(word.isdecimal() and word == str(int(word)) for word in words) or len({*words}) < len(words):
            raise UnknownScenarioError(
                f"the option {name} must be a number, or different numbers such as {name}=5,20,50, not {text}"
            )
        return OptionSweep(name, tuple(sorted(map(int, words))))
    return None


def folder(out: Path, sweep: OptionSweep, value: int) -> Path:
    """Return a value's subdirectory in a sweep's output directory."""
    return out / f"{sweep.option}-{value}"


def merge(sweep: OptionSweep, batches: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return a sweep as JSON data, given the batch of each value. An interrupted sweep has fewer batches."""
    is_partial = len(batches) < len(sweep.values) or batches[-1]["partial"]
    verdict = worst([batch["verdict"] for batch in batches] + [INTERRUPTED] * is_partial)
    return {
        "scenario": batches[0]["scenario"],
        "nodes": batches[0]["nodes"],
        "seeds": batches[0]["seeds"],
        "option": sweep.option,
        "partial": is_partial,
        "ok": verdict in PASSING,
        "verdict": verdict,
        "points": [{"value": value, **batch} for value, batch in zip(sweep.values, batches, strict=False)],
    }


def _metrics(numbers: Mapping[str, Any]) -> dict[str, Metric]:
    return {name: metric for point in numbers["points"] for name, metric in key_metrics(point).items()}


def _table(numbers: Mapping[str, Any]) -> SummaryTable:
    points = numbers["points"]
    rows = [(numbers["option"], *(f"{point['value']:,}" for point in points), "")]
    for name, metric in _metrics(numbers).items():
        estimates = [point["figures"].get(name) for point in points]
        rows.append((metric.title, *(metric.format(one["mean"]) if one else "–" for one in estimates), metric.unit))
        if len(numbers["seeds"]) > 1:
            rows.append(("  95 % interval", *(format_interval(metric, one) if one else "" for one in estimates), ""))
    rows.append(("verdict", *(point["verdict"] for point in points), ""))
    return SummaryTable(rows, frozenset({0, len(points) + 1}))


def _title(numbers: Mapping[str, Any]) -> str:
    seeds = len(numbers["seeds"])
    return (
        f"{numbers['scenario']}, {numbers['nodes']} nodes, {len(numbers['points'])} values of {numbers['option']}, "
        f"{seeds} seed{'s' if seeds > 1 else ''} each"
    )


def _notes(numbers: Mapping[str, Any]) -> list[str]:
    """Return the evidence for each value, and a warning if chance cannot be told from the option's effect."""
    notes = []
    for point in numbers["points"]:
        failures = [f"seed {seed} failed {check}" for seed, check in point["broken"].items()]
        notes += [f"{numbers['option']}={point['value']}: {line}" for line in (*describe_evidence(point), *failures)]
    if any(point["figures"].get("checkpoints_overdue", {}).get("mean") for point in numbers["points"]):
        notes.append("overdue checkpoints count with their wait so far, so those times to finality are lower bounds")
    if len(numbers["seeds"]) == 1:
        notes.append("with one seed, a difference between values can be chance: add --seeds 4 for intervals")
    return notes


def _create_commands(numbers: Mapping[str, Any]) -> list[str]:
    commands = {point["network_create"]: point["value"] for point in numbers["points"]}
    if len(commands) == 1:
        return [*commands]
    return [f"{command}  # {numbers['option']}={value}" for command, value in commands.items()]


def format_summary(numbers: Mapping[str, Any]) -> list[str]:
    """Return the lines for the terminal."""
    commands = [f"{page.TESTNET}: {command}" for command in _create_commands(numbers)]
    return lines_of([f"{_title(numbers)}: {PHRASES[numbers['verdict']]}", _table(numbers), *_notes(numbers), *commands])


def figures(numbers: Mapping[str, Any]) -> list[Figure]:
    """Return one chart for each key metric, with its 95 % interval if there are several seeds."""
    option = numbers["option"]
    label = f"{option}: {describe_option(named(numbers['scenario']), option)}"
    axis = Axis(label if LETTER * len(label) < WIDTH else option)
    failed = {point["value"]: point["verdict"] for point in numbers["points"] if point["verdict"] != HELD}
    charts = []
    for number, (name, metric) in enumerate(_metrics(numbers).items(), 1):
        known = [(point["value"], point["figures"][name]) for point in numbers["points"] if name in point["figures"]]
        means = [(value, metric.factor * one["mean"]) for value, one in known]
        series = [Series("mean", "linked dots", [mean for mean in means if mean[0] not in failed])]
        series += [
            Series(verdict, "dots", [mean for mean in means if failed.get(mean[0]) == verdict])
            for verdict in sorted({*failed.values()})
        ]
        if len(numbers["seeds"]) > 1:
            bounded = [(value, one) for value, one in known if one["high"] is not None]
            ends = [(value, max(0.0, metric.factor * one[end])) for value, one in bounded for end in ("low", "high")]
            series.append(Series("95 % interval", "ranges", ends))
        first, last = (
            f"{metric.format(one['mean'])} at {option} = {value:,}" + (f" ({failed[value]})" if value in failed else "")
            for value, one in (known[0], known[-1])
        )
        panel = Panel(axis, Axis(metric.unit, 0), tuple(one for one in series if one.points))
        charts.append(
            Figure(f"sweep-{number}", metric.title, f"{metric.title} ({metric.unit}): {first}, {last}", (panel,))
        )
    return charts


def write(out: Path, numbers: Mapping[str, Any]) -> None:
    """Write a sweep's results, table, charts and HTML page. Raise OSError if writing fails."""
    option = numbers["option"]
    points = numbers["points"]
    (out / FILE).write_text(json.dumps(numbers, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")
    table(
        out / "sweep.csv",
        [
            {option: point["value"], "verdict": point["verdict"], "metric": name, **point["figures"][name]}
            for point in points
            for name in key_metrics(point)
        ],
    )
    charts = figures(numbers)
    write_charts(out, charts)
    head, *rows = _table(numbers).rows
    links = ", ".join(f'<a href="{option}-{point["value"]}/{page.NAME}">{point["value"]}</a>' for point in points)
    parts = [
        f"<h1>{page.text(_title(numbers))}</h1>",
        f"<p><code>{page.text(option)}</code>: {page.text(describe_option(named(numbers['scenario']), option))}.</p>",
        f'<p class="answer{"" if numbers["ok"] else " broke"}">{capitalise(PHRASES[numbers["verdict"]].lower())}.</p>',
        page.render_table(head, rows, 1),
        f"<h2>Charts</h2>{page.render_chart_grid(page.render_charts(charts))}",
        page.render_list("Evidence", _notes(numbers)),
        f"<p>Reports of the individual values: {links}.</p>",
        page.render_testnet(_create_commands(numbers)),
    ]
    (out / page.NAME).write_text(page.document(_title(numbers), parts), encoding="utf-8")
