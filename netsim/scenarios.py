"""Builds and validates a recipe from a scenario, command-line options and an optional scenario file.

A scenario file is TOML and extends a built-in scenario:

    base = "churn"          # the built-in scenario to extend
    nodes = 200
    minutes = 30
    network = "my.network"  # a network file, relative to this file; only if the base simulates slots

    [options]               # any option of the base
    rate = 50

    [[faults.crash]]        # extra faults (see netsim.engine.fault_types); times from the start
    node = 3
    at = "4m"               # or a number of milliseconds
"""

import json
import re
import tomllib
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final

from consensus.params import MAINNET
from consensus.time_units import MINUTE_MS
from netsim.catalogue import DECIMAL_OPTIONS, SCENARIOS, SEEDS, Scenario, UnknownScenarioError, keys_of, named
from netsim.consensus.scenarios import least_minutes, own_faults, recovery_ms
from netsim.engine.fault_types import EVIDENCE, OF_CHUNKS, OF_CONSENSUS, Hours
from netsim.engine.faults import (
    InvalidPlanError,
    Plan,
    before_departures,
    describe_late_fault,
    expand,
    hours_as_crashes,
    late_faults,
    parse,
    possible_counters,
    table_of,
    validate_plan,
)
from netsim.engine.replay import Recipe
from netsim.network_rules import ERA_OPTIONS, network_of, settings_of
from netsim.scenario_kinds import KINDS
from node.exits import UsageError
from node.files.input_files import read_input
from node.network_spec import parameters
from node.text.value_parsers import decode_text

__all__ = ["SCENARIOS", "Scenario", "UnknownScenarioError", "from_file", "keys_of", "named", "recipe"]

FILE_BYTES_MAX: Final = 1 << 20
ADVERSARIES_MAX: Final = 500
"""The maximum number of adversaries per 1,000 nodes."""
NEW_NETWORK: Final = {
    "rules": parameters.DEFAULT_RULES,
    "copies": parameters.DEFAULT_COPIES,
    "lease_d": parameters.DEFAULT_LEASE_DAYS,
}
"""The rules and storage terms of a network that is created without options."""
_NUMBER: Final = re.compile(r"\d+|\d{0,9}\.\d{1,6}")


def from_file(path: Path) -> tuple[Scenario, dict[str, Any], Plan]:
    """Read a scenario file and return its base scenario, settings and extra faults.

    Raise UnknownScenarioError, InvalidPlanError or OSError if it is invalid or unreadable.
    """
    try:
        table = tomllib.loads(decode_text(read_input(path, FILE_BYTES_MAX, "scenario", may_be_empty=True)))
    except (ValueError, RecursionError) as error:
        raise UnknownScenarioError(f"{path} is not TOML: {error}") from error
    known = {"base", "nodes", "minutes", "seed", "network", "options", "faults"}
    if strange := [key for key in table if key not in known]:
        raise UnknownScenarioError(
            f"{path}: {', '.join(strange)} is unknown: the valid keys are {', '.join(sorted(known))}"
        )
    for key in ("nodes", "minutes", "seed"):
        if key in table and (type(table[key]) is not int or (table[key] < 1 and key != "seed")):
            raise UnknownScenarioError(f"{path}: {key} must be a whole number{'' if key == 'seed' else ' above 0'}")
    base = named(str(table.get("base", "bootstrap")))
    has_plan = "faults" in table
    faults = table.pop("faults", {})
    if not isinstance(table.get("network", ""), str):
        raise UnknownScenarioError(f"{path}: network must be the name of a network file")
    if not isinstance(table.get("options", {}), dict):
        raise UnknownScenarioError(f"{path}: options must be a table: [options]")
    if not isinstance(faults, dict) or not all(_is_tables(entries) for entries in faults.values()):
        raise UnknownScenarioError(f"{path}: faults must be tables in double brackets, such as [[faults.crash]]")
    if has_plan and not any(faults.values()):
        raise InvalidPlanError(f"{path}: the fault plan is empty: add a table such as [[faults.crash]], or remove it")
    text = "".join(_toml(kind, entry) for kind, entries in faults.items() for entry in entries)
    return base, table, parse(text)


def _is_tables(entries: object) -> bool:
    return isinstance(entries, list) and all(isinstance(entry, dict) for entry in entries)


def _toml(kind: str, entry: Mapping[str, Any]) -> str:
    def spell(value: object) -> str:
        if isinstance(value, str):
            return json.dumps(value, ensure_ascii=False)
        return str(list(value) if isinstance(value, tuple) else value)

    return f"[[{kind}]]\n" + "".join(f"{key} = {spell(value)}\n" for key, value in entry.items())


def recipe(
    scenario: Scenario, nodes: int, seed: int, minutes: int | None, options: Mapping[str, str], more: Plan
) -> Recipe:
    """Combine a scenario with the user's settings and extra faults into a Recipe, which fully determines a run.

    Raise UnknownScenarioError or InvalidPlanError for invalid input.
    """
    chosen = _choose_options(scenario, options)
    if not -(1 << 63) <= seed < 1 << 63:
        raise UnknownScenarioError(f"the seed must be a signed 64-bit integer, not {seed}")
    if nodes < 2 and (scenario.name, nodes) != ("club-life", 1):
        raise UnknownScenarioError(f"a network requires at least 2 nodes, not {nodes}")
    chosen |= {key: value for key, value in fitted_defaults(scenario, nodes).items() if key not in options}
    length = (
        minutes or max(scenario.minutes, least_minutes(chosen) if scenario.kind == "agreement" else 0)
    ) * MINUTE_MS
    if chosen.get("adversaries", 0) > ADVERSARIES_MAX:
        raise UnknownScenarioError(f"the option adversaries is per 1,000 nodes and must be at most {ADVERSARIES_MAX}")
    if wrong := scenario.links(chosen).validate():
        raise UnknownScenarioError("; ".join(wrong))
    own = Plan(before_departures(scenario.faults(nodes, chosen), more))
    joined = chosen["join_s"] * 1000 + 3 * MINUTE_MS if "join_s" in chosen else 0
    least = max(joined, own.end) + scenario.settle_min * MINUTE_MS
    if length < least:
        raise UnknownScenarioError(
            f"{scenario.name} requires at least {-(-least // MINUTE_MS)} minutes with these options: increase --minutes"
        )
    # The checks at the end of a run need a quiet period, so open-ended hours stop before it.
    quiet_ms = recovery_ms(scenario.name, chosen) if scenario.kind == "agreement" else scenario.settle_min * MINUTE_MS
    added = (
        replace(fault, until=length - quiet_ms) if isinstance(fault, Hours) and not fault.until else fault
        for fault in more.faults
    )
    plan = Plan((*own.faults, *added))
    if wrong := validate_plan(plan, nodes):
        raise InvalidPlanError("; ".join(wrong))
    _check_kinds_of_faults(scenario, plan)
    stored = {key: format_option(value) if isinstance(value, float) else value for key, value in chosen.items()}
    built = Recipe(scenario.name, seed, nodes, length, tuple(sorted(stored.items())), plan)
    _check_late_faults(built)
    return built


def _check_kinds_of_faults(scenario: Scenario, plan: Plan) -> None:
    """Raise InvalidPlanError if the plan has a kind of fault that the scenario does not simulate."""
    simulated = KINDS[scenario.kind].faults.values()
    if any(isinstance(fault, OF_CHUNKS) and type(fault) not in simulated for fault in plan.faults):
        raise InvalidPlanError(
            f"{scenario.name} does not simulate chunk disks: use disk faults with the durability scenario"
        )
    for event in map(type, plan.faults):
        if event in OF_CONSENSUS and event not in simulated:
            raise InvalidPlanError(
                f"{scenario.name} does not simulate {EVIDENCE[event]}: use a consensus scenario as the base"
            )


def describe_plan(what: Recipe) -> dict[str, Any]:
    """Return all faults of a run as JSON data, with random faults drawn. `lucid-node devnet --faults` reads this."""
    scenario = named(what.scenario)
    plan = Plan((*(own_faults(what) if scenario.kind == "agreement" else ()), *what.plan.faults))
    faults = sorted(
        hours_as_crashes(expand(plan, what.seed, what.nodes), what.nodes).faults, key=lambda fault: fault.at
    )
    options = what.option_values()
    network = network_of(options, what.nodes)
    return {
        "scenario": what.scenario,
        "nodes": what.nodes,
        "duration_ms": what.duration_ms,
        "faults": [{"kind": table_of(fault), **asdict(fault)} for fault in faults if fault.at <= what.duration_ms],
        "is_whole_scenario": KINDS[scenario.kind].is_only_faults(scenario, options) and not what.behaviour,
        "founders": network.voters,
        "parameters": network.to_json()["parameters"],
        "network_spec": KINDS[scenario.kind].network_spec(what),
        "options": options,
        "defaults": dict(scenario.options),
    }


def with_network_file(scenario: Scenario, file: Path | None, options: Mapping[str, str]) -> dict[str, str]:
    """Return the settings of a network file that a scenario takes as options, overridden by the user's options.

    Raise UnknownScenarioError if it takes none, and UsageError or UnavailableError for an invalid file.
    """
    if file is None:
        return dict(options)
    stated = {key: str(value) for key, value in settings_of(file, scenario).items() if _has_option(scenario, key)}
    if not stated:
        raise UnknownScenarioError(
            f"{scenario.name} does not simulate consensus, so the parameters in {file} have no effect: "
            "omit the network file"
        )
    if options.get("rules", "").isdecimal():  # a network need not adopt the rules that it starts with
        included = [name for rules, name in ERA_OPTIONS.items() if rules <= int(options["rules"])]
        stated = {key: value for key, value in stated.items() if key not in included}
    return {key: value for key, value in stated.items() if key not in options} | dict(options)


def unsimulated_settings(what: Recipe, file: Path | None) -> list[str]:
    """Return the settings that differ from a new network's, but concern something that the scenario leaves out."""
    scenario = named(what.scenario)
    given = (settings_of(file, scenario) if file else {}) | what.option_values()
    usual = asdict(MAINNET) | NEW_NETWORK
    used = {*scenario.options, *KINDS[scenario.kind].parameters}
    return [key for key, value in given.items() if key not in used and value != usual.get(key)]


def fitted_defaults(scenario: Scenario, nodes: int) -> dict[str, int]:
    """Return replacements for the default shares that would select less than one node of a small network.

    A scenario's subject gets one node. Liars are incidental to durability, so a small network has none.
    """
    if scenario.kind == "economy":  # its shares are of the work
        return {}
    eligible = max(1, nodes - SEEDS) if scenario.name == "bootstrap-gone" else nodes
    scales = {"adversaries": 1_000, **dict.fromkeys(("share", "dead", "lost", "crooked", "liars"), 100)}
    return {
        key: 0 if key == "liars" else -(-scale // eligible)
        for key, scale in scales.items()
        if 0 < eligible * scenario.options.get(key, 0) < scale
    }


def parse_option(key: str, text: str) -> float:
    """Return an option's value, as an int if it is whole. Raise UnknownScenarioError."""
    if not _NUMBER.fullmatch(text):
        hint = ": write it like 20 or 1.8, with at most six decimals" if key in DECIMAL_OPTIONS else ""
        raise UnknownScenarioError(f"the option {key} must be a number, not {text}{hint}")
    whole, _, decimals = text.partition(".")
    if not int(decimals or 0):
        return int(whole or 0)
    if key not in DECIMAL_OPTIONS:
        raise UnknownScenarioError(f"the option {key} must be a whole number, not {text}")
    return float(text)


def format_option(value: float) -> str:
    """Format an option's value for `parse_option`, which reads no exponents."""
    return str(int(value)) if value == int(value) else f"{value:f}".rstrip("0").rstrip(".")


def _has_option(scenario: Scenario, key: str) -> bool:
    return key in scenario.options or (KINDS[scenario.kind].has_slots and key in parameters.NAMES)


def _choose_options(scenario: Scenario, options: Mapping[str, str]) -> dict[str, Any]:
    """Return the scenario's options with the user's values. Raise UnknownScenarioError."""
    has_slots = KINDS[scenario.kind].has_slots
    given: dict[str, Any] = {}
    for key, text in options.items():
        if not _has_option(scenario, key):
            raise UnknownScenarioError(
                (
                    f"{scenario.name} has no option {key}: its options are "
                    f"{', '.join(f'{k}={v}' for k, v in scenario.options.items())}"
                )
                + (f", and the consensus parameters {', '.join(parameters.PARAMETERS)}" if has_slots else "")
                + f"; `lucid-netsim explain {scenario.name}` describes them"
            )
        given[key] = parse_option(key, str(text))
    if adopted := [rules for rules, name in ERA_OPTIONS.items() if given.get(name)]:
        given.setdefault("rules", adopted[0] - 1)  # only a network under earlier rules can adopt them
    if given.get("rule") == 0 or scenario.options.get("rule") == parameters.canonical(given).get("leader_rule") == 0:
        # 0 leaves the choice to the scenario, which may have a row for each rule.
        given = {key: value for key, value in given.items() if key not in {"rule", "leader_rule"}}
    own = {key: value for key, value in given.items() if key not in parameters.NAMES}
    settings = {key: value for key, value in given.items() if key not in own}
    return {**scenario.options, **own, **_parameter_options(scenario, settings)}


def _parameter_options(scenario: Scenario, settings: Mapping[str, int]) -> dict[str, int]:
    """Validate consensus parameters as `network create` does, and return them as options."""
    defaults = {key: value for key, value in scenario.options.items() if key in parameters.PARAMETERS}
    defaults.pop("rank_ms", None)  # it is fitted to the slot
    try:
        params = parameters.resolve(defaults | dict(settings))
    except UsageError as error:
        raise UnknownScenarioError(str(error)) from error
    options = parameters.canonical(settings)
    if "rank_ms" in scenario.options:
        options["rank_ms"] = params.rank_ms
    if options.get("rank_ms") == MAINNET.rank_ms and params.vote_ms != MAINNET.vote_ms:
        options["vote_ms"] = params.vote_ms  # by itself, the default rank_ms would not move the vote
    if "leader_rule" in options and "rule" in scenario.options:
        options["rule"] = options.pop("leader_rule")
    return options


def _check_late_faults(built: Recipe) -> None:
    """Raise InvalidPlanError if a kind of fault is planned only for after the end of the run.

    Such a run could only fail the FaultsTook check. Other plans with late faults can pass it and remain valid, so that
    a long scenario file can be run with fewer minutes.
    """
    late = late_faults(built.plan, built.duration_ms)
    if not late or not expand(built.plan, built.seed, built.nodes).faults:
        return
    possible = possible_counters(fault for fault in built.plan.faults if fault not in late)
    possible |= KINDS[named(built.scenario).kind].own_counters(built)
    if missing := [fault for fault in late if EVIDENCE[type(fault)] not in possible]:
        raise InvalidPlanError("; ".join(describe_late_fault(fault, built.duration_ms) for fault in missing))


# Names of earlier releases.
Unknown = UnknownScenarioError
