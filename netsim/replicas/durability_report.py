"""The report of a durability simulation: results, tables, charts and summary."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final

from consensus.time_units import DAY_MS, HOUR_MS
from netsim.replicas.census import CLAIMED, LEFT, LYING, SPARE, UNREAD, Census, quantiles
from netsim.replicas.durability import DurabilityStage, challenge_epochs
from netsim.replicas.loss_estimate import loss_numbers
from netsim.results.chart import Axis, Figure, Panel, Series, cumulative
from netsim.results.run import Run, capitalise, common_fields, outcome
from node.overlay.expected_traffic import audit_traffic


def result(stage: DurabilityStage, run: Run) -> dict[str, Any]:
    """Return the results of a run as JSON data. Rates are lost chunks per chunk-year."""
    world = stage.world
    census = stage.measures
    numbers = census.numbers()
    shown = census.answers[True]
    return {
        **common_fields(run, world, census.begun, stage.broken),
        "challenge_h": challenge_epochs(stage.population.options),
        "copies": census.wanted,
        **numbers,
        **loss_numbers(stage.population),
        "moved_gb": {
            "copies": round(census.made.total() * stage.population.options["chunk_mb"] / 1000, 3),
            "challenges": round(_challenge_bytes(stage, numbers) / 1e9, 3),
        },
        "challenges": {"passed": shown, "failed": census.answers[False]},
        "network": dict(sorted(world.counts.items())),
        "uncounted": dict(census.uncounted.most_common(20)),
        "rejected": dict(census.rejections.most_common(20)),
        "command": run.command,
    }


def _challenge_bytes(stage: DurabilityStage, numbers: Mapping[str, Any]) -> float:
    """Return the bytes that the run's challenges would take with replicas of full size, by the daemon's estimate."""
    population = stage.population
    nodes = max(1, len(population.holders))
    epochs = (stage.world.now - stage.measures.begun) / population.limits.epoch_ms
    replicas = -(-stage.measures.wanted * numbers["chunks"] // nodes)
    arriving = numbers["copies_made"] / nodes / max(1, epochs)
    sent = audit_traffic(population.limits, nodes, replicas, arriving, max(1, population.options["chunk_mb"] * 10**6))
    return (sent.challenges + sent.first_challenges) * nodes * epochs


def tables(stage: DurabilityStage) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each CSV file."""
    census = stage.measures
    census.sample()
    return {
        "copies.csv": [asdict(sample) for sample in census.samples],
        "repairs.csv": [{"hours": round(ms / HOUR_MS, 3)} for ms in sorted(census.repairs_ms)],
        "losses.csv": [{"day": (at - census.begun) / DAY_MS, "chunk": chunk.hex()} for at, chunk in census.losses],
    }


def figures(stage: DurabilityStage) -> Sequence[Figure]:
    """Return the charts for the report of a durability simulation."""
    return _copies(stage.measures), _repaired(stage.measures)


def _copies(census: Census) -> Figure:
    samples = census.samples
    chunks = len(census.holders)
    days = [sample.day for sample in samples]
    counts = {
        "no copy": [sample.none for sample in samples],
        "one copy": [sample.one for sample in samples],
        f"fewer than {census.wanted}": census.short,
        f"more than {census.wanted}": census.surplus,
    }
    series = tuple(Series(label, "line", list(zip(days, values, strict=True))) for label, values in counts.items())
    short = census.short[-1]
    caption = f"Chunks with fewer than {census.wanted} copies at the end: {short:,} of {chunks:,}"
    panel = Panel(Axis("days", 0), Axis(f"chunks, of {chunks:,}", 0), series)
    return Figure("copies", f"Chunks without exactly {census.wanted} copies", caption, (panel,))


def _repaired(census: Census) -> Figure:
    panel = Panel(
        Axis("hours from departure to new copy", 0),
        Axis("% of repairs", 0, 100),
        (cumulative("replaced", (ms / HOUR_MS for ms in census.repairs_ms)),),
        empty="no copy was replaced in this run",
    )
    caption = "No copy was replaced"
    if (hours := quantiles(census.repairs_ms)) is not None:
        caption = f"Half of the finished repairs took at most {hours['p50']} hours, and 99 % at most {hours['p99']}"
    if unreplaced := census.unreplaced_ms():
        caption += f". Copies not replaced: {len(unreplaced)}, missing for up to {max(unreplaced) / HOUR_MS:.1f} hours"
    return Figure("repairs", "Repair time", caption, (panel,))


def markdown(numbers: Mapping[str, Any], _run: Run, figures: Sequence[str]) -> str:
    """Return the text of report.md."""
    lines = [
        f"# durability: {numbers['nodes']} nodes, seed {numbers['seed']}",
        "",
        f"**{capitalise(outcome(numbers))}.**",
        "",
    ]
    if numbers["broken"]:
        lines += [f"> {numbers['broken']['check']}: {numbers['broken']['sentence']}", ""]
    shown = [
        ("chunk-years", numbers["chunk_years"]),
        ("lost", _counted(numbers)),
        ("yearly loss by formula", _by_formula(numbers)),
        ("loss rate estimated from time on a single copy", _expected(numbers)),
        ("availability of surviving chunks", _unread(numbers)),
        ("storage nodes departed", numbers["departed"]),
        ("copies made", _made(numbers)),
        ("searches", _searches(numbers)),
        ("lies", ", ".join(f"{count} {name}" for name, count in numbers["lies"].items())),
        ("repairs", _repairs(numbers)),
        (
            "chunk-years by number of copies",
            ", ".join(f"{copies}: {years}" for copies, years in numbers["years_with_copies"].items()),
        ),
        ("GB transferred: copies, challenges", f"{numbers['moved_gb']['copies']}, {numbers['moved_gb']['challenges']}"),
        ("events", f"{numbers['events']:,}"),
        ("real time, peak memory", f"{numbers['wall_s']} s, {numbers['peak_mb']} MB"),
        ("trace", f"`{numbers['digest']}`"),
    ]
    lines += ["| | |", "| --- | --- |", *(f"| {name} | {value} |" for name, value in shown), ""]
    lines += [f"![{name}]({name}.svg)" for name in figures]
    options = ", ".join(f"{key} = {value}" for key, value in numbers["options"].items())
    lines += [
        "",
        "A copy counts while it is readable; a liar's receipt is not a copy. Storage nodes and owners search for",
        "replacements independently. A simulated replica is one segment, so the transfer sizes are calculated.",
        "",
        f"Options: {options}; challenged every {numbers['challenge_h']} h. To reproduce this run:",
        "",
        f"    {numbers['command']}",
        "",
    ]
    return "\n".join(lines)


def _counted(numbers: Mapping[str, Any]) -> str:
    low, high = numbers["lost_a_year_95"]
    if high is None:
        return f"{numbers['lost']} before the observation began"
    if not numbers["lost"]:
        return f"none seen, which shows only a rate below {high} per chunk-year (95 % bound)"
    return f"{numbers['lost']}, or {numbers['lost_a_year']} per chunk-year (95 % bounds: {low} and {high})"


def _expected(numbers: Mapping[str, Any]) -> str:
    if not numbers.get("lost_a_year_expected"):
        return "no estimate, because no last copy was at risk of a random failure"
    return f"{numbers['lost_a_year_expected']} ± {numbers['lost_a_year_expected_error']} per chunk-year"


def _by_formula(numbers: Mapping[str, Any]) -> str:
    if not (session := numbers.get("sessions_lost_a_year_closed_form")):
        return "no estimate: it requires random failures and an offline owner"
    uncovered = ", without the fault plan" if numbers["faults"] else ""
    return (
        f"{numbers['lost_a_year_closed_form']:.2g} per chunk and {session:.2g} per one-hour session, "
        f"with {numbers['copies']} copies{uncovered}"
    )


CAUSES: Final = {
    LEFT: "to replace departed or damaged copies",
    UNREAD: "while a storage node was offline",
    CLAIMED: "to replace a liar's claim",
    SPARE: "in addition to the existing copies",
    LYING: "claimed by liars",
}


def _made(numbers: Mapping[str, Any]) -> str:
    """Format the number of copies made, broken down by reason."""
    parts = [f"{count} {CAUSES[cause]}" for cause, count in numbers["copies_made_for"].items() if count]
    return f"{numbers['copies_made']} copies made" + (f": {', '.join(parts)}" if parts else "")


def _searches(numbers: Mapping[str, Any]) -> str:
    """Format the number of searches for new storage nodes, broken down by outcome."""
    return (
        f"{numbers['repairs_started']} searches for a new storage node: {numbers['repaired']} succeeded, "
        f"{numbers['unplaced']} failed, {numbers['repairs_unfinished']} aborted or in progress"
    )


def _repairs(numbers: Mapping[str, Any]) -> str:
    """Format the repair times and the number of copies that are still missing."""
    missing = f"; copies not replaced: {numbers['copies_unreplaced']}" if numbers["copies_unreplaced"] else ""
    if not numbers["repairs"]:
        return f"no lost copy was replaced{missing}"
    hours = numbers["repair_h"]
    return f"repair time: {hours['p50']} h (p50), {hours['p99']} h (p99), {hours['mean']} h (mean){missing}"


def _unread(numbers: Mapping[str, Any]) -> str:
    """Format the availability of the chunks."""
    share = numbers["readable_share"]
    availability = "(not measured)" if share is None else f"{100 * share:.4g} % of the time"
    now = f"; {numbers['unreadable']} unreadable at the end" if numbers["unreadable"] else ""
    return f"{availability}{now}"


def summarize(numbers: Mapping[str, Any]) -> list[str]:
    """Return the summary lines for the terminal."""
    return [
        f"durability, {numbers['nodes']} nodes, seed {numbers['seed']}: {outcome(numbers)}",
        (
            f"{numbers['chunk_years']} chunk-years of {numbers['chunks']} chunk{'s' * (numbers['chunks'] != 1)}, "
            f"{numbers['departed']} departure{'s' * (numbers['departed'] != 1)}"
        ),
        f"{numbers['events']:,} events in {numbers['wall_s']} s, {numbers['peak_mb']} MB",
        f"lost: {_counted(numbers)}",
        f"yearly loss by formula: {_by_formula(numbers)}",
        f"estimated from time on a single copy: {_expected(numbers)}",
        f"surviving chunks were readable {_unread(numbers)}",
        f"{_made(numbers)}",
        f"{_repairs(numbers)}",
        f"{_searches(numbers)}",
        "lies: " + ", ".join(f"{count} {name}" for name, count in numbers["lies"].items()),
        f"trace {numbers['digest']}",
    ]
