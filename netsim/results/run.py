"""How a run went, and the folder that it leaves: result.json, its tables as CSV, figures (SVG, and PNG where matplotlib is), report.md."""

import csv
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from netsim.engine.checks import Broken
from netsim.engine.faults import described
from netsim.engine.replay import Recipe
from netsim.engine.world import World
from netsim.results import png
from netsim.results.chart import Figure, svg
from netsim.results.lines import Said


@dataclass(frozen=True, slots=True)
class Run:
    """How a run went, beside what it measured."""

    recipe: Recipe
    wall_s: float
    cpu_s: float
    """Of the process, for the run alone."""
    peak_mb: float
    partial: bool
    """Whether it was interrupted."""
    command: str


def told(run: Run, world: World, begun: int, broken: Broken | None) -> dict[str, Any]:
    """What the result of every run of a world says, as JSON has it; what was measured comes behind it."""
    return {
        "scenario": run.recipe.scenario,
        "seed": run.recipe.seed,
        "nodes": run.recipe.nodes,
        "options": dict(run.recipe.options),
        "faults": [described(fault) for fault in run.recipe.plan.faults],
        "virtual_s": (world.now - begun) / 1000,
        "partial": run.partial,
        "ok": broken is None and not run.partial,
        "broken": None if broken is None else broken._asdict(),
        "digest": world.digest(),
        "events": world.events,
        "events_per_s": round(world.events / run.wall_s) if run.wall_s else None,
        "wall_s": round(run.wall_s, 2),
        "cpu_s": round(run.cpu_s, 2),
        "peak_mb": round(run.peak_mb),
    }


class Report(Protocol):
    """What tells of one kind of run: a module with these functions."""

    def result(self, stage: Any, run: Run, /) -> dict[str, Any]:
        """The numbers, as JSON has them."""

    def say(self, numbers: Mapping[str, Any], /) -> Sequence[Said]:
        """The numbers for people, the answer first."""

    def tables(self, stage: Any, /) -> Mapping[str, Sequence[Mapping[str, Any]]]:
        """The rows of each CSV file."""

    def figures(self, stage: Any, /) -> Sequence[Figure]:
        """What is drawn."""

    def markdown(self, numbers: Mapping[str, Any], run: Run, figures: Sequence[str], /) -> str:
        """The text of report.md, with the names of the figures that were drawn."""


def write(folder: Path, report: Report, stage: Any, run: Run) -> dict[str, Any]:
    """Write all of it and return the numbers; raises OSError."""
    folder.mkdir(parents=True, exist_ok=True)
    numbers = report.result(stage, run)
    (folder / "result.json").write_text(json.dumps(numbers, indent=1, ensure_ascii=False) + "\n")
    for name, rows in report.tables(stage).items():
        table(folder / name, rows)
    (folder / "report.md").write_text(report.markdown(numbers, run, drawn(folder, report.figures(stage))))
    return numbers


def drawn(folder: Path, figures: Sequence[Figure]) -> list[str]:
    """Draw figures into a folder, and return their names; raises OSError."""
    for figure in figures:
        (folder / f"{figure.name}.svg").write_text(svg(figure))
    png.draw(folder, figures)
    return [figure.name for figure in figures]


def table(path: Path, rows: Sequence[Mapping[str, Any]]) -> None:
    """Write rows as CSV, their keys as its first line; without rows an empty file."""
    with path.open("w", newline="") as out:
        if rows:
            writer = csv.DictWriter(out, rows[0].keys())
            writer.writeheader()
            writer.writerows(rows)


def capitalised(sentence: str) -> str:
    """A sentence as it begins a line."""
    return sentence[0].upper() + sentence[1:]


def outcome(numbers: Mapping[str, Any]) -> str:
    """How a run ended, for people."""
    if numbers["partial"]:
        return "interrupted: these are partial results"
    return "every invariant held" if numbers["ok"] else "BROKEN"
