"""The report of an overlay simulation: results, tables, charts and summary."""

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final

from netsim.catalogue import named
from netsim.engine.faults import without_empty_field
from netsim.peers.adversaries import Intruder
from netsim.peers.figures import overlay_figures
from netsim.peers.metrics import LATENCY_STEP_MS, OverlayMetrics
from netsim.peers.setup import Stage
from netsim.results.chart import Figure
from netsim.results.run import Run, capitalise, common_fields, outcome

LOST: Final = "entries gone with their authors"
"""The counter of newest entries that no running node has. It appears only if it is not 0."""
TABLES: Final = ("samples.csv", "look_ups.csv", "latencies.csv", "nodes.csv")


def result(stage: Stage, run: Run) -> dict[str, Any]:
    """Return the results of a run as JSON data."""
    world = stage.world
    measures = stage.measures
    looked = measures.look_ups
    up = [node for node in world.nodes if node.up]
    sent = len(measures.sent)
    missing = len(measures.missing())
    return {
        **common_fields(run, world, measures.begun, stage.broken),
        "up": len(up),
        "messages": sent,
        "deliveries": sum(measures.delivered.values()),
        "entries_missing": missing,
        "delivery_ms": dict(zip(("p50", "p90", "p99"), measures.percentiles(0.5, 0.9, 0.99), strict=True)),
        "look_ups": len(looked),
        "look_ups_found": sum(lookup.found for lookup in looked),
        "look_ups_without_answer": measures.look_ups_lost,
        "look_ups_unfinished": measures.look_ups_started - len(looked) - len(measures.sought),
        "target_look_ups": len(measures.sought),
        "target_look_ups_found": sum(lookup.found for lookup in measures.sought),
        "adversaries": sum(isinstance(node.machine, Intruder) for node in world.nodes),
        "look_up_hops": _median([lookup.hops for lookup in looked if lookup.found]),
        "look_up_queries": _median([lookup.queries for lookup in looked]),
        "look_up_ms": _median([lookup.ms for lookup in looked if lookup.found]),
        **({"desktops": measures.desktops.to_json()} if measures.desktops else {}),
        "bytes_per_node_s": round(world.rate(measures.begun, lambda node: node.bytes_in), 1),
        "load": _load(measures),
        "signature_checks": stage.verify.checks,
        "signatures_reused": stage.verify.reused,
        "network": dict(sorted({**world.counts, **({LOST: lost} if (lost := measures.lost()) else {})}.items())),
        "facts": {
            kind.__name__: count for kind, count in sorted(world.facts.items(), key=lambda item: item[0].__name__)
        },
        "rejected": dict(measures.rejections.most_common(20)),
        "command": run.command,
    }


def _load(measures: OverlayMetrics) -> dict[str, dict[str, float] | None]:
    """Return the median and maximum resource use over all nodes. CPU time is None if it was not measured."""
    loads = measures.loads()
    columns = {
        "bytes_in_per_s": [load.bytes_in_per_s for load in loads],
        "bytes_out_per_s": [load.bytes_out_per_s for load in loads],
        "cpu_ms_per_hour": [load.cpu_ms_per_hour for load in loads],
    }
    return {
        name: {"median": round(statistics.median(values), 1), "max": round(max(values), 1)} if any(values) else None
        for name, values in columns.items()
    }


def _median(values: Sequence[int]) -> float | None:
    return statistics.median(values) if values else None


def tables(stage: Stage) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each CSV file."""
    measures = stage.measures
    steps = sorted(measures.latencies.items())
    return {
        "samples.csv": [asdict(sample) for sample in measures.samples],
        "look_ups.csv": [asdict(lookup) for lookup in measures.look_ups],
        "latencies.csv": [{"up_to_ms": (step + 1) * LATENCY_STEP_MS, "deliveries": n} for step, n in steps],
        "nodes.csv": [{key: _short(value) for key, value in asdict(load).items()} for load in measures.loads()],
    }


def figures(stage: Stage) -> Sequence[Figure]:
    """Return the charts for the report of an overlay simulation."""
    return overlay_figures(stage.measures)


def _short(value: Any) -> Any:
    return round(value, 2) if isinstance(value, float) else value


def _format_load(load: Mapping[str, float] | None, unit: str) -> str:
    return "not measured" if load is None else f"{load['median']:,} and {load['max']:,} {unit}"


def _format_desktops(of: Mapping[str, Any]) -> str:
    """Summarise the shared desktops in one line."""

    def took(name: str) -> str:
        return " and ".join("-" if ms is None else f"{ms / 1000:.1f} s" for ms in of[name].values())

    if not of["sessions"]:
        return "no desktop was shared"
    returned = f"{of['came_again_known']} of {of['came_again']}" if of["came_again"] else "no"
    return (
        f"{of['found']} of {of['sessions']} guests found their host (p50 and p90: {took('found_ms')}); "
        f"{of['lines_broken']} connections broke, and {of['found_again']} moved hosts were found again within "
        f"{took('found_again_ms')}, {of['found_again_by_directory']} through the peer directory; {of['hours']} hours, "
        f"{of['picture_mb']} MB of video; {returned} returning guests had the "
        f"address in their peer directory; {of['searches_unfinished']} searches outlasted their session, "
        f"{of['unfinished_both_online']} of them with both nodes online"
    )


def markdown(numbers: Mapping[str, Any], run: Run, figures: Sequence[str]) -> str:
    """Return the text of report.md."""
    state = outcome(numbers)
    lines = [
        f"# {numbers['scenario']}: {numbers['nodes']} nodes, seed {numbers['seed']}",
        "",
        f"{capitalise(named(numbers['scenario']).shows)}. **{capitalise(state)}.**",
        "",
    ]
    if numbers["broken"]:
        broken = numbers["broken"]
        where = "the whole network" if broken["node"] < 0 else f"node {broken['node']}"
        lines += [f"> {broken['check']}, {where}: {broken['sentence']}", ""]
    latency = numbers["delivery_ms"]
    load = numbers["load"]
    finished = numbers["look_ups"]
    shown = (
        ("virtual time", f"{numbers['virtual_s']:,.0f} of {run.recipe.duration_ms // 1000:,} s"),
        ("events", f"{numbers['events']:,} ({numbers['events_per_s']:,} per second of real time)"),
        (
            "real time, CPU time, peak memory",
            f"{numbers['wall_s']} s, {numbers['cpu_s']} s, {numbers['peak_mb']} MB",
        ),
        ("nodes online at the end", numbers["up"]),
        ("messages, deliveries", f"{numbers['messages']:,}, {numbers['deliveries']:,}"),
        ("entries missing at the end", numbers["entries_missing"]),
        (
            "delivery time: p50, p90, p99",
            "nothing was delivered"
            if latency["p50"] is None
            else ", ".join(f"{ms / 1000:g} s" for ms in latency.values()),
        ),
        ("successful lookups", f"{numbers['look_ups_found']} of {finished}" if finished else "no lookup finished"),
        (
            "median lookup: hops, queries, time",
            f"{numbers['look_up_hops']:g}, {numbers['look_up_queries']:g}, {numbers['look_up_ms']:,g} ms"
            if numbers["look_ups_found"]
            else "none found its node",
        ),
        *(
            [("successful lookups of the hidden target", f"{numbers['target_look_ups_found']} of {hidden}")]
            if (hidden := numbers["target_look_ups"])
            else []
        ),
        *([("shared desktops", _format_desktops(numbers["desktops"]))] if "desktops" in numbers else []),
        ("received per node: median and maximum", _format_load(load["bytes_in_per_s"], "B/s")),
        ("sent per node: median and maximum", _format_load(load["bytes_out_per_s"], "B/s")),
        ("CPU time per node: median and maximum", _format_load(load["cpu_ms_per_hour"], "ms per virtual hour")),
        ("trace", f"`{numbers['digest']}`"),
    )
    lines += ["| | |", "| --- | --- |", *(f"| {name} | {value} |" for name, value in shown), ""]
    lines += [f"![{name}]({name}.svg)" for name in figures]
    lines += [
        "",
        ("The charts are also available as PNG. Their" if figures else "The")
        + f" data is in {', '.join(TABLES)}, and all results are in result.json.",
    ]
    lines += ["", "Network counters:", ""]
    lines += [f"- {name}: {count:,}" for name, count in numbers["network"].items()]
    if numbers["faults"]:
        lines += ["", "Planned faults:", "", *(f"- {without_empty_field(fault)}" for fault in numbers["faults"])]
    options = ", ".join(f"{key} = {value}" for key, value in numbers["options"].items())
    lines += ["", f"Options: {options}. To reproduce this run:", "", f"    {numbers['command']}", ""]
    return "\n".join(lines)


def summarize(numbers: Mapping[str, Any]) -> list[str]:
    """Return the summary lines for the terminal, starting with the outcome."""
    latency = numbers["delivery_ms"]
    brought = (
        f"{numbers['messages']} messages, {numbers['deliveries']} deliveries, {numbers['entries_missing']} missing"
    )
    brought += f", {lost} lost with their authors" if (lost := numbers["network"].get(LOST)) else ""
    summary = f"{numbers['look_ups_found']} of {numbers['look_ups']} lookups found their node"
    if not numbers["look_ups"]:
        summary = "no lookup finished" if numbers["look_ups_unfinished"] else "this run has no lookups"
    if numbers["look_ups_found"]:
        summary += (
            f"; median {numbers['look_up_hops']} hops, {numbers['look_up_queries']} queries, {numbers['look_up_ms']} ms"
        )
    if numbers["look_ups_unfinished"]:
        summary += f"; {numbers['look_ups_unfinished']} more never finished"
    hidden = (
        [
            (
                f"{numbers['target_look_ups_found']} of {numbers['target_look_ups']} lookups found the target that "
                f"{numbers['adversaries']} adversaries hide"
            )
        ]
        if numbers["target_look_ups"]
        else []
    )
    return [
        f"{numbers['scenario']}, {numbers['nodes']} nodes, seed {numbers['seed']}: {outcome(numbers)}",
        (
            f"{numbers['virtual_s']:,.0f} virtual seconds, {numbers['events']:,} events in {numbers['wall_s']} s, "
            f"{numbers['peak_mb']} MB"
        ),
        brought if latency["p50"] is None else f"{brought}; p50 {latency['p50']} ms, p99 {latency['p99']} ms",
        summary,
        *hidden,
        *([_format_desktops(numbers["desktops"])] if "desktops" in numbers else []),
        f"trace {numbers['digest']}",
    ]
