"""Reads what `lucid-netsim run` is to simulate from its arguments, a scenario file and a network file."""

import argparse
import shlex
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from netsim import network_rules
from netsim.catalogue import SCENARIOS, Scenario, UnknownScenarioError, named
from netsim.engine.faults import Plan
from netsim.engine.replay import Recipe
from netsim.results import sweep
from netsim.rewards.behaviours import read_behaviours
from netsim.scenario_kinds import KINDS
from netsim.scenarios import from_file, recipe


def read_run(
    args: argparse.Namespace,
) -> tuple[Scenario, dict[str, str], Plan, Callable[[Mapping[str, float]], Recipe]]:
    """Return the scenario, its settings, the extra faults, and a function that builds the recipe for swept values.

    The command line overrides the file.
    """
    base, table, more = load_scenario(args.scenario)
    # A devnet takes the parameters of any scenario from a network file.
    network = None if args.plan and not KINDS[base.kind].has_slots else args.network
    settings = _network_options(base, network, table.get("network"), Path(args.scenario).parent)
    for key, value in (*table.get("options", {}).items(), *args.option):
        settings.pop(key, None)  # the last setting must also come after its aliases
        settings[key] = str(value)
    nodes = args.nodes[0] if args.nodes else int(table.get("nodes", base.nodes))
    seed = args.seed if args.seed is not None else int(table.get("seed", 1))
    minutes = args.minutes or table.get("minutes")
    if args.behaviour is not None and not (args.behaviour and base.kind == "economy"):
        raise UnknownScenarioError("--behaviour requires a Python file and a reward scenario, such as poot-collude")
    source = read_behaviours(args.behaviour) if args.behaviour else None

    def recipe_with(swept: Mapping[str, float]) -> Recipe:
        built = recipe(
            base, int(swept.get(sweep.NODES, nodes)), seed, minutes, settings | sweep.options_of(swept), more
        )
        return replace(built, behaviour=args.behaviour or "", behaviour_source=source)

    return base, settings, more, recipe_with


def _network_options(base: Scenario, asked: str | None, written: str | None, beside: Path) -> dict[str, str]:
    """Return a network file's settings as options. A path in a scenario file is relative to that file."""
    file = Path(asked) if asked else beside / written if written else None
    if file is None:
        return {}
    has_slots = KINDS[base.kind].has_slots
    if not has_slots and "copies" not in base.options:
        raise UnknownScenarioError(
            f"{base.name} does not simulate consensus, so the parameters in {file} have no effect: "
            "omit the network file"
        )
    options = network_rules.options_of(file) if has_slots else {}
    options |= {key: value for key, value in network_rules.storage_options_of(file).items() if key in base.options}
    if "rules" in base.options:
        options |= network_rules.version_options_of(file)
    return {key: str(value) for key, value in options.items()}


def command_of(scenario: str, what: Recipe, settings: Mapping[str, str]) -> str:
    """Return the command line that repeats a run."""
    words = ["lucid-netsim", "run", scenario, "--nodes", str(what.nodes), "--seed", str(what.seed)]
    words += ["--minutes", str(what.duration_ms // 60_000)]
    words += ["--behaviour", what.behaviour] if what.behaviour else []
    for key, value in settings.items():
        words += ["--option", f"{key}={value}"]
    return shlex.join(words)


def load_scenario(name: str) -> tuple[Scenario, dict[str, Any], Plan]:
    """Return a built-in scenario, or the base of a scenario file with the file's settings and extra faults."""
    if name.endswith(".toml"):
        return from_file(Path(name))
    if name not in SCENARIOS and Path(name).is_file():
        raise UnknownScenarioError(
            f"{name} is a file, not a scenario: a scenario file must end in .toml, "
            "and a network file is passed with --network"
        )
    return named(name), {}, Plan()
