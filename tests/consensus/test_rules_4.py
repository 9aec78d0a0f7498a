"""Rules 4 on running participants: who gets a vote, who is charged with a miss, and the adoption."""

from dataclasses import replace

import pytest

from consensus.blocks.block import BlockBody, read_block
from consensus.blocks.inclusion import check_endorsement
from consensus.blocks.state import at_slot, leaders, must_publish
from consensus.blocks.transition import extend
from consensus.history import snapshot
from consensus.members.endorsement import Ballot, Endorsement, SignedEndorsement, endorsement_signable
from consensus.members.roster import DECISIONS_MAX, Decision, count_ballots
from consensus.members.tally import Credit, Work
from consensus.params import DEVNET, RULES_2, RULES_3, RULES_4, SMALL, UNCLE_SLOTS
from consensus.reasons import Reason
from tests.consensus.clubs import Club, assert_provable, run_until
from tests.consensus.clusters import LASTING
from tests.consensus.worlds import FULL, NETWORK, ChainBuilder, key, named
from tests.vectors import rules_4
from tests.vectors.stored import vector

IDLE = Work(0, 0, 1_000)
BY_RULES = {
    RULES_3: {"rules_2_era": 0, "rules_3_era": 0},
    RULES_4: {"rules_2_era": 0, "rules_3_era": 0, "rules_4_era": 0},
}


@pytest.mark.parametrize(
    ("rules", "founders", "work", "voters"),
    [
        (RULES_3, 1, IDLE, 3),
        (RULES_4, 1, IDLE, 1),
        (RULES_4, 1, FULL, 1),
        pytest.param(RULES_4, SMALL - 1, FULL, SMALL - 1, marks=pytest.mark.long),
        pytest.param(RULES_4, SMALL, IDLE, SMALL, marks=pytest.mark.long),
        (RULES_4, SMALL, FULL, SMALL + 1),
    ],
)
def test_member_gets_a_vote_unasked_only_with_work_and_among_seven_voters(rules, founders, work, voters):
    club = Club(founders, DEVNET, work, guests=2 if founders == 1 else 1, **BY_RULES[rules])
    club.epochs(21)
    assert len(club.voters()) == voters


def test_admission_needs_no_work():
    club = Club(1, DEVNET, guests=2, **BY_RULES[RULES_4])
    club.endorse(0, 1, 2)
    run_until(club, lambda at: len(at.voters) == 3)
    assert_provable(club)


@pytest.mark.parametrize(("work", "voters"), [(IDLE, 3), (FULL, 4)])
def test_adoption_keeps_a_voter_by_work_only_if_it_works(work, voters):
    club = Club(3, DEVNET, work, rules_2_era=0, rules_3_era=0, rules_4_era=7, guests=1)
    run_until(club, lambda at: len(at.voters) == 4)
    assert club.checkpoint().rules == RULES_3
    run_until(club, lambda at: at.rules == RULES_4)
    assert_provable(club)
    assert len(club.voters()) == voters


def test_network_under_rules_1_adopts_rules_4_directly():
    club = Club(3, DEVNET, FULL, rules_2_era=2, rules_3_era=2, rules_4_era=2, guests=1)
    run_until(club, lambda at: at.voters_rules == RULES_2)
    assert_provable(club)
    assert (club.checkpoint().rules, club.voters()) == (RULES_4, {0, 1, 2})


def test_old_quorum_rule_adds_no_voter_under_rules_4_either():
    """The founders never vote, so the handover to the quorum of rules 2 cannot start."""
    for era, successors in ((None, 2), (1, 1)):
        chain = ChainBuilder(1, replace(DEVNET, voter_hours=0), rules_2_era=1, rules_3_era=1, rules_4_era=era, guests=1)
        state = chain.after(chain.genesis, 1, BlockBody(registrations=(chain.registration(chain.genesis, 1),)))
        state = chain.at(state, DEVNET.era_hours * DEVNET.hour_slots)
        worked = {node: Credit(10**6, 0, 3, 3_000, 10**6) for node in chain.nodes}
        at_final = replace(state.checkpoint, tally=state.checkpoint.tally._replace(sums=worked))
        at_final = replace(at_final, registry=_since_genesis(at_final.registry))
        later = chain.at(replace(state, at_final=at_final), 2 * DEVNET.era_hours * DEVNET.hour_slots)
        assert len(later.checkpoint.successors) == successors


def _since_genesis(registry):
    return registry._replace(members={node: one._replace(since=-3) for node, one in registry.members.items()})


@pytest.mark.parametrize(("rules", "is_taken"), [(RULES_3, False), (RULES_4, True)])
def test_full_roster_takes_a_dismissal_and_a_resignation_but_no_admission(rules, is_taken):
    chain = ChainBuilder(3, LASTING, **BY_RULES[rules])
    first, _, by_work = chain.nodes
    at = chain.genesis.checkpoint
    others = {named(number): Decision(admitted=False, epoch=0) for number in range(DECISIONS_MAX)}
    roster = replace(at.roster, decisions=others)
    state = replace(chain.genesis, recent=(replace(at, roster=roster),))
    for voter, node, admit in ((0, by_work, False), (2, by_work, False), (0, named(10**6), True)):
        endorsement = Endorsement(node=node, admit=admit, voter=chain.nodes[voter], hour=0)
        signed = SignedEndorsement(endorsement, key(voter).sign_as_is(endorsement_signable(endorsement, NETWORK)))
        expected = is_taken and not admit
        assert check_endorsement(chain.rules, state, signed) == (None if expected else Reason.ROSTER_FULL)
        counted = count_ballots(roster, {Ballot(node, admit, chain.nodes[voter]): 0}, [first], 1, 1)
        assert (node in counted.decisions) == expected


@pytest.mark.parametrize(("rules", "charged"), [(RULES_3, 2), (RULES_4, 0)])
def test_late_content_charges_no_leader_that_had_to_stay_silent(rules, charged):
    chain = ChainBuilder(3, LASTING, **BY_RULES[rules])
    slot = LASTING.hour_slots
    state = chain.at(chain.genesis, slot)
    assert not must_publish(chain.spec, state, slot)
    state = chain.after(chain.genesis, slot, BlockBody(reports=(chain.report(state, 0, 0),)), rank=2)
    assert len(chain.after(state, slot + 1 + UNCLE_SLOTS).happened.misses) == charged


def test_leader_that_had_to_publish_is_still_charged():
    chain = ChainBuilder(3, LASTING, **BY_RULES[RULES_4])
    state = chain.after(chain.after(chain.genesis, 1, rank=1), 2 + UNCLE_SLOTS)
    assert state.happened.misses == {leaders(chain.spec, chain.genesis, 1)[0]: 1}


@pytest.mark.parametrize("rules_4_era", [0, 2])
def test_state_digest_differs_from_the_first_epoch_of_rules_4(rules_4_era):
    chains = [ChainBuilder(3, rules_2_era=0, rules_3_era=0, rules_4_era=era) for era in (None, rules_4_era)]
    for epoch in range(8):
        old, new = (at_slot(chain.spec, chain.genesis, epoch * DEVNET.hour_slots).state for chain in chains)
        assert (old == new) == (epoch < rules_4_era * DEVNET.era_hours)


def replay():
    chain = rules_4.builder()
    state = chain.genesis
    for block in vector("chain_v4")["blocks"]:
        state = extend(chain.rules, state, read_block(bytes.fromhex(block)))
        yield chain, state


def test_stored_chain_is_still_valid_and_earns_the_stored_credits():
    *_, (_, state) = replay()
    assert rules_4.credits_of(state) == vector("chain_v4")["credits"]


def test_snapshot_retains_the_statements_of_unsettled_epochs():
    *_, (chain, state) = replay()
    state = chain.at(state, (state.checkpoint.epoch + 1) * DEVNET.hour_slots)
    rows = snapshot.rows_of(state)
    stored = {name: snapshot.credits_row(epoch) for name, epoch in rows.epochs.items()}
    restored, _ = snapshot.read(chain.spec, rows.snapshot, stored.get)
    assert restored.checkpoint.reports == state.checkpoint.reports
    assert any(report.statements for reports in state.checkpoint.reports.values() for report in reports.values())
