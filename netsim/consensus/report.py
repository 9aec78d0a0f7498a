"""The report of a consensus simulation: blocks, forks, finality, proposers and expulsions."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from consensus.params import SERVER_RANK
from netsim.consensus.scenarios import AgreementStage
from netsim.results.chart import Axis, Figure, Panel, Series, cumulative
from netsim.results.lines import lines_of
from netsim.results.run import Run, common_fields, outcome


def result(stage: AgreementStage, run: Run) -> dict[str, Any]:
    """Return the results of a run as JSON data."""
    world = stage.world
    chronicle = stage.measures
    return {
        **common_fields(run, world, chronicle.begun, stage.broken),
        **chronicle.numbers(),
        "network": dict(sorted(world.counts.items())),
        "command": run.command,
    }


def tables(stage: AgreementStage) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each CSV file: the blocks of the canonical branch."""
    chain = reversed(stage.measures.canonical())
    rows = [
        {"slot": block.slot, "rank": block.rank, "entity": block.entity.hex(), "block": block.block.hex()}
        for block in chain
    ]
    return {"blocks.csv": rows}


def figures(stage: AgreementStage) -> Sequence[Figure]:
    """Return the charts of block propagation and finality lag."""
    chronicle = stage.measures
    lags = Counter(chronicle.lags)
    late = chronicle.numbers()
    caption = "No block was published"
    if chronicle.spread_ms:
        caption = f"99 % of blocks reach a node within {late['spread_ms']['p99'] / 1000:g} s"
    behind = "No checkpoint was finalised"
    if lags:
        behind = (
            f"The finality lag is {late['final_lag_hours']['p50']:g} epoch(s) at the median and at most {max(lags)}"
        )
    hours = range(max(lags, default=0) + 1)
    bars = Series("times", "bars", [(hour, lags[hour]) for hour in hours], tuple(f"{lags[hour]:,}" for hour in hours))
    return (
        Figure(
            "spread",
            "Block propagation time",
            caption,
            (
                Panel(
                    Axis("seconds since the block first appeared", 0),
                    Axis("% of arrivals", 0, 100),
                    (cumulative("arrived", (ms / 1000 for ms in chronicle.spread_ms)),),
                ),
            ),
        ),
        Figure(
            "finality",
            "Finality lag",
            behind,
            (
                Panel(
                    Axis("epochs", names=tuple(map(str, hours))),
                    Axis("observations", 0),
                    (bars,) if lags else (),
                ),
            ),
        ),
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
    lag = numbers["final_lag_hours"]
    spread = numbers["spread_ms"]
    by_rank = {int(rank): count for rank, count in numbers["by_rank"].items()}
    ranks = ", ".join(f"{count} at rank {rank}" for rank, count in by_rank.items() if rank != SERVER_RANK)
    final = (
        "no checkpoint was finalised"
        if lag["p50"] is None
        else (
            f"finalised: epoch {numbers['final_hour']} on the slowest node; median lag {lag['p50']} epoch(s), "
            f"maximum {lag['max']}"
        )
    )
    lines = [
        (
            f"{numbers['scenario']}: {numbers['nodes']} nodes, seed {numbers['seed']}, "
            f"{numbers['virtual_s'] / 3600:.1f} hours: {outcome(numbers)}"
        ),
        (
            f"{numbers['blocks']} blocks in {numbers['slots']} slots ({100 * numbers['filled']:.1f} %), "
            f"{numbers['forked']} on other branches"
        ),
        f"{final}",
        (
            f"published: {ranks}, {by_rank.get(SERVER_RANK, 0)} as fallback; "
            f"the fallback proposer made {100 * numbers['server_share_blocks']:.1f} % of all blocks"
        ),
        f"block propagation: {spread['p50']} ms (p50), {spread['p99']} ms (p99)",
    ]
    if numbers["expelled"]:
        lines.append(f"expelled: nodes {', '.join(map(str, numbers['expelled']))}")
    return lines
