"""Reads what `lucid-netsim run` is to simulate from its arguments, a scenario file and a network file."""

import argparse
import shlex
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from consensus.time_units import MINUTE_MS
from netsim.behaviour_files import read_behaviours
from netsim.catalogue import SCENARIOS, Scenario, UnknownScenarioError, named
from netsim.engine.faults import Plan
from netsim.engine.replay import Recipe
from netsim.network_rules import settings_of
from netsim.results import sweep
from netsim.scenario_kinds import KINDS
from netsim.scenarios import from_file, recipe, unsimulated_settings, with_network_file
from node.text.console import Console


def read_run(
    args: argparse.Namespace,
) -> tuple[Scenario, dict[str, str], Plan, Callable[[Mapping[str, float]], Recipe]]:
    """Return the scenario, its settings, the extra faults, and a function that builds the recipe for swept values.

    The command line overrides the file.
    """
    base, table, more = load_scenario(args.scenario)
    if args.scenario.endswith(".toml") and not table and not more.faults:
        Console().warn(f"lucid-netsim: warning: {args.scenario} sets nothing, so the scenario is {base.name}")
    file = _network_file(args, base, table)
    options: dict[str, str] = {}
    for key, value in (*table.get("options", {}).items(), *args.option):
        options.pop(key, None)  # the last setting must also come after its aliases
        options[key] = str(value)
    nodes = args.nodes[0] if args.nodes else int(table.get("nodes", base.nodes))
    seed = args.seed if args.seed is not None else int(table.get("seed", 1))
    minutes = args.minutes or table.get("minutes")
    if args.behaviour is not None and not (args.behaviour and base.kind in {"economy", "agreement"}):
        raise UnknownScenarioError(
            "--behaviour requires a Python file and a reward or consensus scenario: try poot-collude or agree-steady"
        )
    source = read_behaviours(args.behaviour) if args.behaviour else None
    stated = tuple(settings_of(file, base).items()) if file else ()

    def recipe_with(swept: Mapping[str, float]) -> Recipe:
        settings = with_network_file(base, file, options | sweep.options_of(swept))
        built = recipe(base, int(swept.get(sweep.NODES, nodes)), seed, minutes, settings, more)
        return replace(built, behaviour=args.behaviour or "", behaviour_source=source, network_settings=stated)

    return base, with_network_file(base, file, options), more, recipe_with


def describe_unsimulated(args: argparse.Namespace, what: Recipe) -> list[str]:
    """Return a warning that names the inputs for which a scenario has no use, if there are any."""
    base, table, _ = load_scenario(args.scenario)
    names = unsimulated_settings(what, _network_file(args, base, table))
    if args.real_signatures and not KINDS[base.kind].has_signatures:
        names.append("--real-signatures")
    return [f"{base.name} does not simulate these settings, so they have no effect: {', '.join(names)}"] * bool(names)


def _network_file(args: argparse.Namespace, base: Scenario, table: Mapping[str, Any]) -> Path | None:
    """Return the network file of a run. A path in a scenario file is relative to that file."""
    # A devnet takes the parameters of any scenario from a network file.
    if args.network and (KINDS[base.kind].has_slots or not args.plan):
        return Path(args.network)
    written: str = table.get("network", "")
    return Path(args.scenario).parent / written if written else None


def command_of(scenario: str, what: Recipe, settings: Mapping[str, str]) -> str:
    """Return the command line that repeats a run."""
    words = ["lucid-netsim", "run", scenario, "--nodes", str(what.nodes), "--seed", str(what.seed)]
    words += ["--minutes", str(what.duration_ms // MINUTE_MS)]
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
