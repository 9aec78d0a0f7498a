"""A proposer's checks before including a record: the block validation rules, each with a rejection reason and
penalty.
"""

from dataclasses import replace

import pytest

from consensus.blocks.block import BlockBody
from consensus.blocks.checkpoint import IncludedReport
from consensus.blocks.finality import sign_vote
from consensus.blocks.inclusion import (
    InvalidBlockError,
    Rules,
    check_header,
    check_report,
    check_uncle,
    check_vote,
    era_keys,
)
from consensus.blocks.state import State, leaders
from consensus.ids import NodeId
from consensus.params import DEVNET, SERVER_RANK, UNCLE_SLOTS
from consensus.reasons import BLAMED, Reason
from tests.consensus.clusters import LASTING, verify, verify_proof
from tests.consensus.worlds import FULL, NETWORK, ChainBuilder, key, named, sign_registration


def builder(founders: int = 7) -> ChainBuilder:
    made = ChainBuilder(founders, LASTING)
    made.rules = Rules(made.spec, verify, verify_proof)
    return made


V = builder()
FIRST = V.after(V.genesis, 1)
NOW = V.at(FIRST, 5)


def test_report_for_epoch_unknown_to_state_is_rejected() -> None:
    late = V.at(V.genesis, 4 * 40)
    assert check_report(V.rules, V.genesis, 4 * 40, V.report(late, 39, 0)) is Reason.UNKNOWN_EPOCH


def test_report_is_includable_for_report_slots_after_its_epoch() -> None:
    records = {}
    for slot in range(1, 20):
        state = V.at(V.genesis, slot)
        records[slot] = check_report(V.rules, state, slot, V.report(V.at(V.genesis, 4), 1, 0)) if slot >= 4 else None
    good = {slot for slot, seen in records.items() if isinstance(seen, IncludedReport)}
    assert good == {*range(8, 8 + LASTING.report_slots)}
    assert {seen for seen in records.values() if isinstance(seen, Reason)} == {Reason.OUT_OF_TIME}
    assert records[8] == IncludedReport(FULL, b"")


def test_vote_is_checked_against_its_target_checkpoint() -> None:
    good = V.vote(NOW, 1)
    assert check_vote(V.rules, NOW, good) is None
    assert check_vote(V.rules, V.at(FIRST, 9), good) is None  # one epoch late
    assert check_vote(V.rules, V.at(FIRST, 13), good) is Reason.OTHER_CHECKPOINT
    assert check_vote(V.rules, V.at(V.genesis, 5), good) is Reason.OTHER_CHECKPOINT  # on another branch
    ahead = sign_vote(replace(good.vote, target_hour=2), key(1), NETWORK)
    assert check_vote(V.rules, NOW, ahead) is Reason.OTHER_CHECKPOINT


def test_only_branch_independent_failures_are_blamed() -> None:
    unsigned = {Reason.VOTE_UNSIGNED, Reason.REGISTRATION_UNSIGNED, Reason.ENDORSEMENT_UNSIGNED}
    assert {*BLAMED} == {*unsigned, Reason.NO_VRF_KEY, Reason.LITTLE_WORK}
    assert len({*map(str, Reason)}) == len([*Reason])


def test_uncle_is_valid_for_eight_slots_regardless_of_block_count() -> None:
    passed = V.after(FIRST, 2, rank=3)
    signed = V.block(FIRST, 2, rank=1).signed
    assert check_uncle(V.rules, V.at(passed, 3), signed) is None
    assert check_uncle(V.rules, V.at(passed, 2 + UNCLE_SLOTS), signed) is None
    assert check_uncle(V.rules, V.at(passed, 3 + UNCLE_SLOTS), signed) is Reason.NO_UNCLE
    forged = replace(signed, signatures=V.block(FIRST, 2, rank=2).signed.signatures)
    assert check_uncle(V.rules, V.at(passed, 3), forged) is Reason.UNCLE_INVALID


def test_era_keys_cover_all_retained_epochs() -> None:
    other = ChainBuilder(3, DEVNET)
    start = other.at(other.genesis, 1)
    made = other.registration(start, 1).registration
    joined = sign_registration(replace(made, era_key=key(50).public), key(1))
    also = other.registration(start, 0), other.registration(start, 2)
    state = other.after(other.genesis, 1, BlockBody(registrations=(joined, *also)))
    for slot in (5, 9, 13, 17, 21):
        votes = [other.vote(other.at(state, slot), voter) for voter in range(3)]
        at = other.at(state, slot).checkpoint
        votes[1] = sign_vote(votes[1].vote, key(50) if at.key_of[other.nodes[1]] == key(50).public else key(1), NETWORK)
        state = other.after(state, slot, BlockBody(votes=tuple(votes)), SERVER_RANK)
    assert [*era_keys(other.at(state, 24), other.nodes[1])] == [key(1).public, key(50).public]
    assert era_keys(state, NodeId(named(1))) == []


def test_header_check_verifies_vrf_proof_last() -> None:
    signed = V.block(FIRST, 5).signed
    drawn = leaders(V.spec, NOW, 5)
    asked: list[bytes] = []

    def proven(public: bytes, alpha: bytes, proof: bytes) -> bytes | None:
        asked.append(proof)
        return verify_proof(public, alpha, proof)

    rules = Rules(V.spec, verify, proven)
    assert check_header(rules, NOW, signed, drawn, NOW.seed) is not None
    with pytest.raises(InvalidBlockError, match="invalid proposer signature"):
        check_header(rules, NOW, replace(signed, signatures=V.block(FIRST, 6).signed.signatures), drawn, NOW.seed)
    with pytest.raises(InvalidBlockError, match="another proposer"):
        check_header(rules, NOW, signed, drawn[1:], NOW.seed)
    assert len(asked) == 1  # the expensive check runs last
    with pytest.raises(InvalidBlockError, match="invalid VRF proof"):
        check_header(rules, NOW, signed, drawn, named(1))


def test_states_compare_by_value() -> None:
    again: State = V.at(V.after(V.genesis, 1), 5)
    assert again == NOW
    assert again is not NOW
