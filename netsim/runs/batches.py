"""Runs the seeds of a batch, or of each point of a sweep, and writes the summary of each batch."""

import argparse
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from netsim.catalogue import UnknownScenarioError
from netsim.results import batch, page, sweep
from netsim.results.batch import Batch
from netsim.results.run import RESULT, table, to_json
from netsim.runs.executor import TaskFailure, Workers
from netsim.runs.reading import load_scenario
from netsim.runs.single import seed_task
from netsim.runs.tasks import Task, read_receipt, run_tasks
from pipeline import durable


def run_batches(args: argparse.Namespace, points: Sequence[Mapping[str, float]], out: Path | None) -> list[Batch]:
    """Run the seeds of `lucid-netsim run` with each point's swept values. A plain batch is one point without any."""
    first = int(load_scenario(args.scenario)[1].get("seed", 1)) if args.seed is None else args.seed
    seeds = range(first, first + (args.seeds or 1))
    tasks = [_task(args, swept, seed, out) for swept in points for seed in seeds]
    for task in tasks:
        _check_directory(task)
    outcomes = iter(run_tasks(tasks, Workers(args.jobs, args.cluster), as_lines=args.progress))
    batches = []
    for _ in points:
        by_seed = {seed: next(outcomes) for seed in seeds}
        results = tuple(outcome for outcome in by_seed.values() if isinstance(outcome, dict))
        failed = tuple((seed, outcome.reason) for seed, outcome in by_seed.items() if isinstance(outcome, TaskFailure))
        batches.append(Batch(results, len(results) < len(seeds), failed))
    return batches


def _task(args: argparse.Namespace, swept: Mapping[str, float], seed: int, out: Path | None) -> Task:
    words = [args.scenario, *(["--nodes", str(swept.get(sweep.NODES, args.nodes[0]))] if args.nodes else [])]
    words += ["--behaviour", args.behaviour] if args.behaviour else []
    words += ["--minutes", str(args.minutes)] if args.minutes else []
    words += ["--network", args.network] if args.network else []
    options = (*args.option, *sweep.options_of(swept).items())
    words += [word for key, value in options for word in ("--option", f"{key}={value}")]
    words += ["--real-signatures"] if args.real_signatures else []
    words += ["--shrink", str(args.shrink)] if args.shrink else []
    name = f"{sweep.describe(swept)}, seed {seed}" if swept else f"seed {seed}"
    return seed_task(name, words, seed, out and batch.folder(sweep.folder(out, swept), seed))


def _check_directory(task: Task) -> None:
    """Refuse to replace the result of another command. That of the same command with edited files may be replaced."""
    if task.out is None:
        return
    commands = read_receipt(task.out).get("commands", [])
    with suppress(FileNotFoundError, ValueError, KeyError, TypeError):  # a damaged result is run again
        commands = [*commands, json.loads((task.out / RESULT).read_bytes())["command"]]
    if commands and not any(command in commands for command in task.commands):
        raise UnknownScenarioError(
            f"{task.out} contains the report of another run: choose another directory, or remove it first"
        )


def summarize_batch(played: Batch, out: Path | None) -> dict[str, Any] | None:
    """Return a batch as JSON data, or None if it has no result. Write its summary if `out` is given."""
    numbers = batch.merge_results(played) if played.results else None
    if out is not None and (played.results or played.failed):
        out.mkdir(exist_ok=True)
        table(out / batch.TABLE, batch.rows([({}, played)]))
        if numbers is None:  # an earlier summary must not pass for this batch's
            (out / batch.FILE).unlink(missing_ok=True)
            (out / page.NAME).unlink(missing_ok=True)
        else:
            durable.write(out / batch.FILE, to_json(numbers))
            page.write(out, numbers)
    return numbers


def summarize_sweep(axes: sweep.Axes, batches: Sequence[Batch], out: Path | None) -> dict[str, Any] | None:
    """Return a sweep as JSON data, or None if it has no result. Write its summaries if `out` is given."""
    points = [*zip(sweep.combinations(axes), batches, strict=True)]
    merged = [summarize_batch(played, out and sweep.folder(out, swept)) for swept, played in points]
    numbers = sweep.merge(axes, batches, merged) if any(merged) else None
    if out is not None:
        table(out / batch.TABLE, batch.rows([(sweep.columns(swept), played) for swept, played in points]))
        if numbers is None:
            for name in (sweep.FILE, sweep.TABLE, page.NAME):
                (out / name).unlink(missing_ok=True)
        else:
            sweep.write(out, numbers)
    return numbers
