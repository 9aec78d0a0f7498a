"""Endorsements, their inclusion rules and the roster that they change."""

from dataclasses import replace

import pytest

from consensus.blocks.actions import Topic
from consensus.blocks.block import BlockBody
from consensus.blocks.inclusion import InvalidBlockError, check_endorsement
from consensus.blocks.state import fallback_proposers
from consensus.encoding import MalformedError, decode, encode
from consensus.machine.intake import validate_record
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.pools import RecordPools
from consensus.members.admission import FRESH_EPOCHS
from consensus.members.endorsement import Ballot, Endorsement, read_endorsement, sign_endorsement
from consensus.members.roster import (
    BALLOT_EPOCHS,
    BALLOTS_MAX,
    DECISIONS_MAX,
    Decision,
    LastSeen,
    count_ballots,
    first_roster,
    read_roster,
    record_presence,
    roster_value,
)
from consensus.params import RULES_2, SERVER_RANK
from consensus.reasons import Acceptance, Reason
from consensus.records import pack, to_value, unpack
from tests.consensus.clusters import BEGAN, LASTING
from tests.consensus.worlds import NETWORK, ChainBuilder, key, named

V = ChainBuilder(3, LASTING, rules_2_era=0, guests=1)
A, B, C, D = V.nodes
VOTERS = {A, B, C}
ROSTER = first_roster(VOTERS, 0, RULES_2)


def endorsed(voter, node=D, epoch=0, *, admit=True):
    return sign_endorsement(Endorsement(V.nodes[voter], node, admit, epoch), key(voter), NETWORK)


def in_epoch(epoch, state=V.genesis, **roster):
    state = V.at(state, epoch * LASTING.hour_slots + 1)
    at = replace(state.checkpoint, roster=replace(state.checkpoint.roster, **roster))
    return replace(state, recent=(*state.recent[:-1], at))


def test_a_quorum_decides_and_one_voter_does_not():
    one = count_ballots(ROSTER, {Ballot(D, True, A): 0, Ballot(D, True, D): 0}, VOTERS, 2, 1)
    assert (D in one.decisions, one.ballots) == (False, {Ballot(D, True, A): 0})
    two = count_ballots(one, {Ballot(D, True, B): 5}, VOTERS, 2, 6)
    assert (two.admitted[-1], two.decisions[D], two.ballots) == (D, Decision(True, 6), {})
    assert D not in count_ballots(one, {Ballot(D, True, B): BALLOT_EPOCHS - 1}, VOTERS, 2, BALLOT_EPOCHS).decisions


def test_dismissal_prevails_if_both_requests_have_a_quorum():
    both = {Ballot(D, admit, voter): 0 for admit in (True, False) for voter in (A, B)}
    assert count_ballots(ROSTER, both, VOTERS, 2, 1).is_dismissed(D)


def test_dismissal_ends_an_earlier_request_to_admit():
    """Otherwise `status` would ask the other voters to endorse it, and one more ballot would undo the dismissal."""
    asked = count_ballots(ROSTER, {Ballot(D, True, A): 0}, VOTERS, 2, 1)
    dismissed = count_ballots(asked, {Ballot(D, False, voter): 1 for voter in (A, B)}, VOTERS, 2, 2)
    assert (len(asked.ballots), dismissed.ballots) == (1, {})
    assert count_ballots(dismissed, {Ballot(D, True, B): 2}, VOTERS, 2, 3).is_dismissed(D)


def test_a_full_roster_changes_only_known_nodes():
    full = {named(number): Decision(True, 0) for number in range(DECISIONS_MAX)}
    cast = {Ballot(D, True, A): 0, Ballot(named(7), False, A): 0}
    after = count_ballots(replace(ROSTER, decisions=full), cast, {A}, 1, 1)
    assert (len(after.decisions), after.is_dismissed(named(7))) == (DECISIONS_MAX, True)
    assert check_endorsement(V.rules, in_epoch(0, decisions=full), endorsed(0)) is Reason.ROSTER_FULL


def test_only_finalised_epochs_count_against_a_voter_and_only_signatures_excuse_it():
    roster = replace(ROSTER, decisions={**ROSTER.decisions, D: Decision(True, 0)})
    halted = record_presence(roster, VOTERS, [], [], has_finalised=False)
    assert {*halted.presence.values()} == {LastSeen()}
    after = record_presence(halted, VOTERS, [(5, A), (4, A)], [(5, B), (5, D)], has_finalised=True)
    assert after.presence == {A: LastSeen(6, 6, 0), B: LastSeen(0, 6, 1), C: LastSeen(0, 0, 1), D: LastSeen(0, 6, 0)}
    assert [after.is_awake(A, epoch) for epoch in (9, 10)] == [True, False]
    assert not after.is_awake(C, 1)
    whole = replace(after, ballots={Ballot(D, False, A): 3})
    assert read_roster(decode(encode(roster_value(whole)))) == whole


@pytest.mark.parametrize(
    ("epoch", "signed", "reason"),
    [
        (FRESH_EPOCHS, endorsed(0), None),
        (FRESH_EPOCHS + 1, endorsed(0), Reason.STALE_ENDORSEMENT),
        (0, endorsed(0, epoch=1), Reason.STALE_ENDORSEMENT),
        (0, endorsed(3), Reason.ENDORSER_NO_VOTER),
        (0, endorsed(0, B), Reason.DECIDED),
        (0, replace(endorsed(0), signature=endorsed(1).signature), Reason.ENDORSEMENT_UNSIGNED),
    ],
)
def test_inclusion(epoch, signed, reason):
    assert check_endorsement(V.rules, in_epoch(epoch), signed) is reason


def test_an_endorsement_cannot_be_replayed_after_a_later_decision():
    dismissed = in_epoch(5, decisions={D: Decision(False, 4)})
    assert check_endorsement(V.rules, dismissed, endorsed(0, epoch=3)) is Reason.STALE_ENDORSEMENT
    assert check_endorsement(V.rules, dismissed, endorsed(0, epoch=4)) is None


def test_a_voter_has_a_limited_number_of_undecided_endorsements():
    state = in_epoch(0, ballots={Ballot(named(number), True, A): 0 for number in range(BALLOTS_MAX)})
    assert check_endorsement(V.rules, state, endorsed(0)) is Reason.MANY_ENDORSEMENTS
    assert check_endorsement(V.rules, state, endorsed(1)) is None
    pools = RecordPools()
    for signed in (endorsed(1), *(endorsed(0, named(number)) for number in range(10 * BALLOTS_MAX))):
        pools.add_endorsement(signed)
    assert (len(pools.endorsements), endorsed(1) in pools.endorsements.values()) == (BALLOTS_MAX + 1, True)


def test_blocks_refuse_duplicates_and_rules_1_refuse_all():
    with pytest.raises(InvalidBlockError, match=Reason.SECOND_ENDORSEMENT):
        V.after(V.genesis, 1, BlockBody(endorsements=(endorsed(0), endorsed(0))))
    old = ChainBuilder(3, LASTING)
    with pytest.raises(InvalidBlockError, match=Reason.NO_ENDORSEMENTS):
        old.after(old.genesis, 1, BlockBody(endorsements=(endorsed(0),)))


def test_gossip_accepts_an_endorsement_once_and_blames_a_forged_one():
    pools = RecordPools()

    def hear(signed):
        return validate_record(V.rules, pools, lambda: (in_epoch(0), 1), 1, Topic.ENDORSEMENTS, pack(signed))

    forged = replace(endorsed(1), signature=bytes(64))
    heard = [hear(signed) for signed in (endorsed(0), endorsed(0), endorsed(3), forged)]
    assert heard == [Acceptance.ACCEPT, Acceptance.IGNORE, Acceptance.IGNORE, Reason.ENDORSEMENT_UNSIGNED]
    observer = ConsensusParticipant(V.rules, V.genesis, BEGAN, None, {})
    assert observer.endorse(D, admit=True) is Reason.ENDORSER_NO_VOTER
    with pytest.raises(MalformedError, match="too long"):
        read_endorsement(bytes(1_000))


def test_a_body_without_endorsements_has_one_encoding_which_earlier_releases_read():
    value = to_value(BlockBody())
    assert "endorsements" not in value
    with pytest.raises(MalformedError, match="endorsements must be left out"):
        unpack(BlockBody, encode({**value, "endorsements": []}))
    body = BlockBody(endorsements=(endorsed(0),))
    assert unpack(BlockBody, pack(body)) == body


def test_only_the_slots_fallback_proposers_may_use_the_last_rank():
    five = ChainBuilder(5, LASTING, rules_2_era=0)
    turns = [fallback_proposers(five.spec, five.genesis.checkpoint, slot) for slot in range(1, 6)]
    assert {turn[0] for turn in turns} == {*five.nodes}
    for slot, entitled in enumerate(turns[:3], 1):  # the builder signs the last rank as the first founder
        if five.spec.server in entitled:
            assert five.after(five.genesis, slot, rank=SERVER_RANK).rank == SERVER_RANK
        else:
            with pytest.raises(InvalidBlockError):
                five.after(five.genesis, slot, rank=SERVER_RANK)
    assert not all(five.spec.server in entitled for entitled in turns[:3])
