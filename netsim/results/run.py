"""A run's metadata and its output directory: result.json, CSV tables, charts (SVG, optionally PNG) and report.md."""

import csv
import io
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol

from netsim.engine.checks import Broken
from netsim.engine.faults import format_fault
from netsim.engine.replay import Recipe
from netsim.engine.world import World
from netsim.network_rules import describe_network, describe_voters
from netsim.results import png
from netsim.results.chart import Figure, svg
from netsim.results.lines import SummaryItem
from netsim.results.verdict import PHRASES, describe_evidence, verdict_of
from node.text.spreadsheets import defuse_formulas
from pipeline import durable

RESULT: Final = "result.json"


@dataclass(frozen=True, slots=True)
class Run:
    """The metadata of a run, as opposed to its measurements."""

    recipe: Recipe
    wall_s: float
    cpu_s: float
    """The CPU time that the process spent on this run."""
    peak_mb: float
    partial: bool
    """Whether the run was interrupted."""
    command: str


def common_fields(run: Run, world: World, begun: int, broken: Broken | None) -> dict[str, Any]:
    """Return the JSON fields that every simulation's result starts with."""
    return {
        "scenario": run.recipe.scenario,
        "seed": run.recipe.seed,
        "nodes": run.recipe.nodes,
        "options": run.recipe.option_values(),
        "faults": [format_fault(fault) for fault in run.recipe.plan.faults],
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
    """The interface of a report module for one kind of simulation."""

    def result(self, stage: Any, run: Run, /) -> dict[str, Any]:
        """Return the results as JSON data."""

    def summarize(self, numbers: Mapping[str, Any], /) -> Sequence[SummaryItem]:
        """Return the readable summary, starting with the outcome."""

    def tables(self, stage: Any, /) -> Mapping[str, Sequence[Mapping[str, Any]]]:
        """Return the rows of each CSV file."""

    def figures(self, stage: Any, /) -> Sequence[Figure]:
        """Return the charts."""

    def markdown(self, numbers: Mapping[str, Any], run: Run, figures: Sequence[str], /) -> str:
        """Return the text of report.md, given the names of the rendered charts."""


def write(folder: Path, report: Report, stage: Any, run: Run, numbers: Mapping[str, Any]) -> None:
    """Write a run's output directory. Raise OSError if writing fails."""
    folder.mkdir(parents=True, exist_ok=True)
    durable.write(folder / RESULT, to_json(numbers))
    for name, rows in report.tables(stage).items():
        table(folder / name, rows)
    text = report.markdown(numbers, run, write_charts(folder, report.figures(stage)))
    evidence = "".join(f"- {line}\n" for line in describe_evidence(numbers))
    spec = numbers["network_spec"]
    create = f"To create a network with these parameters:\n\n    {numbers['network_create']}"
    testnet = "\n\n".join(map(capitalise, (*describe_network(spec), create, *describe_voters(spec)))) + "\n"
    durable.write(folder / "report.md", f"{text}\nEvidence:\n\n{evidence}\n{testnet}".encode())


def to_json(numbers: Mapping[str, Any]) -> bytes:
    """Return the contents of a JSON file."""
    return (json.dumps(numbers, indent=1, ensure_ascii=False) + "\n").encode()


def write_charts(folder: Path, figures: Sequence[Figure]) -> list[str]:
    """Write charts to a directory and return their names. Raise OSError if writing fails."""
    for figure in figures:
        durable.write(folder / f"{figure.name}.svg", svg(figure).encode())
    png.draw(folder, figures)
    return [figure.name for figure in figures]


def table(path: Path, rows: Sequence[Mapping[str, Any]]) -> None:
    """Write rows as CSV with their keys as the header. Without rows, the file is empty."""
    with io.StringIO(newline="") as out:
        if rows:
            names = [*rows[0]]
            lines: list[Sequence[Any]] = [names, *([row.get(name) for name in names] for row in rows)]
            csv.writer(out).writerows(
                [defuse_formulas(cell) if isinstance(cell, str) else cell for cell in line] for line in lines
            )
        durable.write(path, out.getvalue().encode())


def capitalise(sentence: str) -> str:
    """Return a sentence with its first letter in upper case."""
    return sentence[0].upper() + sentence[1:]


def outcome(numbers: Mapping[str, Any]) -> str:
    """Return the outcome of a run as a short phrase."""
    return PHRASES[verdict_of(numbers)]
