"""The report of a consensus simulation: blocks, forks, finality, proposers and expulsions."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consensus.params import SERVER_RANK
from consensus.time_units import HOUR_S
from netsim.consensus.observer import USUAL_LAG, ConsensusObserver
from netsim.consensus.scenarios import AgreementStage, stored_mb
from netsim.results.chart import Axis, Figure, Panel, Series, cumulative
from netsim.results.lines import lines_of
from netsim.results.run import Run, common_fields, outcome

LABELS_MAX: Final = 16
"""The most bars that have space for a label each."""


def result(stage: AgreementStage, run: Run) -> dict[str, Any]:
    """Return the results of a run as JSON data."""
    world = stage.world
    chronicle = stage.measures
    return {
        **common_fields(run, world, chronicle.begun, stage.broken),
        **chronicle.numbers(),
        "credit": stage.credit_shares(),
        "adversary": _describe_adversary(stage, run),
        "network": dict(sorted(world.counts.items())),
        "command": run.command,
    }


def _describe_adversary(stage: AgreementStage, run: Run) -> dict[str, Any] | None:
    """Return a designer's adversary with its shares of the blocks and of the storage, if the run has one."""
    if stage.adversary is None:
        return None
    nodes = sorted(stage.adversary.nodes)
    own = {stage.measures.society.ids[node] for node in nodes}
    chain = stage.measures.canonical()
    stored = [stored_mb(run.recipe, node) for node in range(run.recipe.nodes)]
    return {
        "name": stage.adversary.name,
        "nodes": ", ".join(map(str, nodes)),
        "share_blocks": round(sum(block.entity in own for block in chain) / max(1, len(chain)), 4),
        "share_storage": round(sum(stored[node] for node in nodes) / sum(stored), 4),
    }


def tables(stage: AgreementStage) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each CSV file: the blocks of the canonical branch, and the samples of each epoch."""
    chain = reversed(stage.measures.canonical())
    rows = [
        {"slot": block.slot, "rank": block.rank, "entity": block.entity.hex(), "block": block.block.hex()}
        for block in chain
    ]
    return {"blocks.csv": rows, "epochs.csv": [sample._asdict() for sample in stage.measures.samples]}


def figures(stage: AgreementStage) -> Sequence[Figure]:
    """Return the charts of finality over time, block propagation and finality lag."""
    chronicle = stage.measures
    lags = Counter(chronicle.lags)
    late = chronicle.numbers()
    caption = "No block was published"
    spread_ms = chronicle.spread_ms
    if spread_ms:
        caption = f"99 % of blocks reach a node within {late['spread_ms']['p99'] / 1000:g} s"
    epochs = range(max(lags, default=0) + 1)
    final = Counter(chronicle.final_lags)
    bars = Series(
        "final", "bars", [(epoch, final[epoch]) for epoch in epochs], tuple(f"{final[epoch]:,}" for epoch in epochs)
    )
    overdue = Series("still not final after this long", "dots", sorted((lags - final).items()))
    return (
        _timeline(chronicle),
        Figure(
            "spread",
            "Block propagation time",
            caption,
            (
                Panel(
                    Axis("seconds since the block first appeared (log scale)", is_log=True),
                    Axis("% of arrivals", 0, 100),
                    (cumulative("arrived", (max(1, ms) / 1000 for ms in spread_ms)),),
                ),
            ),
        ),
        Figure(
            "finality",
            "Finality lag",
            _describe_finality(late),
            (
                Panel(
                    Axis("epochs until final", -0.5, len(epochs) - 0.5)
                    if len(epochs) > LABELS_MAX
                    else Axis("epochs until final", names=tuple(map(str, epochs))),
                    Axis("checkpoints", 0),
                    (bars, overdue) if overdue.points else (bars,) if lags else (),
                ),
            ),
        ),
    )


def _timeline(observer: ConsensusObserver) -> Figure:
    """Return the chart of the finality lag and the number of nodes at the end of each epoch."""
    samples = observer.samples

    def series(label: str, field: str) -> Series:
        return Series(label, "line", [(sample.epoch, getattr(sample, field)) for sample in samples])

    epochs = Axis("end of epoch", 0)
    lag = Axis("epochs waiting for finality", 0, 1.1 * max([4, *(sample.slowest_lag for sample in samples)]))
    counts = Axis("nodes", 0, 1.1 * max(4, len(observer.society.ids)))
    stalled = [sample.epoch for sample in samples if sample.lag > USUAL_LAG]
    caption = "Finality never fell behind" if samples else "No epoch ended"
    if stalled:
        caption = f"Finality was behind in {len(stalled)} of {len(samples)} epochs, first in epoch {stalled[0]}"
    panels = (
        Panel(epochs, lag, (series("slowest running node", "slowest_lag"), series("network", "lag"))),
        Panel(
            epochs,
            counts,
            (series("voters", "voters"), series("online", "online"), series("honest and on time", "signing")),
        ),
    )
    return Figure("timeline", "Finality over time", caption, panels)


def _describe_finality(numbers: Mapping[str, Any]) -> str:
    """Return a sentence on how long checkpoints waited, which includes those that are still waiting."""
    lag = numbers["final_lag_hours"]
    if not numbers["checkpoints_final"]:
        return "no checkpoint was finalised"
    if overdue := numbers["checkpoints_overdue"]:
        return (
            f"finality is stalled: {overdue} checkpoint(s) after epoch {numbers['checkpoints_final']} are overdue, "
            f"and the longest wait is {lag['max']} epochs so far"
        )
    return (
        f"checkpoints are final a median of {lag['p50']} epoch(s) later, {lag['max']} at the most; "
        f"median time to finality: {numbers['finality_s']['p50']:,} s"
    )


def markdown(numbers: Mapping[str, Any], _run: Run, figures: Sequence[str]) -> str:
    """Return the text of report.md for a consensus simulation."""
    broken = numbers["broken"]
    reason = [f"> {broken['check']}: {broken['sentence']}"] if broken else []
    again = ["To reproduce this run:", f"    {numbers['command']}"]
    drawn = [f"![{name}]({name}.svg)" for name in figures]
    return "\n\n".join(["# " + numbers["scenario"], *lines_of(summarize(numbers)), *reason, *drawn, *again]) + "\n"


def summarize(numbers: Mapping[str, Any]) -> list[str]:
    """Return the summary lines for the terminal."""
    spread = numbers["spread_ms"]
    by_rank = {int(rank): count for rank, count in numbers["by_rank"].items()}
    ranks = ", ".join(f"{count} at rank {rank}" for rank, count in by_rank.items() if rank != SERVER_RANK)
    seconds = numbers["virtual_s"]
    length = f"{seconds / HOUR_S:.1f} hours" if seconds >= HOUR_S else f"{seconds / 60:.0f} minutes"
    lines = [
        (f"{numbers['scenario']}: {numbers['nodes']} nodes, seed {numbers['seed']}, {length}: {outcome(numbers)}"),
        (
            f"{numbers['blocks']} blocks in {numbers['slots']} slots ({100 * numbers['filled']:.1f} %), "
            f"{numbers['forked']} on other branches; longest gap: {numbers['longest_gap_slots']} slot(s)"
        ),
        _describe_finality(numbers),
        (
            f"the slowest running node was up to {numbers['slowest_node_lag_hours']} epoch(s) behind, "
            f"and ends with epoch {numbers['final_hour']} final"
        ),
        (
            f"published: {ranks}{', ' if ranks else ''}{by_rank.get(SERVER_RANK, 0)} as fallback; "
            f"the first founder made {100 * numbers['server_share_blocks']:.1f} % of all blocks"
            if numbers["blocks"]
            else "no running node has a block"
        ),
    ]
    if spread["p50"] is not None:
        missing = f"; {numbers['blocks_overdue']} deliveries are overdue" if numbers["blocks_overdue"] else ""
        lines.append(f"block propagation: {spread['p50']:,} ms (p50), {spread['p99']:,} ms (p99){missing}")
    if len({*numbers["voters"].values()}) > 1:
        lines.append(
            "voters: {first} at first, {last} at the end, never fewer than {least}".format(**numbers["voters"])
        )
    lines += [
        f"node {row['node']}: {row['stored_gb']} GB for {row['hours']:g} h a week, {100 * row['share_work']:.1f} % of "
        f"the work, {100 * row['share_credit']:.1f} % of the credit"
        for row in numbers.get("credit", ())
    ]
    if adversary := numbers.get("adversary"):
        lines.append(
            f"{adversary['name']} on node(s) {adversary['nodes']}: {100 * adversary['share_blocks']:.1f} % of the "
            f"blocks for {100 * adversary['share_storage']:.1f} % of the storage"
        )
        lines.append("an honest node's share also differs from its storage: a subclass that overrides nothing shows it")
    if numbers["expelled"]:
        lines.append(f"expelled: nodes {', '.join(map(str, numbers['expelled']))}")
    return lines
