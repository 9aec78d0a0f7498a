"""One run of a scenario: its simulation, its report and its replay file, and the task that does all this in a child."""

import resource
import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from netsim.arguments import parse_run
from netsim.catalogue import UnknownScenarioError
from netsim.engine import replay
from netsim.engine.faults import InvalidPlanError
from netsim.engine.replay import Recipe, Tape
from netsim.replicas.durability import InvalidOptionsError
from netsim.results import page
from netsim.results.animation import Animation
from netsim.results.comparison import InvalidResultError
from netsim.results.run import Run, write
from netsim.runs.reading import command_of, read_run
from netsim.runs.tasks import ResultWithFiles, Task
from netsim.scenario_kinds import Instrumentation, build, kind_of
from node.exits import UnavailableError, UsageError


class FinishedRun(NamedTuple):
    """A simulation that has ended or was interrupted, with its results."""

    made: Any
    info: Run
    numbers: dict[str, Any]
    animation: Animation | None

    def write_report(self, out: Path) -> None:
        """Write the results, tables, charts and pages to a directory. Raise OSError if writing fails."""
        write(out, kind_of(self.info.recipe.scenario).report, self.made, self.info, self.numbers)
        page.write(out, self.numbers, None if self.animation is None else self.animation.to_json())

    def write_replay(self, folder: Path, shrink: int) -> tuple[Tape, int] | None:
        """Write a replay file if a check stopped the run, using at most `shrink` runs to minimise its fault plan.

        Return its contents and the number of those runs.
        """
        what = self.info.recipe
        if what.behaviour or not (kind_of(what.scenario).leaves_tape and self.made.broken):  # a replay loads no code
            return None
        tape, runs = replay.capture_minimal(what, build, self.made.broken, self.made.world.digest(), shrink)
        replay.write(replay_path(folder, what.scenario, what.seed), tape)
        return tape, runs


def replay_path(folder: Path, scenario: str, seed: int) -> Path:
    """Return the path of a run's replay file."""
    return folder / f"{scenario}-{seed}.tape"


@contextmanager
def command_errors() -> Iterator[None]:
    """Give the simulator's errors their exit codes."""
    try:
        yield
    except (UnknownScenarioError, InvalidPlanError, InvalidOptionsError) as error:
        raise UsageError(str(error)) from error
    except (replay.InvalidReplayError, replay.ReplayDivergedError, InvalidResultError) as error:
        raise UnavailableError(str(error)) from error


def perform(made: Any, what: Recipe, *, as_lines: bool = False) -> tuple[float, float, bool]:
    """Run a simulation until it ends or is interrupted. Return wall seconds, CPU seconds and whether interrupted."""
    began = time.monotonic()
    spent = time.process_time()
    interrupted = False
    try:
        kind_of(what.scenario).play(made, what.duration_ms, as_lines)
    except KeyboardInterrupt:
        interrupted = True
    return time.monotonic() - began, time.process_time() - spent, interrupted


def simulate(
    what: Recipe, command: str, *, has_report: bool, real_signatures: bool = False, as_lines: bool = False
) -> FinishedRun:
    """Run the simulation that `what` defines. For a report, also record an animation and each node's CPU time."""
    kind = kind_of(what.scenario)
    made = kind.stage(what, (), Instrumentation(real_signatures, counts_cpu=has_report))
    animation = Animation(made, kind.travels, what.duration_ms) if has_report and kind.travels is not None else None
    wall, cpu, interrupted = perform(made, what, as_lines=as_lines)
    info = Run(what, wall, cpu, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000, interrupted, command)
    return FinishedRun(made, info, kind.result(made, info), animation)


def seed_task(
    name: str, words: Sequence[str], seed: int, out: Path | None, cost: float = 1.0, *, has_report: bool = True
) -> Task:
    """Return the task that does what `lucid-netsim run WORDS --seed SEED` does. Its input files are read now."""
    words = [*words, "--seed", str(seed)]
    args = parse_run(words)
    _, settings, _, recipe_with = read_run(args)
    what = recipe_with({})
    command = command_of(args.scenario, what, settings)
    has_report = has_report and out is not None
    call = partial(_run_seed, what, command, args.shrink, has_report=has_report, real_signatures=args.real_signatures)
    return Task(name, call, out, cost, (shlex.join(["lucid-netsim", "run", *words]), command))


@command_errors()
def _run_seed(what: Recipe, command: str, shrink: int, *, has_report: bool, real_signatures: bool) -> ResultWithFiles:
    finished = simulate(what, command, has_report=has_report, real_signatures=real_signatures, as_lines=True)
    if finished.info.partial:
        raise KeyboardInterrupt
    with TemporaryDirectory(prefix="lucid-netsim-") as name:
        folder = Path(name)
        finished.write_replay(folder, shrink)
        if has_report:
            finished.write_report(folder)
        return ResultWithFiles(finished.numbers, {path.name: path.read_bytes() for path in sorted(folder.iterdir())})
