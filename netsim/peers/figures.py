"""The figures of a run of the overlay and of a siege: what each proves, with a unit on every axis."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from netsim.peers.metrics import LATENCY_STEP_MS, LookUp, Measures
from netsim.results.chart import Axis, Figure, Panel, Series, cumulative

WINDOWS: Final = 12
"""Stretches of a run for which look-ups are summed up."""


def overlay_figures(measures: Measures) -> tuple[Figure, ...]:
    """Those of a run of the overlay."""
    return (
        _delivery(measures),
        _look_ups(measures),
        _hops(measures),
        _replicas(measures),
        _network(measures),
        _traffic(measures),
        _load(measures),
    )


def siege_figures(ledger: Any, began_s: float, delivery_ms: Mapping[str, int | None]) -> tuple[Figure, ...]:
    """Those of a siege that began after so many seconds, with the percentiles of its deliveries."""
    seen = ledger.watched
    held = [(one.at_s, 100 * one.sybils / max(1, one.places)) for one in seen]
    thin = [(one.at_s, one.thin) for one in seen]
    most, last = max((share for at, share in held if at >= began_s), default=0), held[-1][1] if held else 0
    says = (
        f"Sybils hold {most:.0f} % of the places in honest meshes at the most, and {last:.0f} % at the end, "
        f"when {thin[-1][1] if thin else 0} of {len(ledger.honest)} meshes are thin"
    )
    at = Axis("virtual seconds", 0)
    panels = (
        Panel(
            at,
            Axis("% of places", 0, 100),
            (Series("held by Sybils", "line", held),),
            ((began_s, "the attack begins"),),
        ),
        Panel(at, Axis("thin meshes", 0), (Series("thin meshes", "line", thin),)),
    )
    came = Panel(
        Axis("milliseconds from the publisher to a node", is_log=True),
        Axis("% of deliveries", 0, 100),
        (cumulative("arrived", ledger.latencies),),
    )
    late = (
        f"Half of all deliveries take {delivery_ms['p50']} ms at the most, and 99 of 100 take {delivery_ms['p99']} ms"
    )
    return (
        Figure("meshes", "Places in honest meshes that Sybils hold, and thin meshes", says, panels),
        Figure(
            "delivery",
            "How long a message takes to reach a node",
            late if ledger.latencies else "Nothing arrived",
            (came,),
        ),
    )


def minutes(measures: Measures) -> Axis:
    """Virtual minutes, from the beginning of the run to its end."""
    return Axis("virtual minutes", 0, max(1, measures.world.now - measures.begun) / 60_000)


def _delivery(measures: Measures) -> Figure:
    total, passed = sum(measures.latencies.values()), 0
    points: list[tuple[float, float]] = []
    for step in sorted(measures.latencies):
        points = points or [(LATENCY_STEP_MS / 1000, 0.0)]
        passed += measures.latencies[step]
        points.append(((step + 1) * LATENCY_STEP_MS / 1000, 100 * passed / total))
    half, most = ((measures.percentile(share) or 0) / 1000 for share in (0.5, 0.99))
    panel = Panel(
        Axis("seconds until a node holds the entry", is_log=True),
        Axis("% of deliveries", 0, 100),
        (Series("arrived", "step", points),),
        ((half, f"half {half:g} s"), (most, f"99 % {most:g} s")) if total else (),
        "no entry reached another node in this run",
    )
    says = (
        f"Half of all deliveries take {half:g} s at the most, and 99 of 100 take {most:g} s"
        if total
        else "Nothing was delivered"
    )
    return Figure("delivery", "How long an entry takes to reach a node", says, (panel,))


def _look_ups(measures: Measures) -> Figure:
    looked, none = measures.look_ups, "no look-up ended in this run"
    span = max(1, measures.world.now - measures.begun) / 1000 / WINDOWS
    windows: dict[int, list[LookUp]] = {}
    for one in looked:
        windows.setdefault(int(one.at_s / span), []).append(one)
    ranked = sorted(windows.items())
    shares = [
        ((number + 0.5) * span / 60, 100 * sum(one.found for one in ended) / len(ended)) for number, ended in ranked
    ]
    counts = tuple(f"{sum(one.found for one in ended)}/{len(ended)}" for _, ended in ranked)
    took = tuple(
        Series(label, "dots", [(one.at_s / 60, max(one.ms, 1) / 1000) for one in looked if one.found is found])
        for label, found in (("found", True), ("not found", False))
    )
    found = sum(one.found for one in looked)
    says = f"{found} of {len(looked)} look-ups find their node" if looked else "Nobody looked anybody up"
    panels = (
        Panel(minutes(measures), Axis("% found", 0, 100), (Series("found", "bars", shares, counts),), empty=none),
        Panel(minutes(measures), Axis("seconds", is_log=True), took, empty=none),
    )
    return Figure("look_ups", "Look-ups: share that found their node, and time they took", says, panels)


def _hops(measures: Measures) -> Figure:
    counts = Counter(one.hops for one in measures.look_ups if one.found)
    hops = range(max(counts, default=-1) + 1)
    bars = Series(
        "look-ups",
        "bars",
        [(number, counts[number]) for number in hops],
        tuple(f"{counts[number]:,}" for number in hops),
    )
    usual = max(counts, key=lambda number: counts[number], default=0)
    says = f"{counts[usual]} of {counts.total()} nodes that were found were {usual} hop{'' if usual == 1 else 's'} away"
    panel = Panel(
        Axis("hops", names=tuple(map(str, hops))),
        Axis("look-ups", 0),
        (bars,),
        empty="no look-up found its node in this run",
    )
    return Figure(
        "hops", "Look-ups: hops to the node that was found", says if counts else "No look-up found its node", (panel,)
    )


def _replicas(measures: Measures) -> Figure:
    samples = measures.samples
    written = [one for one in samples if one.entries]
    held = [(one.at_s / 60, one.up * one.directory / one.entries) for one in written]
    series = (
        Series("nodes up", "line", [(one.at_s / 60, one.up) for one in samples]),
        Series("replicas of an entry", "line", held),
    )
    says = (
        f"At the end an entry is held by {held[-1][1]:.4g} of {written[-1].up} nodes that are up"
        if held
        else "Nobody wrote an entry"
    )
    panel = Panel(minutes(measures), Axis("nodes", 0), series)
    return Figure("replicas", "Nodes up, and those with an entry (mean over entries)", says, (panel,))


def _network(measures: Measures) -> Figure:
    samples = measures.samples
    series = (
        Series("contacts in the routing table", "line", [(one.at_s / 60, one.contacts) for one in samples]),
        Series("connections", "line", [(one.at_s / 60, one.connections) for one in samples]),
    )
    says = "The run was too short to look"
    if samples:
        says = f"At the end a node has {samples[-1].connections:.0f} connections, and knows {samples[-1].contacts:.0f} contacts"
    panel = Panel(minutes(measures), Axis("mean over nodes", 0), series)
    return Figure("network", "Connections and contacts of a node", says, (panel,))


def _rate(measures: Measures, unit: str, counter: str) -> Panel:
    """A counter of the samples as a rate; a logarithmic axis, for joining costs a hundred times what idling does."""
    steps = []
    for earlier, later in pairwise(measures.samples):
        span = max(later.at_s - earlier.at_s, 1e-9) * max(1, later.up)
        rate = (getattr(later, counter) - getattr(earlier, counter)) / span
        if rate > 0:
            steps.append((earlier.at_s / 60, rate))
    series = (Series(unit, "step", steps),)
    return Panel(minutes(measures), Axis(unit, is_log=True), series, empty="too short a run for two samples")


def _traffic(measures: Measures) -> Figure:
    mean = measures.world.rate(measures.begun, lambda node: node.bytes_in)
    panels = (_rate(measures, "bytes/s received", "bytes_in"), _rate(measures, "events/s", "events"))
    return Figure(
        "traffic",
        "Bytes and events of a node, over time",
        f"A node receives {mean:,.1f} bytes a second in the mean",
        panels,
    )


def _ranked(values: Sequence[float], label: str) -> Series:
    ranked = sorted(values)
    return Series(
        label, "step", [(100 * place / len(ranked), value) for place, value in enumerate([*ranked, ranked[-1]])]
    )


def _load(measures: Measures) -> Figure:
    loads = measures.loads()
    received = [one.bytes_in_per_s for one in loads]
    spent = [one.cpu_ms_per_hour for one in loads]
    share = Axis("% of nodes", 0, 100)
    panels = (
        Panel(
            share,
            Axis("bytes/s", 0),
            (_ranked(received, "received"), _ranked([one.bytes_out_per_s for one in loads], "sent")),
        ),
        Panel(
            share,
            Axis("CPU ms a virtual hour", 0),
            (_ranked(spent, "processor time"),) if any(spent) else (),
            empty="processor time was not measured in this run",
        ),
    )
    says = f"The busiest node receives {max(received):,.1f} bytes a second"
    return Figure("load", "Bytes and processor time of nodes, the least busy first", says, panels)
