"""Commitments passed to the contracts: only genuine facts and list entries verify. Checked against an independent
implementation.
"""

from collections.abc import Callable, Sequence

import pytest
from eth_abi.abi import encode
from hypothesis import assume, given
from hypothesis import strategies as st

from consensus.ids import Address, Digest, keccak256
from consensus.rewards.facts import (
    BLOCK,
    CREDITS,
    NOBODY,
    REWARD,
    VOTERS,
    BlockReward,
    Facts,
    ListCommitment,
    credits_entries,
    facts_leaves,
    facts_proof,
    facts_root,
    list_proofs,
    list_root,
    voters_entries,
)
from tests.consensus.reference import is_fact, is_listed
from tests.examples import examples

NUMBERS = st.one_of(st.integers(0, 3), st.integers(0, 2**256 - 1))
HASHES = st.binary(min_size=32, max_size=32).map(Digest)
ADDRESSES = st.binary(min_size=20, max_size=20).map(Address)
LISTS = st.builds(ListCommitment, NUMBERS, HASHES, NUMBERS)
FACTS = st.builds(Facts, HASHES, st.builds(BlockReward, NUMBERS, ADDRESSES, NUMBERS), LISTS, LISTS)
SAMPLE_FACTS = Facts(
    Digest(b"b" * 32),
    BlockReward(7, Address(b"p" * 20), 50),
    ListCommitment(3, Digest(b"c" * 32), 9),
    ListCommitment(1, Digest(b"v" * 32), 4),
)
NONE = Digest(bytes(32))


def hashed(prefix: int, *parts: bytes) -> Digest:
    return Digest(keccak256(bytes([prefix]) + b"".join(parts)))


def abi_encoded_leaves(summary: Facts) -> list[bytes]:
    """Return the leaf data as encoded by eth-abi."""
    lists = [encode(["uint256", "bytes32", "uint256"], list(one)) for one in (summary.credits, summary.voters)]
    reward = encode(["uint256", "address", "uint256"], list(summary.reward))
    return [encode(["bytes32"], [summary.block]), reward, *lists]


def top(entries: Sequence[bytes]) -> bytes:
    """Compute the tree top recursively: the left subtree takes the largest power of two below the entry count."""
    if len(entries) == 1:
        return entries[0]
    at = 1 << (len(entries) - 1).bit_length() - 1
    return hashed(1, top(entries[:at]), top(entries[at:]))


def entries(count: int) -> list[Digest]:
    return [hashed(0, number.to_bytes(4, "big")) for number in range(count)]


@given(FACTS)
def test_root_commits_to_four_abi_encoded_leaves(summary: Facts) -> None:
    leaves = [hashed(0, data) for data in abi_encoded_leaves(summary)]
    assert list(facts_leaves(summary)) == leaves
    assert facts_root(summary) == top(leaves)


def test_root_matches_pinned_value() -> None:
    assert facts_root(SAMPLE_FACTS).hex() == "ff3ed38d5aeb7d1d50007b6c6820393beaa53ddf88eb37999e8a7c769dd0d4b4"


@given(FACTS, st.sampled_from([BLOCK, REWARD, CREDITS, VOTERS]), st.data())
def test_fact_proof_verifies_only_for_its_index_leaf_and_root(summary: Facts, index: int, data: st.DataObject) -> None:
    leaves = facts_leaves(summary)
    assume(len({*leaves}) == 4)  # identical lists would verify at both indices
    root, leaf, proof = facts_root(summary), leaves[index], facts_proof(summary, index)
    assert is_fact(root, index, leaf, proof)
    for other in {-1, 0, 1, 2, 3, 4, 5, index + 4, index - 4} - {index}:
        assert not is_fact(root, other, leaf, proof)
    assert not is_fact(data.draw(HASHES.filter(lambda one: one != root)), index, leaf, proof)
    assert not is_fact(root, index, data.draw(HASHES.filter(lambda one: one != leaf)), proof)
    for false in ((), proof[:1], (*proof, NONE), proof[::-1], (proof[0], NONE), (NONE, proof[1])):
        assert not is_fact(root, index, leaf, false)
    assert not is_fact(root, index, leaf, (Digest(proof[0] + b"\0"), proof[1]))
    assert not is_fact(root, index, Digest(leaf[1:]), proof)


@given(FACTS, FACTS)
def test_different_facts_have_different_roots(one: Facts, other: Facts) -> None:
    assert (facts_root(one) == facts_root(other)) == (one == other)
    swapped = one._replace(credits=one.voters, voters=one.credits)
    assert (facts_root(one) == facts_root(swapped)) == (one.credits == one.voters)


@pytest.mark.parametrize("index", [-1, 4, -4])
def test_out_of_range_fact_index_is_rejected(index: int) -> None:
    with pytest.raises(IndexError):
        facts_proof(SAMPLE_FACTS, index)


@pytest.mark.parametrize(
    "wrong",
    [
        SAMPLE_FACTS._replace(block=Digest(b"b" * 31)),
        SAMPLE_FACTS._replace(reward=SAMPLE_FACTS.reward._replace(payee=Address(b"p" * 32))),
        SAMPLE_FACTS._replace(reward=SAMPLE_FACTS.reward._replace(slot=-1)),
        SAMPLE_FACTS._replace(reward=SAMPLE_FACTS.reward._replace(amount=1 << 256)),
        SAMPLE_FACTS._replace(credits=SAMPLE_FACTS.credits._replace(root=Digest(b""))),
        SAMPLE_FACTS._replace(voters=SAMPLE_FACTS.voters._replace(size=-1)),
    ],
)
def test_value_that_does_not_fit_its_abi_type_is_rejected(wrong: Facts) -> None:
    for make in (facts_leaves, facts_root, lambda one: facts_proof(one, REWARD)):
        with pytest.raises(ValueError):
            make(wrong)


def test_maximum_integers_and_zero_address_are_accepted() -> None:
    most = (1 << 256) - 1
    summary = SAMPLE_FACTS._replace(reward=BlockReward(most, NOBODY, most))
    assert facts_root(summary) == top([hashed(0, data) for data in abi_encoded_leaves(summary)])


@given(st.dictionaries(ADDRESSES, NUMBERS, max_size=9), st.dictionaries(ADDRESSES, st.booleans(), max_size=9))
def test_entries_are_sorted_by_account_and_abi_encoded(
    credited: dict[Address, int], voters: dict[Address, bool]
) -> None:
    assert credits_entries(credited) == [
        hashed(0, encode(["address", "uint256"], [account, credited[account]])) for account in sorted(credited)
    ]
    assert voters_entries(voters) == [
        hashed(0, encode(["address", "bool"], [account, voters[account]])) for account in sorted(voters)
    ]
    assert credits_entries(dict(reversed(credited.items()))) == credits_entries(credited)


@pytest.mark.parametrize(
    "make",
    [
        lambda: credits_entries({Address(b"a" * 20): -1}),
        lambda: credits_entries({Address(b"a" * 20): 1 << 256}),
        lambda: credits_entries({Address(b"a" * 21): 1}),
        lambda: voters_entries({Address(b"a" * 19): True}),
    ],
)
def test_invalid_entry_is_rejected(make: Callable[[], list[Digest]]) -> None:
    with pytest.raises(ValueError):
        make()


@pytest.mark.parametrize("count", [*range(1, 34), 63, 64, 65, 127, 200])
def test_every_entry_proof_verifies(count: int) -> None:
    below = entries(count)
    root, proofs = list_root(below), list_proofs(below)
    assert root == hashed(2, count.to_bytes(32, "big"), top(below))
    assert len(proofs) == count
    for index, proof in enumerate(proofs):
        assert len(proof) <= (count - 1).bit_length()
        assert is_listed(root, count, index, below[index], proof)


@pytest.mark.parametrize("count", range(1, 8))
def test_proof_fails_for_other_entry_index_count_or_root(count: int) -> None:
    below = entries(count)
    root, other = list_root(below), list_root(entries(count + 1))
    for index, proof in enumerate(list_proofs(below)):
        holding = [
            (claimed, at, number)
            for claimed in range(2 * count + 3)
            for at in range(-2, claimed + 2)
            for number in range(count)
            if is_listed(root, claimed, at, below[number], proof)
        ]
        assert holding == [(count, index, index)]
        assert not is_listed(other, count, index, below[index], proof)


@given(st.integers(1, 40), st.data())
def test_modified_proof_fails(count: int, data: st.DataObject) -> None:
    below = entries(count)
    root, index = list_root(below), data.draw(st.integers(0, count - 1))
    proof = list_proofs(below)[index]
    at = data.draw(st.integers(0, len(proof)))
    more = data.draw(st.sampled_from([NONE, Digest(b""), root, *proof]))
    assert not is_listed(root, count, index, below[index], (*proof[:at], more, *proof[at:]))
    if proof:
        at = data.draw(st.integers(0, len(proof) - 1))
        flipped = bytearray(proof[at])
        flipped[data.draw(st.integers(0, 31))] ^= 1 << data.draw(st.integers(0, 7))
        for false in ((), (Digest(bytes(flipped)),), (Digest(proof[at][:31]),), (Digest(proof[at] + b"\0"),)):
            assert not is_listed(root, count, index, below[index], (*proof[:at], *false, *proof[at + 1 :]))


def test_count_beyond_uint256_fails() -> None:
    most = (1 << 256) - 1
    node, proof = NONE, [hashed(0, bytes([level])) for level in range(256)]
    for sibling in proof:
        node = hashed(1, node, sibling)
    root = hashed(2, most.to_bytes(32, "big"), node)
    assert is_listed(root, most, 0, NONE, proof)
    assert not is_listed(root, most + 1, 0, NONE, proof)


def test_empty_list_has_root_and_no_members() -> None:
    assert list_root([]) == hashed(2, bytes(32))
    assert list_proofs([]) == []
    assert not is_listed(list_root([]), 0, 0, NONE, ())


@given(st.integers(1, examples(200)), st.data())
def test_different_lists_have_different_roots(count: int, data: st.DataObject) -> None:
    below = entries(count)
    at = data.draw(st.integers(0, count - 1))
    new = hashed(0, b"new")
    others = [
        [*below, below[-1]],
        [*below, new],
        below[:at] + below[at + 1 :],
        [*below[:at], new, *below[at + 1 :]],
        [hashed(1, *below[:2]), *below[2:]] if count > 1 else [],
    ]
    assert list_root(below) not in {list_root(other) for other in others}


def test_leaf_order_matches_index_constants() -> None:
    assert [Facts._fields[index] for index in (BLOCK, REWARD, CREDITS, VOTERS)] == [
        "block",
        "reward",
        "credits",
        "voters",
    ]
