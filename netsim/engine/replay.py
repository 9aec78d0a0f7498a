"""Replay files ("tapes"), which save a failed run: its recipe, the violation and the steps of the affected nodes.

A replay file is one line of JSON, for people and tools, followed by the canonical encoding of the whole record. The
recipe rebuilds the run, and the trace digest confirms that it is the same run. The file also holds the inputs and
outputs of the affected nodes' state machines, so one node can be debugged without simulating the rest.

A replay file is accepted only by the code that wrote it, because the rules may have changed since.
"""

import json
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, is_dataclass, replace
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from blake3 import blake3

from consensus.encoding import MalformedError, Value, decode, encode
from consensus.errors import LucidError
from consensus.ids import NodeId
from netsim.engine.checks import Broken, Check, judge
from netsim.engine.fault_types import KINDS
from netsim.engine.faults import NO_FAULTS, Plan, from_fields, table_of, validate_plan
from netsim.engine.nodes import Life, Records
from netsim.engine.world import World
from node.files.input_files import read_input
from node.overlay import machine
from pipeline import durable

VERSION: Final = 1
TAPE_BYTES_MAX: Final = 1 << 30
_ROOT: Final = Path(__file__).parents[2]

_EVENTS: Final[dict[str, type]] = {
    kind.__name__: kind
    for kind in (
        machine.Received,
        machine.Failed,
        machine.TimerFired,
        machine.PeerUp,
        machine.PeerLost,
        machine.ClockStepped,
        machine.Command,
        machine.Channel,
    )
}


class InvalidReplayError(LucidError):
    """A replay file cannot be used. The message gives the cause and the fix."""


class ReplayDivergedError(LucidError):
    """A repeated run differed from the original, so it depends on something other than its seed and settings."""


@dataclass(frozen=True, slots=True)
class Recipe:
    """All inputs that determine a run: scenario, seed, number of nodes, duration, options and fault plan."""

    scenario: str
    seed: int
    nodes: int
    duration_ms: int
    options: tuple[tuple[str, int | str], ...] = ()
    """A decimal is held as text, because replay files cannot encode floats."""
    plan: Plan = NO_FAULTS
    behaviour: str = ""
    """The path of a designer's Python file. Replay and scenario files cannot set it, because it runs code."""
    behaviour_source: bytes | None = None
    """That file's contents, if they have been read. With them, the run needs no file."""
    network_settings: tuple[tuple[str, int], ...] = ()
    """The settings of a network file. The `network create` command keeps also those that are not simulated."""

    def option_values(self) -> dict[str, Any]:
        """Return the options as numbers: a float for a decimal, and otherwise an int."""
        return {key: float(value) if "." in str(value) else int(value) for key, value in self.options}


class Build(Protocol):
    """Builds the simulation for a recipe, with its plan applied, and its checks. See netsim.scenario_kinds.build."""

    def __call__(self, recipe: Recipe, recorded: Iterable[int]) -> tuple[World, Sequence[Check]]:
        """Build a new simulation. `recorded` lists the nodes whose steps are recorded."""


class Moment(NamedTuple):
    """One recorded step of a state machine: its input event (None for `start`) and its encoded actions."""

    now: int
    event: machine.Event | None
    actions: bytes


class LifeOnTape(NamedTuple):
    """The recording of one run of a node's state machine, from its start."""

    number: int
    records: Records
    moments: tuple[Moment, ...]


@dataclass(frozen=True, slots=True)
class Tape:
    """The contents of a replay file."""

    recipe: Recipe
    broken: Broken
    digest: str  # the trace digest, up to and including the millisecond of the violation
    lives: tuple[tuple[NodeId, tuple[LifeOnTape, ...]], ...] = ()


def perform(recipe: Recipe, build: Build, recorded: Iterable[int] = ()) -> tuple[World, Broken | None]:
    """Build and run the simulation that a recipe (a run's settings) defines. Return it and the violation, if any."""
    world, checks = build(recipe, recorded)
    return world, judge(world, world.now + recipe.duration_ms, checks)


def capture(recipe: Recipe, build: Build, broken: Broken, digest: str) -> Tape:
    """Repeat a failed run while recording the affected node. Raise ReplayDivergedError if the run differs."""
    world, again = perform(recipe, build, () if broken.node < 0 else (broken.node,))
    _check_same_run(broken, digest, world, again)
    lives = tuple((node.id, tuple(map(_record_life, node.lives))) for node in world.nodes if node.lives is not None)
    return Tape(recipe, broken, digest, lives)


def replay(tape: Tape, build: Build) -> World:
    """Repeat a saved run up to its violation. Raise ReplayDivergedError if the run differs."""
    world, again = perform(tape.recipe, build)
    _check_same_run(tape.broken, tape.digest, world, again)
    return world


def write(path: Path, tape: Tape) -> None:
    """Write a replay file."""
    recipe = tape.recipe
    broken = tape.broken
    header = {
        "lucid_tape": VERSION,
        "code": code_digest(),
        "commit": commit(),
        "scenario": recipe.scenario,
        "seed": recipe.seed,
        "check": broken.check,
        "now": broken.now,
        "node": broken.node,
        "sentence": broken.sentence,
    }
    faults: list[Value] = [
        [table_of(fault), {f.name: getattr(fault, f.name) for f in fields(fault)}] for fault in recipe.plan.faults
    ]
    body: Value = {
        "recipe": [recipe.scenario, recipe.seed, recipe.nodes, recipe.duration_ms, list(recipe.options), faults],
        "broken": list(broken),
        "digest": tape.digest,
        "lives": [[node_id, [_pack_life(life) for life in lives]] for node_id, lives in tape.lives],
    }
    durable.write(path, json.dumps(header, ensure_ascii=False).encode() + b"\n" + encode(body))


def read(path: Path, orders: Sequence[type] = ()) -> Tape:
    """Read a replay file, or raise InvalidReplayError. `orders` lists the command types that it may contain."""
    line, _, rest = read_input(path, TAPE_BYTES_MAX, "replay file").partition(b"\n")
    try:
        header = json.loads(line)
        version = header["lucid_tape"]
        code = header["code"]
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidReplayError(f"{path.name} is not a replay file") from error
    if version != VERSION:
        raise InvalidReplayError(
            f"{path.name} is a replay file of version {version}, but this program reads version {VERSION}: "
            "run its scenario and seed again"
        )
    if code != code_digest():
        of = header.get("commit") or ""
        fix = f"check out {of}" if of and not str(of).endswith("+") else "check out that code"
        raise InvalidReplayError(
            f"{path.name} was written by different code ({str(code)[:8]}{', commit ' if of else ''}{of}): {fix}, "
            "or run its scenario and seed again"
        )
    try:
        return _from_body(decode(rest), {**_EVENTS, **{kind.__name__: kind for kind in orders}})
    except (MalformedError, ValueError, KeyError, TypeError) as error:
        raise InvalidReplayError(f"{path.name} is damaged: {error}") from error


def shrink(plan: Plan, nodes: int, fails: Callable[[Plan], bool], runs_max: int = 200) -> tuple[Plan, int]:
    """Return a smaller plan that still fails, and the number of runs used.

    Unless `runs_max` is reached, no single fault can be removed from the result. The method is delta debugging by
    complements (ddmin; Zeller and Hildebrandt, 2002). Contradictory candidates are skipped without a run. Expand the
    plan first, so that the crashes of a churn can be removed individually.
    """
    faults = list(plan.faults)
    parts = 2
    runs = 0
    while faults and runs < runs_max:
        size = -(-len(faults) // parts)
        for start in range(0, len(faults), size):
            candidate = Plan((*faults[:start], *faults[start + size :]))
            if runs >= runs_max or validate_plan(candidate, nodes):
                continue
            runs += 1
            if fails(candidate):
                faults = list(candidate.faults)
                parts = max(parts - 1, 2)
                break
        else:
            if size == 1:
                break
            parts = min(len(faults), 2 * parts)
    return Plan(tuple(faults)), runs


def capture_minimal(recipe: Recipe, build: Build, broken: Broken, digest: str, runs_max: int) -> tuple[Tape, int]:
    """Repeat a failed run for a replay file, after removing unneeded faults from its plan in at most `runs_max` runs.

    Return the file's contents and the number of runs used.
    """
    kept = capture(recipe, build, broken, digest)
    runs = 0
    if runs_max and recipe.plan.faults:

        def fails(plan: Plan) -> bool:
            violation = perform(replace(recipe, plan=plan), build)[1]
            return violation is not None and violation.check == broken.check

        plan, runs = shrink(recipe.plan, recipe.nodes, fails, runs_max)
        world, again = perform(smaller := replace(recipe, plan=plan), build)
        if again is not None:
            kept = capture(smaller, build, again, world.digest())
    return kept, runs


@cache
def code_digest() -> str:
    """Return the hex BLAKE3 digest of all source files that affect a run."""
    digest = blake3()
    for path in sources():
        digest.update(f"{path.relative_to(_ROOT).as_posix()}\n".encode() + blake3(path.read_bytes()).digest())
    return digest.hexdigest()


def sources() -> list[Path]:
    """Return the source files that affect a run."""
    folders = ("consensus", "netsim", "node/net", "node/network_spec", "node/overlay", "node/wallet")
    return [path for folder in folders for path in sorted((_ROOT / folder).rglob("*.py"))]


def commit() -> str:
    """Return the checked-out commit, with a + if there are local changes, or an empty string if it is unknown."""
    if not (_ROOT / ".git").exists():  # an installed copy, possibly inside an unrelated checkout
        return ""
    try:
        process = subprocess.run(
            ["git", "describe", "--always", "--dirty=+", "--exclude=*"],
            cwd=_ROOT,
            capture_output=True,
            text=True,
            timeout=10,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    return process.stdout.strip()


def _check_same_run(broken: Broken, digest: str, world: World, again: Broken | None) -> None:
    if again != broken or world.digest() != digest:
        raise ReplayDivergedError(
            f"the repeated run differs: {'no violation' if again is None else again.sentence} (trace "
            f"{world.digest()[:8]}) instead of: {broken.sentence} (trace {digest[:8]})"
        )


def _record_life(life: Life) -> LifeOnTape:
    steps = life.steps
    moments = tuple(Moment(step.now, step.event, encode(_pack(step.actions))) for step in steps)
    return LifeOnTape(life.number, life.records, moments)


def _pack_life(life: LifeOnTape) -> Value:
    records: list[Value] = [[table, list(key), value] for (table, key), value in life.records.items()]
    return [life.number, records, [[at, _pack(event), actions] for at, event, actions in life.moments]]


def _pack(value: object) -> Value:
    """Convert a value to an encodable one. Classes are stored by name, and unsupported values by their repr."""
    match value:
        case Enum():
            return {"class": type(value).__name__, "of": [_pack(value.value)]}
        case bool() | bytes() | str() | None:
            return value
        case int():
            return value if -(1 << 63) <= value < 1 << 63 else {"class": "int", "of": [str(value)]}
        case tuple() if hasattr(value, "_fields"):
            return {"class": type(value).__name__, "of": [_pack(item) for item in value]}
        case tuple():
            return [_pack(item) for item in value]
        case list():
            return {"class": "list", "of": [_pack(item) for item in value]}
        case dict():
            return {"class": "dict", "of": [[_pack(key), _pack(item)] for key, item in value.items()]}
        case _ if is_dataclass(value):
            return {"class": type(value).__name__, "of": [_pack(getattr(value, f.name)) for f in fields(value)]}
        case _:
            return {"class": type(value).__name__, "repr": repr(value)}


def _unpack(value: Value, classes: Mapping[str, type]) -> Any:
    match value:
        case dict():
            name = value["class"]
            items = value.get("of")
            if not isinstance(items, list):
                raise MalformedError(f"the stored value of class {name!r} has no list of fields")
            inner = [_unpack(item, classes) for item in items]
            match name:
                case "list":
                    return inner
                case "dict":
                    return dict(inner)
                case "int":
                    return int(inner[0])
                case str() if name in classes:
                    return classes[name](*inner)
                case _:
                    raise MalformedError(
                        f"the stored value has the unknown class {name!r}: add it to the command types passed to read()"
                    )
        case list():
            return tuple(_unpack(item, classes) for item in value)
        case _:
            return value


def _from_body(body: Any, classes: Mapping[str, type]) -> Tape:
    scenario, seed, nodes, duration, options, faults = body["recipe"]
    plan = Plan(tuple(from_fields(KINDS[name], values) for name, values in faults))
    recipe = Recipe(scenario, seed, nodes, duration, tuple((name, value) for name, value in options), plan)
    lives = tuple(
        (NodeId(node_id), tuple(_unpack_life(life, classes) for life in lives)) for node_id, lives in body["lives"]
    )
    return Tape(recipe, Broken(*body["broken"]), body["digest"], lives)


def _unpack_life(life: Any, classes: Mapping[str, type]) -> LifeOnTape:
    number, records, moments = life
    kept = {(table, tuple(key)): value for table, key, value in records}
    return LifeOnTape(number, kept, tuple(Moment(at, _unpack(event, classes), done) for at, event, done in moments))
