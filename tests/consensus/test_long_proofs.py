"""Proofs in old networks: their size, the voters at which they start, and the assumptions in their verdicts."""

from dataclasses import replace

import pytest

from consensus.blocks.finality import Point, Voter
from consensus.history.assumptions import Term, assumptions, fewest_liars, liars_needed
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import HandOver, InvalidProofError, TrustPoint, check, read_proof, spell_voters
from consensus.history.trusted_voters import is_shortened, start_at_trusted, voter_sets
from consensus.ids import NodeId
from consensus.params import RULES_1, RULES_2
from consensus.records import pack, unpack
from consensus.signing import verify_as_is
from node.sessions.onchain import anchor_evidence
from node.sessions.onchain.anchor_evidence import NotAnchoredError, add_hand_overs
from tests.consensus.long_history import ERAS_PER_YEAR, LongHistory
from tests.vectors.club_proofs import describe_verdict
from tests.vectors.stored import vector

THIRTY_YEARS = round(30 * ERAS_PER_YEAR)


def test_club_proves_year_30_from_the_genesis() -> None:
    history = LongHistory(3, RULES_2, THIRTY_YEARS)
    proof = read_proof(pack(add_hand_overs(history.bare_proof(THIRTY_YEARS), history.log, from_genesis=False)))
    assert len(proof.hand_overs) == THIRTY_YEARS
    assert check(proof, history.genesis, verify_as_is).trust == "genesis"


def test_old_session_reads_few_of_the_later_handovers() -> None:
    history = LongHistory(3, RULES_2, 100_000)
    proof = add_hand_overs(history.bare_proof(2), history.log, from_genesis=False)
    assert (len(proof.hand_overs), history.reads < 64) == (2, True)
    assert check(proof, history.genesis, verify_as_is).final == proof.finality.point


@pytest.mark.parametrize("count", range(10))
def test_log_counts_its_rows(count: int) -> None:
    assert LongHistory(1, RULES_2, count).log.count_before(1 << 40) == count


def test_long_proof_is_shortened_and_verifies_only_from_trusted_voters(monkeypatch: pytest.MonkeyPatch) -> None:
    history = LongHistory(4, RULES_2, 9)
    monkeypatch.setattr(anchor_evidence, "PATH_BYTES_MAX", 3 * len(pack(history.hand_over(8))))
    whole, short = (add_hand_overs(history.bare_proof(9), history.log, from_genesis=flag) for flag in (True, False))
    assert (is_shortened(whole), is_shortened(short), short.hand_overs) == (False, True, whole.hand_overs[6:])
    with pytest.raises(InvalidProofError, match="does not start at the trust point"):
        check(short, history.genesis, verify_as_is)
    sets = [fingerprint for _, fingerprint in voter_sets(whole, history.genesis)]
    assert [fingerprint for _, fingerprint in voter_sets(short, history.genesis)] == sets[7:]
    assert start_at_trusted(short, history.genesis, sets[:7]) is None
    assert start_at_trusted(whole, history.genesis, sets[:1]) == (whole, history.genesis)
    for known, left in ((8, 2), (10, 0)):
        rest, trust = start_at_trusted(short, history.genesis, sets[:known])
        verdict = check(rest, trust, verify_as_is)
        assert (len(rest.hand_overs), verdict.trust, verdict.fewest_liars) == (left, "checkpoint", 2)
    forged = replace(short, finality=history.finality(3, short.finality.point, history.voters(9)))
    with pytest.raises(InvalidProofError, match="not signed with its key"):
        check(*start_at_trusted(forged, history.genesis, sets), verify_as_is)
    monkeypatch.setattr(anchor_evidence, "PATH_BYTES_MAX", 0)
    assert add_hand_overs(history.bare_proof(9), history.log, from_genesis=False).hand_overs == whole.hand_overs[8:]
    monkeypatch.setattr(anchor_evidence, "HAND_OVERS_MAX", 8)
    with pytest.raises(NotAnchoredError, match="at most 8 changes of voters"):
        add_hand_overs(history.bare_proof(9), history.log, from_genesis=True)


def test_founders_need_no_handover() -> None:
    assert HandOverLog(lambda _table, _key: None).last_before(5) is None


@pytest.mark.parametrize(("rules", "refusal"), [(RULES_2, "quorums need not overlap"), (RULES_1, "nodes at once")])
def test_signed_handover_that_no_chain_would_name_is_rejected(rules: int, refusal: str) -> None:
    history = LongHistory(7, RULES_2, 0)
    proof = history.bare_proof(1)
    successors = [*history.voters(1)[:5], *(Voter(NodeId(bytes([at]) * 32), bytes(32)) for at in (1, 2))]
    finality = history.finality(0, Point(9, proof.trust_block), successors)
    proof = replace(proof, hand_overs=(HandOver(finality, spell_voters(successors), RULES_2),))
    with pytest.raises(InvalidProofError, match=refusal):
        check(proof, replace(history.genesis, rules=rules), verify_as_is)


def test_handover_between_large_sets_can_be_weaker_than_either() -> None:
    old, new = ({NodeId(bytes([at])) for at in range(first, first + 24)} for first in (0, 3))
    assert (liars_needed(old, old), liars_needed(old, new)) == (8, 5)


def test_verdict_reports_each_set_that_outlasted_the_weaker_ones() -> None:
    sizes = [(1, 1), (2, 2), (1, 1), (2, 2), (3, 1), (2, 2), (5, 3), (6, 2), (5, 3)]
    terms = [Term(voters, RULES_2, epoch, liars) for epoch, (voters, liars) in enumerate(sizes)]
    assert [sentence[:60] for sentence in assumptions(terms, from_genesis=True)] == [
        "that the founder is honest: the network began with the found",
        "that the only voter was honest: in epoch 2 one node voted al",
        "that all three voters were honest: in epoch 4 there were thr",
        "that one of two voters was honest: in epoch 5 there were two",
        "that fewer than 2 of 6 voters lied: with four or more voters",
    ]
    assert (fewest_liars(terms), fewest_liars(terms[5:])) == (1, 2)


def test_version_2_proof_vectors_still_verify() -> None:
    for stored in vector("chain_proof_v2")["proofs"]:
        proof, trust = read_proof(bytes.fromhex(stored["proof"])), unpack(TrustPoint, bytes.fromhex(stored["trust"]))
        assert describe_verdict(proof, trust) == stored["verdict"]
