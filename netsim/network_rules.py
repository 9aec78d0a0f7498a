"""The consensus parameters of a simulation: those of mainnet, overridden by options or by a network file.

    network file ──→ recipe options (slot_ms = 60000, …) ──→ consensus.params.Params

Each parameter of node.network_spec.parameters is an option, so a replay file or command line needs no network file.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from consensus.params import MAINNET, RULES_1, RULES_2, RULES_3, Params
from netsim.catalogue import UnknownScenarioError
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.parameters import DEFAULT_RULES, PARAMETERS, create_command, differences, fitted
from node.overlay.replicas.custody import ReplicateLimits

NETWORK_FILE: Final = "lucid-network "
"""The prefix of a network file."""


def options_of(file: Path) -> dict[str, int]:
    """Return the parameters in which a network file differs from mainnet. Raise UsageError or UnavailableError."""
    return differences(params_of(load(file)[1].genesis), MAINNET)


def version_options_of(file: Path) -> dict[str, int]:
    """Return the options that select a network file's version of the rules. Raise UsageError or UnavailableError."""
    terms = load(file)[1]
    if terms.rules_3_era == 0:
        return {"rules": RULES_3}
    era = terms.rules_2_era
    return {"rules": RULES_2} if era == 0 else {"rules": RULES_1, "adoption_era": era or 0}


def storage_options_of(file: Path) -> dict[str, int]:
    """Return a network file's copies, and its lease in whole days. Raise UsageError or UnavailableError."""
    terms = load(file)[1]
    length_ms = (terms.storage_terms.lease_epochs or 0) * epoch_ms(options_of(file))
    return {"copies": terms.storage_terms.copies, "lease_d": max(1, length_ms // 86_400_000) if length_ms else 0}


def rules_2_era_of(options: Mapping[str, int]) -> int | None:
    """Return the first era under rules 2, or None if the network keeps rules 1."""
    rules = options.get("rules", RULES_1)
    adoption = options.get("adoption_era", 0)
    if rules not in {RULES_1, RULES_2, RULES_3}:
        raise UnknownScenarioError(f"the option rules is {rules}: must be {RULES_1}, {RULES_2} or {RULES_3}")
    if adoption and rules != RULES_1:
        raise UnknownScenarioError("adoption_era applies only to a network under rules 1: add --option rules=1")
    return 0 if rules != RULES_1 else adoption or options.get("rules_3_era") or None


def rules_3_era_of(options: Mapping[str, int]) -> int | None:
    """Return the first era under rules 3, or None if the network keeps earlier rules."""
    era = options.get("rules_3_era", 0)
    if 0 < era < options.get("adoption_era", 0):
        raise UnknownScenarioError("rules 3 include rules 2: rules_3_era must not be below adoption_era")
    return 0 if options.get("rules") == RULES_3 else era or None


def params_from_options(options: Mapping[str, int]) -> Params:
    """Return mainnet's parameters with the options applied. The result is not validated."""
    settings = {name: value for name, value in options.items() if name in PARAMETERS}
    if options.get("rule"):  # 0 stands for one result row per rule
        settings["leader_rule"] = options["rule"]
    if settings.get("rank_ms") == MAINNET.rank_ms:  # a scenario's default must not keep the ranks from being fitted
        del settings["rank_ms"]
    return fitted(MAINNET, settings)


def network_command(options: Mapping[str, int]) -> str:
    """Return the `network create` command for the parameters, rules and storage terms of a simulation."""
    rules = options.get("rules", DEFAULT_RULES)
    return create_command(params_from_options(options), rules, options.get("copies"), options.get("lease_d"))


def epoch_ms(options: Mapping[str, int]) -> int:
    """Return the length of an epoch in milliseconds."""
    spec = params_from_options(options)
    return spec.slot_ms * spec.hour_slots


def limits_of(spec: Params, *, challenge_hours: int, repair_hours: int) -> ReplicateLimits:
    """Return the replication limits that the daemon would use with these consensus parameters."""
    epoch_ms = spec.slot_ms * spec.hour_slots
    return ReplicateLimits(
        epoch_ms=epoch_ms,
        hour_slots=spec.hour_slots,
        era_hours=spec.era_hours,
        overlap_hours=min(24, spec.era_hours),
        challenge_hours=challenge_hours,
        repair_ms=repair_hours * epoch_ms,
        answer_ms=min(ReplicateLimits().answer_ms, epoch_ms // 2),
        jitter_ms=epoch_ms // 3,
    )
