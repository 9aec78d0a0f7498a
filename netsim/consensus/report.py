"""An agreement's run as numbers and lines: blocks, forks, finality, who published, who was expelled."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from consensus.params import SERVER_RANK
from netsim.consensus.scenarios import AgreementStage
from netsim.results.chart import Axis, Figure, Panel, Series, cumulative
from netsim.results.lines import lines_of
from netsim.results.run import Run, outcome, told


def result(stage: AgreementStage, run: Run) -> dict[str, Any]:
    """The numbers of a run, as JSON has them."""
    world, chronicle = stage.world, stage.measures
    return {
        **told(run, world, chronicle.begun, stage.broken),
        **chronicle.numbers(),
        "network": dict(sorted(world.counts.items())),
        "command": run.command,
    }


def tables(stage: AgreementStage) -> dict[str, list[dict[str, Any]]]:
    """The rows of each CSV file: the branch's blocks."""
    chain = reversed(stage.measures.canonical())
    rows = [{"slot": one.slot, "rank": one.rank, "entity": one.entity.hex(), "block": one.block.hex()} for one in chain]
    return {"blocks.csv": rows}


def figures(stage: AgreementStage) -> Sequence[Figure]:
    """What is drawn: how blocks spread, and how far finality is behind."""
    chronicle = stage.measures
    lags = Counter(chronicle.lags)
    late = chronicle.numbers()
    says = "No block was published"
    if chronicle.spread_ms:
        says = f"99 of 100 times a block reaches a node within {late['spread_ms']['p99'] / 1000:g} s"
    behind = "Nothing became final"
    if lags:
        behind = f"A checkpoint is final {late['final_lag_hours']['p50']:g} HOUR(s) later in the median, {max(lags)} at the most"
    hours = range(max(lags, default=0) + 1)
    bars = Series("times", "bars", [(hour, lags[hour]) for hour in hours], tuple(f"{lags[hour]:,}" for hour in hours))
    return (
        Figure(
            "spread",
            "How long a block takes to reach a node",
            says,
            (
                Panel(
                    Axis("seconds since the first node had it", 0),
                    Axis("% of arrivals", 0, 100),
                    (cumulative("arrived", (ms / 1000 for ms in chronicle.spread_ms)),),
                ),
            ),
        ),
        Figure(
            "finality",
            "How far finality is behind",
            behind,
            (
                Panel(
                    Axis("HOURs", names=tuple(map(str, hours))),
                    Axis("times that a node saw it", 0),
                    (bars,) if lags else (),
                ),
            ),
        ),
    )


def markdown(numbers: Mapping[str, Any], _run: Run, figures: Sequence[str]) -> str:
    """The text of report.md."""
    broken = numbers["broken"]
    reason = [f"> {broken['check']}: {broken['sentence']}"] if broken else []
    again = ["Run it again, to the same trace:", f"    {numbers['command']}"]
    drawn = [f"![{name}]({name}.svg)" for name in figures]
    return "\n\n".join(["# " + numbers["scenario"], *lines_of(say(numbers)), *reason, *drawn, *again]) + "\n"


def say(numbers: Mapping[str, Any]) -> list[str]:
    """The run in a few lines."""
    lag, spread = numbers["final_lag_hours"], numbers["spread_ms"]
    by_rank = {int(rank): count for rank, count in numbers["by_rank"].items()}
    ranks = ", ".join(f"{count} of rank {rank}" for rank, count in by_rank.items() if rank != SERVER_RANK)
    final = (
        "nothing became final"
        if lag["p50"] is None
        else f"final: HOUR {numbers['final_hour']} at the last of all; a checkpoint is final {lag['p50']} HOUR(s) later, {lag['max']} at the most"
    )
    lines = [
        f"{numbers['scenario']}: {numbers['nodes']} nodes, seed {numbers['seed']}, {numbers['virtual_s'] / 3600:.1f} hours: {outcome(numbers)}",
        f"{numbers['blocks']} blocks in {numbers['slots']} slots ({100 * numbers['filled']:.1f} %), {numbers['forked']} on other branches",
        f"{final}",
        f"published: {ranks}, {by_rank.get(SERVER_RANK, 0)} by the Server for want of a rank; in all the Server made {100 * numbers['server_share_blocks']:.1f} % of the blocks",
        f"a block is everywhere after {spread['p50']} ms (p50), {spread['p99']} ms (p99)",
    ]
    if numbers["expelled"]:
        lines.append(f"expelled: nodes {', '.join(map(str, numbers['expelled']))}")
    return lines
