"""Anyone can mint, commit or enrol once with a proof of a block's consensus facts, and never without one."""

from collections.abc import Sequence
from typing import Any, Final

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ids import Address, Digest, keccak256
from consensus.rewards.facts import (
    CREDITS,
    NOBODY,
    REWARD,
    VOTERS,
    BlockReward,
    Facts,
    ListCommitment,
    credits_entries,
    facts_proof,
    list_proofs,
    list_root,
    voters_entries,
)
from consensus.rewards.reward import LUCID, SLOT_MAX
from tests.consensus.reference import is_listed
from tests.contracts.world import ACCOUNTS, SLOT_S, ContractEvent, Reverted, World
from tests.examples import examples

pytestmark = pytest.mark.component

ANYBODY, *NODES = ACCOUNTS
PAYEES: Final = [Address(node.address) for node in NODES]
NO_LIST: Final = ListCommitment(0, list_root([]), 0)
NOTHING: Final = Facts(Digest(b"b" * 32), BlockReward(0, NOBODY, 0), NO_LIST, NO_LIST)
RING: Final = 8_191
"""The number of roots that EIP-4788 retains."""


def hex_address(account: bytes) -> str:
    return "0x" + account.hex()


@pytest.fixture
def world() -> World:
    made = World()
    made.pass_blocks(3)
    return made


# ------------------------------------------------------------------ RewardMinter


def reward_facts(slot: int, payee: Address = PAYEES[0], amount: int = 7) -> Facts:
    return NOTHING._replace(reward=BlockReward(slot, payee, amount))


def mint_call(world: World, summary: Facts) -> tuple[Any, ...]:
    """Start a block with `summary` and return the call that mints their reward."""
    return "RewardMinter", "mint", *summary.reward, world.start_block_with(summary), facts_proof(summary, REWARD)


def test_minter_slot_maximum_matches_consensus(world: World) -> None:
    assert world.ask("RewardMinter", "SLOT_MAX") == SLOT_MAX


def test_anyone_can_mint_reward_in_its_block_or_later(world: World) -> None:
    first = mint_call(world, reward_facts(9, PAYEES[0], 50))
    done = world.send(ANYBODY, *first)
    minted = ContractEvent("RewardMinted", {"slot": 9, "payee": hex_address(PAYEES[0]), "amount": 50})
    moved = {"from": hex_address(NOBODY), "to": hex_address(PAYEES[0]), "value": 50 * LUCID}
    assert done.events == (ContractEvent("Transfer", moved), minted)
    late = mint_call(world, reward_facts(10, PAYEES[1], 1))
    world.pass_blocks(RING - 1)
    world.send(ANYBODY, *late)
    assert [world.ask("LucidToken", "balanceOf", who) for who in (*PAYEES[:2], ANYBODY.address)] == [
        50 * LUCID,
        LUCID,
        0,
    ]
    assert world.ask("LucidToken", "totalSupply") == 51 * LUCID


def test_slot_is_minted_only_once(world: World) -> None:
    slots = (0, 1, 127, 128, 255, 256, 257, 2**256 - 1)
    for done, slot in enumerate(slots):
        assert [world.ask("RewardMinter", "minted", one) for one in slots] == [at < done for at in range(len(slots))]
        call = mint_call(world, reward_facts(slot))
        world.send(ANYBODY, *call)
        assert world.refusal(ANYBODY, *call) == ("MintedAlready", (slot,))
    for slot in slots:
        again = mint_call(world, reward_facts(slot, PAYEES[1], 8))
        assert world.refusal(ANYBODY, *again) == ("MintedAlready", (slot,))
    assert world.ask("LucidToken", "totalSupply") == 7 * len(slots) * LUCID
    assert not world.ask("RewardMinter", "minted", 2)


def test_mint_without_valid_proof_reverts(world: World) -> None:
    summary = reward_facts(9, PAYEES[0], 7)
    _, _, slot, payee, amount, time, proof = mint_call(world, summary)
    other = world.start_block_with(reward_facts(10, PAYEES[0], 7))
    turned, zeros = proof[::-1], (bytes(32), bytes(32))
    refused: list[tuple[Any, ...]] = [
        (8, payee, amount, time, proof),
        (slot, PAYEES[1], amount, time, proof),
        (slot, payee, 8, time, proof),
        (slot, payee, amount, other, proof),
        (slot, payee, amount, time, turned),
        (slot, payee, amount, time, zeros),
        (slot, payee, amount, time, (proof[0], bytes(32))),
        (slot, payee, amount, time, (bytes(32), proof[1])),
        *((slot, payee, amount, time, facts_proof(summary, index)) for index in (0, CREDITS, VOTERS)),
    ]
    for said in refused:
        assert world.refusal(ANYBODY, "RewardMinter", "mint", *said) == ("NotAFact", (REWARD, said[3]))
    for never in (0, time - 1, other + SLOT_S, 2**256 - 1):
        said = (slot, payee, amount, never, proof)
        assert world.refusal(ANYBODY, "RewardMinter", "mint", *said) == ("NoBlockAt", (never,))
    assert world.ask("LucidToken", "totalSupply") == 0
    world.send(ANYBODY, "RewardMinter", "mint", slot, payee, amount, time, proof)


def test_proof_expires_when_its_root_is_overwritten(world: World) -> None:
    call = mint_call(world, reward_facts(9))
    world.pass_blocks(RING)
    assert world.refusal(ANYBODY, *call) == ("NoBlockAt", (call[5],))


def test_zero_payee_zero_amount_or_excess_amount_reverts_despite_proof(world: World) -> None:
    for summary in (reward_facts(9, NOBODY, 7), reward_facts(9, PAYEES[0], 0), reward_facts(9, NOBODY, 0)):
        assert world.refusal(ANYBODY, *mint_call(world, summary)) == ("NothingToMint", (9,))
    for amount in (51, 2**256 - 1):
        assert world.refusal(ANYBODY, *mint_call(world, reward_facts(9, PAYEES[0], amount))) == (
            "AboveSlotMax",
            (amount,),
        )
    assert not world.ask("RewardMinter", "minted", 9)
    world.send(ANYBODY, *mint_call(world, reward_facts(9, PAYEES[0], 50)))


MINTINGS = st.lists(
    st.tuples(st.integers(0, 4), st.integers(0, 2), st.sampled_from([0, 1, 2, 49, 50, 51]), st.integers(0, 3)),
    min_size=1,
    max_size=12,
)
"""Steps of (slot, payee, amount, which earlier call to replay, if any)."""


@given(MINTINGS)
@settings(max_examples=examples(200))
def test_total_supply_equals_rewards_of_distinct_minted_slots(steps: list[tuple[int, int, int, int]]) -> None:
    world, paid, sent = World(), dict[int, tuple[Address, int]](), list[tuple[Any, ...]]()
    for slot, payee, amount, again in steps:
        call = sent[-again] if 0 < again <= len(sent) else mint_call(world, reward_facts(slot, PAYEES[payee], amount))
        sent.append(call)
        try:
            world.send(ANYBODY, *call)
        except Reverted:
            assert call[2] in paid or not 0 < call[4] <= 50
        else:
            assert call[2] not in paid
            paid[call[2]] = (call[3], call[4])
    assert world.ask("LucidToken", "totalSupply") == LUCID * sum(amount for _, amount in paid.values())
    for who in PAYEES[:3]:
        due = LUCID * sum(amount for payee, amount in paid.values() if payee == who)
        assert world.ask("LucidToken", "balanceOf", who) == due


# ------------------------------------------------------------------ WorkCreditsOracle: credits


def credits_facts(epoch: int, credited: dict[Address, int]) -> Facts:
    entries = credits_entries(credited)
    return NOTHING._replace(credits=ListCommitment(epoch, list_root(entries), len(entries)))


def commit_call(world: World, summary: Facts) -> tuple[Any, ...]:
    return (
        "WorkCreditsOracle",
        "commit",
        *summary.credits,
        world.start_block_with(summary),
        facts_proof(summary, CREDITS),
    )


CREDITED: Final = {account: 1_000 * at for at, account in enumerate(PAYEES)}


def test_epoch_credits_are_committed_once_and_each_is_provable(world: World) -> None:
    summary = credits_facts(3, CREDITED)
    root, count = summary.credits.root, len(PAYEES)
    call = commit_call(world, summary)
    done = world.send(ANYBODY, *call)
    assert done.events == (ContractEvent("CreditsCommitted", {"hour": 3, "root": root, "count": count}),)
    assert [world.ask("WorkCreditsOracle", "creditsRoot", epoch) for epoch in (2, 3)] == [bytes(32), root]
    proofs = list_proofs(credits_entries(CREDITED))
    for index, account in enumerate(sorted(CREDITED)):
        said = (3, account, CREDITED[account], index, count, proofs[index])
        assert world.ask("WorkCreditsOracle", "hasCredits", *said)
        for changed in (
            (3, PAYEES[0] if account != PAYEES[0] else PAYEES[1], *said[2:]),
            (3, account, CREDITED[account] + 1, *said[3:]),
            (*said[:3], index ^ 1, count, proofs[index]),
            (*said[:4], count + 1, proofs[index]),
            (*said[:4], count - 1, proofs[index]),
            (*said[:5], proofs[index][:-1]),
            (*said[:5], (*proofs[index], bytes(32))),
        ):
            assert not world.ask("WorkCreditsOracle", "hasCredits", *changed)
    with pytest.raises(Reverted, match="HourUnknown"):
        world.ask("WorkCreditsOracle", "hasCredits", 2, PAYEES[0], 0, 0, count, proofs[0])
    for again in (call, commit_call(world, credits_facts(3, {PAYEES[0]: 1}))):
        assert world.refusal(ANYBODY, *again) == ("CommittedAlready", (3,))
    assert world.ask("WorkCreditsOracle", "creditsRoot", 3) == root


def test_commit_without_valid_proof_reverts(world: World) -> None:
    summary = credits_facts(3, CREDITED)._replace(voters=ListCommitment(4, Digest(b"v" * 32), 5))
    _, _, epoch, root, count, time, proof = commit_call(world, summary)
    for said in (
        (2, root, count, time, proof),
        (epoch, b"v" * 32, count, time, proof),
        (epoch, root, count + 1, time, proof),
        (epoch, root, count, time, proof[::-1]),
        (*summary.voters, time, facts_proof(summary, VOTERS)),  # the voter list instead of the credits
        (*summary.voters, time, proof),
    ):
        assert world.refusal(ANYBODY, "WorkCreditsOracle", "commit", *said) == ("NotAFact", (CREDITS, time))
    unknown = (epoch, root, count, time + SLOT_S, proof)
    assert world.refusal(ANYBODY, "WorkCreditsOracle", "commit", *unknown) == ("NoBlockAt", (time + SLOT_S,))
    rootless = summary._replace(credits=ListCommitment(3, Digest(bytes(32)), 0))
    assert world.refusal(ANYBODY, *commit_call(world, rootless)) == ("NoList", ())
    world.send(ANYBODY, *commit_call(world, credits_facts(3, {})))  # an epoch without credits can be committed
    assert not world.ask("WorkCreditsOracle", "hasCredits", 3, PAYEES[0], 0, 0, 0, [])


@given(st.integers(1, 20), st.data())
@settings(max_examples=examples(300))
def test_contract_accepts_same_proofs_as_reference(count: int, data: st.DataObject) -> None:
    """Try valid and corrupt proofs, with the correct index and count and with others."""
    credited = {Address(keccak256(bytes([number]))[:20]): number for number in range(count)}
    summary, entries = credits_facts(1, credited), credits_entries(credited)
    world = World()
    world.send(ANYBODY, *commit_call(world, summary))
    number = data.draw(st.integers(0, count - 1))
    account = sorted(credited)[number]
    proof = list(list_proofs(entries)[number])
    index, claimed = number, count
    if not (is_whole := data.draw(st.booleans())):
        index, claimed = data.draw(st.integers(0, count)), data.draw(st.integers(0, 2 * count))
        parts = st.sampled_from([bytes(32), *proof]).map(Digest)
        proof = data.draw(st.sampled_from([proof, proof[1:], proof[:-1], proof[::-1], [*proof, data.draw(parts)]]))
    expected = is_listed(summary.credits.root, claimed, index, entries[number], proof)
    assert expected or not is_whole
    said = (1, account, credited[account], index, claimed, proof)
    assert world.ask("WorkCreditsOracle", "hasCredits", *said) == expected


# ------------------------------------------------------------------ WorkCreditsOracle: voters


def voters_facts(era: int, eligible: dict[Address, bool]) -> Facts:
    entries = voters_entries(eligible)
    return NOTHING._replace(voters=ListCommitment(era, list_root(entries), len(entries)))


def enrol_call(world: World, era: int, eligible: dict[Address, bool], accounts: Sequence[Address]) -> tuple[Any, ...]:
    """Start a block with the voter list and return the call that enrols `accounts` in the given order."""
    summary, ordered = voters_facts(era, eligible), sorted(eligible)
    proofs = list_proofs(voters_entries(eligible))
    indexes = [ordered.index(account) for account in accounts]
    entries = [(index, ordered[index], eligible[ordered[index]]) for index in indexes]
    time, proof = world.start_block_with(summary), facts_proof(summary, VOTERS)
    return "WorkCreditsOracle", "enrol", *summary.voters, time, proof, entries, [proofs[index] for index in indexes]


def votes(world: World) -> list[int]:
    return [world.ask("EligibilityManager", "getVotes", account) for account in PAYEES]


def test_anyone_with_proof_can_grant_and_revoke_eligibility(world: World) -> None:
    listed = dict.fromkeys(PAYEES[:4], True) | {PAYEES[4]: False}
    done = world.send(ANYBODY, *enrol_call(world, 5, listed, PAYEES[:3]))
    changed = [
        ContractEvent("EligibilityChanged", {"node": hex_address(node), "eligible": True}) for node in PAYEES[:3]
    ]
    root = voters_facts(5, listed).voters.root
    assert done.events == (*changed, ContractEvent("VotersEnrolled", {"era": 5, "root": root, "taken": 3}))
    assert votes(world) == [1, 1, 1, 0, 0, 0, 0]
    world.send(NODES[3], *enrol_call(world, 5, listed, [PAYEES[3], PAYEES[4]]))
    assert votes(world) == [1, 1, 1, 1, 0, 0, 0]
    world.send(ANYBODY, *enrol_call(world, 6, {PAYEES[0]: False, PAYEES[1]: True}, PAYEES[:2]))
    assert votes(world) == [0, 1, 1, 1, 0, 0, 0]  # unlisted accounts are unchanged
    assert [world.ask("WorkCreditsOracle", "takenFrom", one) for one in PAYEES[:6]] == [7, 7, 6, 6, 6, 0]


def test_entry_applies_once_per_era_and_never_from_older_era(world: World) -> None:
    world.send(ANYBODY, *enrol_call(world, 5, {PAYEES[0]: True, PAYEES[1]: False}, PAYEES[:2]))
    for era, listed in ((4, False), (5, False), (0, False), (5, True)):
        done = world.send(ANYBODY, *enrol_call(world, era, {PAYEES[0]: listed}, PAYEES[:1]))
        assert [(event.name, event.said["taken"]) for event in done.events] == [("VotersEnrolled", 0)]
    mixed = world.send(
        ANYBODY, *enrol_call(world, 4, dict.fromkeys(PAYEES[:4], True), [PAYEES[at] for at in (0, 2, 1, 3)])
    )
    assert mixed.events[-1].said["taken"] == 2  # stale entries do not block the others
    assert votes(world) == [1, 0, 1, 1, 0, 0, 0]
    twice = enrol_call(world, 7, {PAYEES[0]: False, PAYEES[5]: True}, [PAYEES[5], PAYEES[5], PAYEES[0]])
    assert world.send(ANYBODY, *twice).events[-1].said["taken"] == 2
    assert votes(world) == [0, 0, 1, 1, 0, 1, 0]
    world.pass_blocks()
    assert world.ask("EligibilityManager", "getPastTotalSupply", world.block - 1) == 3


def test_skipped_entries_affect_no_account(world: World) -> None:
    """This includes the zero address, which the unused array elements would otherwise denote."""
    listed = {NOBODY: True, PAYEES[0]: True, PAYEES[1]: True}
    world.send(ANYBODY, *enrol_call(world, 5, listed, [*listed]))
    again = world.send(ANYBODY, *enrol_call(world, 5, listed, [*listed]))
    assert [event.name for event in again.events] == ["VotersEnrolled"]
    assert world.ask("EligibilityManager", "getVotes", NOBODY) == 1


def test_enrol_without_valid_proofs_reverts(world: World) -> None:
    listed = {account: at < 4 for at, account in enumerate(PAYEES)}
    contract, function, *fact, entries, proofs = enrol_call(world, 5, listed, PAYEES[:5])
    era, root, count, time, proof = fact

    def refused(*said: Any) -> tuple[str, tuple[Any, ...]]:
        return world.refusal(ANYBODY, contract, function, *said)

    for other in ((6, root, count, time, proof), (era, b"r" * 32, count, time, proof), (era, root, 8, time, proof)):
        assert refused(*other, entries, proofs) == ("NotAFact", (VOTERS, time))
    of_credits = facts_proof(voters_facts(5, listed), CREDITS)
    assert refused(era, root, count, time, of_credits, entries, proofs) == ("NotAFact", (VOTERS, time))
    assert refused(era, root, count, time + 1, proof, entries, proofs) == ("NoBlockAt", (time + 1,))
    assert refused(*fact, entries, proofs[:-1]) == ("LengthsDiffer", (5, 4))
    assert refused(*fact, entries[1:], proofs) == ("LengthsDiffer", (4, 5))
    index, account, eligible = entries[-1]
    for false, its in (
        ((index, account, not eligible), proofs[-1]),
        ((index, ANYBODY.address, eligible), proofs[-1]),
        ((index ^ 1, account, eligible), proofs[-1]),
        ((count, account, eligible), proofs[-1]),
        ((index, account, eligible), proofs[-1][:-1]),
        ((index, account, eligible), (*proofs[-1], bytes(32))),
        ((index, account, eligible), proofs[0]),
    ):
        assert refused(*fact, [*entries[:-1], false], [*proofs[:-1], its]) == ("NotListed", (false[0],))
    assert votes(world) == [0] * 7  # the entries before the invalid one are reverted too
    world.send(ANYBODY, contract, function, *fact, entries, proofs)
    assert votes(world) == [1, 1, 1, 1, 0, 0, 0]


@given(st.lists(st.tuples(st.integers(0, 3), st.integers(1, 127), st.integers(0, 127)), min_size=1, max_size=6))
@settings(max_examples=examples(75))
def test_eligibility_follows_latest_era_of_each_account(steps: list[tuple[int, int, int]]) -> None:
    """Each step is an era, a bitmask of the listed accounts and a bitmask of the eligible ones."""
    world, newest = World(), dict[Address, tuple[int, bool]]()
    for era, listed, eligible in steps:
        said = {one: bool(eligible >> at & 1) for at, one in enumerate(PAYEES) if listed >> at & 1}
        done = world.send(ANYBODY, *enrol_call(world, era, said, list(said)))
        fresh = {one: (era, may) for one, may in said.items() if one not in newest or newest[one][0] < era}
        assert done.events[-1].said["taken"] == len(fresh)
        newest |= fresh
    assert votes(world) == [int(newest.get(account, (0, False))[1]) for account in PAYEES]
    world.pass_blocks()
    assert world.ask("EligibilityManager", "getPastTotalSupply", world.block - 1) == sum(votes(world))
