"""Governance electorate tracked in checkpoints: uptime per payout period, first payment, and retention of former
voters.
"""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.block import BlockBody
from consensus.blocks.payload import EMPTY_LIST, credits_list, facts_of
from consensus.encoding import MalformedError, decode, encode
from consensus.ids import Address, NodeId
from consensus.members.registry import Member, Pool, Registry, registry_of
from consensus.members.tally import Credit, EpochCredits, Tally
from consensus.rewards.electorate import (
    Electorate,
    add_uptimes,
    decode_uptimes,
    electorate_value,
    encode_uptimes,
    read_electorate,
    update_voters,
)
from consensus.rewards.eligibility import PERIODS
from consensus.rewards.facts import NOBODY, ListCommitment, credits_entries, list_root, voters_entries
from tests.consensus.worlds import ChainBuilder, named

PERIOD = 5
"""Epochs per payout period."""
A, B, C = (NodeId(named(number)) for number in (1, 2, 3))
ACCOUNTS = {node: Address(bytes([number]) * 20) for number, node in enumerate((A, B, C), 1)}
POOL = bytes(named(9))
POOLED = Address(b"\x99" * 20)


def member(node: NodeId, **changes: Any) -> Member:
    return Member(node, bytes(node), b"", b"", ACCOUNTS[node], 0, 0)._replace(**changes)


def registry(*members: Member, pools: dict[bytes, Pool] | None = None) -> Registry:
    return registry_of(1, members or [member(node) for node in (A, B, C)], pools or {})


def epoch(number: int, **uptimes: int) -> EpochCredits:
    nodes = {"a": A, "b": B, "c": C, "d": NodeId(named(4))}
    entries = [(bytes(nodes[name]), Credit(1, 0, 1, uptime)) for name, uptime in uptimes.items()]
    return EpochCredits.of(number, sorted(entries))


def electorate_after(epochs: int, **uptimes: int) -> Electorate:
    """Return the electorate after `epochs` identical epochs in which every account has been paid."""
    known = Electorate(paid=frozenset(ACCOUNTS.values()))
    for number in range(epochs):
        known = add_uptimes(known, epoch(number, **uptimes), registry(), PERIOD)
    return known


def test_uptime_is_summed_per_period_and_four_periods_are_retained() -> None:
    known = Electorate()
    for number in range(-3, 5 * PERIOD + 2):
        known = add_uptimes(known, epoch(number, a=number + 3, d=7), registry(), PERIOD)
    sums = [
        sum(number + 3 for number in range(first, first + PERIOD)) for first in range(2 * PERIOD, 5 * PERIOD, PERIOD)
    ]
    now = 5 * PERIOD + 3 + 5 * PERIOD + 4
    assert [dict(period) for period in known.periods] == [{A: count} for count in (*sums, now)]
    assert add_uptimes(Electorate(), epoch(-1, a=9), registry(), PERIOD) == Electorate()
    assert add_uptimes(Electorate(), epoch(7, a=0), registry(), PERIOD) == Electorate(
        ({},)
    )  # starts in the middle of a payout period


def test_node_may_vote_after_three_periods_of_uptime_and_a_payment() -> None:
    whole = electorate_after(3 * PERIOD + 1, a=800, b=799, c=1_000)
    settled_to = 3 * PERIOD

    def able(known: Electorate, among: Registry, gone: tuple[bytes, ...] = (), to: int = settled_to) -> set[Address]:
        return {account for account, may in update_voters(known, among, gone, to, PERIOD).voters.items() if may}

    assert able(whole, registry()) == {ACCOUNTS[A], ACCOUNTS[C]}
    assert able(whole, registry(), (bytes(A),)) == {ACCOUNTS[C]}
    assert able(whole, registry(member(A, since=1), member(C))) == {ACCOUNTS[C]}
    assert able(replace(whole, paid=frozenset({ACCOUNTS[A]})), registry()) == {ACCOUNTS[A]}
    assert able(whole, registry(member(A), member(C, address=NOBODY))) == {ACCOUNTS[A]}
    assert able(whole, registry(member(A), member(C, address=ACCOUNTS[A]))) == {ACCOUNTS[A]}
    short = electorate_after(3 * PERIOD, a=1_000)  # the third period has ended, but no epoch of the fourth is settled
    assert able(short, registry(), to=3 * PERIOD - 1) == set()


def test_pool_members_share_payment_status_and_expulsion_of_pool() -> None:
    pools = {POOL: Pool((), 1, b"", POOLED)}
    among = registry(member(A, entity=POOL), member(B, entity=POOL), member(C), pools=pools)
    known = replace(electorate_after(3 * PERIOD + 1, a=1_000, b=900), paid=frozenset({POOLED}))
    assert update_voters(known, among, (), 3 * PERIOD, PERIOD).voters == {ACCOUNTS[A]: True, ACCOUNTS[B]: True}
    assert update_voters(known, among, (POOL,), 3 * PERIOD, PERIOD).voters == {}


def test_former_voter_stays_listed_as_ineligible() -> None:
    before = update_voters(electorate_after(3 * PERIOD + 1, a=1_000, c=1_000), registry(), (), 3 * PERIOD, PERIOD)
    later = update_voters(before, registry(member(C)), (), 3 * PERIOD, PERIOD)
    assert later.voters == {ACCOUNTS[A]: False, ACCOUNTS[C]: True}
    assert later.paid == {ACCOUNTS[A], ACCOUNTS[C]}  # B is dropped: not registered and never a voter
    assert update_voters(later, registry(), (), 3 * PERIOD, PERIOD).voters == {ACCOUNTS[A]: True, ACCOUNTS[C]: True}
    assert len(before.periods) == PERIODS + 1


@given(st.dictionaries(st.binary(min_size=32, max_size=32).map(NodeId), st.integers(0, (1 << 32) - 1), max_size=5))
def test_uptimes_and_electorate_round_trip(period: dict[NodeId, int]) -> None:
    assert decode_uptimes(encode_uptimes(period)) == period
    known = Electorate((period, {}), frozenset(ACCOUNTS.values()), {ACCOUNTS[A]: True, ACCOUNTS[B]: False})
    assert read_electorate(known.periods, decode(encode(electorate_value(known)))) == known
    with pytest.raises(MalformedError):
        decode_uptimes(encode_uptimes(period) + b"\0")


def test_block_payee_is_marked_paid_at_next_epoch() -> None:
    builder = ChainBuilder(2)
    members = [Member(one, one, one, one, account, 0, 0) for one, account in zip(builder.nodes, ACCOUNTS.values())]  # noqa: B905
    first = builder.after(builder.genesis, 1)
    first = replace(first, recent=(replace(first.checkpoint, registry=registry_of(0, members, {})),))
    paid = builder.after(first, 2, BlockBody())
    assert paid.payout is not None
    assert paid.happened.paid == {paid.payout.payee}
    assert builder.at(paid, 4).checkpoint.electorate.paid == {paid.payout.payee}
    assert builder.at(paid, 4).happened.paid == frozenset()


def test_facts_commit_to_last_settled_credits_and_voters() -> None:
    builder = ChainBuilder(2)
    state = builder.genesis
    block_facts = facts_of(state)
    assert (block_facts.credits, block_facts.voters) == (EMPTY_LIST, EMPTY_LIST)
    pools = {POOL: Pool((), 1, b"", POOLED)}
    among = registry(member(A), member(B, address=ACCOUNTS[A]), member(C, address=NOBODY), pools=pools)
    epochs = (
        EpochCredits(6),
        EpochCredits.of(
            7,
            (
                (bytes(A), Credit(5, 0)),
                (bytes(B), Credit(6, 0)),
                (bytes(C), Credit(7, 0)),
                (bytes(named(4)), Credit(8, 0)),
                (POOL, Credit(3, 0)),
                (bytes(named(5)), Credit(0, 1)),
            ),
        ),
    )
    voters = {ACCOUNTS[C]: False, ACCOUNTS[A]: True}
    checkpoint = replace(
        state.checkpoint, registry=among, tally=Tally(epochs, {}), electorate=Electorate((), frozenset(), voters)
    )
    block_facts = facts_of(replace(state, recent=(checkpoint,)))
    credited = {ACCOUNTS[A]: 11, POOLED: 3}
    assert credits_list(checkpoint) == (7, credited)
    assert block_facts.credits == ListCommitment(7, list_root(credits_entries(credited)), 2)
    assert block_facts.voters == ListCommitment(1, list_root(voters_entries(voters)), 2)
    nothing = replace(checkpoint, tally=Tally((EpochCredits(8),), {}))
    assert facts_of(replace(state, recent=(nothing,))).credits == EMPTY_LIST
    assert credits_list(state.checkpoint) == (-1, {})
