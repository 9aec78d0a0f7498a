"""Rules 2 on running participants: admission, absence, restores and the adoption by an existing network."""

from dataclasses import replace

import pytest

from consensus.blocks.actions import NewBlock
from consensus.history.proof import InvalidProofError, check, genesis_trust
from consensus.params import DEVNET, RULES_1, RULES_2, absent_epochs
from consensus.reasons import Reason
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING, verify
from tests.consensus.worlds import FULL


@pytest.mark.parametrize("params", [LASTING, DEVNET], ids=["within the first era", "with an era every three epochs"])
def test_founder_admits_two_friends_who_outlast_it_and_admit_a_fourth(params):
    club = Club(1, params, FULL, rules_2_era=0, guests=3)
    club.stop(3)
    club.endorse(0, 1, 2)
    club.epochs(10)
    assert club.voters() == {0, 1, 2}
    club.stop(0)
    assert club.is_finalising(1, 2)
    club.start(3)
    club.endorse(1, 3)
    club.epochs(6)
    assert 3 not in club.voters()
    club.endorse(2, 3)
    club.epochs(12)
    assert club.voters() >= {1, 2, 3}
    assert club.is_finalising(1, 2, 3)
    assert check(club.proof(3), genesis_trust(club.spec), verify).trust == "genesis"


@pytest.mark.parametrize("voters", [3, 4, 5, 6])
def test_finality_continues_without_any_one_voter_and_never_on_a_minority(voters):
    club = Club(voters, LASTING, rules_2_era=0)
    club.epochs(3)
    club.stop(0)
    assert club.is_finalising(*club.up)
    club.start(0)
    half = range(voters // 2)
    club.part(half, range(voters // 2, voters))
    assert not club.is_finalising(*half)
    club.part(range(voters))
    assert club.is_finalising(*club.up)


def test_one_voter_alone_keeps_publishing_but_never_finalises():
    club = Club(3, DEVNET, FULL, rules_2_era=0)
    club.epochs(4)
    club.stop(0, 1)
    club.epochs(2)
    final, blocks = club.final(2), len(club.up[2].told(NewBlock))
    club.epochs(2 * absent_epochs(DEVNET))
    assert len(club.up[2].told(NewBlock)) - blocks >= 2 * absent_epochs(DEVNET) * DEVNET.hour_slots
    assert (club.final(2), club.voters()) == (final, {0, 1, 2})
    club.start(1)
    assert club.is_finalising(1, 2)


def test_absent_voter_is_removed_and_returns_without_new_endorsements():
    club = Club(3, DEVNET, FULL, rules_2_era=0)
    club.epochs(3)
    club.stop(0)
    club.epochs(absent_epochs(DEVNET) - 1)
    assert club.voters() == {0, 1, 2}
    club.epochs(10)
    assert club.voters() == {1, 2}
    assert club.builder.nodes[0] not in club.checkpoint().registry.members
    club.start(0)
    club.epochs(12)
    assert club.voters() == {0, 1, 2}


def test_admitted_node_that_never_appears_does_not_halt_finality():
    club = Club(1, LASTING, rules_2_era=0, guests=1)
    club.stop(1)
    club.endorse(0, 1)
    assert club.is_finalising(0)
    assert club.voters() == {0}


def test_dismissed_voter_stays_out_although_it_works():
    club = Club(4, DEVNET, FULL, rules_2_era=0)
    for voter in (1, 2, 3):
        club.endorse(voter, 0, admit=False)
    club.epochs(15)
    assert club.voters() == {1, 2, 3}
    assert club.up[0].participant.endorse(club.builder.nodes[0], admit=True) is Reason.ENDORSER_NO_VOTER


@pytest.mark.parametrize(("guests", "voters"), [(1, {0}), (2, {0, 1, 2})])
def test_work_alone_makes_a_second_voter_only_if_a_third_follows(guests, voters):
    club = Club(1, DEVNET, FULL, rules_2_era=0, guests=guests)
    club.epochs(24)
    assert club.voters() == voters


def test_restored_voter_does_not_finalise_a_second_history_with_a_stale_voter():
    club = Club(3, LASTING, rules_2_era=0)
    club.epochs(3)
    club.part([0, 1], [2])
    assert club.is_finalising(0, 1)
    club.stop(1)
    club.part([0], [1, 2])
    club.start(1, {})
    assert not club.is_finalising(1, 2)
    restored = club.up[1].participant
    assert restored.signatory.unconfirmed(restored.next()[0]) == 1
    club.part([0, 1, 2])
    club.epochs(3)
    club.stop(0)
    assert club.is_finalising(1, 2)


def test_restored_voter_does_not_wait_for_an_expelled_one():
    club = Club(4, LASTING, rules_2_era=0)
    club.epochs(3)
    club.stop(1, 3)
    restored = club.start(1, {}).participant
    club.epochs(4)
    state = restored.next()[0]
    assert restored.signatory.unconfirmed(state) == 1
    for number, unconfirmed in ((3, 0), (2, 1)):  # a voter that has signed does not count twice
        at = replace(state.checkpoint, expelled={club.builder.nodes[number]: 3})
        assert restored.signatory.unconfirmed(replace(state, recent=(*state.recent[:-1], at))) == unconfirmed


def test_restart_from_a_snapshot_keeps_the_roster():
    club = Club(1, LASTING, rules_2_era=0, guests=3)
    club.endorse(0, 1, 2)
    club.epochs(10)
    club.endorse(1, 3)
    club.epochs(8)
    club.stop(2)
    restarted = club.start(2).participant
    assert restarted.finalised.snapshots.point.hour > 10
    assert restarted.next()[0].checkpoint.roster == club.checkpoint().roster
    assert len(club.checkpoint().roster.ballots) == 1


def test_network_adopts_rules_2_with_a_handover_that_proofs_show():
    club = Club(3, DEVNET, FULL, rules_2_era=2)
    club.epochs(5)
    old = club.proof(1)
    assert club.checkpoint().rules == RULES_1
    assert club.up[0].participant.endorse(club.builder.nodes[1], admit=False) is Reason.NO_ENDORSEMENTS
    club.epochs(1)
    assert (club.checkpoint().rules, club.checkpoint().voters_rules) == (RULES_2, RULES_1)
    club.epochs(2)
    assert club.checkpoint().voters_rules == RULES_2
    club.stop(0)
    assert club.is_finalising(1, 2)
    trust, new = genesis_trust(club.spec), club.proof(1)
    assert [one.rules for one in new.hand_overs[:3]] == [RULES_1, RULES_2, RULES_2]
    assert check(old, trust, verify).final.hour < 6 < check(new, trust, verify).final.hour
    early = (replace(new.hand_overs[0], rules=RULES_2), *new.hand_overs[1:])
    with pytest.raises(InvalidProofError, match="hand-over 1: its list of successors does not match"):
        check(replace(new, hand_overs=early), trust, verify)
    back = (*new.hand_overs[:2], replace(new.hand_overs[2], rules=RULES_1), *new.hand_overs[3:])
    with pytest.raises(InvalidProofError, match="hand-over 3: it returns to an earlier version"):
        check(replace(new, hand_overs=back), trust, verify)


def test_adoption_waits_while_too_few_voters_are_present_for_the_new_quorum():
    club = Club(4, replace(DEVNET, voter_hours=0), FULL, rules_2_era=1)
    club.stop(2, 3)
    club.epochs(5)
    assert (club.checkpoint().rules, club.checkpoint().successors_rules) == (RULES_2, RULES_1)
    assert club.is_finalising(0, 1)
