"""Restored voters on running participants: when they wait, for whom, and that they finalise no second history."""

from dataclasses import replace

import pytest

from consensus.blocks.actions import Silent, Topic
from consensus.ids import Millis
from consensus.machine.restore_wait import RestoreWait, WaitReason, joining_voters
from consensus.machine.signatory import LocalKeys, Signatory
from tests.consensus.clubs import Club
from tests.consensus.clusters import BEGAN, LASTING, SLOT

RULES = {1: {}, 2: {"rules_2_era": 0}, 3: {"rules_2_era": 0, "rules_3_era": 0}}
OWN_QUORUM = RestoreWait(WaitReason.OWN_QUORUM)


class RestoringClub(Club):
    """A club in which a node that starts again without rows has imported its keys."""

    def own(self, number: int) -> LocalKeys:
        return replace(super().own(number), has_signed=self.now > BEGAN)

    def signatory(self, number: int) -> Signatory:
        signatory = self.up[number].participant.signatory
        assert signatory is not None
        return signatory

    def wait(self, number: int) -> RestoreWait | None:
        return self.signatory(number).restore_wait(self.up[number].participant.next()[0])

    def waits_for(self, number: int) -> set[int]:
        wait = self.wait(number)
        assert wait is not None
        assert wait.reason is WaitReason.CONFIRMATIONS
        assert not self.up[number].votes()
        return {self.builder.nodes.index(node) for node in wait.nodes}


def founded(founders: int, rules: int, guests: int = 0) -> RestoringClub:
    club = RestoringClub(founders, LASTING, guests=guests, **RULES[rules])
    club.epochs(3)
    return club


@pytest.mark.parametrize(("founders", "rules"), [(1, 1), (2, 1), (1, 2), (1, 3)])
def test_voter_that_is_a_quorum_alone_proposes_but_waits_for_its_operator(founders, rules):
    club = founded(founders, rules, guests=3 - founders)
    club.stop(1)
    club.epochs(3)
    final = club.up[2].participant.final
    club.stop(2)
    restored = club.start(0, {})
    assert club.wait(0) == RestoreWait(WaitReason.NO_CHAIN)
    club.start(1)
    club.epochs(4)
    assert club.wait(0) == OWN_QUORUM
    assert restored.spread(Topic.BLOCKS)
    assert not restored.votes()
    club.start(2)
    club.epochs(2)
    assert club.checkpoint().has(final)
    club.signatory(0).trusts_branch = True
    assert club.is_finalising(0, 1, 2)
    club.stop(0)
    club.start(0)
    assert club.signatory(0).unconfirmed(club.up[0].participant.head()) == 0


@pytest.mark.parametrize("rules", [2, 3])
def test_founder_waits_on_a_chain_from_before_the_admissions_and_votes_on_the_current_one(rules):
    club = founded(1, rules, guests=3)
    club.stop(3)
    club.endorse(0, 1, 2)
    club.epochs(10)
    club.part([1, 2], [0, 3])
    restored = club.start(0, {})
    club.start(3)
    club.epochs(4)
    assert (club.wait(0), restored.votes()) == (OWN_QUORUM, [])
    club.part(range(4))
    assert club.is_finalising(0, 1, 2, 3)
    assert restored.votes()
    assert len(club.heads()) == 1


def test_founder_under_rules_1_waits_for_each_voter_with_which_it_is_a_quorum():
    club = founded(3, 1)
    club.stop(2)
    club.start(0, {})
    club.epochs(4)
    assert club.waits_for(0) == {2}
    club.start(2)
    assert club.is_finalising(0, 1, 2)


def test_two_restored_voters_of_three_do_not_confirm_each_other():
    club = founded(3, 2)
    club.start(0, {})
    club.start(1, {})
    club.epochs(6)
    assert all(club.up[number].spread(Topic.BLOCKS) for number in (0, 1))
    assert (club.waits_for(0), club.waits_for(1)) == ({1}, {0})
    club.signatory(0).trusts_branch = True
    club.epochs(3)
    assert club.up[1].votes()


def test_two_restored_voters_of_four_are_confirmed_by_the_others():
    club = founded(4, 2)
    club.start(0, {})
    club.start(1, {})
    club.epochs(3)
    assert club.is_finalising(0, 1, 2, 3)


@pytest.mark.parametrize("rules", [2, 3])
@pytest.mark.parametrize("has_journal", [True, False])
def test_named_successor_must_confirm_and_can_only_with_its_journal(rules, has_journal):
    club = founded(2, rules, guests=1)
    club.endorse(0, 2)
    club.endorse(1, 2)
    while not joining_voters(club.checkpoint()):
        club.epochs(1)
    club.stop(2)
    club.start(0, {})
    club.epochs(4)
    assert club.waits_for(0) == {2}
    club.start(2, None if has_journal else {})
    club.epochs(6)
    assert bool(club.up[0].votes()) is has_journal


def test_predecessors_count_until_their_successors_have_finalised_a_checkpoint():
    """On a branch without the votes that complete the handover, the founder could have continued alone."""
    club = founded(1, 2, guests=1)
    club.endorse(0, 1)
    while club.voters() == {0}:
        club.epochs(1)
    restored = club.start(0, {})
    club.epochs(4)
    assert (club.wait(0), restored.votes()) == (OWN_QUORUM, [])


@pytest.mark.parametrize("slots", [-20, 2_000])
def test_suspension_lasts_a_whole_epoch_by_the_corrected_clock(slots):
    club = founded(3, 2)
    club.epochs(3)
    now = club.now
    club.part([0], [1, 2])
    club.now = Millis(now + slots * SLOT)
    club.start(0, {})
    club.stop(0)
    club.now = now
    club.part(range(3))
    rows = {key: row for key, row in club.down[0].items() if key[0] == "journal"}
    state, slot = club.up[1].participant.next()
    signatory = Signatory(club.spec, club.own(0), rows, slot)
    signatory.start()
    assert signatory.confirm_clock(slot)
    assert signatory.silence(state) == Silent(state.checkpoint.epoch + 2)
    assert signatory.unconfirmed(state) == 2
    assert signatory.confirm_clock(slot + 100) == []


def test_restored_voter_waits_for_its_clock_to_be_confirmed():
    club = founded(3, 2)
    restored = club.start(0, {})
    slot = restored.participant.slot_at(club.now)
    club.signatory(0).is_clock_confirmed = False
    club.epochs(4)
    assert (club.wait(0), restored.votes()) == (RestoreWait(WaitReason.CLOCK), [])
    club.do(restored, club.signatory(0).confirm_clock(slot))
    club.epochs(2)
    assert restored.votes()


@pytest.mark.parametrize("restarts", [False, True])
def test_voter_that_abandons_a_lost_source_waits_like_a_restored_one(restarts):
    club = founded(2, 3)
    assert club.signatory(0).abandon_lost_source(club.up[0].participant.next()[0]) == []
    club.lose_justified_checkpoint()
    assert not club.is_finalising(0)
    assert (club.wait(0), club.wait(1), club.up[0].votes()) == (RestoreWait(WaitReason.LOST_SOURCE), None, [])
    club.stop(1)
    club.signatory(0).trusts_branch = True
    club.do(club.up[0], club.signatory(0).abandon_lost_source(club.up[0].participant.next()[0]))
    if restarts:
        club.stop(0)
        club.start(0)
    club.epochs(4)
    assert club.waits_for(0) == {1}
    club.start(1)
    assert club.is_finalising(0, 1)


def test_voter_that_abandons_a_lost_source_at_once_is_not_expelled():
    club = founded(2, 3)
    before_repair = club.up[0]
    club.lose_justified_checkpoint()
    club.up[1].participant.pools.add_vote(before_repair.votes()[-1])
    club.do(club.up[0], club.signatory(0).abandon_lost_source(club.up[0].participant.next()[0]))
    club.epochs(3)
    assert club.is_finalising(0, 1)
    assert not club.checkpoint().expelled


@pytest.mark.parametrize(("has_signed", "wait"), [(True, RestoreWait(WaitReason.NO_CHAIN)), (False, None)])
def test_used_keys_wait_for_their_chain_even_without_a_suspension(has_signed, wait):
    club = founded(1, 1)
    club.stop(0)
    club.start(0, {})
    signatory = Signatory(club.spec, replace(club.own(0), has_signed=has_signed), {}, 0)
    assert signatory.restore_wait(club.up[0].participant.next()[0]) == wait
