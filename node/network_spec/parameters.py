"""The consensus parameters as users set them, in `network create`, in the simulator and in a devnet.

Their names and ranges are those of consensus.params.Params. This module adds their descriptions and aliases, fits the
vote and the ranks into a slot, and converts between the parameters and the timing of a genesis.
"""

import re
from collections.abc import Mapping
from dataclasses import asdict, fields, replace
from typing import Final

from consensus.params import (
    DEVNET,
    EPOCHS_PER_DAY,
    MAINNET,
    RANK_MS_MIN,
    RANKS,
    RULES_3,
    RULES_4,
    LeaderRule,
    Params,
    bounds,
    validate_params,
)
from consensus.replicas.placement import REPLICAS
from consensus.time_units import DAY_S
from node.exits import UsageError
from node.network_spec.network_file import LEASE_DAYS_MIN, Mode, Timing
from node.network_spec.storage_terms import DEFAULT_STORAGE, default_storage

NEWEST_RULES: Final = RULES_4
"""The rules for a network that a person creates in the web UI or by the guide."""
DEFAULT_RULES: Final = RULES_3
"""The version of the consensus rules for new networks and simulations unless one is named. Release 0.7.0 has it."""
DEFAULT_COPIES: Final = DEFAULT_STORAGE.copies
DEFAULT_LEASE_DAYS: Final = (DEFAULT_STORAGE.lease_s or 0) // DAY_S
"""The storage terms of such a network, in the units of the options that set them."""

PARAMETERS: Final[Mapping[str, str]] = {
    "slot_ms": "slot length in ms; vote_ms and rank_ms are fitted to it unless you set them",
    "hour_slots": "slots per epoch",
    "era_hours": "epochs per era",
    "month_hours": "epochs per payout period",
    "rank_ms": "slot timeout: ms until the next rank may publish",
    "vote_ms": "time within its slot at which a voter votes, in ms",
    "window_hours": "number of epochs for which work counts",
    "cooldown_slots": "number of slots for which a proposer cannot lead again",
    "report_slots": "number of slots in which an epoch's report may be included",
    "cap_mb": "maximum work credited per node and epoch, in MB",
    "voter_hours": "number of epochs for which a node must be registered before it may vote",
    "miss_hours": "number of epochs for which a missed slot counts",
    "leader_rule": "leader rule: 1 sortition, 2 rank, 3 bands",
}
ALIASES: Final[Mapping[str, tuple[str, int]]] = {
    "slot_s": ("slot_ms", 1_000),
    "window_days": ("window_hours", EPOCHS_PER_DAY),
    "slot_timeout_ms": ("rank_ms", 1),
    "rule": ("leader_rule", 1),
}
"""For each other name, its parameter and the factor that converts to it. A genesis stores the coarser units."""
NAMES: Final = (*PARAMETERS, *ALIASES)


def defaults_of(mode: Mode) -> Params:
    """Return the parameters of a network that sets none."""
    return DEVNET if mode is Mode.DEVNET else MAINNET


def canonical(settings: Mapping[str, int]) -> dict[str, int]:
    """Replace aliases with their parameters, and keep all other entries. Of two values, the later one applies."""
    named = ((*ALIASES.get(name, (name, 1)), value) for name, value in settings.items())
    return {name: factor * value for name, factor, value in named}


def fitted(defaults: Params, settings: Mapping[str, int]) -> Params:
    """Apply settings without validating them. If they leave no room for the default vote or ranks, move those."""
    chosen = canonical(settings)
    rule = chosen.pop("leader_rule", defaults.leader_rule)
    params = replace(
        defaults, **chosen, leader_rule=LeaderRule(rule) if rule in {*LeaderRule} else defaults.leader_rule
    )
    if "vote_ms" not in chosen:
        vote_ms = params.vote_ms if 3 * params.vote_ms < 2 * params.slot_ms else 3 * params.slot_ms // 5
        params = replace(params, vote_ms=max(vote_ms, RANKS * chosen.get("rank_ms", bounds()["rank_ms"].low) + 1))
    if "rank_ms" not in chosen:
        params = replace(params, rank_ms=min(params.rank_ms, (params.vote_ms - 1) // RANKS))
    return params


def resolve(settings: Mapping[str, int], defaults: Params = MAINNET) -> Params:
    """Return the parameters for a user's settings. Raise UsageError with every mistake, under the names given."""
    if unknown := [name for name in settings if name not in NAMES]:
        raise UsageError(f"{', '.join(unknown)} is not a network parameter: use one of {', '.join(PARAMETERS)}")
    wrong = [problem for name, value in settings.items() if (problem := _range_problem(name, value))]
    if wrong:
        raise UsageError("; ".join(wrong))
    params = fitted(defaults, settings)
    chosen = canonical(settings)
    if "vote_ms" not in chosen and 3 * params.vote_ms >= 2 * params.slot_ms:
        wrong = [
            (
                f"six times rank_ms must fit into two thirds of a slot: lower rank_ms to "
                f"{((2 * params.slot_ms - 1) // 3 - 1) // RANKS} or less, or raise slot_ms"
            )
        ]
    if message := "; ".join(wrong or validate_params(params)):
        given = {ALIASES[name][0]: name for name in settings if name in ALIASES}
        raise UsageError(re.sub(r"\w+", lambda word: given.get(word[0], word[0]), message))
    return params


def resolve_for_file(settings: Mapping[str, int], mode: Mode) -> Params:
    """Like `resolve`, but also accept eras too short for a chain, which a network file has always been able to have."""
    shortest = bounds()["era_hours"].low
    if not 0 < settings.get("era_hours", shortest) < shortest:
        return resolve(settings, defaults_of(mode))
    period = max(shortest, settings.get("month_hours", shortest))
    resolve({**settings, "era_hours": shortest, "month_hours": period}, defaults_of(mode))
    return fitted(defaults_of(mode), settings)


def _range_problem(name: str, value: int) -> str:
    parameter, factor = ALIASES.get(name, (name, 1))
    limit = bounds()[parameter]
    if not limit.low <= factor * value <= limit.high:
        span = f"from {limit.low // factor:,} to {limit.high // factor:,}"
        return f"{name} must be {span}, not {value} ({PARAMETERS[parameter]})"
    return ""


def _rounded(params: Params) -> dict[str, int]:
    """Return the next higher value for each parameter that is finer than a genesis can store."""
    coarse = ((name, unit, getattr(params, name)) for name, unit in ALIASES.values())
    return {name: value + -value % unit for name, unit, value in coarse if value % unit}


def differences(params: Params, defaults: Params) -> dict[str, int]:
    """Return the settings with which `resolve` turns the defaults into these parameters."""
    settings = {name: int(value) for name, value in asdict(params).items() if value != getattr(defaults, name)}
    if fitted(defaults, settings) != params:
        settings |= {"rank_ms": params.rank_ms, "vote_ms": params.vote_ms}
    return settings


def timing_of(params: Params, mode: Mode) -> Timing:
    """Return the timing that stores the parameters. Optional fields are set only if needed, for older releases.

    Raises UsageError for a value that only a simulation can have.
    """
    if rounded := _rounded(params):
        nearest = " and ".join(f"{name}={value}" for name, value in rounded.items())
        raise UsageError(f"a network's slots last whole seconds, and its work counts for whole days: use {nearest}")
    stored = {}
    for field in fields(Timing):
        name, factor = ALIASES.get(field.name, (field.name, 1))
        value = getattr(params, name)
        if field.default is not None or value != getattr(defaults_of(mode), name):
            stored[field.name] = value // factor
    return Timing(**stored)


def params_in(timing: Timing, mode: Mode, leader_rule: LeaderRule) -> Params:
    """Return the parameters that a genesis stores."""
    stored = {name: value for name, value in asdict(timing).items() if value is not None}
    return replace(defaults_of(mode), **canonical(stored), leader_rule=leader_rule)


def create_command(params: Params, rules: int, copies: int | None = None, lease_days: int | None = None) -> str:
    """Return the command that creates a test network with these parameters: a sandbox, unless it is too fast."""
    mode = Mode.SANDBOX if params.rank_ms >= RANK_MS_MIN else Mode.DEVNET
    words = [f"lucid-node network create testnet --mode {mode.name.lower()}"]
    words += [f"--rules {rules}"] if rules != DEFAULT_RULES else []
    rounded = _rounded(params)
    settings = differences(params, defaults_of(mode)) | rounded
    words += [f"--set {name}={value}" for name, value in settings.items()]
    if copies is not None and copies < REPLICAS:
        copies = rounded["copies"] = REPLICAS
    if lease_days and lease_days < LEASE_DAYS_MIN and mode is not Mode.DEVNET:
        lease_days = rounded["lease"] = LEASE_DAYS_MIN
    default = default_storage(rules)
    if copies not in {None, default.copies}:
        words.append(f"--copies {copies}")
    if lease_days is not None and lease_days * DAY_S != default.lease_s:
        words.append(f"--lease {lease_days}d" if lease_days else "--lease none")
    return " ".join([*words, f" # rounded up: {', '.join(rounded)}"] if rounded else words)
