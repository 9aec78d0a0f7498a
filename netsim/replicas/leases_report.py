"""The report of a lease simulation: results, tables, charts and summary."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final

from netsim.replicas.leases import LeaseStage
from netsim.results.chart import Axis, Figure, Panel, Series
from netsim.results.run import Run, capitalise, common_fields, outcome

COUNTS: Final = {
    "owners_departed": "owners that departed",
    "holders_departed": "storage nodes that departed",
    "placed": "recordings that got all their copies",
    "unplaced": "recordings that did not",
    "reclaimed": "lapsed replicas removed",
    "last_copies_reclaimed": "last copies among them",
    "copied_again": "copies made of a chunk after such a removal",
    "reclaimed_early": "replicas removed with a current lease",
}


def result(stage: LeaseStage, run: Run) -> dict[str, Any]:
    """Return the results of a run as JSON data."""
    return {
        **common_fields(run, stage.world, stage.measures.begun, stage.broken),
        **{name: stage.counts[name] for name in COUNTS},
        "used_percent": stage.used_percent(),
        "command": run.command,
    }


def tables(stage: LeaseStage) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each CSV file."""
    return {"replicas.csv": [asdict(sample) for sample in stage.samples]}


def figures(stage: LeaseStage) -> Sequence[Figure]:
    """Return the chart of the disks' contents."""
    series = tuple(
        Series(label, "line", [(sample.day, getattr(sample, name)) for sample in stage.samples])
        for label, name in (("owner online", "present"), ("owner away", "absent"), ("lease lapsed", "lapsed"))
    )
    caption = f"The disks have space for {len(stage.measures.holders) * stage.options['disk_chunks']:,} replicas"
    return [Figure("replicas", "Replicas by lease", caption, (Panel(Axis("days", 0), Axis("replicas", 0), series),))]


def markdown(numbers: Mapping[str, Any], _run: Run, figures: Sequence[str]) -> str:
    """Return the text of report.md."""
    paragraphs = [f"# leases: {numbers['nodes']} nodes, seed {numbers['seed']}", f"**{capitalise(outcome(numbers))}.**"]
    if numbers["broken"]:
        paragraphs.append(f"> {numbers['broken']['check']}: {numbers['broken']['sentence']}")
    paragraphs.append("\n".join(f"- {line}" for line in summarize(numbers)[1:]))
    paragraphs += [f"![{name}]({name}.svg)" for name in figures]
    return "\n\n".join([*paragraphs, "To reproduce this run:", f"    {numbers['command']}\n"])


def summarize(numbers: Mapping[str, Any]) -> list[str]:
    """Return the summary lines for the terminal."""
    return [
        f"leases, {numbers['nodes']} nodes, seed {numbers['seed']}: {outcome(numbers)}",
        *(f"{label}: {numbers[name]:,}" for name, label in COUNTS.items()),
        f"{numbers['events']:,} events in {numbers['wall_s']} s, {numbers['peak_mb']} MB",
        f"trace {numbers['digest']}",
    ]
