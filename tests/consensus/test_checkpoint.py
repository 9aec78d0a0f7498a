"""Epoch transitions: vote duties, settlement, missed slots, eras, and the coverage of the checkpoint digest."""

from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.checkpoint import (
    Checkpoint,
    ConsensusConfig,
    Duty,
    EpochChanges,
    IncludedReport,
    active_voters,
    checkpoint_digest,
    genesis_checkpoint,
    part_digests,
    votes_per_mille,
)
from consensus.blocks.epoch_transition import next_checkpoint
from consensus.blocks.finality import Candidate, Point, Voter
from consensus.blocks.membership import candidates
from consensus.ids import Address, Digest, NodeId
from consensus.members.admission import PoolRegistration, Registration
from consensus.members.registry import Pool, genesis_registry
from consensus.members.roster import first_roster
from consensus.members.tally import Credit, EpochCredits, Work, recompute
from consensus.params import DEVNET, PPM, RULES_2, settled_epochs
from consensus.rewards.electorate import Electorate
from consensus.rewards.governed import GovernedValues
from tests.consensus.worlds import NETWORK, key, named

A, B, C, D, E = (NodeId(named(number)) for number in range(1, 6))
POOL = bytes(named(50))
CONFIG = ConsensusConfig(NETWORK, DEVNET, (A, B, C))
LONG_ERA_CONFIG = replace(CONFIG, params=replace(DEVNET, era_hours=100, month_hours=100))
GENESIS = genesis_checkpoint(CONFIG, genesis_registry(CONFIG.founders, {}))
SETTLED = settled_epochs(DEVNET)
WORKED = IncludedReport(Work(6_400, 0, 1_000), bytes(A))


def epoch_changes(before: Checkpoint, **what: Any) -> EpochChanges:
    """Return epoch changes that contain only the given fields."""
    return EpochChanges(**{"justified": before.justified, "final": before.final, **what})


def advance_epoch(
    spec: ConsensusConfig, recent: Sequence[Checkpoint], at_final: Checkpoint | None = None, **what: Any
) -> Checkpoint:
    """Return the checkpoint after an epoch with the given changes."""
    before = recent[-1]
    block, seed = named(1_000 + before.epoch), named(2_000 + before.epoch)
    return next_checkpoint(
        spec, recent, GENESIS if at_final is None else at_final, epoch_changes(before, **what), block, seed
    )


BASELINE_CREDITS: tuple[EpochCredits, ...] = tuple(
    EpochCredits.of(epoch, ((bytes(node), Credit(0, 0, 0, 0, 6_400)) for node in (A, B, C, D)))
    for epoch in range(-26, -2)
)
"""Credits that give nodes a baseline of 6,400 MB per epoch but have no weight themselves."""


def genesis_with_baseline(*nodes: NodeId, epochs: int = 24) -> Checkpoint:
    """Return a genesis checkpoint in which the nodes already have a day of work history."""
    known = [
        EpochCredits.of(one.epoch, (row for row in one.entries() if row[0] in nodes))
        for one in BASELINE_CREDITS[-epochs:]
    ]
    return replace(GENESIS, tally=recompute(known), credit_digests=(named(77),) * epochs)


def checkpoints_until(
    spec: ConsensusConfig, epochs: Mapping[int, dict[str, Any]], until: int, first: Checkpoint = GENESIS
) -> list[Checkpoint]:
    """Return the checkpoints up to epoch `until`; `epochs` maps each epoch to its changes."""
    made = [first]
    while made[-1].epoch < until:
        made.append(advance_epoch(spec, made, **epochs.get(made[-1].epoch, {})))
    return made


def registration_of(
    node: NodeId, era: int = 1, pool: bytes | None = None, era_key: bytes | None = None
) -> Registration:
    signing = named(int.from_bytes(node, "big") + 100) if era_key is None else era_key
    return Registration(node, era, 0, GENESIS.block, bytes(16), signing, named(9), Address(bytes(20)), pool, 7)


# ------------------------------------------------------------------ genesis and epoch transitions


def test_genesis_is_final_and_founders_have_equal_votes_and_weights() -> None:
    assert GENESIS.point == GENESIS.final == Point(0, Digest(NETWORK))
    assert GENESIS.voters == GENESIS.electors == GENESIS.successors == (Voter(A, A), Voter(B, B), Voter(C, C))
    assert GENESIS.key_of == {A: A, B: B, C: C}
    assert GENESIS.weights == {A: 1, B: 1, C: 1}
    assert CONFIG.server == A


def test_empty_epoch_only_advances_the_checkpoint() -> None:
    made = advance_epoch(LONG_ERA_CONFIG, [GENESIS])
    assert made.point == Point(1, named(1_000))
    assert made.seed == named(2_000)
    assert made.points == (GENESIS.block, named(1_000))
    assert made.duties == dict.fromkeys((A, B, C), Duty(0, 0))
    assert made.weights == dict.fromkeys((A, B, C), PPM)
    kept = {"registry", "electors", "voters", "successors", "named", "justified", "final", "joining", "joining_pools"}
    kept |= {"difficulty", "newcomers", "reports", "misses", "expelled"}
    assert all(getattr(made, name) == getattr(GENESIS, name) for name in kept)


def test_justified_checkpoints_before_final_are_dropped() -> None:
    justified = {0: GENESIS.block, 1: named(11), 2: named(12)}
    made = advance_epoch(LONG_ERA_CONFIG, [GENESIS], justified=justified, final=Point(1, named(11)))
    assert made.final == Point(1, named(11))
    assert made.justified == {1: named(11), 2: named(12)}


def test_checkpoint_remembers_ancestors_for_24_epochs() -> None:
    made = checkpoints_until(LONG_ERA_CONFIG, {}, 30)
    assert made[-1].has(made[6].point)
    assert made[-1].has(made[30].point)
    assert not made[-1].has(made[5].point)
    assert not made[-1].has(Point(31, named(1_030)))
    assert not made[-1].has(Point(6, named(0)))
    assert not made[3].has(Point(4, made[3].block))


# ------------------------------------------------------------------ duties


def voted(epoch: int, *nodes: NodeId) -> dict[str, Any]:
    return {"votes": {(epoch, node): Point(0, GENESIS.block) for node in nodes}}


def test_vote_is_due_only_in_epochs_with_votes() -> None:
    made = checkpoints_until(LONG_ERA_CONFIG, {1: voted(1, A, B), 3: voted(3, A)}, 5)[-1]
    assert made.duties == {A: Duty(0b1010, 0b1010), B: Duty(0b1000, 0b1010), C: Duty(0, 0b1010)}
    assert [votes_per_mille(made.duties, node) for node in (A, B, C, D)] == [1_000, 500, 0, 1_000]


def test_vote_one_epoch_late_counts_for_its_target_and_makes_it_due() -> None:
    made = checkpoints_until(LONG_ERA_CONFIG, {1: voted(1, A), 2: voted(1, A, B), 4: voted(3, C)}, 5)[-1]
    assert made.duties == {A: Duty(0b1000, 0b1010), B: Duty(0b1000, 0b1010), C: Duty(0b10, 0b1010)}


def test_new_voter_has_no_duties_for_earlier_epochs() -> None:
    before = replace(GENESIS, epoch=7, voters=(*GENESIS.voters, Voter(D, D)), duties={A: Duty(1, 1), E: Duty(1, 1)})
    made = next_checkpoint(
        LONG_ERA_CONFIG, [before], GENESIS, epoch_changes(before, **voted(6, A, B)), named(0), named(0)
    )
    assert made.duties == {A: Duty(2, 2), B: Duty(2, 0), C: Duty(0, 0), D: Duty(0, 0)}


def test_duties_are_remembered_for_24_epochs() -> None:
    plan = {epoch: voted(epoch, *((A, B) if epoch == 1 else (A,))) for epoch in range(1, 40)}
    made = checkpoints_until(LONG_ERA_CONFIG, plan, 40)
    assert [votes_per_mille(made[epoch].duties, B) for epoch in (2, 3, 25, 26)] == [1_000, 500, 41, 0]
    assert made[40].duties[A] == Duty((1 << 24) - 1, (1 << 24) - 1)
    assert active_voters(made[25].duties, GENESIS.voters) == {A, B}
    assert active_voters(made[26].duties, GENESIS.voters) == {A}


def test_voter_is_inactive_only_after_missing_24_due_votes() -> None:
    all_due = (1 << 24) - 1
    duties = {A: Duty(1 << 23, all_due), B: Duty(0, all_due), C: Duty(0, all_due >> 1)}
    assert active_voters(duties, [Voter(node, node) for node in (A, B, C, D)]) == {A, C, D}


# ------------------------------------------------------------------ settlement


def test_epoch_is_settled_when_its_report_window_closes() -> None:
    reported = {"reports": {(1, B): WORKED}}
    made = checkpoints_until(
        LONG_ERA_CONFIG,
        {2: reported, 3: {"reports": {(1, C): WORKED, (2, C): WORKED}}},
        1 + SETTLED + 1,
        genesis_with_baseline(B, C),
    )
    assert made[3].reports == {1: {B: WORKED}}
    assert not any(one.epochs for one in made[4 - 1].tally.sums.values())
    assert SETTLED == 3
    settled = made[1 + SETTLED]
    assert settled.reports == {2: {C: WORKED}}
    assert settled.tally.epochs[-1] == EpochCredits.of(
        1,
        (
            (bytes(A), Credit(200, 0)),
            (bytes(B), Credit(6_400, 0, 1, 1_000, 6_400)),
            (bytes(C), Credit(6_400, 0, 1, 1_000, 6_400)),
        ),
    )
    assert settled.weights == {A: 200 * PPM, B: 6_400 * PPM, C: 6_400 * PPM}
    assert made[-1].reports == {}
    assert made[-1].tally.sums[C] == Credit(12_800, 0, 2, 2_000, 26 * 6_400)
    assert made[-1].tally.sums[A] == Credit(300, 0)


def test_report_includer_earns_one_sixty_fourth_rounded_down() -> None:
    small = IncludedReport(Work(63, 0, 1_000), bytes(A))
    one = IncludedReport(Work(64, 0, 1_000), bytes(A))
    made = checkpoints_until(
        LONG_ERA_CONFIG, {2: {"reports": {(1, B): small, (1, C): one}}}, 1 + SETTLED, genesis_with_baseline(B, C)
    )[-1]
    assert dict(made.tally.epochs[-1].entries()) == {
        A: Credit(1, 0),
        B: Credit(63, 0, 1, 1_000, 63),
        C: Credit(64, 0, 1, 1_000, 64),
    }


def test_work_spike_is_capped_at_one_and_a_half_times_baseline() -> None:
    captured = {2: {"reports": {(1, node): IncludedReport(Work(640_000, 0, 1_000), bytes(D)) for node in (A, B, C)}}}
    first = genesis_with_baseline(A, B, epochs=13)  # just over half of the last 24 epochs
    made = checkpoints_until(LONG_ERA_CONFIG, captured, 1 + SETTLED, first)[-1]
    counted = dict(made.tally.epochs[-1].entries())
    assert counted[A] == counted[B] == Credit(9_600, 0, 1, 1_000, 640_000)
    assert counted[C] == Credit(0, 1, 1, 1_000, 640_000)  # no work history yet
    assert counted[D] == Credit(2 * 150, 0)
    epochs = {epoch + 1: {"reports": {(epoch, C): WORKED}} for epoch in range(40)}
    worth = [one.tally.epochs[-1].entries() for one in checkpoints_until(LONG_ERA_CONFIG, epochs, 30)[SETTLED:]]
    assert [dict(one).get(C, Credit(0, 0)).work for one in worth] == [0] * 13 + [6_400] * (len(worth) - 13)


def test_credit_is_scaled_by_vote_participation() -> None:
    epochs = {1: voted(1, A, B), 2: voted(2, A) | {"reports": {(1, node): WORKED for node in (A, B, C, D)}}}
    sums = dict(
        checkpoints_until(LONG_ERA_CONFIG, epochs, 1 + SETTLED, genesis_with_baseline(A, B, C, D))[-1]
        .tally.epochs[-1]
        .entries()
    )
    assert {node: sums[node].work for node in (B, C, D)} == {B: 3_200, C: 0, D: 6_400}
    assert sums[C] == Credit(0, 1, 1, 1_000, 6_400)
    assert sums[A].work == 6_400 + 6_400 // 64 + 3_200 // 64 + 6_400 // 64


def test_work_expires_after_the_window() -> None:
    spec = replace(LONG_ERA_CONFIG, params=replace(LONG_ERA_CONFIG.params, window_hours=24))
    made = checkpoints_until(spec, {2: {"reports": {(1, B): WORKED}}}, 1 + SETTLED + 24, genesis_with_baseline(B))
    assert B in made[-2].tally.sums
    assert made[-1].tally.sums == {}
    assert len(made[-1].credit_digests) == len(made[-1].tally.epochs) == 24
    assert len({*made[-1].credit_digests}) == 24


# ------------------------------------------------------------------ misses, expulsions, weights


def test_misses_age_out() -> None:
    epochs = {2: {"misses": {bytes(B): 3}}, 5: {"misses": {bytes(B): 1, bytes(C): 1}}}
    made = checkpoints_until(LONG_ERA_CONFIG, epochs, 5 + DEVNET.miss_hours + 1)
    assert made[3].misses == {B: (2, 2, 2)}
    assert made[3].weights == {A: PPM, B: PPM * 19 // 21, C: PPM}
    assert made[6].misses == {B: (2, 2, 2, 5), C: (5,)}
    assert made[2 + DEVNET.miss_hours].misses == {B: (2, 2, 2, 5), C: (5,)}
    assert made[3 + DEVNET.miss_hours].misses == {B: (5,), C: (5,)}
    assert made[-1].misses == {}
    assert made[-1].weights == dict.fromkeys((A, B, C), PPM)


def test_expelled_entities_have_no_weight() -> None:
    made = checkpoints_until(LONG_ERA_CONFIG, {2: {"expelled": (bytes(B),)}, 3: {"expelled": (bytes(C),)}}, 4)
    assert made[3].expelled == {B: 2}
    assert made[3].weights == {A: PPM, C: PPM}
    assert made[4].expelled == {B: 2, C: 3}
    assert made[4].weights == {A: PPM}


def test_pool_weight_includes_member_credits_and_its_own() -> None:
    pools = {POOL: PoolRegistration(1, (named(9),), 1, named(9), Address(bytes(20)), (B, C))}
    joining = {node: registration_of(node, pool=None if node == A else POOL) for node in (A, B, C)}
    reports = {epoch: {(epoch, one): IncludedReport(WORKED.work, POOL) for one in (A, B, C)} for epoch in (2, 3, 4)}
    epochs = {0: {"registrations": joining, "pools": pools}} | {
        epoch + 1: {"reports": reports[epoch]} for epoch in reports
    }
    made = checkpoints_until(CONFIG, epochs, 4 + SETTLED + 1)  # the members' baseline is established in epoch 4
    assert made[3].registry.entities == {A: A, B: POOL, C: POOL}
    assert made[3].weights == {A: PPM, POOL: PPM}
    assert made[4 + SETTLED - 1].weights == {A: PPM, POOL: PPM}
    # Era 2 started at epoch 6 with no new registrations, so all members remain.
    assert made[4 + SETTLED].weights == {A: 6_402 * PPM, POOL: (2 * 6_402 + 300) * PPM}
    gone = advance_epoch(CONFIG, made, expelled=(POOL,))
    assert gone.weights == {A: 6_402 * PPM}


# ------------------------------------------------------------------ eras


def test_registry_contains_nodes_registered_two_epochs_before_era() -> None:
    epochs = {
        0: {"registrations": {node: registration_of(node) for node in (B, D)}},
        1: {"registrations": {C: registration_of(C)}},
    }
    made = checkpoints_until(CONFIG, epochs, 3)
    assert made[1].joining == {B: registration_of(B), D: registration_of(D)}
    assert made[2].newcomers == 1
    assert made[2].joining == {B: registration_of(B), D: registration_of(D), C: registration_of(C)}
    era = made[3]
    assert era.registry.era == 1
    assert era.registry.order == (A, B, D)  # the fallback proposer always remains
    assert era.registry.members[B].era_key == named(102)
    assert era.registry.members[D].since == 3
    assert (era.joining, era.joining_pools, era.newcomers) == ({}, {}, 0)


def test_registry_carries_over_without_timely_registrations() -> None:
    made = checkpoints_until(CONFIG, {1: {"registrations": {D: registration_of(D)}}}, 3)[-1]
    assert made.registry == GENESIS.registry._replace(era=1)


def test_successor_voters_take_over_once_their_checkpoint_is_final() -> None:
    epochs: dict[int, dict[str, Any]] = {0: {"registrations": {node: registration_of(node) for node in (A, B, C)}}}
    made = checkpoints_until(CONFIG, epochs, 3)
    renewed = tuple(Voter(node, named(100 + number)) for number, node in enumerate((A, B, C), 1))
    assert made[3].successors == made[3].electors == renewed
    assert made[3].voters == GENESIS.voters
    assert made[3].named == 3
    made.append(advance_epoch(CONFIG, made, final=Point(2, made[2].block)))
    assert made[4].voters == GENESIS.voters
    made.append(advance_epoch(CONFIG, made, final=Point(3, made[3].block)))
    assert made[5].voters == made[5].successors == renewed


def test_no_new_successors_while_handover_is_not_final() -> None:
    epochs: dict[int, dict[str, Any]] = {
        0: {"registrations": {node: registration_of(node) for node in (A, B, C)}},
        3: {"registrations": {node: registration_of(node, 2, era_key=named(300)) for node in (A, B, C)}},
    }
    made = checkpoints_until(CONFIG, epochs, 6)[-1]
    assert made.registry.members[B].era_key == named(300)
    assert made.successors == made.electors == tuple(Voter(one, named(101 + at)) for at, one in enumerate((A, B, C)))
    assert (made.voters, made.named) == (GENESIS.voters, 3)


def test_electors_come_from_final_checkpoint_and_exclude_expelled() -> None:
    founded = replace(CONFIG, founders=(A, B, C, D))
    wider = genesis_checkpoint(founded, genesis_registry(founded.founders, {}))
    epochs: dict[int, dict[str, Any]] = {
        0: {"registrations": {node: registration_of(node) for node in (A, B, C, D)}},
        1: {"expelled": (bytes(C),)},
    }
    made = checkpoints_until(founded, epochs, 2)
    assert advance_epoch(founded, made, at_final=GENESIS).electors == (Voter(A, named(101)), Voter(B, named(102)))
    electors = advance_epoch(founded, made, at_final=wider).electors
    assert electors == (Voter(A, named(101)), Voter(B, named(102)), Voter(D, named(104)))


def test_duties_of_former_voters_are_dropped() -> None:
    epochs: dict[int, dict[str, Any]] = {1: voted(1, A, B, C)}
    made = checkpoints_until(CONFIG, epochs, 2)
    era = advance_epoch(CONFIG, made)
    assert era.duties == dict.fromkeys((A, B, C), Duty(2, 2))
    era = replace(era, voters=(Voter(A, A),), successors=(Voter(A, A),), electors=(Voter(A, A),), final=era.point)
    later = [era, advance_epoch(CONFIG, [era]), era]
    before = replace(later[1], epoch=5, duties={A: Duty(1, 1), B: Duty(1, 1)})
    again = next_checkpoint(CONFIG, [era, later[1], before], before, epoch_changes(before), named(0), named(0))
    assert again.duties == {A: Duty(2, 2)}


def test_difficulty_is_retargeted_by_new_registrations_in_era() -> None:
    spec = replace(CONFIG, difficulty=8, newcomers_wanted=2)
    first = genesis_checkpoint(spec, genesis_registry(spec.founders, {}))
    assert first.difficulty == 8
    came = {node: registration_of(node) for node in (A, B, D, E, NodeId(named(6)), NodeId(named(7)))}
    made = [first, advance_epoch(spec, [first], registrations=came)]
    made.append(advance_epoch(spec, made))
    assert made[-1].newcomers == 4
    assert advance_epoch(spec, made).difficulty == 16


def test_candidate_is_rated_on_settled_epochs_since_registration() -> None:
    """An epoch without a report counts as zero uptime; an epoch whose report window is still open is ignored."""
    report = IncludedReport(Work(100, 0, 900), bytes(A))
    epochs = {
        epoch + 1: {"reports": {(epoch, B): report} | ({(epoch, C): report} if epoch % 2 else {})} for epoch in range(9)
    }
    at = checkpoints_until(LONG_ERA_CONFIG, epochs, 9, genesis_with_baseline(B, C))[-1]
    assert candidates(at, 12) == [
        Candidate(A, A, 12, 0, at.tally.sums[A].work),
        Candidate(B, B, 12, 900, 630),
        Candidate(C, C, 12, 900 * 3 // 7, 270),
    ]
    assert all(one.uptime == 0 and one.registered == 3 for one in candidates(GENESIS, 3))
    late = at.registry.members[B]._replace(since=8)
    newer = replace(at, registry=at.registry._replace(members={B: late}))
    assert candidates(newer, 12) == [Candidate(B, B, 4, 0, 630)]


# ------------------------------------------------------------------ digests

FULL_CHECKPOINT = replace(
    advance_epoch(
        LONG_ERA_CONFIG,
        checkpoints_until(LONG_ERA_CONFIG, {2: {"reports": {(1, B): WORKED, (1, A): WORKED}}}, 4),
        reports={(3, A): WORKED, (3, B): WORKED, (4, C): WORKED},
        misses={bytes(B): 2, bytes(C): 1},
        expelled=(bytes(D), bytes(E)),
        registrations={node: registration_of(node) for node in (D, E)},
        pools={name: PoolRegistration(1, (named(8),), 1, named(9), Address(bytes(20)), (D,)) for name in (POOL, b"a")},
        justified={0: GENESIS.block, 3: named(33), 4: named(44)},
        **voted(4, A, B),
    ),
)
POOLED = FULL_CHECKPOINT.registry._replace(pools={POOL: Pool((named(8),), 1, named(9), Address(bytes(20)))})
DERIVED = {"tally": "named by credit_digests", "weights": "follow from the rest"}
CHANGES: dict[str, Any] = {
    "epoch": 6,
    "block": named(1),
    "seed": named(1),
    "registry": FULL_CHECKPOINT.registry._replace(era=9),
    "electors": FULL_CHECKPOINT.electors[1:],
    "voters": FULL_CHECKPOINT.voters[1:],
    "successors": FULL_CHECKPOINT.successors[1:],
    "named": 1,
    "justified": {0: GENESIS.block, 3: named(33)},
    "final": Point(0, named(1)),
    "joining": {},
    "joining_pools": {},
    "difficulty": 2,
    "newcomers": 3,
    "credit_digests": FULL_CHECKPOINT.credit_digests[1:],
    "reports": {3: FULL_CHECKPOINT.reports[3]},
    "duties": {A: Duty(1, 1)},
    "led": {bytes(A): (1,)},
    "misses": {B: (4, 4)},
    "expelled": {D: 4},
    "points": FULL_CHECKPOINT.points[1:],
    "electorate": Electorate(({A: 5},)),
    "roster": first_roster([A], 0, RULES_2),
}
DEEPER: list[tuple[str, Any]] = [
    ("registry", FULL_CHECKPOINT.registry._replace(members={A: GENESIS.registry.members[A]._replace(since=1)})),
    ("registry", FULL_CHECKPOINT.registry._replace(members={A: GENESIS.registry.members[A]})),
    ("registry", POOLED),
    ("electors", (Voter(A, B), *FULL_CHECKPOINT.electors[1:])),
    ("voters", (Voter(A, B), *FULL_CHECKPOINT.voters[1:])),
    ("justified", {0: GENESIS.block, 3: named(34), 4: named(44)}),
    ("joining", dict(FULL_CHECKPOINT.joining) | {D: registration_of(D, era_key=named(1))}),
    ("reports", {3: FULL_CHECKPOINT.reports[3], 4: {C: IncludedReport(WORKED.work, bytes(B))}}),
    ("reports", {3: FULL_CHECKPOINT.reports[3], 4: {C: IncludedReport(Work(1, 0, 0), bytes(A))}}),
    ("reports", {3: FULL_CHECKPOINT.reports[3], 5: FULL_CHECKPOINT.reports[4]}),
    ("duties", dict(FULL_CHECKPOINT.duties) | {C: Duty(1, 1)}),
    ("misses", dict(FULL_CHECKPOINT.misses) | {bytes(B): (4, 3)}),
    ("expelled", dict(FULL_CHECKPOINT.expelled) | {bytes(D): 3}),
    ("electorate", replace(FULL_CHECKPOINT.electorate, paid=frozenset({Address(bytes(20))}))),
    ("electorate", replace(FULL_CHECKPOINT.electorate, voters={Address(bytes(20)): False})),
]


def test_every_checkpoint_field_is_digested_or_derived() -> None:
    assert {field.name for field in fields(Checkpoint)} == CHANGES.keys() | DERIVED.keys() | {"governed", "_rotation"}


def test_governed_values_are_digested_under_rules_2() -> None:
    plain = replace(FULL_CHECKPOINT, roster=CHANGES["roster"])
    governed = replace(plain, governed=GovernedValues({"cooldownSlots": 8}))
    assert checkpoint_digest(LONG_ERA_CONFIG, governed) != checkpoint_digest(LONG_ERA_CONFIG, plain)


@pytest.mark.parametrize(("name", "value"), [*CHANGES.items(), *DEEPER], ids=lambda value: str(value)[:20])
def test_changing_a_part_changes_its_digest_and_checkpoint_digest(name: str, value: Any) -> None:
    changed = replace(FULL_CHECKPOINT, **{name: value})
    assert changed != FULL_CHECKPOINT
    before, now = part_digests(LONG_ERA_CONFIG, FULL_CHECKPOINT), part_digests(LONG_ERA_CONFIG, changed)
    assert len(before) == len(now) == 10
    assert sum(one != other for one, other in zip(before, now, strict=True)) == 1
    assert checkpoint_digest(LONG_ERA_CONFIG, changed) != checkpoint_digest(LONG_ERA_CONFIG, FULL_CHECKPOINT)


def test_credits_are_committed_by_per_epoch_digests() -> None:
    plan = {2: {"reports": {(1, B): WORKED}}}
    other = {2: {"reports": {(1, B): WORKED._replace(work=Work(6_401, 0, 1_000))}}}
    one, another = (checkpoints_until(LONG_ERA_CONFIG, epochs, 1 + SETTLED)[-1] for epochs in (plan, other))
    assert one.credit_digests[:-1] == another.credit_digests[:-1]
    assert one.credit_digests[-1] != another.credit_digests[-1]


def reverse_mappings(value: Any) -> Any:
    """Return the value with the entries of all its mappings in reverse order."""
    if isinstance(value, dict):
        return {name: reverse_mappings(value[name]) for name in reversed([*value])}
    return value


@given(st.sets(st.sampled_from(["justified", "joining", "joining_pools", "reports", "duties", "misses", "expelled"])))
def test_checkpoint_digest_is_independent_of_mapping_order(names: set[str]) -> None:
    changed = replace(FULL_CHECKPOINT, **{name: reverse_mappings(getattr(FULL_CHECKPOINT, name)) for name in names})
    assert checkpoint_digest(LONG_ERA_CONFIG, changed) == checkpoint_digest(LONG_ERA_CONFIG, FULL_CHECKPOINT)


@given(st.permutations(range(6)))
def test_checkpoint_is_independent_of_order_of_epoch_changes(order: list[int]) -> None:
    nodes = [NodeId(key(number).public) for number in range(6)]

    def made(numbers: Sequence[int]) -> Checkpoint:
        """Return the checkpoint after an epoch whose records arrived in the given order."""
        mine = [nodes[number] for number in numbers]
        recent = checkpoints_until(LONG_ERA_CONFIG, {}, 4)
        return advance_epoch(
            LONG_ERA_CONFIG,
            recent,
            reports={(2 + number % 2, nodes[number]): WORKED for number in numbers},
            registrations={node: registration_of(node) for node in mine},
            misses={bytes(node): 1 for node in mine},
            votes={(4, node): Point(0, GENESIS.block) for node in (A, B)},
            pools={bytes(node): PoolRegistration(1, (node,), 1, node, Address(bytes(20)), ()) for node in mine},
        )

    one, other = made(order), made(range(6))
    assert checkpoint_digest(LONG_ERA_CONFIG, one) == checkpoint_digest(LONG_ERA_CONFIG, other)
    assert [*one.weights.items()] == [*other.weights.items()]
    assert one.tally == other.tally


def test_checkpoint_digest_is_bound_to_network() -> None:
    elsewhere = replace(LONG_ERA_CONFIG, network=type(NETWORK)(bytes(32)))
    assert checkpoint_digest(elsewhere, FULL_CHECKPOINT) != checkpoint_digest(LONG_ERA_CONFIG, FULL_CHECKPOINT)
    assert not {*part_digests(elsewhere, FULL_CHECKPOINT)} & {*part_digests(LONG_ERA_CONFIG, FULL_CHECKPOINT)}
