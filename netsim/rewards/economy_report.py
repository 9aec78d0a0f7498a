"""The report of an economy simulation: results, table, chart and summary."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from statistics import fmean
from typing import Any, Final

from consensus.blocks.block import REPORTS_MAX
from consensus.time_units import MINUTE_MS
from netsim.results.chart import Axis, Figure, Panel, Series
from netsim.results.lines import SummaryItem, SummaryTable, lines_of
from netsim.results.run import Run, outcome
from netsim.results.verdict import NO_SUBJECT, NOT_JUDGED, verdict_of
from netsim.rewards.cases import HOURS_RATIOS, RATIOS, EconomyStage, Share, ratio_titles

MEANS: Final = ("server_share_blocks", "server_share_lucid", "gini_work", "gini_slots", "correlation", "ever_led")
"""The per-row metrics whose mean is reported for the whole run."""


def result(stage: EconomyStage, run: Run) -> dict[str, Any]:
    """Return the results of a run as JSON data. The per-row results are under `table`."""
    broken = stage.violations()
    slots = stage.played * stage.slots + stage.cut
    steady_minutes = -(-stage.steady_needs * stage.spec.slot_ms // MINUTE_MS)
    return {
        "scenario": run.recipe.scenario,
        "seed": run.recipe.seed,
        "nodes": run.recipe.nodes,
        "slots": stage.slots,
        "counted_slots": stage.slots - (stage.startup_ends if stage.has_steady_state else stage.begins - 1),
        "minutes_to_steady_state": None if stage.has_steady_state else steady_minutes,
        "behaviour": run.recipe.behaviour or None,
        "options": run.recipe.option_values(),
        "virtual_s": stage.slots * stage.spec.slot_ms / 1000,
        "partial": run.partial,
        "ok": not broken and not run.partial,
        "broken": {"check": "Target", "sentence": "; ".join(broken)} if broken else None,
        "slots_of_the_last": stage.cut or stage.slots,
        "digest": stage.digest(),
        "table": [_short(row) for row in stage.rows],
        "rows": {f"{row.strategy}, n = {row.n}, {row.rule}": _shares(row) for row in stage.rows},
        **{name: round(fmean(getattr(row, name) for row in stage.rows), 4) if stage.rows else None for name in MEANS},
        "slots_per_s": round(slots / run.wall_s) if run.wall_s else None,
        "wall_s": round(run.wall_s, 2),
        "cpu_s": round(run.cpu_s, 2),
        "peak_mb": round(run.peak_mb),
        "command": run.command,
    }


def _shares(row: Share) -> dict[str, float | None]:
    """Return the metrics of a row by which runs are compared."""
    short = _short(row)
    return {name: short[name] for name in ("share_work", "share_slots", "ratio", "share_lucid", *RATIOS, *HOURS_RATIOS)}


def _short(row: Share) -> dict[str, Any]:
    return {name: round(value, 4) if isinstance(value, float) else value for name, value in asdict(row).items()} | {
        "within": row.is_within,
        "told": row.is_conclusive,
    }


def tables(stage: EconomyStage) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each CSV file."""
    return {"rows.csv": [_short(row) for row in stage.rows]}


def figures(stage: EconomyStage) -> Sequence[Figure]:
    """Return the chart for the report of an economy simulation."""
    rows = stage.rows
    names = tuple(f"{row.strategy}, n = {row.n}, {row.rule}" for row in rows)
    series = tuple(
        Series(label, "dots", [(100 * getattr(row, name), index) for index, row in enumerate(rows)])
        for label, name in (("real work", "share_work"), ("slots", "share_slots"), ("LUCID", "share_lucid"))
    )
    bounds = [(100 * row.bound, index) for index, row in enumerate(rows) if row.bound is not None]
    most = max((row for row in rows if row.ratio is not None), key=lambda row: row.ratio or 0, default=None)
    caption = "No work of the operator was observed"
    if most is not None:
        caption = f"“{most.strategy}” leads most for its work: {most.ratio:.2f} times its share, ± {most.error:.2f}"
    panel = Panel(
        Axis("% of total", 0),
        Axis("", names=names),
        (*series, *([Series("allowed slots", "dots", bounds)] if bounds else [])),
    )
    return (Figure("shares", "Real work, slots and LUCID of the operator under test", caption, (panel,)),)


def markdown(numbers: Mapping[str, Any], _run: Run, figures: Sequence[str]) -> str:
    """Return the text of report.md."""
    lines = lines_of(summarize(numbers))
    options = ", ".join(f"{key} = {value}" for key, value in numbers["options"].items())
    text = [f"# {lines[0]}", "", *(f"    {line}" for line in lines[1:]), ""]
    text += [f"![{name}]({name}.svg)" for name in figures]
    text += ["", f"Options: {options}. To reproduce this run:", "", f"    {numbers['command']}", ""]
    return "\n".join(text)


def _minutes_needed(numbers: Mapping[str, Any], inconclusive: Sequence[Mapping[str, Any]]) -> int:
    """Return the minutes needed for a proportional share of the slots to fall two standard errors below the bound."""
    needed = max(
        4 * row["bound"] * (1 - row["bound"]) / (row["bound"] - row["share_work"]) ** 2 for row in inconclusive
    )
    before = numbers["slots"] - numbers["counted_slots"]
    slots = max(before + needed, 1.5 * numbers["slots"])
    return -(-int(slots * numbers["virtual_s"] / numbers["slots"] / 60) // 100) * 100


def _headline(numbers: Mapping[str, Any]) -> str:
    check = numbers["broken"] and numbers["broken"]["check"]
    if numbers["partial"] or check == NO_SUBJECT:
        return outcome(numbers)
    if verdict_of(numbers) == NOT_JUDGED:
        judged = sum(row["bound"] is not None for row in numbers["table"])
        return (f"within the target in {judged} row(s), the others " if judged else "") + outcome(numbers)
    if check:
        return "the target is exceeded" if check == "Target" else "too few slots for a significant result"
    return "within the target"


def _phase_table(rows: Sequence[Mapping[str, Any]]) -> SummaryTable:
    """Return each row's ratio during and after the start-up, beside that of its honest control."""
    titles = ratio_titles(rows)
    cells = [("ratio of", "rule", "n", *titles.values())]
    for row in rows:
        ratios = ("not observed" if row[name] is None else f"{row[name]:.2f}" for name in titles)
        cells.append((row["strategy"], row["rule"], f"{row['n']}", *ratios))
    return SummaryTable(cells, frozenset({0, 1}))


def summarize(numbers: Mapping[str, Any]) -> list[SummaryItem]:
    """Return the summary for the terminal."""
    inconclusive = [row for row in numbers["table"] if not row["told"]]
    title = f"{numbers['scenario']}, {numbers['nodes']} nodes, seed {numbers['seed']}: {_headline(numbers)}"
    if not numbers["table"]:
        return [title, "no slot was counted"]
    summary: list[SummaryItem] = [title]
    heads = (
        "strategy",
        "rule",
        "n",
        "% work",
        "% slots",
        "allowed",
        "ratio",
        "% LUCID",
        "LUCID",
        "misses",
        "ever led",
        "% founder",
    )
    cells = [heads]
    for row in numbers["table"]:
        ratio = "no work" if row["ratio"] is None else f"{row['ratio']:.2f} ± {row['error']:.2f}"
        ratio += "" if row["within"] else " !"
        shares = [f"{100 * row[name]:.2f}" for name in ("share_work", "share_slots", "share_lucid")]
        allowed = "–" if row["bound"] is None else f"{100 * row['bound']:.2f}"
        tail = (
            f"{row['lucid']:,}",
            f"{row['misses']}",
            f"{100 * row['ever_led']:.0f} %",
            f"{100 * row['server_share_blocks']:.2f}",
        )
        cells.append(
            (row["strategy"], row["rule"], f"{row['n']}", shares[0], shares[1], allowed, ratio, shares[2], *tail)
        )
    summary.append(SummaryTable(cells, frozenset({0, 1})))
    phase = "start-up" if numbers["minutes_to_steady_state"] else "steady state"
    summary.append(
        f"{numbers['slots']:,} slots per row, {numbers['counted_slots']:,} of them counted ({phase}), "
        f"in {numbers['wall_s']} s; Gini of work {numbers['gini_work']:.2f}, of slots {numbers['gini_slots']:.2f}, "
        f"correlation {numbers['correlation']:.3f}"
    )
    summary.append(_phase_table(numbers["table"]))
    if numbers["slots_of_the_last"] < numbers["slots"]:
        summary.append(f"the last simulation was interrupted after {numbers['slots_of_the_last']:,} slots")
    lost = max((row["reports_lost"] / max(1, row["reports"]) for row in numbers["table"]), default=0)
    if lost >= 0.0005:
        summary.append(
            f"{100 * lost:.1f} % of the work reports were never included: {REPORTS_MAX} per block are too few"
        )
    if inconclusive:
        rows = ", ".join(f"{row['strategy']} {row['n']}" for row in inconclusive)
        summary.append(
            f"too few slots to separate chance from strategy: {rows}. Increase --minutes: "
            f"about {_minutes_needed(numbers, inconclusive):,} would confirm a share of the slots that matches the work"
        )
    if numbers["broken"] and numbers["broken"]["check"] == "Target":
        base = "the work" if numbers["table"][0].get("awake_ratio") is None else "the work of the nodes that are on"
        summary.append(f"the limit is 1.33 times the share of {base}, plus 0.01: " + numbers["broken"]["sentence"])
    summary.append(f"trace {numbers['digest']}")
    return summary
