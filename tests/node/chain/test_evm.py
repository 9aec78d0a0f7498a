"""Payload execution gives the same hashes and accounts on every node, and invalid payloads change nothing."""

from collections.abc import Iterable
from functools import cache
from typing import Any

import pytest
import rlp
from eth.vm.forks.prague.blocks import PragueBlock
from eth.vm.forks.prague.transactions import PragueTransactionBuilder
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, Digest
from consensus.rewards.facts import REWARD, BlockReward, Facts, ListCommitment, facts_proof, facts_root, list_root
from node.chain.execution.evm import Evm, Grant, InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES, BASE_FEE, CONTRACTS, GAS_LIMIT, GenesisAccount, artefact
from node.chain.execution.rows import MemoryRows
from tests.contracts.world import ACCOUNTS, BEGAN, SLOT_S, SPEC, Account, encoded
from tests.node.chain.nested_rlp import nested
from tests.node.chain.payloads import LEADER, attributes, signed
from tests.vectors.payloads import Allotted

pytestmark = pytest.mark.component

BUILDER: Any = PragueTransactionBuilder  # its annotations are narrower than the arguments it accepts
OWNER, OTHER, *_ = ACCOUNTS
NEWCOMER = Address(b"\x55" * 20)
BEACON_ROOTS = Address(bytes.fromhex("000f3df6d732807ef1319fb7b8bb8522d0beac02"))


def opening(who: Account, nonce: int, number: int = 0) -> bytes:
    data = encoded("LucidAnchors", "open", bytes([number]) * 16, bytes(32), bytes(32))
    return signed(who, nonce, ADDRESSES["LucidAnchors"], data)


class PermissiveEvm(Evm):
    """A builder that skips Lucid's transaction rules."""

    def _check(self, one: Any) -> None:
        del one


class CountingRows(MemoryRows):
    """Rows that count their commits."""

    def __init__(self) -> None:
        super().__init__()
        self.commits = 0

    def commit(self, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        self.commits += 1
        super().commit(rows)


@pytest.fixture
def evm() -> Evm:
    return Evm(MemoryRows(), SPEC)


@cache
def first() -> tuple[Digest, bytes]:
    """Build a block for slot 1 that opens two sessions and grants coins to a new account."""
    built = Evm(MemoryRows(), SPEC)
    return built.build(built.genesis, attributes(1, Grant(NEWCOMER, 7)), [opening(OWNER, 0), opening(OTHER, 0)])


def test_genesis_contains_contracts_and_founder_balances(evm: Evm) -> None:
    assert Evm(MemoryRows(), SPEC).genesis == evm.genesis
    assert Evm(MemoryRows(), SPEC._replace(began_s=BEGAN + 1)).genesis != evm.genesis
    view = evm.at(evm.genesis)
    assert len(CONTRACTS) == 9
    for name in CONTRACTS:
        artifact = artefact(name)
        assert artifact is not None
        assert view.code(ADDRESSES[name]).hex() == artifact["code"] != ""
    assert view.balance(Address(OWNER.address)) == 10**18


def test_builder_and_validator_reach_same_state(evm: Evm) -> None:
    name, payload = first()
    builder = Evm(MemoryRows(), SPEC)
    assert builder.build(
        builder.genesis, attributes(1, Grant(NEWCOMER, 7)), [opening(OWNER, 0), opening(OTHER, 0)]
    ) == (
        name,
        payload,
    )
    mine = builder.execute(builder.genesis, attributes(1, Grant(NEWCOMER, 7)), payload)
    theirs = evm.execute(evm.genesis, attributes(1, Grant(NEWCOMER, 7)), payload)
    assert mine == theirs
    assert (theirs.name, theirs.number) == (name, 1)
    assert [receipt.ok for receipt in theirs.receipts] == [True, True]
    assert sum(receipt.gas_used for receipt in theirs.receipts) == theirs.gas_used
    assert {log.address for receipt in theirs.receipts for log in receipt.logs} == {ADDRESSES["LucidAnchors"]}
    assert (builder.payload(name), evm.payload(name)) == (payload, payload)
    view = evm.at(name)
    assert view.balance(NEWCOMER) == 7 * 10**9
    assert view.nonce(Address(OWNER.address)) == 1
    assert evm.at(evm.genesis).nonce(Address(OWNER.address)) == 0


def test_contracts_see_consensus_seed_and_beacon_root(evm: Evm) -> None:
    name, payload = evm.build(evm.genesis, attributes(3), [])
    evm.execute(evm.genesis, attributes(3), payload)
    told = evm.at(name).call(NEWCOMER, BEACON_ROOTS, (BEGAN + 3 * SLOT_S).to_bytes(32, "big"))
    assert (told.ok, told.output) == (True, bytes([103]) * 32)
    assert rlp.decode(payload, PragueBlock).header.mix_hash == bytes([3]) * 32


def test_first_transaction_mints_previous_blocks_reward(evm: Evm) -> None:
    nothing = ListCommitment(0, list_root([]), 0)
    summary = Facts(Digest(b"b" * 32), BlockReward(1, NEWCOMER, 7), nothing, nothing)
    told = attributes(2)._replace(beacon_root=facts_root(summary))
    proof = facts_proof(summary, REWARD)
    data = encoded("RewardMinter", "mint", *summary.reward, told.timestamp, proof)
    name, payload = evm.build(evm.genesis, told, [signed(OWNER, 0, ADDRESSES["RewardMinter"], data), opening(OTHER, 0)])
    assert [receipt.ok for receipt in evm.execute(evm.genesis, told, payload).receipts] == [True, True]
    balance = evm.at(name).call(LEADER, ADDRESSES["LucidToken"], encoded("LucidToken", "balanceOf", NEWCOMER))
    assert int.from_bytes(balance.output, "big") == 7 * 10**18


def test_branches_have_independent_state(evm: Evm) -> None:
    one, payload_one = evm.build(evm.genesis, attributes(1), [opening(OWNER, 0, 1)])
    two, payload_two = evm.build(evm.genesis, attributes(2), [opening(OWNER, 0, 1), opening(OWNER, 1, 2)])
    for payload, slot in ((payload_one, 1), (payload_two, 2)):
        evm.execute(evm.genesis, attributes(slot), payload)
    three, payload_three = evm.build(one, attributes(4), [opening(OWNER, 1, 3)])
    evm.execute(one, attributes(4), payload_three)
    assert [evm.at(name).nonce(Address(OWNER.address)) for name in (one, two, three)] == [1, 2, 2]
    with pytest.raises(InvalidPayloadError, match="the wrong parent"):
        evm.execute(two, attributes(4), payload_three)
    for unknown in (Digest(bytes(32)), Digest(b"\1" * 32)):
        with pytest.raises(KeyError):
            evm.build(unknown, attributes(5), [])
        with pytest.raises(KeyError):
            evm.at(unknown)


def test_builder_skips_invalid_transactions(evm: Evm) -> None:
    poor = Account(77)
    offered = [
        opening(OWNER, 0),
        b"",
        b"\xc0",
        opening(OWNER, 0, 1),  # nonce already used
        opening(OWNER, 2),  # nonce gap
        opening(poor, 0),  # no funds
        signed(OWNER, 1, b"", b"\x60\x00"),  # contract creation
        signed(OWNER, 1, bytes(19) + b"\2"),  # a precompile
        signed(OWNER, 1, ADDRESSES["LucidAnchors"], gas=GAS_LIMIT + 1),
        opening(OTHER, 0),
    ]
    _, payload = evm.build(evm.genesis, attributes(1), offered)
    taken = rlp.decode(payload, PragueBlock).transactions
    assert [one.encode() for one in taken] == [offered[0], offered[-1]]
    assert len(evm.execute(evm.genesis, attributes(1), payload).receipts) == 2


def _priced(nonce: int, **said: Any) -> bytes:
    """Return a transaction from OWNER with some fields overridden."""
    fields: dict[str, Any] = {
        "max_fee_per_gas": 1_000,
        "max_priority_fee_per_gas": 0,
        "gas": 300_000,
        "data": b"",
        "access_list": (),
    }
    fields |= {"chain_id": SPEC.chain_id, "nonce": nonce, "to": ADDRESSES["LucidAnchors"], "value": 0} | said
    unsigned = BUILDER.new_unsigned_dynamic_fee_transaction(**fields)
    return bytes(unsigned.as_signed_transaction(OWNER.key).encode())


def _of_another_chain() -> bytes:
    fields = {"nonce": 1, "gas_price": 7, "gas": 300_000, "to": ADDRESSES["LucidAnchors"], "value": 0, "data": b""}
    unsigned = BUILDER.create_unsigned_transaction(**fields)
    return bytes(unsigned.as_signed_transaction(OWNER.key, chain_id=SPEC.chain_id + 1).encode())


IMPOSSIBLE = {
    "less gas than its lists cost": _priced(1, gas=22_000, access_list=((ADDRESSES["LucidToken"], (0, 1)),)),
    "less gas than its data costs": _priced(1, gas=21_000 + 16 * 100, data=b"x" * 100),
    "more for the leader than is paid": _priced(1, max_priority_fee_per_gas=1_001),
    "another chain": _of_another_chain(),
    "nobody's": b"\2" + rlp.encode([*rlp.decode(_priced(1)[1:])[:-2], b"\xff" * 31 + b"\xee", b"\1"]),
}
"""Transactions that are invalid in Ethereum but that py-evm mishandles or accepts (found by fuzzing against EELS)."""


@pytest.mark.parametrize("transaction", IMPOSSIBLE.values(), ids=IMPOSSIBLE)
def test_ethereum_invalid_transaction_is_skipped_and_rejected_in_block(evm: Evm, transaction: bytes) -> None:
    usual, later = opening(OWNER, 0), opening(OWNER, 1, 1)
    _, payload = evm.build(evm.genesis, attributes(1), [usual, transaction, later])
    block = rlp.decode(payload, PragueBlock)
    assert [one.encode() for one in block.transactions] == [usual, later]
    node = Evm(MemoryRows(), SPEC)
    assert [one.ok for one in node.execute(node.genesis, attributes(1), payload).receipts] == [True, True]
    other = block.copy(transactions=(block.transactions[0], BUILDER().decode(transaction)))
    with pytest.raises(InvalidPayloadError, match=r"^(a|the) transaction"):
        evm.execute(evm.genesis, attributes(1), rlp.encode(other))


CLEARER = Address(b"\xce" * 20)
SLOTS = 10


def test_receipt_shows_gas_paid_when_calldata_floor_applies() -> None:
    """EIP-7623: py-evm counted a larger refund than it paid, so receipt and balance differed (found by fuzzing against
    EELS).
    """
    code = b"".join(b"\x5f\x35\x60" + bytes([slot]) + b"\x55" for slot in range(SLOTS))  # SSTORE(slot, CALLDATALOAD(0))
    accounts = {**Evm(MemoryRows(), SPEC)._accounts(SPEC), CLEARER: GenesisAccount(0, 1, code)}
    evm = Allotted(MemoryRows(), SPEC, accounts)
    sets, clears = bytes(31) + b"\1", bytes(32) + b"x" * 3_000
    offered = [signed(OWNER, 0, CLEARER, sets), signed(OTHER, 0, CLEARER, clears)]
    name, payload = evm.build(evm.genesis, attributes(1), offered)
    receipt = evm.execute(evm.genesis, attributes(1), payload).receipts[1]
    owned = [evm.at(one).balance(Address(OTHER.address)) for one in (evm.genesis, name)]
    assert receipt.gas_used == 21_000 + 10 * 32 + 40 * 3_000 == (owned[0] - owned[1]) // BASE_FEE


def test_failed_call_is_included_with_failed_receipt(evm: Evm) -> None:
    name, payload = evm.build(evm.genesis, attributes(1), [opening(OWNER, 0), opening(OWNER, 1)])
    done = evm.execute(evm.genesis, attributes(1), payload)
    assert done.name == name
    assert [(receipt.ok, len(receipt.logs)) for receipt in done.receipts] == [(True, 1), (False, 0)]


@pytest.mark.parametrize(
    "transaction",
    [
        signed(OWNER, 0, b"", b"\x60\x00"),
        signed(OWNER, 0, bytes(19) + b"\1"),
        signed(OWNER, 0, bytes(19) + b"\x11"),
    ],
    ids=["creates", "precompile", "last precompile"],
)
def test_block_with_creation_or_precompile_call_is_rejected(transaction: bytes) -> None:
    lax, rows = PermissiveEvm(MemoryRows(), SPEC), CountingRows()
    _, payload = lax.build(lax.genesis, attributes(1), [transaction])
    assert len(lax.execute(lax.genesis, attributes(1), payload).receipts) == 1
    evm = Evm(rows, SPEC)
    with pytest.raises(InvalidPayloadError, match=r"^(a|the) transaction"):
        evm.execute(evm.genesis, attributes(1), payload)
    assert rows.commits == 1  # the genesis


CHANGES = {
    "timestamp": BEGAN + 2 * SLOT_S,
    "mix_hash": b"\7" * 32,
    "coinbase": b"\7" * 20,
    "parent_beacon_block_root": b"\7" * 32,
    "gas_limit": GAS_LIMIT - 1,
    "extra_data": b"x",
    "blob_gas_used": 131_072,
    "state_root": b"\7" * 32,
    "receipt_root": b"\7" * 32,
    "transaction_root": b"\7" * 32,
    "bloom": 7,
    "gas_used": 7,
    "base_fee_per_gas": 8,
    "block_number": 2,
    "withdrawals_root": b"\7" * 32,
    "requests_hash": b"\7" * 32,
    "excess_blob_gas": 1,
    "difficulty": 1,
    "nonce": b"\7" * 8,
    "uncles_hash": b"\7" * 32,
}


@pytest.mark.parametrize("field", CHANGES)
def test_altered_header_is_rejected_without_side_effects(field: str) -> None:
    rows = CountingRows()
    evm = Evm(rows, SPEC)
    block = rlp.decode(first()[1], PragueBlock)
    other = block.copy(header=block.header.copy(**{field: CHANGES[field]}))
    before = dict(rows.rows)
    with pytest.raises(InvalidPayloadError):
        evm.execute(evm.genesis, attributes(1, Grant(NEWCOMER, 7)), rlp.encode(other))
    assert (rows.rows, rows.commits) == (before, 1)


def test_grants_differing_from_consensus_are_rejected(evm: Evm) -> None:
    for grants in ((), (Grant(NEWCOMER, 8),), (Grant(LEADER, 7),), (Grant(NEWCOMER, 7), Grant(NEWCOMER, 7))):
        with pytest.raises(InvalidPayloadError, match="grants differ"):
            evm.execute(evm.genesis, attributes(1, *grants), first()[1])


@given(st.data())
def test_corrupt_payload_is_rejected_without_writes(data: st.DataObject) -> None:
    """Covers damaged payloads and arbitrary bytes."""
    rows = CountingRows()
    evm, payload = Evm(rows, SPEC), bytearray(first()[1])
    if data.draw(st.booleans()):
        for _ in range(data.draw(st.integers(1, 3))):
            payload[data.draw(st.integers(0, len(payload) - 1))] = data.draw(st.integers(0, 255))
        payload = payload[: data.draw(st.integers(len(payload) // 2, len(payload)))]
    else:
        payload = bytearray(data.draw(st.binary(max_size=80)))
    if bytes(payload) == first()[1]:
        return
    with pytest.raises(InvalidPayloadError):
        evm.execute(evm.genesis, attributes(1, Grant(NEWCOMER, 7)), bytes(payload))
    assert rows.commits == 1


def test_oversized_initcode_aborts_frame_before_other_checks(evm: Evm) -> None:
    """EIP-3860: py-evm checked the balance first and continued with 0 where other clients abort (found by fuzzing
    against EELS).
    """
    size = (50_000).to_bytes(3, "big")
    for value in (b"\x60\x00", b"\x61\x01\x2c"):  # zero, and more than the balance
        creates = b"\x60\x00" + b"\x62" + size + b"\x60\x00" + value + b"\xf5\x00"  # CREATE2(value, 0, size, 0), STOP
        vm = evm.at(evm.genesis)._vm
        made = vm.execute_bytecode(
            origin=LEADER, gas_price=0, gas=400_000, to=LEADER, sender=LEADER, value=0, data=b"", code=creates
        )
        assert made.is_error


@pytest.mark.parametrize("depth", [20, 900, 20_000])
def test_deeply_nested_rlp_is_rejected_without_crash(evm: Evm, depth: int) -> None:
    """py-evm raises the recursion limit so far that Python can overflow its C stack."""
    deep = nested(depth)
    _, payload = first()
    fields: Any = rlp.decode(payload)
    for wrong in (
        deep,
        bytes(rlp.encode([fields[0], [b"\2" + deep], *fields[2:]])),
        bytes(rlp.encode([fields[0], [b"\1" + deep]])),
    ):
        with pytest.raises(InvalidPayloadError):
            evm.execute(evm.genesis, attributes(1, Grant(NEWCOMER, 7)), wrong)
    builder = Evm(MemoryRows(), SPEC)
    made = builder.build(builder.genesis, attributes(1), [deep, b"\2" + deep, b"\1" + deep, b""])
    assert made == builder.build(builder.genesis, attributes(1), [])
