"""A sample payout batch with its signers, approvals and KYC attestations."""

from consensus.ids import Address, Digest, Millis, Network
from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of, sign_digest
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import Approval, KycAttestation, PayrollBatch, PayrollPayment, to_attest, transactions
from node.tron.transactions import txid

KEYS = [bytes([at]) * 32 for at in range(1, 8)]
ALICE, BOB, CAROL = accounts = sorted(map(address_of, KEYS[:3]))
SIGNERS = KEYS[3:6]
NETWORK = Network(b"\x07" * 32)
PAYOUTS = Payouts(
    Digest(b"\x01" * 32),
    *(Address(bytes([at]) * 20) for at in (0x11, 0x12, 0x13, 0x14)),
    compliance=address_of(KEYS[6]),
    signers=(*map(address_of, SIGNERS),),
    first_month=0,
)
PAYMENTS = (
    PayrollPayment(ALICE, 30 * USDT, is_worker=False),
    PayrollPayment(BOB, 40 * USDT, is_worker=True),
    PayrollPayment(CAROL, 50 * USDT, is_worker=False),
)
BATCH = PayrollBatch(
    month=3,
    payroll=Digest(b"\x02" * 32),
    made=Millis(1_000_000),
    expires=Millis(2_000_000),
    block=77,
    block_id=Digest(b"\x03" * 32),
    fee=2 * USDT,
    fee_limit=30_000_000,
    to_router=76 * USDT,
    to_kyc_router=38 * USDT,
    payments=PAYMENTS,
)


def approved(batch: PayrollBatch, key: bytes) -> Approval:
    orders = transactions(NETWORK, PAYOUTS, batch)
    return Approval(address_of(key), tuple(sign_digest(key, txid(one.raw)) for one in orders))


def kyc_attestation(batch: PayrollBatch, payment: PayrollPayment) -> KycAttestation:
    kyc = Digest(b"\x05" * 32)
    return KycAttestation(kyc, 99, sign_digest(KEYS[6], to_attest(NETWORK, PAYOUTS, batch, payment, kyc, 99)))
