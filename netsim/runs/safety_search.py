"""Divides the safety search (netsim.consensus.safety) into blocks of clubs, which run in parallel."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from netsim.consensus.safety import run_clubs
from netsim.engine.checks import Broken
from netsim.fuzz import FuzzResult, save_failure
from netsim.results.live import RunProgress
from netsim.runs.executor import TaskFailure, TaskValue, Workers, run_all
from netsim.scenario_kinds import build
from node.text.console import Console
from pipeline import durable

BLOCK_CLUBS: Final = 10
"""The clubs of one process. A single club takes about as long as starting the process."""


@dataclass(frozen=True, slots=True)
class ClubSettings:
    """The settings that all clubs of a search share."""

    lies_from: int
    rules: int
    repairs: bool


class ClubOutcomes(NamedTuple):
    """What a search has found so far."""

    finished: set[int]
    broken: dict[int, Broken]
    failed: dict[int, str]
    """Why a club has no result, by its seed."""
    happened: Counter[str]


def search(seeds: range, settings: ClubSettings, workers: Workers, out: Path | None) -> ClubOutcomes:
    """Simulate the club of each seed. Report each violation on stderr, and write its replay file to `out`."""
    results = ClubOutcomes(set(), {}, {}, Counter())
    suspects: list[range] = []

    def keep(blocks: Sequence[range], number: int, outcome: TaskValue | TaskFailure) -> None:
        block = blocks[number]
        if isinstance(outcome, TaskValue):
            violations, happened = outcome.value
            results.finished.update(block)
            results.happened.update(happened)
            for seed, broken, tape in violations:
                results.broken[seed] = broken
                Console().warn(f"seed {seed}: {broken.check}: {broken.sentence}{_save(tape, out)}")
        elif len(block) > 1:  # its clubs run again one by one, so that a failure costs only its own club
            suspects.extend(range(seed, seed + 1) for seed in block)
        else:
            results.failed[block[0]] = outcome.reason
            Console().warn(f"lucid-netsim: seed {block[0]} has no result: {outcome.reason}")

    def run(blocks: Sequence[range]) -> bool:
        calls = [(partial(_run_block, block, settings, has_replays=out is not None), len(block)) for block in blocks]
        return run_all(calls, workers, partial(keep, blocks), describe)

    def describe() -> str:
        return f"{len(results.finished):,} of {len(seeds):,} clubs"

    if run([seeds[start : start + BLOCK_CLUBS] for start in range(0, len(seeds), BLOCK_CLUBS)]):
        run(suspects)
    return results


def _save(tape: tuple[str, bytes] | None, out: Path | None) -> str:
    """Write a replay file, and return the sentence that says how to use it."""
    if tape is None or out is None:
        return ""
    name, contents = tape
    durable.write(out / name, contents)
    return f". To reproduce: lucid-netsim replay {out / name}"


def _run_block(
    seeds: range, settings: ClubSettings, *, has_replays: bool
) -> tuple[list[tuple[int, Broken | None, tuple[str, bytes] | None]], Counter[str]]:
    """Return the seed, the violation and the replay file of each club that fails, and the events of all clubs."""
    progress = RunProgress(as_lines=True)

    def report(result: FuzzResult) -> None:
        progress.report((seeds.index(result.world) + 1) / len(seeds), "")

    failed, happened = run_clubs(seeds, report, settings.lies_from, settings.rules, repairs=settings.repairs)
    return [(club.world, club.broken, _replay_of(club) if has_replays else None) for club in failed], happened


def _replay_of(club: FuzzResult) -> tuple[str, bytes]:
    with TemporaryDirectory(prefix="lucid-netsim-") as folder:
        path = save_failure(club, build, Path(folder))[0]
        return path.name, path.read_bytes()
