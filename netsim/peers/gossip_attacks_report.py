"""The report of a gossip attack: losses, latency and mesh membership, next to the published results."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from netsim.peers.figures import attack_figures
from netsim.peers.gossip_attack_nodes import BYTES
from netsim.peers.gossip_attacks import THIN, GossipAttackStage, MeshSample
from netsim.results.chart import Figure
from netsim.results.lines import lines_of
from netsim.results.run import Run, common_fields, outcome


class PublishedOutcome(NamedTuple):
    """The published losses and latencies of gossipsub v1.1 with peer scoring. None marks an unknown value."""

    lost: str
    p99_ms: int | None = None
    most_ms: int | None = None
    recovered: str = "not stated"


PUBLISHED: Final[Mapping[str, PublishedOutcome]] = {
    "gossip-eclipse-net": PublishedOutcome("none", 141, 178, "Sybils are kept out from the onset"),
    "gossip-cold-boot": PublishedOutcome("none", 205, 1_200, "within about 1.5 min"),
    "gossip-covert-flash": PublishedOutcome("none", 197, 1_000, "within 2 min of the attack"),
}
"""Taken from the authors' article of 2020-10-06 and third-party notes. The report itself was not available."""
GENERAL: Final = PublishedOutcome("none")


def result(stage: GossipAttackStage, run: Run) -> dict[str, Any]:
    """Return the results of a run as JSON data."""
    world = stage.world
    ledger = stage.measures
    began_s = _began_s(stage)
    under = [sample for sample in ledger.watched if sample.at_s >= began_s]
    delivered = ledger.wanted - ledger.lost
    return {
        **common_fields(run, world, ledger.begun, stage.broken),
        "sybils": len(ledger.sybils),
        "messages": len(ledger.sent),
        "copies": round(_received(stage) / delivered / BYTES, 3) if delivered else None,
        "deliveries_wanted": ledger.wanted,
        "deliveries_lost": ledger.lost,
        "delivery_ms": _spread(ledger.waits()),
        "victim_delivery_ms": _spread(ledger.waits(of_victim=True)),
        "sybil_places_most": max((round(_share(sample), 4) for sample in under), default=None),
        "sybil_places_end": round(_share(under[-1]), 4) if under else None,
        "thin_meshes_most": max((sample.thin for sample in under), default=None),
        "thin_meshes_end": under[-1].thin if under else None,
        "delivery_ms_end": _spread(ledger.waits(of_end=True)),
        "recovered_s": ledger.recovered_s(began_s) if under else None,
        "graylisted": sum(count for kind, count in world.facts.items() if kind.__name__ == "Graylisted"),
        "network": dict(sorted(world.counts.items())),
        "command": run.command,
    }


def _began_s(stage: GossipAttackStage) -> float:
    return (stage.attack.joins_ms + stage.attack.turns_ms) / 1000


def _received(stage: GossipAttackStage) -> int:
    """Return the number of bytes that honest nodes received."""
    return sum(stage.world.by_id[node].bytes_in for node in stage.measures.honest)


def _spread(latencies: Sequence[int]) -> dict[str, int | None]:
    ranked = sorted(latencies)
    if not ranked:
        return {"p50": None, "p99": None, "max": None}
    return {"p50": ranked[len(ranked) // 2], "p99": ranked[99 * len(ranked) // 100], "max": ranked[-1]}


def _share(one: MeshSample) -> float:
    return one.sybils / one.places if one.places else 0.0


def tables(stage: GossipAttackStage) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each CSV file."""
    return {"meshes.csv": [sample._asdict() for sample in stage.measures.watched]}


def figures(stage: GossipAttackStage) -> Sequence[Figure]:
    """Return the charts for the report of a gossip attack."""
    return attack_figures(stage.measures, _began_s(stage), _spread(stage.measures.waits()))


def markdown(numbers: Mapping[str, Any], _run: Run, figures: Sequence[str]) -> str:
    """Return the text of report.md."""
    drawn = [f"![{name}]({name}.svg)" for name in figures]
    text = ["# " + numbers["scenario"], *lines_of(summarize(numbers)), *drawn, f"    {numbers['command']}"]
    return "\n\n".join(text) + "\n"


def summarize(numbers: Mapping[str, Any]) -> list[str]:
    """Return the summary lines for the terminal, including the published results."""
    published = PUBLISHED.get(numbers["scenario"], GENERAL)
    late = numbers["delivery_ms"]
    victim = numbers["victim_delivery_ms"]
    back = numbers["recovered_s"]
    lines = [
        (
            f"{numbers['scenario']}: {numbers['nodes']} honest nodes, {numbers['sybils']} Sybils, "
            f"seed {numbers['seed']}: {outcome(numbers)}"
        ),
        (
            f"{numbers['deliveries_lost']:,} of {numbers['deliveries_wanted']:,} deliveries of {numbers['messages']} "
            f"messages were lost (published: {published.lost})"
            if numbers["deliveries_wanted"]
            else "no message was published"
        ),
        f"latency: {_format_latency(late)}{_published(published)}",
    ]
    if victim["p50"] is not None:
        lines.append(f"latency of the first publisher: {_format_latency(victim)}")
    if numbers["sybils"] and numbers["sybil_places_end"] is not None:
        lines.append(
            f"Sybils held up to {100 * numbers['sybil_places_most']:.0f} % of the slots in honest meshes, and "
            f"{100 * numbers['sybil_places_end']:.0f} % at the end; up to {numbers['thin_meshes_most']} of "
            f"{numbers['nodes']} meshes had fewer than {THIN} honest peers, "
            f"and {numbers['thin_meshes_end']} at the end"
        )
        healed = "meshes did not recover" if back is None else f"meshes recovered after {back:g} s"
        late = _format_latency(numbers["delivery_ms_end"])
        lines.append(f"{healed} (published: {published.recovered}); latency in the last half minute: {late}")
    if numbers["copies"] is not None:
        lines.append(f"a node received {numbers['copies']:g} times the size of each delivered message")
    lines.append(f"{numbers['events']:,} events in {numbers['wall_s']} s")
    return lines


def _format_latency(percentiles: Mapping[str, int | None]) -> str:
    return ", ".join(f"{ms} ms ({name})" for name, ms in percentiles.items() if ms is not None) or "not observed"


def _published(published: PublishedOutcome) -> str:
    if published.p99_ms is None:
        return "; published: not known"
    return f"; published: {published.p99_ms} ms (p99), {published.most_ms:,} ms (max)"
