"""The charts of overlay and gossip attack simulations. Each has a caption with its finding and a unit on every axis."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

from consensus.time_units import MINUTE_MS
from netsim.peers.metrics import LATENCY_STEP_MS, LookUp, OverlayMetrics
from netsim.results.chart import Axis, Figure, Panel, Series, cumulative

WINDOWS: Final = 12
"""The number of intervals into which lookups are grouped."""


def overlay_figures(measures: OverlayMetrics) -> tuple[Figure, ...]:
    """Return the charts of an overlay simulation."""
    return (
        _delivery(measures),
        _look_ups(measures),
        _hops(measures),
        _replicas(measures),
        _network(measures),
        _traffic(measures),
        _load(measures),
    )


def attack_figures(ledger: Any, began_s: float, delivery_ms: Mapping[str, int | None]) -> tuple[Figure, ...]:
    """Return the charts of a gossip attack that started at `began_s`, given the delivery percentiles."""
    seen = ledger.watched
    held = [(one.at_s, 100 * one.sybils / max(1, one.places)) for one in seen]
    thin = [(one.at_s, one.thin) for one in seen]
    most = max((share for at, share in held if at >= began_s), default=0)
    last = held[-1][1] if held else 0
    caption = (
        f"Sybils hold up to {most:.0f} % of the slots in honest meshes, and {last:.0f} % at the end, "
        f"when {thin[-1][1] if thin else 0} of {len(ledger.honest)} meshes are thin"
    )
    at = Axis("virtual seconds", 0)
    panels = (
        Panel(
            at,
            Axis("% of mesh slots", 0, 100),
            (Series("held by Sybils", "line", held),),
            ((began_s, "attack starts"),),
        ),
        Panel(at, Axis("thin meshes", 0), (Series("thin meshes", "line", thin),)),
    )
    came = Panel(
        Axis("milliseconds from the publisher to a node", is_log=True),
        Axis("% of deliveries", 0, 100),
        (cumulative("arrived", ledger.waits()),),
    )
    late = f"Half of all deliveries take at most {delivery_ms['p50']} ms, and 99 % at most {delivery_ms['p99']} ms"
    return (
        Figure("meshes", "Sybil share of honest meshes, and thin meshes", caption, panels),
        Figure(
            "delivery",
            "Message delivery time",
            late if ledger.got else "Nothing arrived",
            (came,),
        ),
    )


def minutes(measures: OverlayMetrics) -> Axis:
    """Return an axis of virtual minutes that spans the whole run."""
    return Axis("virtual minutes", 0, max(1, measures.world.now - measures.begun) / MINUTE_MS)


def _delivery(measures: OverlayMetrics) -> Figure:
    total = measures.waits().total()  # the curve stays below 100 % if entries are missing
    passed = 0
    points: list[tuple[float, float]] = []
    for step in sorted(measures.latencies):
        points = points or [(LATENCY_STEP_MS / 1000, 0.0)]
        passed += measures.latencies[step]
        points.append(((step + 1) * LATENCY_STEP_MS / 1000, 100 * passed / total))
    half, most = ((ms or 0) / 1000 for ms in measures.percentiles(0.5, 0.99))
    panel = Panel(
        Axis("seconds until a node has the entry", is_log=True),
        Axis("% of deliveries", 0, 100),
        (Series("arrived", "step", points),),
        ((half, f"50 % {half:g} s"), (most, f"99 % {most:g} s")) if total else (),
        "no entry reached another node in this run",
    )
    caption = (
        f"Half of all deliveries take at most {half:g} s, and 99 % at most {most:g} s"
        if total
        else "Nothing was delivered"
    )
    return Figure("delivery", "Entry delivery time", caption, (panel,))


def _look_ups(measures: OverlayMetrics) -> Figure:
    looked = measures.look_ups
    none = "no lookup finished in this run"
    span = max(1, measures.world.now - measures.begun) / 1000 / WINDOWS
    windows: dict[int, list[LookUp]] = {}
    for one in looked:
        windows.setdefault(int(one.at_s / span), []).append(one)
    ranked = sorted(windows.items())
    shares = [
        ((number + 0.5) * span / 60, 100 * sum(lookup.found for lookup in ended) / len(ended))
        for number, ended in ranked
    ]
    counts = tuple(f"{sum(lookup.found for lookup in ended)}/{len(ended)}" for _, ended in ranked)
    took = tuple(
        Series(
            label, "dots", [(lookup.at_s / 60, max(lookup.ms, 1) / 1000) for lookup in looked if lookup.found is is_ok]
        )
        for label, is_ok in (("found", True), ("not found", False))
    )
    successes = sum(lookup.found for lookup in looked)
    caption = f"{successes} of {len(looked)} lookups find their node" if looked else "No lookups were made"
    panels = (
        Panel(minutes(measures), Axis("% found", 0, 100), (Series("found", "bars", shares, counts),), empty=none),
        Panel(minutes(measures), Axis("seconds", is_log=True), took, empty=none),
    )
    return Figure("look_ups", "Lookups: success rate and duration", caption, panels)


def _hops(measures: OverlayMetrics) -> Figure:
    counts = Counter(lookup.hops for lookup in measures.look_ups if lookup.found)
    hops = range(max(counts, default=-1) + 1)
    bars = Series(
        "lookups",
        "bars",
        [(number, counts[number]) for number in hops],
        tuple(f"{counts[number]:,}" for number in hops),
    )
    usual = max(counts, key=lambda number: counts[number], default=0)
    caption = f"{counts[usual]} of {counts.total()} successful lookups took {usual} hop{'' if usual == 1 else 's'}"
    panel = Panel(
        Axis("hops", names=tuple(map(str, hops))),
        Axis("lookups", 0),
        (bars,),
        empty="no lookup found its node in this run",
    )
    return Figure("hops", "Lookups: hops to the target", caption if counts else "No lookup found its node", (panel,))


def _replicas(measures: OverlayMetrics) -> Figure:
    samples = measures.samples
    written = [sample for sample in samples if sample.entries]
    held = [(one.at_s / 60, one.up * one.directory / one.entries) for one in written]
    series = (
        Series("nodes online", "line", [(sample.at_s / 60, sample.up) for sample in samples]),
        Series("replicas of an entry", "line", held),
    )
    caption = (
        f"At the end, an entry is stored by {held[-1][1]:.4g} of {written[-1].up} online nodes"
        if held
        else "No entries were written"
    )
    panel = Panel(minutes(measures), Axis("nodes", 0), series)
    return Figure("replicas", "Nodes online, and mean replicas per entry", caption, (panel,))


def _network(measures: OverlayMetrics) -> Figure:
    samples = measures.samples
    series = (
        Series("contacts in the routing table", "line", [(sample.at_s / 60, sample.contacts) for sample in samples]),
        Series("connections", "line", [(sample.at_s / 60, sample.connections) for sample in samples]),
    )
    caption = "The run was too short for a sample"
    if samples:
        caption = (
            f"At the end, a node has {samples[-1].connections:.0f} connections and {samples[-1].contacts:.0f} contacts"
        )
    panel = Panel(minutes(measures), Axis("mean over nodes", 0), series)
    return Figure("network", "Connections and contacts per node", caption, (panel,))


def _rate(measures: OverlayMetrics, unit: str, counter: str) -> Panel:
    """Plot a sampled counter as a rate. The axis is logarithmic as joining costs a hundred times more than idling."""
    steps = []
    for earlier, later in pairwise(measures.samples):
        span = max(later.at_s - earlier.at_s, 1e-9) * max(1, later.up)
        rate = (getattr(later, counter) - getattr(earlier, counter)) / span
        if rate > 0:
            steps.append((earlier.at_s / 60, rate))
    series = (Series(unit, "step", steps),)
    return Panel(minutes(measures), Axis(unit, is_log=True), series, empty="the run was too short for two samples")


def _traffic(measures: OverlayMetrics) -> Figure:
    mean = measures.world.rate(measures.begun, lambda node: node.bytes_in)
    panels = (_rate(measures, "bytes/s received", "bytes_in"), _rate(measures, "events/s", "events"))
    return Figure(
        "traffic",
        "Bytes and events per node over time",
        f"A node receives {mean:,.1f} bytes per second on average",
        panels,
    )


def _ranked(values: Sequence[float], label: str) -> Series:
    ranked = sorted(values)
    return Series(
        label, "step", [(100 * rank / len(ranked), value) for rank, value in enumerate([*ranked, ranked[-1]])]
    )


def _load(measures: OverlayMetrics) -> Figure:
    loads = measures.loads()
    received = [load.bytes_in_per_s for load in loads]
    spent = [load.cpu_ms_per_hour for load in loads]
    share = Axis("% of nodes", 0, 100)
    panels = (
        Panel(
            share,
            Axis("bytes/s", 0),
            (_ranked(received, "received"), _ranked([load.bytes_out_per_s for load in loads], "sent")),
        ),
        Panel(
            share,
            Axis("CPU ms per virtual hour", 0),
            (_ranked(spent, "CPU time"),) if any(spent) else (),
            empty="CPU time was not measured in this run",
        ),
    )
    caption = f"The busiest node receives {max(received):,.1f} bytes per second"
    return Figure("load", "Traffic and CPU time per node, least busy first", caption, panels)
