"""The safety runs: short simulations of clubs with 2 to 9 nodes whose voters change during random faults.

    seed ──→ size, rules, guests, dismissals, liar, faults ──→ `club-changes` under its checks ──→ what happened

The faults stay within what the protocol promises to tolerate (docs/protocol.md §7). The liar is active only among four
or more voters, and dismissals leave that many, since a liar that is one of two voters can halt finality. Only one node
per run loses its disk, because voters that all lose their copies of a history cannot defend it. Under rules 1, that
node is not the founder.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from itertools import pairwise
from random import Random
from typing import Final, NamedTuple

from consensus.params import MAINNET, RULES_1, RULES_2
from netsim.catalogue import MINUTE, named
from netsim.consensus.clubs import partition
from netsim.consensus.equivocators import Doubled
from netsim.consensus.scenarios import AgreementStage, stage
from netsim.engine.checks import FaultsTook, judge
from netsim.engine.fault_types import Crash, Cut, Fault, Restore
from netsim.engine.faults import Plan, validate_plan
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.fuzz import FuzzResult
from netsim.network_rules import epoch_ms, params_from_options
from netsim.scenarios import recipe

SCENARIO: Final = named("club-changes")
SIZES: Final = (2, 2, 3, 3, 3, 3, 4, 4, 4, 4, 4, 4, 5, 5, 6, 7, 8, 9)
"""Small clubs are drawn more often, because their quorums have the least margin."""
LIAR_FROM: Final = 4
FAULTY_EPOCHS: Final = 21
QUIET_EPOCHS: Final = 8
"""The epochs without faults at the end: enough for a restored voter to listen, be confirmed and vote twice."""
ABSENCE_EPOCHS: Final = (15, 19)
"""The range of a long absence or partition, in epochs. The others remove a voter after twelve."""
EPOCH_MS: Final = epoch_ms(SCENARIO.options)
EPOCH_SLOTS: Final = params_from_options(SCENARIO.options).hour_slots


class SafetyResults(NamedTuple):
    """The results of several runs: the failures, and how often each kind of event happened."""

    failed: list[FuzzResult]
    happened: Counter[str]


def club_recipe(seed: int, lies_from: int = LIAR_FROM) -> Recipe:
    """Generate the settings and faults of the run with this seed."""
    rng = derive(seed, "club")
    nodes = rng.choice(SIZES)
    has_liar = nodes >= lies_from and rng.randrange(3) > 0
    adopts = rng.randrange(5) == 0
    founders = rng.randint(lies_from if has_liar else 2, nodes)
    is_detailed = rng.randrange(5) == 0  # reports and clock checks double the cost of a run
    options = {
        "rules": RULES_1 if adopts else RULES_2,
        "adoption_era": rng.randint(1, 4) if adopts else 0,
        "guests": nodes - founders,
        "dismissed": min(rng.randint(0, 2), founders - (lies_from if has_liar else 2)),
        "lies_from": lies_from if has_liar else 0,
        "reports": int(is_detailed),
        "clock_check": int(is_detailed),
    }
    honest = [node for node in range(nodes) if not (has_liar and node == founders - 1)]
    faults = _partitions(rng, honest)
    for outage in _outages(rng, honest, rng.choice(honest[adopts:])):
        if not validate_plan(Plan((*faults, outage)), nodes):
            faults.append(outage)
    minutes = (FAULTY_EPOCHS + QUIET_EPOCHS) * EPOCH_MS // MINUTE
    texts = {name: str(value) for name, value in options.items()}
    return recipe(SCENARIO, nodes, seed, minutes, texts, Plan(tuple(sorted(faults, key=lambda fault: fault.at))))


def _moment(rng: Random, first: int, last: int) -> int:
    """Return a time within a range of epochs. Most fall just after a block or vote is sent, before it reaches all."""
    slot = rng.randrange(first * EPOCH_SLOTS, last * EPOCH_SLOTS)
    sent = rng.choice((0, 6 * MAINNET.rank_ms, MAINNET.vote_ms, rng.randrange(MAINNET.slot_ms)))
    return slot * MAINNET.slot_ms + sent + rng.randrange(500)


def _length(rng: Random, at: int) -> int:
    """Return the duration of a fault that starts at `at` and ends before the quiet epochs."""
    first, last = rng.choice(((0, 1), (1, 4), (4, 9), (4, 9), ABSENCE_EPOCHS))
    return max(1, min(_moment(rng, first, last), FAULTY_EPOCHS * EPOCH_MS - at))


def _partitions(rng: Random, honest: list[int]) -> list[Fault]:
    """Return successive partitions of the honest nodes. Some follow the previous one before the nodes can sync."""
    faults: list[Fault] = []
    at = _moment(rng, 1, 6)
    while at < (FAULTY_EPOCHS - 1) * EPOCH_MS:
        far = sorted(rng.sample(honest, rng.randint(1, len(honest) - 1)))
        length = _length(rng, at)
        faults += partition(f"cut {len(faults) // 2}", at, length, [node for node in honest if node not in far], far)
        ends = at + length
        at = rng.choice((ends, max(ends, _moment(rng, ends // EPOCH_MS, ends // EPOCH_MS + 6))))
    return faults


def _outages(rng: Random, honest: list[int], restored: int) -> Iterable[Fault]:
    """Yield restores of one node and crashes of any. They may contradict each other."""
    for _ in range(rng.randint(0, 2)):
        yield Restore(restored, _moment(rng, 2, FAULTY_EPOCHS - 2), _moment(rng, 0, 1) + 1)
    for _ in range(rng.randint(0, 4)):
        at = _moment(rng, 1, FAULTY_EPOCHS - 1)
        yield Crash(rng.choice(honest), at, rng.choice((1_000, _length(rng, at))))


def run_clubs(
    seeds: Iterable[int], on_result: Callable[[FuzzResult], None], lies_from: int = LIAR_FROM
) -> SafetyResults:
    """Simulate the club of each seed, and pass each result to `on_result`."""
    results = SafetyResults([], Counter())
    for seed in seeds:
        what = club_recipe(seed, lies_from)
        made = stage(what)
        checks = [check for check in made.checks if not isinstance(check, FaultsTook)]
        broken = judge(made.world, made.world.now + what.duration_ms, checks)
        result = FuzzResult(seed, what, broken, made.world.digest())
        if broken is not None:
            results.failed.append(result)
        results.happened.update(_count_events(made, what))
        on_result(result)
    return results


def _count_events(made: AgreementStage, what: Recipe) -> dict[str, int]:
    """Count the events of a finished run that make it a test of safety."""
    observer = made.measures
    cuts = [fault for fault in what.plan.faults if isinstance(fault, Cut)]
    changes = [
        (now.epoch, now.voters - then.voters) for then, now in pairwise(observer.samples) if now.voters != then.voters
    ]
    is_adopted = any(node.participant.head().checkpoint.voters_rules == RULES_2 for node in observer.honest)
    return {
        "final checkpoints": observer.final_epoch,
        "partitions": made.world.counts["cuts"] // 2,
        "crashes": made.world.counts["crashes"] - made.world.counts["restores"],
        "restores": made.world.counts["restores"],
        "handovers to more voters": sum(change > 0 for _, change in changes),
        "handovers to fewer voters": sum(change < 0 for _, change in changes),
        "such handovers during a partition": sum(
            any(cut.at <= (epoch + 1) * EPOCH_MS < cut.at + cut.for_ms for cut in cuts) for epoch, _ in changes
        ),
        "adoptions of rules 2": int(is_adopted and dict(what.options)["rules"] == RULES_1),
        "partitions with a liar on both sides": made.world.facts[Doubled],
        "liars expelled": len(observer.crooked.intersection(observer.expelled())),
    }
