"""Batches: every node derives the same transactions, a signature is valid for one batch only, and no recipient appears
twice.
"""

from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of, sign_digest
from node.payouts.batches.batch import (
    BatchFile,
    PayoutAddress,
    PayrollPayment,
    check_approval,
    merge_batches,
    payout_address_digest,
    read_batch,
    transactions,
    with_attestations,
)
from node.payouts.multisig.signing_rule import SigningRule, attach
from node.payouts.payrolls.payroll import payment_id
from node.tron import routers
from node.tron.transactions import ContractCall, read
from tests.node.payouts.batches import (
    ALICE,
    BATCH,
    BOB,
    CAROL,
    KEYS,
    NETWORK,
    PAYMENTS,
    PAYOUTS,
    SIGNERS,
    approved,
    kyc_attestation,
)


def test_batch_funds_the_routers_and_pays_amounts_net_of_fees() -> None:
    orders = transactions(NETWORK, PAYOUTS, BATCH)
    assert [(one.to, one.amount) for one in orders] == [
        (PAYOUTS.router, 76 * USDT),
        (ALICE, 28 * USDT),
        (CAROL, 48 * USDT),
    ]
    said = [read(one.raw) for one in orders]
    assert {(one.operation.owner, one.permission, one.fee_limit) for one in said} == {(PAYOUTS.treasury, 2, 30_000_000)}
    payment = routers.Disbursement(payment_id(NETWORK, 3, ALICE), ALICE, 28 * USDT)
    assert said[1].operation == ContractCall(PAYOUTS.treasury, PAYOUTS.router, routers.disburse(payment))


def test_node_operator_payment_waits_for_kyc_attestation() -> None:
    ready = with_attestations(BATCH, {BOB: kyc_attestation(BATCH, PAYMENTS[1])})
    orders = transactions(NETWORK, PAYOUTS, ready)
    assert [one.to for one in orders] == [PAYOUTS.router, PAYOUTS.kyc_router, ALICE, BOB, CAROL]
    assert orders[1].amount == 38 * USDT
    operation = read(orders[3].raw).operation
    assert isinstance(operation, ContractCall)
    assert operation.contract == PAYOUTS.kyc_router


def test_each_transaction_carries_two_of_three_signatures() -> None:
    approvals = [approved(BATCH, key) for key in SIGNERS]
    file = merge_batches([BatchFile(NETWORK, BATCH, (one,)) for one in approvals])
    assert read_batch(pack(file)) == file
    orders = transactions(NETWORK, PAYOUTS, BATCH)
    for one in file.approvals:
        check_approval(orders, one)
    signed = attach([order.raw for order in orders], SigningRule().select(file.approvals))
    assert [one.raw for one in signed] == [one.raw for one in orders]
    assert {len(one.signatures) for one in signed} == {2}


CHANGES = {
    "month": 4,
    "made": Millis(1_000_001),
    "expires": Millis(2_000_001),
    "block": 78,
    "block_id": Digest(b"\x04" * 32),
    "fee": 2 * USDT + 1,
    "fee_limit": 30_000_001,
    "to_router": 1,
    "payments": (replace(PAYMENTS[0], gross=31 * USDT), *PAYMENTS[1:]),
}


@pytest.mark.parametrize("field", CHANGES)
def test_signature_is_valid_for_one_batch_only(field: str) -> None:
    orders = transactions(NETWORK, PAYOUTS, replace(BATCH, **{field: CHANGES[field]}))
    with pytest.raises(MalformedError, match=r"do not match this batch|belong to another batch"):
        check_approval(orders, approved(BATCH, SIGNERS[0]))


def test_files_of_different_batches_are_not_merged() -> None:
    other = replace(BATCH, month=4)
    with pytest.raises(MalformedError, match="different batches"):
        merge_batches([BatchFile(NETWORK, BATCH, ()), BatchFile(NETWORK, other, ())])


def test_payout_address_override_requires_the_accounts_signature() -> None:
    key = next(one for one in KEYS if address_of(one) == ALICE)
    to = Address(b"\x33" * 20)
    for signing, is_right in ((key, True), (KEYS[6], False)):
        elsewhere = PayoutAddress(
            ALICE, to, Millis(5), sign_digest(signing, payout_address_digest(NETWORK, ALICE, to, Millis(5)))
        )
        batch = replace(BATCH, payments=(replace(PAYMENTS[0], elsewhere=elsewhere), *PAYMENTS[1:]))
        data = pack(BatchFile(NETWORK, batch, ()))
        if is_right:
            assert transactions(NETWORK, PAYOUTS, read_batch(data).batch)[1].to == to
        else:
            with pytest.raises(MalformedError, match="is not signed by"):
                read_batch(data)


@given(st.permutations(PAYMENTS).filter(lambda items: tuple(items) != PAYMENTS), st.booleans())
def test_payments_must_be_sorted_and_unique(payments: list[PayrollPayment], twice: bool) -> None:
    made = (*PAYMENTS, PAYMENTS[0]) if twice else tuple(payments)
    with pytest.raises(MalformedError, match="unsorted or contain a duplicate"):
        read_batch(pack(BatchFile(NETWORK, replace(BATCH, payments=made), ())))


@given(st.binary(max_size=300))
def test_arbitrary_bytes_are_rejected(data: bytes) -> None:
    with pytest.raises(MalformedError):
        read_batch(data)


@given(st.integers(0, len(pack(BatchFile(NETWORK, BATCH, ()))) - 1), st.integers(1, 255))
def test_damaged_batch_is_rejected_or_decodes_differently(at: int, by: int) -> None:
    file = BatchFile(NETWORK, BATCH, ())
    data = bytearray(pack(file))
    data[at] ^= by
    with suppress(MalformedError):
        assert read_batch(bytes(data)) != file
