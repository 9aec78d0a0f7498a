"""Benchmark of how the simulator scales with the number of nodes, for the bootstrap scenario and toy state machines.

Each run is a separate process on one core. `events/CPU-s` is based on CPU time, so it is reliable on a busy machine;
`events/s` is based on wall time. `state machines %` is the share of CPU time spent in the peers' state machines instead
of the simulator. Measuring it adds overhead, so each size has a separate run for it. The toys (tests/netsim/toys.py) do
little per event and dial a new peer every second, so they show the throughput of the simulator itself.
"""

import json
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from netsim.engine.checks import judge
from netsim.engine.cpu_clock import CpuClock
from netsim.engine.faults import Plan
from netsim.engine.replay import Recipe
from netsim.peers.setup import stage
from netsim.results.chart import Axis, Figure, Panel
from netsim.results.chart import Series as Drawn
from netsim.results.run import table as write_csv
from netsim.results.run import write_charts
from netsim.runs.single import perform
from netsim.scenarios import named, recipe
from tests.bench.measure import own_peak_mb, run_json, spread, table
from tests.netsim.toys import gossip_world

SEED: Final = 7


class Series(NamedTuple):
    """Runs that differ only in the number of nodes."""

    name: str
    minutes: int
    options: Mapping[str, int]
    nodes: Sequence[int]


WHOLE: Final = Series("a virtual hour", 60, {"join_s": 60, "messages": 60, "look_ups": 200}, (100, 300, 1000))
SMALLEST: Final = {"first": Series("the smallest size", 15, WHOLE.options, (10,)), "toy_node_seconds": 300}
LARGE: Final = Series(
    "a quarter of an hour, lighter load", 15, {"join_s": 60, "messages": 10, "look_ups": 100}, (1000, 3000)
)
LARGEST: Final = Series(
    "twenty minutes, joining over five", 20, {"join_s": 300, "messages": 10, "look_ups": 100}, (10_000,)
)


def peers(nodes: int, minutes: int, options: Mapping[str, int], *, counts: bool = False) -> dict[str, Any]:
    """Simulate full peers once in this process. With `counts`, also measure the state machines' CPU time."""
    empty = _peak_kb()
    what = recipe(named("bootstrap"), nodes, SEED, minutes, {key: str(value) for key, value in options.items()}, Plan())
    made = stage(what, cpu_ns=CpuClock().read if counts else None)
    wall, cpu, interrupted = perform(made, what)
    if interrupted:
        raise KeyboardInterrupt
    kb = _peak_kb()
    return {
        "nodes": nodes,
        "minutes": minutes,
        "events": made.world.events,
        "wall_s": wall,
        "cpu_s": cpu,
        "mb": kb / 1000,
        "kb_per_node": (kb - empty) / nodes,
        "broken": None if made.broken is None else made.broken.sentence,
        "digest": made.world.digest(),
        "machine_percent": 100 * sum(node.cpu_ns for node in made.world.nodes) / 1e9 / cpu,
    }


def toys(nodes: int, node_seconds: int) -> dict[str, Any]:
    """Simulate the toy state machines once in this process, for `node_seconds` summed over all nodes."""
    ms = max(30, node_seconds // nodes) * 1000
    world, _ = gossip_world(Recipe("gossip", SEED, nodes, ms))
    began = time.process_time()
    judge(world, world.now + ms, ())
    spent = time.process_time() - began
    return {"toy_events_per_cpu_s": world.events / spent}


def _peak_kb() -> int:
    return round(own_peak_mb() * 1000)


COLUMNS: Final = {
    "wall_s": ("wall s", "{:.1f}"),
    "events_per_s": ("events/s", "{:,.0f}"),
    "events_per_cpu_s": ("events/CPU-s", "{:,.0f}"),
    "cpu_ms_per_node_hour": ("CPU ms/node/virtual h", "{:.0f}"),
    "mb": ("MB", "{:.0f}"),
    "kb_per_node": ("KB/node", "{:.0f}"),
    "toy_events_per_cpu_s": ("toys: events/CPU-s", "{:,.0f}"),
}


def _derived(run: dict[str, Any]) -> dict[str, Any]:
    return run | {
        "events_per_s": run["events"] / run["wall_s"],
        "events_per_cpu_s": run["events"] / run["cpu_s"],
        "cpu_ms_per_node_hour": run["cpu_s"] * 1000 / run["nodes"] / (run["minutes"] / 60),
    }


def _runs(series: Series, nodes: int, rounds: int, folder: Path, toy_node_seconds: int) -> list[dict[str, Any]]:
    """Run the rounds of one size, which may differ only in time and memory."""
    command = [sys.executable, "-P", "-m", "tests.bench.netsim"]
    what = [str(nodes), str(series.minutes), json.dumps(series.options)]
    share = run_json([*command, "counted", *what], cwd=folder)["machine_percent"]
    done = []
    for number in range(rounds):
        run = run_json([*command, "peers", *what], cwd=folder) | {"machine_percent": share}
        if run["broken"]:
            raise RuntimeError(f"{nodes} nodes: {run['broken']}")
        run |= run_json([*command, "toys", str(nodes), str(toy_node_seconds)], cwd=folder)
        done.append(_derived(run))
        print(
            f"    round {number + 1}  {nodes:>6,} nodes  {run['wall_s']:8.1f} s  {run['cpu_s']:8.1f} CPU-s", flush=True
        )
    if len({run["digest"] for run in done}) > 1:
        raise RuntimeError(f"{nodes} nodes: one seed gave different traces")
    return done


def main(
    folder: Path,
    rounds: int,
    *,
    large: bool = False,
    out: Path | None = None,
    first: Series = WHOLE,
    toy_node_seconds: int = 120_000,
) -> None:
    """Run the benchmark and print its table. With `out`, also write netsim.csv and a chart."""
    if out is not None:
        out.mkdir(parents=True, exist_ok=True)
    rows: list[dict[str, Any]] = []
    for series in (first, LARGE, LARGEST) if large else (first,):
        options = ", ".join(f"{key} = {value}" for key, value in series.options.items())
        print(f"  bootstrap, seed {SEED}, {series.minutes} virtual minutes, {options}; {rounds} rounds", flush=True)
        shown = [("nodes", "virtual min", "events", *(head for head, _ in COLUMNS.values()), "state machines %")]
        for nodes in series.nodes:
            runs = _runs(series, nodes, rounds, folder, toy_node_seconds)
            spreads = [spread([run[key] for run in runs], form) for key, (_, form) in COLUMNS.items()]
            shown.append(
                (
                    f"{nodes:,}",
                    str(series.minutes),
                    f"{runs[0]['events']:,}",
                    *spreads,
                    f"{runs[0]['machine_percent']:.0f}",
                )
            )
            rows.append(_row(series, runs))
        table(shown)
    if out is not None:
        write_csv(out / "netsim.csv", rows)
        write_charts(out, [figure(rows)])
        print(f"  {out / 'netsim.csv'}, netsim.svg, netsim.png")


def _row(series: Series, runs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    row: dict[str, Any] = {
        "series": series.name,
        **{key: runs[0][key] for key in ("nodes", "minutes", "events", "machine_percent")},
    }
    for key in ("cpu_s", *COLUMNS):
        values = [run[key] for run in runs]
        row |= {key: round(statistics.median(values), 2), f"{key}_min": round(min(values), 2)}
        row[f"{key}_max"] = round(max(values), 2)
    return row


def _panel(rows: Sequence[Mapping[str, Any]], key: str, unit: str, more: Sequence[Drawn] = ()) -> Panel:
    """Plot a column against the number of nodes, with a line of medians and the extremes for each series."""
    series = []
    for name in dict.fromkeys(row["series"] for row in rows):
        chosen = [row for row in rows if row["series"] == name]
        series.append(Drawn(name, "line", [(row["nodes"], row[key]) for row in chosen]))
        ends = [(row["nodes"], row[f"{key}_{end}"]) for row in chosen for end in ("min", "max")]
        series.append(Drawn(f"{name}: minimum and maximum", "dots", ends))
    return Panel(Axis("nodes", is_log=True), Axis(unit, is_log=True), (*series, *more))


def figure(rows: Sequence[Mapping[str, Any]]) -> Figure:
    """Return the chart of the simulation's cost."""
    toy = sorted({row["nodes"]: row["toy_events_per_cpu_s"] for row in rows}.items())
    panels = (
        _panel(rows, "events_per_cpu_s", "events per CPU second", [Drawn("toy machines", "line", toy)]),
        _panel(rows, "cpu_ms_per_node_hour", "CPU ms per node and virtual hour"),
        _panel(rows, "kb_per_node", "KB per node"),
    )
    caption = f"{rows[-1]['nodes']:,} nodes take {rows[-1]['mb']:,.0f} MB"
    return Figure("netsim", "Cost of simulating the whole peer, by the number of nodes", caption, panels)


def _child(what: str, nodes: str, *more: str) -> dict[str, Any]:
    if what == "toys":
        return toys(int(nodes), int(more[0]))
    minutes, options = more
    return peers(int(nodes), int(minutes), json.loads(options), counts=what == "counted")


if __name__ == "__main__":
    print(json.dumps(_child(*sys.argv[1:])))
