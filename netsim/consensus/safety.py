"""The safety search: simulates the lives of random clubs, and checks that none splits or reaches a dead end.

    seed ──→ size, rules, events (netsim.consensus.random_clubs) ──→ `club-life` under its checks ──→ what happened

Events are counted from the finished run and not from its plan, because a planned event may have had no effect.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from consensus.machine.restore_wait import RestoreWait, WaitReason
from consensus.params import RULES_1, RULES_2, RULES_3, RULES_4
from netsim.consensus.equivocators import Doubled
from netsim.consensus.observer import STALL_EPOCHS
from netsim.consensus.random_clubs import EPOCH_MS, LIAR_FROM, club_recipe
from netsim.consensus.scenarios import AgreementStage, stage
from netsim.engine.checks import judge
from netsim.engine.fault_types import Cut
from netsim.engine.replay import Recipe
from netsim.fuzz import FuzzResult

COUNTERS: Final = (
    "joins",
    "members that left in order",
    "restores",
    "restores from a backup",
    "restores from keys alone",
    "restores that lost the only copy of a final checkpoint",
    "restored nodes that met only stale peers",
    "restored nodes that voted again",
    "starts with a wrong clock",
    "nodes that signed for the future unawares",
)
"""The counters in `World.counts` that the report shows as they are."""
REPAIR_COUNTERS: Final = (
    "store repairs",
    "repairs that lost the chain",
    "repairs with a voting record in doubt",
    "repairs that lost part of a voting record",
    "checkpoints installed",
    "checkpoints that skipped blocks",
    "checkpoints linked without headers",
    "checkpoints of a false history refused",
    "forgotten votes surrounded",
    "forgotten signatures contradicted because of a wrong clock",
)


class SafetyResults(NamedTuple):
    """The results of several runs: the failures, and how often each kind of event happened."""

    failed: list[FuzzResult]
    happened: Counter[str]


def run_clubs(
    seeds: Iterable[int],
    on_result: Callable[[FuzzResult], None],
    lies_from: int = LIAR_FROM,
    newest_rules: int = RULES_3,
    *,
    repairs: bool = False,
) -> SafetyResults:
    """Simulate the club of each seed, and pass each result to `on_result`."""
    results = SafetyResults([], Counter())
    for seed in seeds:
        what = club_recipe(seed, lies_from, newest_rules, repairs=repairs)
        made = stage(what)
        broken = judge(made.world, made.world.now + what.duration_ms, made.checks)
        result = FuzzResult(seed, what, broken, made.world.digest())
        if broken is not None:
            results.failed.append(result)
        results.happened.update(_count_events(made, what))
        if repairs:
            results.happened.update({name: made.world.counts[name] for name in REPAIR_COUNTERS})
            results.happened["clubs that ended without finality and with a voter's source lost"] += lacks_source(made)
        on_result(result)
    return results


def lacks_source(club: AgreementStage) -> bool:
    """Return whether finality has stopped while a voter reports that it has lost the source of its last vote."""
    views = ((node.participant.signatory, node.participant.next()[0]) for node in club.measures.honest)
    return club.behind() > STALL_EPOCHS and any(
        signatory.restore_wait(state) == RestoreWait(WaitReason.LOST_SOURCE)
        for signatory, state in views
        if signatory is not None and signatory.own.node in state.checkpoint.key_of
    )


def _count_events(made: AgreementStage, what: Recipe) -> dict[str, int]:
    """Count the events of a finished run that make it a test of safety and recovery."""
    observer = made.measures
    counts = made.world.counts
    cuts = [fault for fault in what.plan.faults if isinstance(fault, Cut)]
    handovers = {before.named: (before, after) for before, after in observer.handovers.values()}.values()
    was_dismissed = [
        bool(after.roster and after.roster.is_dismissed(node))
        for before, after in handovers
        for node in before.key_of.keys() - {*after.key_of, *after.expelled}
    ]
    return {
        "final checkpoints": observer.final_epoch,
        "partitions": counts["cuts"] // 2,
        "crashes": counts["crashes"] - counts["restores"] - counts["store repairs"],
        "members that vanished": sum(not node.up for node in made.world.nodes) - counts["members that left in order"],
        **{name: counts[name] for name in COUNTERS},
        "clubs with several restores": int(counts["restores"] > 1),
        "handovers to more voters": sum(len(after.voters) > len(before.voters) for before, after in handovers),
        "handovers to fewer voters": sum(len(after.voters) < len(before.voters) for before, after in handovers),
        "such handovers during a partition": sum(
            any(cut.at <= after.epoch * EPOCH_MS < cut.at + cut.for_ms for cut in cuts) for _, after in handovers
        ),
        "voters dismissed or resigned": was_dismissed.count(True),
        "voters removed for absence or too little work": was_dismissed.count(False),
        **_count_adoptions(made, what.option_values()["rules"]),
        "stalls after which finality returned": observer.recoveries,
        "clubs that ended without finality": int(made.behind() > STALL_EPOCHS),
        "partitions with a liar on both sides": made.world.facts[Doubled],
        "liars expelled": len(observer.crooked.intersection(observer.expelled())),
    }


def _count_adoptions(made: AgreementStage, first: int) -> dict[str, int]:
    """Count the upgrades that became final in a club that started under the rules `first`."""
    finals = [node.participant.head().at_final for node in made.measures.honest]
    newest = max((at.rules for at in finals), default=first)
    counts = {
        "adoptions of rules 2": int(first == RULES_1 and any(at.voters_rules >= RULES_2 for at in finals)),
        "adoptions of rules 3": int(first < RULES_3 <= newest),
    }
    if made.measures.society.spec.rules_4_era is not None:
        for rules in (RULES_1, RULES_2, RULES_3):
            counts[f"adoptions of rules 4 by clubs from rules {rules}"] = int(first == rules and newest == RULES_4)
    return counts
