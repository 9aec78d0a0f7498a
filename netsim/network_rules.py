"""The rules of the network that a world plays: mainnet's, with what options or a network's own file say otherwise.

    a network's file ── `options_of` ──→ options of a recipe: slot_ms = 60000, … ── `law_of` ──→ consensus.params.Params

Every number of the law is an option by its name in `Params`, so a tape and a command carry the whole law and need no file.
"""

from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Final

from consensus.params import MAINNET, RANKS, LeaderRule, Params, complaints
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.overlay.replicas.custody import ReplicateLimits

NETWORK_FILE: Final = "lucid-network "
"""How the file of a network begins."""

RULES: Final[Mapping[str, str]] = {
    "slot_ms": "milliseconds of a slot; vote_ms and rank_ms are shortened where they would not fit into it",
    "hour_slots": "slots of an HOUR",
    "era_hours": "HOURs of an ERA",
    "month_hours": "HOURs of a MONTH",
    "rank_ms": "slotTimeout: milliseconds after which the next rank may publish",
    "vote_ms": "milliseconds into its slot at which a voter votes",
    "window_hours": "HOURs for which work counts",
    "cooldown_slots": "slots for which who has published does not lead",
    "report_slots": "slots within which the report of an HOUR may be included",
    "cap_mb": "MB of work of a node and HOUR that count at the most",
    "miss_hours": "HOURs for which a missed slot tells",
    "leader_rule": "the leader rule: 1 sortition, 2 rank, 3 bands",
}


def options_of(file: Path) -> dict[str, int]:
    """What the file of a network says otherwise than mainnet, as options; raises Usage for a file that is none, Unavailable."""
    law, usual = asdict(params_of(load(file)[1].genesis)), asdict(MAINNET)
    of_slots = {"vote_ms", "rank_ms"} if law["slot_ms"] != usual["slot_ms"] else set()  # else they would be shortened
    return {name: int(law[name]) for name in RULES if law[name] != usual[name] or name in of_slots}


def law_of(options: Mapping[str, int]) -> Params:
    """Mainnet's law with what the options say; `complaints` tells whether a network can run on it."""
    said = {name: options[name] for name in RULES if name in options and name != "leader_rule"}
    rule = options.get("rule", 0) or options.get("leader_rule", 0)
    law = replace(MAINNET, **said, leader_rule=LeaderRule(rule) if rule in {*LeaderRule} else MAINNET.leader_rule)
    if "slot_ms" in said:
        if "vote_ms" not in said:
            law = replace(law, vote_ms=min(law.vote_ms, 3 * law.slot_ms // 5))
        if law.rank_ms == MAINNET.rank_ms:
            law = replace(law, rank_ms=min(law.rank_ms, (law.vote_ms - 1) // RANKS))
    return law


def hour_ms(options: Mapping[str, int]) -> int:
    """Milliseconds of an HOUR."""
    law = law_of(options)
    return law.slot_ms * law.hour_slots


def broken_by(options: Mapping[str, int]) -> list[str]:
    """Why no network can run on the law of these options, a sentence each."""
    rules = {options.get("rule", 0), options.get("leader_rule", 0)} - {0, *LeaderRule}
    named = ", ".join(f"{rule} for {rule.name.lower()}" for rule in LeaderRule)
    return [*(f"the leader rule is {named}, and not {rule}" for rule in rules), *complaints(law_of(options))]


def limits_of(law: Params, *, challenge_hours: int, repair_hours: int) -> ReplicateLimits:
    """Replication's limits on a network with this law, as the daemon has them."""
    hour = law.slot_ms * law.hour_slots
    return ReplicateLimits(
        hour_ms=hour,
        hour_slots=law.hour_slots,
        era_hours=law.era_hours,
        overlap_hours=min(24, law.era_hours),
        challenge_hours=challenge_hours,
        repair_ms=repair_hours * hour,
        answer_ms=min(60_000, hour // 2),
        jitter_ms=hour // 3,
    )
