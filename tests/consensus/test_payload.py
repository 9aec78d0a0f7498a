"""Consensus inputs to a payload: reward recipient, coin grants and the busy flag."""

from dataclasses import replace

import pytest

from consensus.blocks.block import GENESIS_PAYLOAD, BlockBody
from consensus.blocks.payload import PayloadAttributes, facts_of, payload_attributes, payout_of
from consensus.blocks.state import pending_state_value
from consensus.ids import Address, Digest
from consensus.members.registry import Member, Pool, registry_of
from consensus.replicas.session_events import BUSY, IDLE, is_busy
from consensus.rewards.facts import NOBODY, REWARD, BlockReward, facts_leaves, facts_root
from tests.consensus.reference import is_fact
from tests.consensus.worlds import ChainBuilder, key, named


@pytest.mark.parametrize(
    ("payload", "busy"), [(b"", False), (IDLE, False), (IDLE + b"block", False), (BUSY, True), (b"block", True)]
)
def test_payload_is_busy_unless_empty_or_marked_idle(payload: bytes, busy: bool) -> None:
    assert is_busy(payload) is busy
    assert BlockBody(payload=payload).is_busy is busy


def test_payload_attributes_name_parent_and_registered_recipient() -> None:
    builder = ChainBuilder(2)
    first = builder.after(builder.genesis, 1)
    state = builder.at(first, 2)
    assert builder.genesis.payload == GENESIS_PAYLOAD
    assert first.payload == builder.block(builder.genesis, 1).header.payload
    founder = payload_attributes(state, 2, builder.nodes[1])
    assert founder == PayloadAttributes(first.payload, 2, state.seed, NOBODY, facts_root(facts_of(state)), (), None, ())
    paid, shared = Address(b"\1" * 20), Address(b"\2" * 20)
    member = Member(builder.nodes[1], builder.nodes[1], named(1), named(1), paid, 0, 0)
    registry = registry_of(1, [member], {b"pool": Pool((), 1, b"", shared)})
    later = replace(state, recent=(replace(state.checkpoint, registry=registry),))
    assert payload_attributes(later, 2, builder.nodes[1]).recipient == paid
    assert payload_attributes(later, 2, b"pool").recipient == shared
    assert payload_attributes(later, 2, builder.nodes[0]).recipient == NOBODY


def test_registration_grant_is_paid_only_by_next_block() -> None:
    builder = ChainBuilder(2)
    first = builder.after(builder.genesis, 1)
    signed = builder.registration(builder.at(first, 2), 5)
    with_it = builder.after(first, 2, BlockBody(registrations=(signed,)))
    assert with_it.granted == (signed.registration.address,)
    assert payload_attributes(builder.at(with_it, 5), 5, builder.nodes[0]).grants == with_it.granted
    assert builder.after(with_it, 5).granted == ()
    assert pending_state_value(with_it) != pending_state_value(replace(with_it, granted=()))
    assert pending_state_value(with_it) != pending_state_value(replace(with_it, payload=named(3)))
    assert key(5).public == signed.registration.node


def test_block_reward_is_minted_by_next_block_with_valid_proof() -> None:
    builder = ChainBuilder(2)
    server, other = builder.nodes
    paid = Address(b"\1" * 20)
    members = [Member(node, node, node, node, paid, 0, 0) for node in builder.nodes]
    first = builder.after(builder.genesis, 1)
    assert (first.payout, first.minted) == (None, 0)  # founders have no address yet
    known = replace(builder.at(first, 2), recent=(replace(first.checkpoint, registry=registry_of(0, members, {})),))
    assert payout_of(known, 2, server, server, ()) == BlockReward(2, paid, 2)
    assert payout_of(known, 2, other, server, ()) == BlockReward(2, paid, 1)
    assert payout_of(replace(known, minted=10**18), 2, server, server, ()) == BlockReward(2, paid, 1)
    after = replace(known, payout=BlockReward(1, paid, 2))
    terms = payload_attributes(after, 2, other)
    assert terms.payout == after.payout
    block_facts, other_way = facts_of(after), facts_of(replace(after, payout=BlockReward(1, paid, 3)))
    assert is_fact(terms.root, REWARD, facts_leaves(block_facts)[REWARD], [*map(Digest, terms.siblings)])
    assert not is_fact(terms.root, REWARD, facts_leaves(other_way)[REWARD], [*map(Digest, terms.siblings)])
    assert pending_state_value(after) != pending_state_value(known) != pending_state_value(replace(known, minted=1))
