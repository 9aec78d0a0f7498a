"""Transactions: signing is compatible with other implementations, and invalid input is rejected with a reason."""

from contextlib import suppress
from typing import Any

import pytest
import rlp
from eth.vm.forks.prague.transactions import PragueTransactionBuilder
from eth_keys.datatypes import PrivateKey
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.chain.execution.genesis import BASE_FEE, GAS_LIMIT
from node.chain.execution.transactions import hash_of, intrinsic_gas, read, sign
from node.chain.outbox_rows import BYTES_MAX
from node.ethereum.secp256k1 import HALF_ORDER, address_of
from tests.node.chain.nested_rlp import nested

CHAIN = 1_280
TO = Address(b"\x11" * 20)
SECRETS = st.integers(1, 2**255).map(lambda number: number.to_bytes(32, "big"))
ORDER = 2 * HALF_ORDER + 1


def signed(secret: bytes = b"\1" * 32, nonce: int = 0, **says: Any) -> bytes:
    return sign(
        secret,
        says.pop("chain_id", CHAIN),
        nonce,
        says.pop("to", TO),
        says.pop("data", b""),
        says.pop("gas", 21_000),
        **says,
    )


@given(SECRETS, st.integers(0, 2**64 - 2), st.binary(max_size=200), st.integers(0, 2**128), st.integers(0, 1_000))
def test_signed_transaction_decodes_in_independent_implementation(
    secret: bytes, nonce: int, data: bytes, value: int, tip: int
) -> None:
    made = signed(secret, nonce, data=data, gas=500_000, value=value, tip=tip)
    theirs: Any = PragueTransactionBuilder.decode(made)
    ours = read(made, CHAIN)
    assert theirs.sender == ours.sender == address_of(secret) == PrivateKey(secret).public_key.to_canonical_address()
    assert theirs.hash == ours.hash == hash_of(made)
    assert (theirs.nonce, theirs.to, theirs.value, theirs.data) == (ours.nonce, ours.to, ours.value, ours.data)
    assert (theirs.max_priority_fee_per_gas, theirs.max_fee_per_gas, theirs.gas) == (ours.tip, ours.fee, ours.gas)
    assert theirs.intrinsic_gas <= intrinsic_gas(data)
    assert sign(secret, CHAIN, nonce, TO, data, 500_000, value=value, tip=tip) == made


@given(st.integers(0, 3), SECRETS, st.integers(0, 2**64 - 2), st.binary(max_size=60))
def test_legacy_and_access_list_transactions_are_decoded(kind: int, secret: bytes, nonce: int, data: bytes) -> None:
    key: Any = PrivateKey(secret)
    says: Any = {"nonce": nonce, "gas": 100_000, "to": TO, "value": 1, "data": data}
    if kind == 0:
        theirs: Any = PragueTransactionBuilder.create_unsigned_transaction(gas_price=9, **says).as_signed_transaction(
            key, chain_id=CHAIN
        )
    else:
        access: Any = tuple((TO, tuple(range(slots))) for slots in range(kind))
        theirs = PragueTransactionBuilder.new_unsigned_access_list_transaction(
            chain_id=CHAIN, gas_price=9, access_list=access, **says
        ).as_signed_transaction(key)
    ours = read(theirs.encode(), CHAIN)
    assert (ours.sender, ours.hash, ours.nonce, ours.fee, ours.tip) == (theirs.sender, theirs.hash, nonce, 9, 9)
    with pytest.raises(MalformedError, match=r"^invalid chain id for signer"):
        read(theirs.encode(), CHAIN + 1)


@given(st.binary(max_size=300) | st.binary(max_size=200).map(lambda data: b"\2" + rlp.encode([data] * 12)))
def test_arbitrary_bytes_are_rejected(data: bytes) -> None:
    with pytest.raises(MalformedError):
        read(data, CHAIN)


@pytest.mark.parametrize("depth", [10, 900, 20_000])
def test_deeply_nested_lists_are_rejected(depth: int) -> None:
    """This counts as the sender's error: a single message must not crash the receiving node."""
    deep = nested(depth)
    for data in (deep, b"\1" + deep, b"\2" + deep, rlp.encode([b""] * 5) + deep):
        with pytest.raises(MalformedError):
            read(data, CHAIN)
    fields: Any = rlp.decode(signed()[1:])
    whole = b"".join(rlp.encode(one) for one in fields[:8]) + deep + b"".join(rlp.encode(one) for one in fields[9:])
    length = len(whole).to_bytes((len(whole).bit_length() + 7) // 8, "big")
    with pytest.raises(MalformedError):
        read(b"\2" + bytes([0xF7 + len(length)]) + length + whole, CHAIN)


@pytest.mark.parametrize("index", range(12))
def test_wrong_rlp_field_type_is_rejected(index: int) -> None:
    fields: Any = rlp.decode(signed()[1:])
    for wrong in ([b"x"] * 20, [], [[b"x" * 20, []]], b"x"):
        if isinstance(wrong, list) != (index == 8) or wrong == [b"x"] * 20:
            with pytest.raises(MalformedError):
                read(b"\2" + rlp.encode([*fields[:index], wrong, *fields[index + 1 :]]), CHAIN)


@given(st.data())
def test_bit_flip_changes_sender_or_invalidates_transaction(data: st.DataObject) -> None:
    made = bytearray(signed(nonce=300, data=b"what it says", gas=100_000))
    at = data.draw(st.integers(0, 8 * len(made) - 1))
    made[at // 8] ^= 1 << at % 8
    with suppress(MalformedError):
        assert read(bytes(made), CHAIN).sender != address_of(b"\1" * 32)


@pytest.mark.parametrize(
    ("says", "reason"),
    [
        ({"to": Address(b"")}, "may not create a contract"),
        ({"to": Address(bytes(19) + b"\x11")}, "may not call a precompile"),
        ({"tip": 10, "fee": 9}, "^max priority fee per gas higher than max fee per gas"),
        ({"fee": BASE_FEE - 1, "tip": 0}, "^transaction underpriced"),
        ({"gas": GAS_LIMIT + 1}, "^exceeds block gas limit"),
        ({"gas": 20_999}, "^intrinsic gas too low: gas 20999, minimum needed 21000"),
        ({"gas": 21_039, "data": b"\1"}, "^intrinsic gas too low"),
        ({"nonce": 2**64 - 1}, "no account can reach"),
        ({"chain_id": 1}, "^invalid chain id for signer"),
        ({"data": bytes(BYTES_MAX), "gas": GAS_LIMIT}, "^oversized data"),
    ],
)
def test_transaction_invalid_in_any_block_is_rejected(says: dict[str, Any], reason: str) -> None:
    with pytest.raises(MalformedError, match=reason):
        read(signed(**says), CHAIN)


def test_non_canonical_signature_or_encoding_is_rejected() -> None:
    fields: Any = rlp.decode(signed()[1:])
    twin = [
        *fields[:9],
        b"" if fields[9] else b"\1",
        fields[10],
        (ORDER - int.from_bytes(fields[11], "big")).to_bytes(32, "big"),
    ]
    for wrong in (twin, [*fields[:9], b"\2", *fields[10:]], [*fields[:10], b"", fields[11]]):
        with pytest.raises(MalformedError, match="not canonical"):
            read(b"\2" + rlp.encode(wrong), CHAIN)
    with pytest.raises(MalformedError, match="not canonically encoded"):
        read(b"\2" + rlp.encode([b"\0" + fields[0], *fields[1:]]), CHAIN)


def test_transaction_without_chain_id_is_rejected() -> None:
    key: Any = PrivateKey(b"\1" * 32)
    says: Any = {"nonce": 0, "gas_price": 9, "gas": 21_000, "to": TO, "value": 0, "data": b""}
    old: Any = PragueTransactionBuilder.create_unsigned_transaction(**says)
    with pytest.raises(MalformedError, match="not bound to a chain"):
        read(old.as_signed_transaction(key).encode(), CHAIN)
