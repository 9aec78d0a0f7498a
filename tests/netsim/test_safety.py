"""The safety search: the plans that it has found, and that each of its checks can fail."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.blocks import finality
from consensus.machine import signatory
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.restore_wait import missing_confirmations
from consensus.machine.signatory import Signatory
from consensus.machine.signing_journal import FRESH
from consensus.params import MAINNET
from consensus.records import pack
from netsim.__main__ import BROKE, HELD, main
from netsim.consensus import checkpoints, repairs
from netsim.consensus.clubs import partition
from netsim.consensus.random_clubs import EPOCH_MS, SCENARIO
from netsim.consensus.safety import lacks_source, run_clubs
from netsim.consensus.scenarios import AgreementStage, stage
from netsim.engine import replay
from netsim.engine.checks import judge
from netsim.engine.fault_types import (
    Admit,
    Backup,
    Crash,
    Cut,
    Fault,
    FetchCheckpoint,
    Gone,
    Join,
    Leave,
    Repair,
    Restore,
    WrongClock,
)
from netsim.engine.faults import InvalidPlanError, Plan
from netsim.scenarios import recipe
from node.overlay.consensus import clocks
from tests.seeds import seed_ranges

pytestmark = pytest.mark.component


def live(seed: int, nodes: int, epochs: int, *events: Fault, **options: int) -> AgreementStage:
    texts = {name: str(value) for name, value in options.items()}
    what = recipe(SCENARIO, nodes, seed, epochs * EPOCH_MS // 60_000, texts, Plan(events))
    made = stage(what)
    made.broken = judge(made.world, made.world.now + what.duration_ms, made.checks)
    return made


def failed_check(made: AgreementStage) -> str | None:
    return made.broken.check if made.broken else None


def assert_finalises(made: AgreementStage) -> None:
    assert made.broken is None
    assert made.behind() <= 3


def test_restored_founder_that_meets_a_stale_peer_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    events = (
        Cut("first", 525_421, (0, 2), (1,), 5_640_355),
        Backup(0, 663_930),
        Cut("second", 2_520_087, (2,), (0, 1), 2_070_183),
        Restore(0, 3_045_261, 26_060),
    )
    assert live(31, 3, 15, *events).broken is None
    monkeypatch.setattr(Signatory, "restore_wait", lambda _self, _state: None)
    assert failed_check(live(31, 3, 15, *events)) == "NoConflict"


def test_finality_that_only_a_lost_disk_knew_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    events = (Backup(0, 3 * EPOCH_MS), Restore(0, 7 * EPOCH_MS, 1_000))
    assert live(1, 1, 14, *events).broken is None
    monkeypatch.setattr(Signatory, "restore_wait", lambda _self, _state: None)
    assert failed_check(live(1, 1, 14, *events)) == "NoConflict"


def test_founder_restored_while_the_quorum_rule_changes_must_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    options = {"founders": 2, "rules": 1, "adoption_era": 1}
    harmless = live(1511, 2, 16, Restore(0, 1_605_639, 1_005_050), **options)
    assert harmless.broken is None
    assert harmless.measures.final_epoch == 3

    # The friend sees the same if the founder forgets its vote for the handover and finalises alone under rules 1.
    voted = 1_610_000
    split = partition("split", voted, 5 * EPOCH_MS, [0], [1])
    events = (Crash(0, voted, 60_000), *split, Restore(0, voted + 5 * EPOCH_MS - 2_000, 3_000))
    assert live(670, 2, 20, *events, **options).broken is None
    monkeypatch.setattr(
        signatory,
        "missing_confirmations",
        lambda spec, state, *rest: missing_confirmations(spec, replace(state, at_final=state.checkpoint), *rest),
    )
    assert failed_check(live(670, 2, 20, *events, **options)) == "NoConflict"


def test_holiday_leaves_three_voters_so_that_one_may_depart() -> None:
    events = (Crash(0, 3_990_373, 3_120_391), Crash(0, 7_110_764, 2_325_434), Gone((1,), 26 * EPOCH_MS))
    assert_finalises(live(80, 3, 33, *events, founders=3, rules=3))
    broken = live(80, 3, 33, *events, founders=3, rules=2, strict=1).broken
    assert broken is not None
    assert "node 0 was removed for absence, which left 2 voters; finality ended" in broken.sentence


def test_friend_who_never_votes_does_not_end_finality() -> None:
    events = (Admit(1, 47_119), Gone((1,), 405_471))
    assert_finalises(live(899, 3, 13, *events, rules=3))
    broken = live(899, 3, 13, *events, rules=2, strict=1).broken
    assert broken is not None
    assert "node 1 became one of 2 voters without having signed; finality ended" in broken.sentence


def test_only_voter_recovers_from_a_clock_that_was_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    event = WrongClock(0, 765_348, 28_800_000, 870_161)
    assert_finalises(live(1687, 3, 13, event))
    monkeypatch.setattr(ConsensusParticipant, "set_clock_status", lambda _self, **_status: None)
    assert failed_check(live(1687, 3, 13, event)) == "Recovers"


@pytest.mark.parametrize(
    ("joined", "error", "lasts"),
    [(510_172, 1_800_000, 1_171_025), (4 * EPOCH_MS, 11 * EPOCH_MS, 8 * EPOCH_MS)],
    ids=["small error", "friends join later"],
)
def test_founder_that_only_strangers_contradict_recovers_after_its_last_signature(
    joined: int, error: int, lasts: int
) -> None:
    events = (WrongClock(0, 510_172, error, lasts), Join(1, joined), Join(2, joined))
    made = live(721, 3, (510_172 + lasts + error) // EPOCH_MS + 5, *events, rules=3)
    assert_finalises(made)
    assert made.world.counts["nodes that signed for the future unawares"] == 1


def test_strangers_cannot_warn_a_majority_of_members_with_the_same_wrong_clock():
    failed, happened = run_clubs([1600], lambda _result: None, repairs=True)
    assert (failed, happened["nodes that signed for the future unawares"]) == ([], 2)


def test_restored_node_with_a_slow_clock_does_not_take_its_past_for_a_copy() -> None:
    events = (WrongClock(0, 8 * EPOCH_MS, -1_800_000, 3 * EPOCH_MS), Restore(0, 8 * EPOCH_MS + 255_412, 150_395))
    made = live(3179, 3, 17, *events, founders=3, rules=3)
    assert_finalises(made)
    assert made.world.counts["restored nodes that voted again"] == 1


def test_founder_finds_the_era_key_that_it_registered_while_its_clock_was_ahead() -> None:
    assert_finalises(live(3446, 1, 16, WrongClock(0, 1_043_057, 1_800_000, 1_710_158), rules=3))


def test_members_that_a_future_branch_has_dropped_still_outvote_its_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    events = (
        Join(2, 720_405),
        WrongClock(0, 2_333_183, 1_800_000, 1_605_122),
        *partition("away", 2_419_364, 870_127, [0, 1], [2]),
        WrongClock(1, 3_289_491, 1_800_000, 2_085_411),
    )
    assert_finalises(live(8399, 3, 23, *events, founders=2, rules=3))
    monkeypatch.setattr(clocks, "timekeepers", lambda head: {*head.checkpoint.registry.members})
    assert failed_check(live(8399, 3, 23, *events, founders=2, rules=3)) == "Recovers"


def test_voter_that_restarts_before_its_first_signature_is_not_taken_for_restored() -> None:
    events = (WrongClock(0, 517_651, 20_000, 1_920_324), Crash(1, 2_325_337, 6_750_414))
    assert_finalises(live(5241, 4, 16, *events, founders=4, rules=2, rules_3_era=1))


def test_friend_who_is_cut_off_keeps_the_key_by_which_it_became_a_voter() -> None:
    assert_finalises(live(1128, 2, 26, Admit(1, 138_998), Cut("away", 270_112, (0,), (1,), 6_146_510)))


def test_quorum_that_is_too_small_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finality, "quorum_size", lambda voters: (voters + 1) // 2)
    cuts = partition("split", 2 * EPOCH_MS, 8 * EPOCH_MS, [0], [1])
    assert failed_check(live(1, 2, 10, *cuts, founders=2)) == "NoConflict"


def test_founder_hands_over_to_friends_who_joined_later() -> None:
    events = [event(node, EPOCH_MS) for node in (1, 2) for event in (Join, Admit)]
    made = live(1, 3, 20, *events, Leave(0, 10 * EPOCH_MS), rules=3, vrf=1)
    assert_finalises(made)
    assert [node.up for node in made.world.nodes] == [False, True, True]


def test_repaired_voter_that_signs_twice_is_noticed(monkeypatch):
    cuts = partition("split", 6 * EPOCH_MS, 3 * EPOCH_MS, [0, 1], [2])
    events = (*cuts, Repair(2, 6 * EPOCH_MS + 1, 1_000, forgets_ms=4 * EPOCH_MS))
    club = live(1, 3, 14, *events, founders=3, rules=3)
    assert_finalises(club)
    assert club.world.counts["restored nodes that voted again"] == 1
    monkeypatch.setattr(repairs, "IN_DOUBT", pack(FRESH))
    assert failed_check(live(1, 3, 14, *events, founders=3, rules=3)) == "SignsOnce"


@pytest.mark.parametrize("forgets_ms", [0, 3 * EPOCH_MS])
def test_repair_that_loses_the_only_copy_of_a_justified_checkpoint(forgets_ms):
    voted = 4 * EPOCH_MS + MAINNET.slot_ms + MAINNET.vote_ms + 5_000
    events = (Crash(1, voted, 2 * EPOCH_MS), Repair(0, 6 * EPOCH_MS, 1_000, forgets_ms))
    club = live(1, 2, 15, *events, founders=2, rules=3)
    assert club.broken is None
    # An intact journal forbids every vote on the remaining branch.
    assert (club.behind() <= 3) == bool(club.world.counts["forgotten votes surrounded"]) == bool(forgets_ms)
    assert lacks_source(club) == (not forgets_ms)


@pytest.mark.parametrize("forgets_ms", [0, 2 * EPOCH_MS])
def test_needed_voter_returns_by_checkpoint_after_a_repair(forgets_ms):
    events = (Repair(1, 10 * EPOCH_MS, 1_000, forgets_ms), FetchCheckpoint(1, 10 * EPOCH_MS + 1_001))
    club = live(1, 2, 18, *events, founders=2, rules=3)
    assert_finalises(club)
    assert club.world.counts["checkpoints that skipped blocks"] == 1


@pytest.mark.parametrize(
    ("absence", "pruned"),
    [
        (Crash(1, 10 * EPOCH_MS, 7 * EPOCH_MS), 0),
        (Crash(1, 10 * EPOCH_MS, 7 * EPOCH_MS), 1),
        (Repair(1, 10 * EPOCH_MS, 7 * EPOCH_MS), 1),
        (Join(1, 17 * EPOCH_MS), 0),
    ],
    ids=["returning", "returning to pruned peers", "repaired", "invited"],
)
def test_accepted_checkpoint_of_another_history_is_noticed(monkeypatch, absence, pruned):
    events = (absence, FetchCheckpoint(1, 17 * EPOCH_MS + 1, pruned, forged=1))
    club = live(1, 2, 19, *events, rules=3)
    assert_finalises(club)
    assert club.world.counts["checkpoints that skipped blocks"] == 1
    monkeypatch.setattr(checkpoints, "check_lineage", lambda *_evidence: None)
    broken = live(1, 2, 19, *events, rules=3).broken
    assert broken.check == "KeepsHistory"
    assert "does not descend from its last final block" in broken.sentence


@pytest.mark.parametrize(
    "event", [Repair(0, 1, 0), Repair(0, 1, 1, forgets_ms=-1), Repair(0, 1, 1, keeps_chain=2), FetchCheckpoint(0, 1, 2)]
)
def test_invalid_repairs_are_refused(event):
    with pytest.raises(InvalidPlanError, match="must"):
        live(1, 2, 10, event)


def test_random_clubs_with_repairs_are_safe_and_recover(capsys):
    assert main(["safety", "--repairs", "--runs", "8", "--json"]) == HELD
    happened = json.loads(capsys.readouterr().out)["happened"]
    assert happened["repairs that lost part of a voting record"]
    assert happened["checkpoints that skipped blocks"]


def test_node_cannot_crash_before_it_joins() -> None:
    with pytest.raises(InvalidPlanError, match="node 1 is down at that time"):
        live(1, 2, 10, Crash(1, 1_000, 1_000), Join(1, EPOCH_MS))


def test_search_finds_and_shrinks_a_risky_handover_of_rules_2(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["safety", "--rules", "2", "--seed", "899", "--runs", "1", "--out", str(tmp_path)]) == BROKE
    assert "seed 899: SuccessorsSigned" in capsys.readouterr().err
    (saved,) = tmp_path.iterdir()
    assert [type(event) for event in replay.read(saved).recipe.plan.faults] == [Admit]


def test_random_clubs_are_safe_and_recover(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["safety", "--runs", "24", "--json"]) == HELD
    happened = json.loads(capsys.readouterr().out)["happened"]
    assert len([kind for kind, count in happened.items() if not count]) <= len(happened) // 4, happened


@pytest.mark.long
@pytest.mark.parametrize("seeds", seed_ranges(1, 150))
def test_many_random_clubs_are_safe_and_meet_every_kind_of_event(seeds: range) -> None:
    failed, happened = run_clubs(seeds, lambda _result: None)
    assert failed == []
    if seeds.start == 1:  # another range may miss a rare event by chance
        assert all(happened.values()), happened
