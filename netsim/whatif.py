"""The `what-if` forecast for a network that is described in TOML.

    alike nodes ──→ four scenarios with several seeds each ──→ estimates with confidence intervals
    a club ───────→ each number of voters and of copies ────→ a recommendation, and the commands for it

The modules of netsim.forecast do each step. This one runs them in order.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from netsim.forecast import choices, choices_report, description, groups, report
from netsim.forecast.club_runs import choose_voters, simulate_choices, simulate_credit
from netsim.forecast.description import NetworkDescription
from netsim.forecast.estimates import answers
from netsim.forecast.groups import ClubDescription
from netsim.forecast.parts import parts
from netsim.results.batch import folder
from netsim.runs.executor import Workers
from netsim.runs.single import seed_task
from netsim.runs.tasks import Task, run_tasks
from node.exits import UnavailableError

SEEDS: Final = 4
CLUB_SEEDS: Final = 2
"""A club's answer follows mostly from its hours, which are the same with every seed."""
COSTS: Final = {"durability": 20, "consensus": 4, "overlay": 2, "credits": 2, "copies": 3, "voters": 1}
"""The relative CPU time of each part's runs, for the progress display."""


class Forecast(NamedTuple):
    """A forecast as JSON data, as lines for the terminal and as an HTML page."""

    numbers: dict[str, Any]
    lines: list[str]
    page: str


def example() -> str:
    """Return a description file with every key, its default and its meaning."""
    return description.example() + groups.EXAMPLE


def forecast(
    described: NetworkDescription | ClubDescription,
    seeds: int | None,
    workers: Workers,
    out: Path | None,
    *,
    whole: bool = False,
) -> Forecast:
    """Forecast a described network, and write the report if `out` is given.

    Runs that `out` already has are used again. Raise UnavailableError if a run has no result.
    """
    if isinstance(described, ClubDescription):
        made = _compare_choices(described, range(1, (seeds or CLUB_SEEDS) + 1), workers, out)
    else:
        made = _estimate(described, range(1, (seeds or SEEDS) + 1), workers, out, whole=whole)
    if out is None:
        return made
    return made._replace(lines=[*made.lines, f"  report: {report.write(out, made.numbers, made.page)}"])


def _compare_choices(club: ClubDescription, seeds: range, workers: Workers, out: Path | None) -> Forecast:
    # The targets only judge the runs, so that stored runs stay valid when a target is edited.
    simulated = replace(club, finality_hours=0, unfetchable_hours=0, lost_ppm=0)
    tasks = {
        subject: [
            Task(
                f"{subject}, seed {seed}",
                partial(simulate_choices, simulated, subject, seed),
                out and folder(out / subject, seed),
                COSTS[subject],
            )
            for seed in seeds
        ]
        for subject in ("copies", "voters")
    }
    runs = _run_parts(tasks, workers)
    numbers = choices.compare(club, runs["voters"], runs["copies"])
    voters = choose_voters(club, numbers["best"]["voters"])
    credit_tasks = [
        Task(
            f"credit, seed {seed}",
            partial(simulate_credit, simulated, voters, storage[str(numbers["best"]["copies"])]["held_gb"], seed),
            out and folder(out / "credits", seed),
            COSTS["credits"],
        )
        for seed, storage in zip(seeds, runs["copies"], strict=True)
    ]
    numbers["credit"] = choices.sum_credit(club, voters, _run_parts({"credits": credit_tasks}, workers)["credits"])
    return Forecast(numbers, choices_report.format_summary(numbers), choices_report.page(numbers))


def _estimate(
    network: NetworkDescription, seeds: range, workers: Workers, out: Path | None, *, whole: bool
) -> Forecast:
    played = parts(network, whole=whole)
    tasks = {
        name: [
            seed_task(f"{name}, seed {seed}", words, seed, out and folder(out / name, seed), COSTS[name])
            for seed in seeds
        ]
        for name, words, _ in played
    }
    runs = _run_parts(tasks, workers)
    numbers = report.numbers(network, played, runs, answers(network, runs))
    return Forecast(numbers, report.format_summary(numbers), report.page(numbers))


def _run_parts(tasks: Mapping[str, Sequence[Task]], workers: Workers) -> dict[str, list[dict[str, Any]]]:
    """Return the results of each part's tasks. A forecast from some of them would mislead, so it needs them all."""
    queued = [task for part in tasks.values() for task in part]
    results = [outcome for outcome in run_tasks(queued, workers) if isinstance(outcome, dict)]
    if missing := len(queued) - len(results):
        fix = (
            "repeat the command to run only those" if queued[0].out else "repeat it with --out, which keeps the others"
        )
        raise UnavailableError(f"{missing} of the forecast's {len(queued)} runs have no result: {fix}")
    in_order = iter(results)
    return {name: [next(in_order) for _ in part] for name, part in tasks.items()}
