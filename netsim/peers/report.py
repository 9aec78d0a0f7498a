"""A run of whole peers as numbers, tables, figures and lines."""

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final

from netsim.catalogue import named
from netsim.peers.adversaries import Intruder
from netsim.peers.figures import overlay_figures
from netsim.peers.metrics import LATENCY_STEP_MS, Measures
from netsim.peers.setup import Stage
from netsim.results.chart import Figure
from netsim.results.run import Run, capitalised, outcome, told

LOST: Final = "entries gone with their authors"
"""The counter of newest entries that nobody holds who is up; there where there are any."""
TABLES: Final = ("samples.csv", "look_ups.csv", "latencies.csv", "nodes.csv")


def result(stage: Stage, run: Run) -> dict[str, Any]:
    """The numbers of a run, as JSON has them."""
    world, measures = stage.world, stage.measures
    looked = measures.look_ups
    up = [node for node in world.nodes if node.up]
    sent = len(measures.sent)
    missing = len(measures.missing())
    return {
        **told(run, world, measures.begun, stage.broken),
        "up": len(up),
        "messages": sent,
        "deliveries": sum(measures.delivered.values()),
        "entries_missing": missing,
        "delivery_ms": {
            name: measures.percentile(share) for name, share in (("p50", 0.5), ("p90", 0.9), ("p99", 0.99))
        },
        "look_ups": len(looked),
        "look_ups_found": sum(one.found for one in looked),
        "look_ups_without_answer": measures.look_ups_lost,
        "target_look_ups": len(measures.sought),
        "target_look_ups_found": sum(one.found for one in measures.sought),
        "adversaries": sum(isinstance(node.machine, Intruder) for node in world.nodes),
        "look_up_hops": _median([one.hops for one in looked if one.found]),
        "look_up_queries": _median([one.queries for one in looked]),
        "look_up_ms": _median([one.ms for one in looked if one.found]),
        **({"desktops": measures.desktops.told()} if measures.desktops else {}),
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


def _load(measures: Measures) -> dict[str, dict[str, float] | None]:
    """Median and maximum over the nodes of what each was burdened with; CPU is null where it was not counted."""
    loads = measures.loads()
    columns = {
        "bytes_in_per_s": [one.bytes_in_per_s for one in loads],
        "bytes_out_per_s": [one.bytes_out_per_s for one in loads],
        "cpu_ms_per_hour": [one.cpu_ms_per_hour for one in loads],
    }
    return {
        name: {"median": round(statistics.median(values), 1), "max": round(max(values), 1)} if any(values) else None
        for name, values in columns.items()
    }


def _median(values: Sequence[int]) -> float | None:
    return statistics.median(values) if values else None


def tables(stage: Stage) -> dict[str, list[dict[str, Any]]]:
    """The rows of each CSV file."""
    measures = stage.measures
    steps = sorted(measures.latencies.items())
    return {
        "samples.csv": [asdict(sample) for sample in measures.samples],
        "look_ups.csv": [asdict(one) for one in measures.look_ups],
        "latencies.csv": [{"up_to_ms": (step + 1) * LATENCY_STEP_MS, "deliveries": n} for step, n in steps],
        "nodes.csv": [{key: _short(value) for key, value in asdict(one).items()} for one in measures.loads()],
    }


def figures(stage: Stage) -> Sequence[Figure]:
    """What is drawn."""
    return overlay_figures(stage.measures)


def _short(value: Any) -> Any:
    return round(value, 2) if isinstance(value, float) else value


def _said(load: Mapping[str, float] | None, unit: str) -> str:
    return "not measured" if load is None else f"{load['median']:,} and {load['max']:,} {unit}"


def _shared(of: Mapping[str, Any]) -> str:
    """What came of a world's desktops, in a line."""

    def took(name: str) -> str:
        return " and ".join("-" if ms is None else f"{ms / 1000:.1f} s" for ms in of[name].values())

    return (
        f"{of['found']} guests of {of['sessions']} found their host, 50 and 90 % within {took('found_ms')}; "
        f"{of['lines_broken']} lines broke, and {of['found_again']} hosts that had moved were found again within "
        f"{took('found_again_ms')}, {of['found_again_by_directory']} by the directory; {of['hours']} hours, {of['picture_mb']} MB of pictures; "
        f"{of['came_again_known']} of {of['came_again']} who came again knew where from the directory"
    )


def markdown(numbers: Mapping[str, Any], run: Run, figures: Sequence[str]) -> str:
    """The text of report.md."""
    state = outcome(numbers)
    lines = [
        f"# {numbers['scenario']}: {numbers['nodes']} nodes, seed {numbers['seed']}",
        "",
        f"{capitalised(named(numbers['scenario']).shows)}. **{capitalised(state)}.**",
        "",
    ]
    if numbers["broken"]:
        broken = numbers["broken"]
        where = "the network as a whole" if broken["node"] < 0 else f"node {broken['node']}"
        lines += [f"> {broken['check']}, {where}: {broken['sentence']}", ""]
    latency, load = numbers["delivery_ms"], numbers["load"]
    shown = (
        ("virtual time", f"{numbers['virtual_s']:,.0f} of {run.recipe.duration_ms // 1000:,} s"),
        ("events", f"{numbers['events']:,} ({numbers['events_per_s']:,} a second of real time)"),
        (
            "real time, processor time, peak memory",
            f"{numbers['wall_s']} s, {numbers['cpu_s']} s, {numbers['peak_mb']} MB",
        ),
        ("nodes up at the end", numbers["up"]),
        ("messages, deliveries", f"{numbers['messages']:,}, {numbers['deliveries']:,}"),
        ("entries missing at the end", numbers["entries_missing"]),
        (
            "delivery, 50, 90 and 99 %",
            "nothing was delivered"
            if latency["p50"] is None
            else ", ".join(f"{ms / 1000:g} s" for ms in latency.values()),
        ),
        ("look-ups found", f"{numbers['look_ups_found']} of {numbers['look_ups']}"),
        (
            "look-up, median",
            f"{numbers['look_up_hops']:g} hops, {numbers['look_up_queries']:g} queries, {numbers['look_up_ms']:,g} ms"
            if numbers["look_ups_found"]
            else "none found its node",
        ),
        *(
            [("look-ups of what adversaries hide, found", f"{numbers['target_look_ups_found']} of {hidden}")]
            if (hidden := numbers["target_look_ups"])
            else []
        ),
        *([("shared desktops", _shared(numbers["desktops"]))] if "desktops" in numbers else []),
        ("received a node, median and most", _said(load["bytes_in_per_s"], "B/s")),
        ("sent a node, median and most", _said(load["bytes_out_per_s"], "B/s")),
        ("processor time a node, median and most", _said(load["cpu_ms_per_hour"], "ms a virtual hour")),
        ("trace", f"`{numbers['digest']}`"),
    )
    lines += ["| | |", "| --- | --- |", *(f"| {name} | {value} |" for name, value in shown), ""]
    lines += [f"![{name}]({name}.svg)" for name in figures]
    lines += [
        "",
        ("The figures are there as PNG too; their" if figures else "The")
        + f" numbers are in {', '.join(TABLES)}, all results in result.json.",
    ]
    lines += ["", "What happened in the network:", ""]
    lines += [f"- {name}: {count:,}" for name, count in numbers["network"].items()]
    if numbers["faults"]:
        lines += ["", "Faults of the plan:", "", *(f"- {one}" for one in numbers["faults"])]
    options = ", ".join(f"{key} = {value}" for key, value in numbers["options"].items())
    lines += ["", f"Options: {options}. Run it again, to the same trace:", "", f"    {numbers['command']}", ""]
    return "\n".join(lines)


def say(numbers: Mapping[str, Any]) -> list[str]:
    """The numbers for people, the answer first."""
    latency = numbers["delivery_ms"]
    brought = (
        f"{numbers['messages']} messages, {numbers['deliveries']} deliveries, {numbers['entries_missing']} missing"
    )
    brought += f", {lost} gone with their authors" if (lost := numbers["network"].get(LOST)) else ""
    found = f"{numbers['look_ups_found']} of {numbers['look_ups']} look-ups found their node"
    if numbers["look_ups_found"]:
        found += (
            f"; median {numbers['look_up_hops']} hops, {numbers['look_up_queries']} queries, {numbers['look_up_ms']} ms"
        )
    hidden = (
        [
            f"of {numbers['target_look_ups']} look-ups of what {numbers['adversaries']} adversaries hide, {numbers['target_look_ups_found']} found it"
        ]
        if numbers["target_look_ups"]
        else []
    )
    return [
        f"{numbers['scenario']}, {numbers['nodes']} nodes, seed {numbers['seed']}: {outcome(numbers)}",
        f"{numbers['virtual_s']:,.0f} virtual seconds, {numbers['events']:,} events in {numbers['wall_s']} s, {numbers['peak_mb']} MB",
        brought if latency["p50"] is None else f"{brought}; p50 {latency['p50']} ms, p99 {latency['p99']} ms",
        found,
        *hidden,
        *([_shared(numbers["desktops"])] if "desktops" in numbers else []),
        f"trace {numbers['digest']}",
    ]
