"""What is to be run: a scenario with its options and faults, from words or from a user's own file, and whether it makes sense.

A user adds a scenario in a TOML file, on top of a named one:

    base = "churn"          # which of the named ones it varies
    nodes = 200
    minutes = 30
    network = "my.network"  # whose rules it goes by, where its base has slots; beside this file
    [options]               # any that the base has
    rate = 50
    [[faults.crash]]        # more faults, in the words of netsim.engine.faults; times in ms from the beginning
    node = 3
    at = 60000
"""

import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from netsim.catalogue import MINUTE, SCENARIOS, Scenario, UnknownScenarioError, keys_of, named
from netsim.engine.fault_types import OF_CHUNKS
from netsim.engine.faults import InvalidPlanError, Plan, complaints, parse
from netsim.engine.replay import Recipe
from netsim.network_rules import RULES, broken_by
from netsim.scenario_kinds import KINDS
from node.input_files import contents
from node.value_parsers import decoded

__all__ = ["SCENARIOS", "Scenario", "UnknownScenarioError", "from_file", "keys_of", "named", "recipe"]

FILE_BYTES_MAX: Final = 1 << 20
ADVERSARIES_MAX: Final = 500
"""In 1,000 nodes."""


def from_file(path: Path) -> tuple[Scenario, dict[str, Any], Plan]:
    """The base, the settings and the additional faults of a user's scenario; raises Unknown, Contradiction, OSError."""
    try:
        table = tomllib.loads(decoded(contents(path, FILE_BYTES_MAX, "scenario", may_be_empty=True)))
    except ValueError as error:
        raise UnknownScenarioError(f"{path} is not TOML: {error}") from error
    known = {"base", "nodes", "minutes", "seed", "network", "options", "faults"}
    if strange := [key for key in table if key not in known]:
        raise UnknownScenarioError(f"{path}: {', '.join(strange)} is unknown; there are {', '.join(sorted(known))}")
    for key in ("nodes", "minutes", "seed"):
        if key in table and (type(table[key]) is not int or (table[key] < 1 and key != "seed")):
            raise UnknownScenarioError(f"{path}: {key} is a whole number{'' if key == 'seed' else ' above 0'}")
    base = named(str(table.get("base", "bootstrap")))
    faults = table.pop("faults", {})
    if not isinstance(table.get("network", ""), str):
        raise UnknownScenarioError(f"{path}: network is the name of a network's file")
    if not isinstance(table.get("options", {}), dict):
        raise UnknownScenarioError(f"{path}: options are a table: [options]")
    if not isinstance(faults, dict) or not all(_is_tables(entries) for entries in faults.values()):
        raise UnknownScenarioError(f"{path}: faults are tables in double brackets: [[faults.crash]]")
    text = "".join(_toml(kind, entry) for kind, entries in faults.items() for entry in entries)
    return base, table, parse(text)


def _is_tables(entries: object) -> bool:
    return isinstance(entries, list) and all(isinstance(entry, dict) for entry in entries)


def _toml(kind: str, entry: Mapping[str, Any]) -> str:
    def spell(value: object) -> str:
        return f'"{value}"' if isinstance(value, str) else str(list(value) if isinstance(value, tuple) else value)

    return f"[[{kind}]]\n" + "".join(f"{key} = {spell(value)}\n" for key, value in entry.items())


def recipe(
    scenario: Scenario, nodes: int, seed: int, minutes: int | None, options: Mapping[str, str], more: Plan
) -> Recipe:
    """What exactly is to be run; raises Unknown and Contradiction for what makes no sense."""
    chosen = dict(scenario.options)
    kind = KINDS[scenario.kind]
    for name, text in options.items():
        key = "rule" if name == "leader_rule" and "rule" in chosen else name
        if key not in chosen and not (kind.has_slots and key in RULES):
            raise UnknownScenarioError(
                f"{scenario.name} has no option {key}; it has {', '.join(f'{k}={v}' for k, v in scenario.options.items())}"
                + (f", and the rules of its network: {', '.join(RULES)}" if kind.has_slots else "")
            )
        if not str(text).isdecimal():
            raise UnknownScenarioError(f"the option {key} is a number, and {text} is none")
        chosen[key] = int(text)
    if not -(1 << 63) <= seed < 1 << 63:
        raise UnknownScenarioError(f"a seed has 64 bits, its sign among them, and {seed} has more")
    if nodes < 2:
        raise UnknownScenarioError(f"a network has at least 2 nodes, and {nodes} were asked for")
    length = (minutes or scenario.minutes) * MINUTE
    if chosen.get("adversaries", 0) > ADVERSARIES_MAX:
        raise UnknownScenarioError(f"adversaries is a number in 1,000, at most {ADVERSARIES_MAX}")
    if wrong := scenario.links(chosen).complaints() + (broken_by(chosen) if kind.has_slots else []):
        raise UnknownScenarioError("; ".join(wrong))
    own = Plan(scenario.faults(nodes, chosen))
    least = max(chosen.get("join_s", 0) * 1000 + 3 * MINUTE, own.end) + scenario.settle_min * MINUTE
    if length < least:
        raise UnknownScenarioError(f"{scenario.name} takes {-(-least // MINUTE)} minutes at least with these options")
    plan = Plan((*own.faults, *more.faults))
    if wrong := complaints(plan, nodes):
        raise InvalidPlanError("; ".join(wrong))
    if any(isinstance(fault, OF_CHUNKS) and type(fault) not in kind.faults.values() for fault in plan.faults):
        raise InvalidPlanError(f"{scenario.name} has no disks of chunks that a fault could happen to: durability has")
    return Recipe(scenario.name, seed, nodes, length, tuple(sorted(chosen.items())), plan)


# Names of earlier releases.
Unknown = UnknownScenarioError
