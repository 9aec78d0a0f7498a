"""A proposal in real contracts reaches the consensus under rules 2, and leaves payloads as they were under rules 1."""

from dataclasses import replace

import pytest

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.payload import facts_of
from consensus.ids import Digest
from consensus.params import DEVNET, MAINNET
from consensus.replicas.session_events import BUSY, ParameterSet, encode_payload, split
from consensus.rewards.electorate import Electorate
from consensus.rewards.facts import VOTERS, facts_proof, list_proofs, voters_entries
from consensus.rewards.governed import STABILISER, parameter_ranges
from node.chain.contract_calls import Order, VoterEntry, calldata, enrol_voters
from node.chain.engine import Engine
from node.chain.execution.evm import Evm, InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES, ContractSet
from node.chain.execution.rows import MemoryRows
from node.chain.execution.worker_protocol import encode_terms
from node.chain.voting.governance import (
    Periods,
    Proposal,
    Support,
    execution_of,
    parameters,
    periods_of,
    proposal_id,
    set_parameter,
)
from tests.consensus.worlds import ChainBuilder
from tests.node.chain.governance_hall import Direct
from tests.node.chain.reward_chain import ACCOUNTS, SPEC, RewardChain

pytestmark = pytest.mark.component


def engine_with(contracts: ContractSet) -> Engine:
    spec = SPEC._replace(contracts=contracts)
    return Engine(Evm(MemoryRows(), spec), spec)


def governance_call(data: bytes) -> tuple[int, Order]:
    return 0, Order(ADDRESSES["Governance"], data, 300_000)


async def pass_proposal(rules_2_era: int | None) -> tuple[RewardChain, Proposal]:
    """Return a chain with a devnet's contracts on which a proposal is ready to be executed, and that proposal."""
    chain = RewardChain()
    chain.builder = ChainBuilder(6, replace(DEVNET, era_hours=12), rules_2_era=rules_2_era)
    chain.engine = engine_with(ContractSet.DEVNET)
    voters = {ACCOUNTS[0]: True}
    first = replace(chain.state.checkpoint, electorate=Electorate(voters=voters))
    chain.state = replace(chain.state, recent=(replace(first, roster=chain.builder.genesis.checkpoint.roster),))
    summary = facts_of(chain.state)
    entries, proofs = [VoterEntry(0, ACCOUNTS[0], True)], list_proofs(voters_entries(voters))
    chain.block(1, (0, enrol_voters(summary.voters, SPEC.time_of(1), facts_proof(summary, VOTERS), entries, proofs)))
    proposal = Proposal(Digest(b""), ACCOUNTS[0], *set_parameter(STABILISER, 250_000), b"", 0)
    views = Direct(chain.engine)
    name = await proposal_id(views, chain.state.payload, proposal)
    chain.block(
        2,
        governance_call(calldata("Governance", "propose", proposal.target, proposal.data, "")),
        governance_call(calldata("Governance", "vote", name, Support.FOR)),
    )
    periods = await periods_of(views, chain.state.payload)
    for slot in range(3, 2 + periods.voting + periods.delay):
        chain.block(slot)
    return chain, proposal


@pytest.mark.parametrize("rules_2_era", [0, 1], ids=["under rules 2", "before their adoption"])
async def test_executed_proposal_is_an_event_only_under_rules_2(rules_2_era: int) -> None:
    chain, proposal = await pass_proposal(rules_2_era)
    terms, name, payload, block = chain.built(chain.state.slot + 1, governance_call(execution_of(proposal)))
    events, executed = split(payload)
    event = ParameterSet(STABILISER, 250_000)
    assert events == (() if rules_2_era else (event,))
    forged = encode_payload([event], executed) if rules_2_era else BUSY + executed
    with pytest.raises(InvalidPayloadError, match="events differ"):
        chain.engine.verbs["judge"](encode_terms(terms), name, forged)
    chain.accept(terms, name, payload, block)
    recorded = {row["name"]: row["value"] for row in await parameters(Direct(chain.engine), name)}
    assert recorded[STABILISER] == 250_000
    later = chain.builder.at(chain.state, 2 * 12 * DEVNET.hour_slots).checkpoint
    assert later.governed.current == ({} if rules_2_era else {STABILISER: 250_000})


async def test_rules_2_registry_has_the_governed_keys_and_only_a_devnet_votes_quickly() -> None:
    for contracts, periods in (
        (ContractSet.RULES_1, Periods(2_160, 1_440, 10_080)),
        (ContractSet.DEVNET, Periods(36, 6, 720)),
        (ContractSet.RULES_2, Periods(2_160, 1_440, 10_080)),
    ):
        views = Direct(engine_with(contracts))
        assert await periods_of(views, GENESIS_PAYLOAD) == periods
    rows = await parameters(Direct(engine_with(ContractSet.RULES_2)), GENESIS_PAYLOAD)
    assert {row["name"]: row["usual"] for row in rows} == {
        name: allowed.initial for name, allowed in parameter_ranges(MAINNET).items()
    }
    for params in (MAINNET, DEVNET):
        ranges = parameter_ranges(params)
        assert all(row["low"] <= ranges[row["name"]].low and ranges[row["name"]].high <= row["high"] for row in rows)
