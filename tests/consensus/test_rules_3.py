"""Rules 3 on running participants: the floor of three voters, trials, sponsors, resignations and the adoption."""

import random
from dataclasses import replace

import pytest

from consensus.blocks.actions import Topic
from consensus.blocks.block import block_id, read_block
from consensus.blocks.state import at_slot
from consensus.blocks.transition import extend
from consensus.history import checkpoint_sync
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import InvalidProofError, TrustPoint, check, checkpoint_trust, genesis_trust, read_proof
from consensus.history.prover import prove_old
from consensus.history.succession import with_hand_overs
from consensus.history.trusted_voters import start_at_trusted, voter_sets
from consensus.params import DEVNET, RULES_2, RULES_3, Params, absent_epochs
from consensus.reasons import Acceptance, Reason
from consensus.records import unpack
from tests.consensus.clubs import Club, assert_provable, run_until
from tests.consensus.clusters import LASTING, verify
from tests.consensus.worlds import FULL, NETWORK, ChainBuilder
from tests.seeds import each_seed
from tests.vectors.club_proofs import describe_verdict
from tests.vectors.stored import vector

ERAS = pytest.mark.parametrize("params", [LASTING, DEVNET], ids=["one era", "short eras"])


def cases(values: range, quick: set[int]) -> list[object]:
    return [pytest.param(value, marks=() if value in quick else pytest.mark.long) for value in values]


def club_of(founders: int, guests: int = 0, params: Params = LASTING) -> Club:
    return Club(founders, params, rules_2_era=0, rules_3_era=0, guests=guests)


def test_holiday_leaves_three_voters_so_another_may_then_depart():
    club = club_of(3, params=DEVNET)
    club.epochs(3)
    club.stop(2)
    club.epochs(2 * absent_epochs(DEVNET))
    assert club.voters() == {0, 1, 2}
    club.stop(0)
    club.start(2)
    assert_provable(club)


def test_fourth_voter_is_removed_for_absence_and_returns():
    club = club_of(4, params=DEVNET)
    club.stop(3)
    run_until(club, lambda at: len(at.voters) == 3)
    club.start(3)
    run_until(club, lambda at: len(at.voters) == 4)
    assert_provable(club)


def test_work_makes_three_voters_and_too_little_work_leaves_them():
    club = Club(1, DEVNET, FULL, rules_2_era=0, rules_3_era=0, guests=3)
    run_until(club, lambda at: len(at.voters) == 4)
    club.work = None
    run_until(club, lambda at: len(at.voters) == 3)
    club.epochs(9)
    assert len(club.voters()) == 3


def test_work_alone_makes_no_second_voter_if_the_third_misses_its_trial():
    club = Club(1, DEVNET, FULL, rules_2_era=0, rules_3_era=0, guests=2)
    run_until(club, lambda at: len(at.nominees) == 2)
    club.stop(2)
    assert_provable(club)
    assert club.voters() == {0}


@ERAS
@pytest.mark.parametrize("epochs", cases(range(9), quick={1, 2, 4}))
def test_one_of_two_friends_may_leave_at_any_time(params, epochs):
    club = club_of(1, 2, params)
    club.endorse(0, 1, 2)
    club.epochs(epochs)
    club.stop(1)
    run_until(club, lambda at: 2 in club.voters() and at.sponsor is None)
    assert_provable(club)


@pytest.mark.parametrize(("founders", "away", "guests"), [(1, 0, 1), (1, 0, 2), (2, 0, 1), (3, 1, 1), (4, 1, 1)])
def test_nominees_that_leave_before_their_vote_never_count(founders, away, guests):
    club = club_of(founders, guests)
    friends = range(founders, founders + guests)
    club.stop(*range(away))
    for voter in range(away, founders):
        club.endorse(voter, *friends)
    run_until(club, lambda at: at.successors != at.voters)
    assert checkpoint_trust(club.spec, club.checkpoint()) is not None
    club.stop(*friends)
    assert_provable(club)
    assert club.voters() == {*range(founders)}


@ERAS
def test_nominee_that_stays_online_without_voting_blocks_no_handover(params, monkeypatch):
    club = club_of(2, 2, params)
    monkeypatch.setattr(club.up[2].participant.signatory, "vote", lambda *_: (None, []))
    for friend in (2, 3):
        club.endorse(0, friend)
        club.endorse(1, friend)
        club.epochs(2)
    run_until(club, lambda _: club.voters() == {0, 1, 3})
    club.endorse(0, 0, admit=False)
    run_until(club, lambda _: club.voters() == {1, 3})
    assert_provable(club)


def test_votes_of_nominees_count_for_neither_quorum_nor_fork_choice():
    club = club_of(1, 2)
    club.endorse(0, 1, 2)
    run_until(club, lambda at: len(at.nominees) == 2)
    epoch = club.checkpoint().epoch
    club.stop(0)
    club.epochs(1)
    participant = club.up[1].participant
    assert (epoch, club.builder.nodes[2]) in participant.head().happened.votes
    assert participant.head().justified.hour < epoch
    assert participant.latest.keys() <= {club.builder.nodes[0]}


def test_second_voter_waits_for_a_third_that_is_slightly_later():
    club = club_of(1, 2)
    club.stop(2)
    club.endorse(0, 1, 2)
    club.epochs(2)
    club.start(2)
    run_until(club, lambda at: len(at.voters) > 1)
    assert club.voters() == {0, 1, 2}


@pytest.mark.parametrize("slot", cases(range(8, 28), quick={14, 15, 16, 23, 24}))
def test_founder_and_friends_never_both_finalise_when_split_during_the_growth(slot):
    club = club_of(1, 2)
    club.endorse(0, 1, 2)
    club.run(slot)
    club.part([0], [1, 2])
    club.epochs(2)
    before = club.final(0), club.final(1)
    club.epochs(3)
    assert club.final(0) == before[0] or club.final(1) == before[1]
    club.part([0, 1, 2])
    assert_provable(club)


def test_friends_need_their_sponsor_only_until_the_second_handover():
    club = club_of(1, 2)
    club.endorse(0, 1, 2)
    run_until(club, lambda at: at.sponsor)
    assert checkpoint_trust(club.spec, club.checkpoint()) is None
    club.stop(0)
    assert not club.is_finalising(1, 2)
    club.start(0)
    run_until(club, lambda at: not at.sponsor)
    club.stop(0)
    assert_provable(club)


@pytest.mark.parametrize("seed", [*cases(range(5), quick={3, 4}), *each_seed(5, 3, pytest.mark.long)])
def test_blocks_of_the_growth_are_provable_from_every_earlier_voter_set_although_votes_are_late(seed):
    rng = random.Random(seed)
    club = club_of(1, 2, replace(DEVNET, era_hours=5))
    club.endorse(0, 1, 2)
    for slot in range(1, 80):
        is_empty = slot < 56 and slot % DEVNET.hour_slots > 1 and rng.random() < 0.3
        club.dying = {*club.builder.nodes} if is_empty else set()
        club.run(slot + 1)
    trust, log = genesis_trust(club.spec), HandOverLog(club.up[1].stored)
    blocks = club.blocks()
    for first in range(0, len(blocks) - 20, 2):
        proof = with_hand_overs(prove_old(trust, blocks[first:], block_id(blocks[first].header, NETWORK), log), log)
        for _, fingerprint in voter_sets(proof, trust):
            assert check(*start_at_trusted(proof, trust, {fingerprint}), verify).header == blocks[first].header
    assert [one.sponsor for one in proof.hand_overs if one.sponsor] == [club.builder.nodes[0]]


@pytest.mark.parametrize(("delay", "has"), [(2, "sponsor"), (4, "next_sponsor"), (5, "nominees")])
def test_snapshots_and_checkpoint_files_hold_every_stage_of_the_growth(delay, has):
    club = club_of(1, 2)
    club.stop(1, 2)
    club.endorse(0, 1, 2)
    club.run(delay * LASTING.hour_slots)
    club.start(1)
    club.start(2)
    run_until(club, lambda at: at.epoch == 6)
    stage = club.checkpoint()
    assert getattr(stage, has)
    run_until(club, lambda _: checkpoint_sync.sections(club.up[1].stored))
    loaded = checkpoint_sync.accept(club.spec, checkpoint_sync.sections(club.up[1].stored), verify).state.checkpoint
    assert (loaded.roster, loaded.successors) == (stage.roster, stage.successors)
    club.stop(1)
    club.start(1)
    assert_provable(club)


@pytest.mark.parametrize("voters", [2, 3, 4, 6])
def test_voter_resigns_on_its_own_signature(voters):
    club = club_of(voters)
    club.endorse(0, 0, admit=False)
    run_until(club, lambda _: 0 not in club.voters())
    club.stop(0)
    assert_provable(club)


def test_resignation_waits_until_the_rest_have_a_quorum():
    club = club_of(3)
    club.stop(2)
    club.endorse(0, 0, admit=False)
    assert club.is_finalising(0, 1)
    assert club.voters() == {0, 1, 2}
    club.start(2)
    run_until(club, lambda _: club.voters() == {1, 2})


def test_last_voter_stays_until_it_has_a_successor():
    club = club_of(2, 1)
    for voter in (0, 1):
        club.endorse(voter, voter, admit=False)
    assert club.is_finalising(0, 1)
    (last,) = club.voters()
    club.endorse(last, 2)
    run_until(club, lambda _: club.voters() == {2})
    club.stop(0, 1)
    assert_provable(club)


def test_admitted_node_can_resign_but_cannot_endorse():
    club = club_of(1, 1)
    founder, friend = club.builder.nodes
    endorse = club.up[1].participant.endorse
    assert endorse(friend, admit=False) is Reason.ENDORSER_NO_VOTER
    club.endorse(0, 1)
    run_until(club, lambda at: at.nominees)
    assert endorse(founder, admit=False) is Reason.ENDORSER_NO_VOTER
    club.endorse(1, 1, admit=False)
    club.epochs(4)
    assert club.voters() == {0}
    assert endorse(friend, admit=True) is Reason.ENDORSER_NO_VOTER


def test_resignation_needs_a_quorum_under_rules_2():
    club = Club(3, LASTING, rules_2_era=0)
    club.endorse(0, 0, admit=False)
    club.epochs(5)
    assert club.voters() == {0, 1, 2}


@pytest.mark.parametrize(("rules_2_era", "rules_3_era"), [(0, 0), (0, 2), (2, 2)])
def test_state_digest_differs_from_the_first_epoch_of_rules_3(rules_2_era, rules_3_era):
    chains = [ChainBuilder(3, rules_2_era=rules_2_era, rules_3_era=era) for era in (None, rules_3_era)]
    for epoch in range(8):
        old, new = (at_slot(chain.spec, chain.genesis, epoch * DEVNET.hour_slots).state for chain in chains)
        assert (old == new) == (epoch < rules_3_era * DEVNET.era_hours)


def test_member_that_missed_the_upgrade_is_not_penalised_for_its_first_block():
    late, upgraded = (Club(1, DEVNET, rules_2_era=0, rules_3_era=era) for era in (None, 1))
    for club in (late, upgraded):
        run_until(club, lambda at: at.epoch == DEVNET.era_hours)
    late.epochs(1)
    first = DEVNET.era_hours * DEVNET.hour_slots
    data = next(one for one in late.up[0].spread(Topic.BLOCKS) if read_block(one).header.slot >= first)
    member = upgraded.up[0].participant
    assert read_block(data).header.parent in member.tree
    assert member.on_record(late.now, Topic.BLOCKS, data, late.up[0].node) == (Acceptance.IGNORE, [])
    assert block_id(read_block(data).header, NETWORK) not in member.tree


def test_adoption_completes_a_handover_that_is_under_way():
    club = Club(1, replace(DEVNET, era_hours=4), rules_2_era=0, rules_3_era=1, guests=2)
    club.epochs(1)
    club.endorse(0, 1, 2)
    run_until(club, lambda at: at.rules == RULES_3)
    at = club.checkpoint()
    assert (at.named, len(at.voters), len(at.next_voters)) == (at.epoch - 1, 1, 2)
    run_until(club, lambda at: len(at.voters) == 3)
    club.stop(0)
    assert_provable(club)


def test_network_under_rules_1_adopts_rules_3_directly():
    club = Club(3, DEVNET, rules_2_era=2, rules_3_era=2)
    run_until(club, lambda at: at.voters_rules == RULES_2)
    club.stop(0)
    club.epochs(absent_epochs(DEVNET))
    assert_provable(club)
    assert (club.checkpoint().rules, club.voters()) == (RULES_3, {0, 1, 2})


def test_stored_chain_is_still_valid():
    builder = ChainBuilder(1, LASTING, rules_2_era=0, rules_3_era=0, guests=2)
    state = builder.genesis
    for block in vector("chain_proof_v3")["blocks"]:
        state = extend(builder.rules, state, read_block(bytes.fromhex(block)))
    assert state.checkpoint.key_of.keys() == {*builder.nodes[1:]}


def test_stored_proofs_verify_and_their_forgeries_do_not():
    def verdict(stored):
        return describe_verdict(
            read_proof(bytes.fromhex(stored["proof"])), unpack(TrustPoint, bytes.fromhex(stored["trust"]))
        )

    for stored in vector("chain_proof_v3")["proofs"]:
        assert verdict(stored) == stored["verdict"]
    for stored in vector("chain_proof_v3")["forgeries"]:
        with pytest.raises(InvalidProofError, match=stored["error"]):
            verdict(stored)
