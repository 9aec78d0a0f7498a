"""Swarm testing: runs small random simulations under random fault plans, and shrinks and saves the failures.

    seed, number ──→ scenario, size, options, faults (ending before the quiet period) ──→ run under its checks
                          └── failed? ── plan shrunk by delta debugging ──→ replay file

Each simulation omits some kinds of faults and repeats others, so that rare combinations occur (Groce et al., Swarm
Testing, ISSTA 2012). Simulation k of a seed does not depend on earlier ones, so `--world k` reproduces it.
"""

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from consensus.params import RULES_1, RULES_3, RULES_4
from consensus.time_units import HOUR_MS, MINUTE_MS
from netsim.consensus.random_clubs import draw_path_to_rules_4
from netsim.engine import fault_types, replay
from netsim.engine.checks import NO_EFFECT, Broken
from netsim.engine.faults import Plan, validate_plan
from netsim.engine.replay import Build, Recipe
from netsim.engine.seeds import derive
from netsim.scenarios import named, recipe

SHRINK_RUNS: Final = 40
VACUOUS: Final = NO_EFFECT | {"Filled"}
"""Checks whose failure is not a bug: the intended faults did not occur, or faults reduced the share of filled slots."""
FAULTS_MAX: Final = 12
LIVES: Final = ("crash", "freeze", "step", "drift", "slow", "cut", "mass")
DISKS: Final = (*LIVES, "disk", "rot")
AGREEING: Final = (HOUR_MS, 4 * HOUR_MS)


class FuzzTarget(NamedTuple):
    """A scenario to fuzz, with the ranges from which its size and options are sampled."""

    scenario: str
    nodes: tuple[int, int]
    minutes: int
    options: tuple[tuple[str, tuple[int, int]], ...] = ()
    faults: tuple[str, ...] = LIVES
    longest_ms: int = 4 * MINUTE_MS
    """The maximum duration of a fault."""
    quiet_ms: tuple[int, int] = (3 * MINUTE_MS, 18 * MINUTE_MS)
    """The fault-free periods after the last node joins and before the end."""
    torn: tuple[str, ...] = ("", "lost", "half")
    """The kinds of incomplete last write that a crash may leave.

    The overlay must tolerate them, but the signing journal relies on an intact store.
    """


FUZZ_TARGETS: Final = (
    FuzzTarget("bootstrap", (4, 14), 32, (("messages", (1, 40)), ("look_ups", (0, 0)), ("join_s", (1, 60)))),
    FuzzTarget(
        "lossy",
        (4, 12),
        32,
        (
            ("messages", (1, 30)),
            ("look_ups", (0, 0)),
            ("loss", (0, 200)),
            ("doubled", (0, 200)),
            ("overtaken", (0, 300)),
        ),
    ),
    FuzzTarget("replay", (8, 14), 32, (("messages", (1, 30)), ("look_ups", (0, 0)), ("adversaries", (125, 300)))),
    FuzzTarget("spam", (8, 14), 32, (("messages", (1, 30)), ("look_ups", (0, 0)), ("adversaries", (125, 300)))),
    FuzzTarget("agree-steady", (3, 9), 10 * 60, quiet_ms=AGREEING, torn=("",)),
    FuzzTarget("agree-equivocate", (5, 9), 10 * 60, (("crooked", (20, 30)),), ()),
    FuzzTarget(
        "agree-partition", (4, 9), 12 * 60, (("share", (26, 45)), ("times", (1, 4))), quiet_ms=AGREEING, torn=("",)
    ),
    FuzzTarget("gossip-cold-boot", (12, 20), 4, (("sybils", (20, 200)), ("rate", (20, 60)), ("links", (1, 20))), ()),
    FuzzTarget(
        "durability",
        (14, 24),
        12 * 24 * 60,
        (
            ("chunks", (4, 12)),
            ("departures", (5, 40)),
            ("liars", (0, 0)),
            ("away", (0, 10)),
            ("disks", (0, 50)),
            ("rot", (0, 2_000)),
        ),
        DISKS,
        8 * HOUR_MS,
        (26 * HOUR_MS, 72 * HOUR_MS),
        ("",),  # after placement, leaving time for repairs
    ),
)


class FuzzResult(NamedTuple):
    """The result of one random simulation."""

    world: int
    recipe: Recipe
    broken: Broken | None
    digest: str

    @property
    def is_found(self) -> bool:
        """Whether a protocol invariant was violated."""
        return self.broken is not None and self.broken.check not in VACUOUS


def random_recipe(seed: int, number: int, newest_rules: int = RULES_3) -> Recipe:
    """Generate the random settings of simulation `number`: scenario, size, options and faults."""
    rng = derive(seed, "hunt", number)
    ground = rng.choice(
        [target for target in FUZZ_TARGETS if newest_rules < RULES_4 or "rules" in named(target.scenario).options]
    )
    nodes = rng.randint(*ground.nodes)
    options = {name: str(rng.randint(*span)) for name, span in ground.options}
    if newest_rules == RULES_4:  # short eras let an upgrade fall among the faults
        path = draw_path_to_rules_4(rng, RULES_1 + number % RULES_4) | {"era_hours": 3}
        options |= {name: str(value) for name, value in path.items()}
    elif "rules" in named(ground.scenario).options:
        options["rules"] = str(RULES_1 + number % RULES_3)
    plain = recipe(named(ground.scenario), nodes, rng.randrange(1 << 32), ground.minutes, options, Plan())
    if not ground.faults:
        return plain
    joined = 1_000 * int(dict(plain.options).get("join_s", 0))
    (before, after) = ground.quiet_ms
    faults = _faults(rng, ground, nodes, joined + before, plain.duration_ms - after)
    plan = Plan((*plain.plan.faults, *faults))
    while validate_plan(plan, nodes):  # drop faults until the plan is consistent
        faults = faults[:-1]
        plan = Plan((*plain.plan.faults, *faults))
    return Recipe(plain.scenario, plain.seed, nodes, plain.duration_ms, plain.options, plan)


def _faults(rng: Random, ground: FuzzTarget, nodes: int, first: int, last: int) -> tuple[fault_types.Fault, ...]:
    """Generate faults of a few random kinds. All end within the window, except for data lost from disks."""
    kinds = rng.sample(ground.faults, rng.randint(1, 4))
    made: list[fault_types.Fault] = []
    for turn in range(rng.randint(0, FAULTS_MAX)):
        at = rng.randrange(first, max(first + 1, last))
        room = max(1_000, last - at)
        span = rng.randint(500, max(501, min(room, ground.longest_ms)))
        node = rng.randrange(nodes)
        match rng.choice(kinds):
            case "crash":
                made.append(fault_types.Crash(node, at, span, rng.choice(ground.torn)))
            case "freeze":
                made.append(fault_types.Freeze(node, at, min(span, 60_000)))
            case "step":
                made.append(fault_types.StepClock(node, at, rng.choice((-1, 1)) * rng.randint(1, 4_000)))
            case "drift":
                made.append(fault_types.DriftClock(node, at, rng.randint(-100, 100)))
            case "slow":
                made.append(fault_types.Slow((node,), at, rng.randint(100, 5_000), span))
            case "disk":
                made.append(fault_types.MissingDisk(node, at, rng.choice((0, span))))
            case "rot":
                made.append(fault_types.RottenDisk(node, at, rng.randint(100, 1_000)))
            case "mass":
                made.append(fault_types.MassRestart(at, rng.randint(100, 600), span, rng.randint(0, 10_000)))
            case _:
                side = tuple(sorted(rng.sample(range(nodes), rng.randint(1, nodes - 1))))
                rest = tuple(node for node in range(nodes) if node not in side)
                made.append(fault_types.Cut(f"cut {turn}", at, side, rest, span))
    return tuple(sorted(made, key=lambda fault: fault.at))


def hunt(
    seed: int,
    worlds: Sequence[int] | None,
    minutes: float,
    build: Build,
    on_result: Callable[[FuzzResult], None],
    newest_rules: int = RULES_3,
) -> list[FuzzResult]:
    """Run the listed simulations, or as many as fit in `minutes`, and return those that failed."""
    until = time.monotonic() + 60 * minutes
    failures = list[FuzzResult]()
    number = 0
    while (number < len(worlds)) if worlds is not None else time.monotonic() < until:
        which = number if worlds is None else worlds[number]
        what = random_recipe(seed, which, newest_rules)
        world, broken = replay.perform(what, build)
        prey = FuzzResult(which, what, broken, world.digest())
        on_result(prey)
        if prey.is_found:
            failures.append(prey)
        number += 1
    return failures


def save_failure(prey: FuzzResult, build: Build, folder: Path) -> tuple[Path, int, int]:
    """Minimise a failed run's fault plan and write its replay. Return the path and the new and old fault counts."""
    what = prey.recipe
    assert prey.broken is not None, "only a failed run can be saved"
    made, _ = replay.capture_minimal(what, build, prey.broken, prey.digest, SHRINK_RUNS)
    path = folder / f"hunt-{what.scenario}-{prey.world}.tape"
    replay.write(path, made)
    return path, len(made.recipe.plan.faults), len(what.plan.faults)
