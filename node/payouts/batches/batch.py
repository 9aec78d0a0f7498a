"""A batch of payments. Each signer's node builds the transactions from it, so nobody signs bytes from elsewhere.

A batch lists the unpaid part of a payroll and the fee. The compliance key attests the payments to node operators (KYC).
Every node then derives the same transactions, which a 2-of-3 multisig signs.

A payment's ID is derived from the network, the payout period and the account, and the routers pay each ID only once.
Nobody is therefore paid twice, even if a batch is prepared, signed or sent twice.

Source: docs/internals/protocol.md §8; contracts/tron/src.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis, Network
from consensus.records import Added, Most, Size, unpack
from consensus.rewards.revenue import settle
from consensus.signing import digest
from node.ethereum.secp256k1 import signer_of_digest
from node.exits import CheckFailedError
from node.network_spec.payout_config import Payouts
from node.payouts.payrolls.payroll import payment_id
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.transactions import BlockRef, ContractCall, draft, signer_of

PAYMENTS_MAX: Final = 10_000
BATCH_BYTES_MAX: Final = 16 << 20
SIGNERS = 3
NEEDED = 2
SIGNING: Final = 2
"""The ID of the treasury's 2-of-3 permission, which is its first active permission."""


@dataclass(frozen=True, slots=True)
class PayoutAddress:
    """An account's signed request to be paid at an address other than its own TRON address."""

    VERSION: ClassVar = 1
    account: Annotated[Address, Size(20)]
    to: Annotated[Address, Size(20)]
    since: Millis
    """The later of two requests applies."""
    signature: Annotated[bytes, Size(65)]
    books: Annotated[int, Added()] = 0
    """The `Payouts.books` that the request is for, so that an address given for test money never gets real money."""

    def check(self, network: Network) -> None:
        """Raise MalformedError unless the account itself signed the request."""
        signed = payout_address_digest(network, self.account, self.to, self.since, self.books)
        if signer_of_digest(signed, self.signature) != self.account:
            raise MalformedError(f"the payout address of {format_address(self.account)} is not signed by that account")


def payout_address_digest(network: Network, account: Address, to: Address, since: Millis, books: int = 0) -> Digest:
    """Return the digest that an account signs to set its payout address."""
    scope = books.to_bytes(8, "big") if books else b""
    return digest("payout address", network, account + to + since.to_bytes(8, "big") + scope)


@dataclass(frozen=True, slots=True)
class KycAttestation:
    """The compliance key's KYC attestation for one payment."""

    VERSION: ClassVar = 1
    kyc: Annotated[Digest, Size(32)]
    """The hash of a reference to the identity documents, which the compliance officer keeps."""
    expires_s: int
    signature: Annotated[bytes, Size(65)]


@dataclass(frozen=True, slots=True)
class PayrollPayment:
    """One account's payment for a payout period."""

    VERSION: ClassVar = 1
    account: Annotated[Address, Size(20)]
    gross: int
    is_worker: bool
    elsewhere: PayoutAddress | None = None
    attestation: KycAttestation | None = None

    @property
    def to(self) -> Address:
        """The recipient's address."""
        return self.account if self.elsewhere is None else self.elsewhere.to


@dataclass(frozen=True, slots=True)
class PayrollBatch:
    """The payments of one payout period that the treasury's signers approve together."""

    VERSION: ClassVar = 1
    month: int
    payroll: Annotated[Digest, Size(32)]
    """The hash of the payroll, which every node calculates."""
    made: Millis
    expires: Millis
    block: int
    block_id: Annotated[Digest, Size(32)]
    """The TRON block that the transactions refer to."""
    fee: int
    """The fee in µUSDT that is deducted from each payment."""
    fee_limit: int
    """The most that one payment may cost in TRON fees, in sun (millionths of a TRX)."""
    to_router: int
    to_kyc_router: int
    """The µUSDT that the treasury transfers to the KYC router before the payments; `to_router` funds the other one."""
    payments: Annotated[tuple[PayrollPayment, ...], Most(PAYMENTS_MAX)]
    routers: Annotated[bytes, Most(20), Added()] = b""
    """The `batch_tag` of the payout configuration for which the batch was prepared."""


@dataclass(frozen=True, slots=True)
class Approval:
    """One signer's signatures of all transactions of a batch, in order."""

    VERSION: ClassVar = 1
    signer: Annotated[Address, Size(20)]
    signatures: Annotated[tuple[Annotated[bytes, Size(65)], ...], Most(PAYMENTS_MAX + 2)]


@dataclass(frozen=True, slots=True)
class BatchFile:
    """A batch with its signatures, as passed between signers."""

    VERSION: ClassVar = 1
    network: Annotated[Network, Size(32)]
    batch: PayrollBatch
    approvals: Annotated[tuple[Approval, ...], Most(SIGNERS)]


class PayrollOrder(NamedTuple):
    """A transaction of a batch, with its recipient and amount."""

    raw: bytes
    to: Address
    amount: int
    payment: PayrollPayment | None
    """None for the treasury's transfers to the routers."""


def is_ready(payment: PayrollPayment) -> bool:
    """Return whether a payment can be made. One to a node operator needs a KYC attestation first."""
    return payment.attestation is not None or not payment.is_worker


def net(batch: PayrollBatch, payment: PayrollPayment) -> int:
    """Return the µUSDT that a payment's recipient receives after the batch's fee is deducted."""
    return settle(payment.gross, batch.fee, 0).net


def transactions(network: Network, payouts: Payouts, batch: PayrollBatch) -> list[PayrollOrder]:
    """Build a batch's transactions, which are the same on every node: first the routers are funded, then they pay.

    A router gets no funds for payments that are not attested yet. Raises CheckFailedError for a batch of another stage.
    """
    if batch.routers != payouts.batch_tag:
        raise CheckFailedError(
            "this batch was prepared for other routers than the ones in this node's network file: install the newest "
            "file on every node with `lucid-node network update FILE`, then prepare the payout period again"
        )
    ref = BlockRef(batch.block, batch.block_id)

    def made(contract: Address, data: bytes) -> bytes:
        call = ContractCall(payouts.treasury, contract, data)
        return draft(call, ref, batch.made, batch.expires, batch.fee_limit, SIGNING)

    to_kyc_router = max(
        0, batch.to_kyc_router - sum(net(batch, payment) for payment in batch.payments if not is_ready(payment))
    )
    orders = [
        PayrollOrder(
            made(payouts.usdt, routers.call("transfer(address,uint256)", router, amount)), router, amount, None
        )
        for router, amount in ((payouts.router, batch.to_router), (payouts.kyc_router, to_kyc_router))
        if amount
    ]
    for one in filter(is_ready, batch.payments):
        payment = _payment(network, batch, one)
        if one.attestation is None:
            raw = made(payouts.router, routers.disburse(payment))
        else:
            word = routers.Attestation(one.attestation.kyc, one.attestation.expires_s, one.attestation.signature)
            raw = made(payouts.kyc_router, routers.disburse_kyc(payment, word))
        orders.append(PayrollOrder(raw, payment.to, payment.amount, one))
    return orders


def _payment(network: Network, batch: PayrollBatch, payment: PayrollPayment) -> routers.Disbursement:
    return routers.Disbursement(payment_id(network, batch.month, payment.account), payment.to, net(batch, payment))


def check_payable(batch: PayrollBatch) -> None:
    """Raise CheckFailedError if every payment in a batch still needs a KYC attestation.

    Such a batch must not be signed, because attestations cannot be added to a signed batch.
    """
    if not any(map(is_ready, batch.payments)):
        raise CheckFailedError(
            "nobody in this batch can be paid yet, because all recipients are node operators without a KYC "
            "attestation: first run `lucid-node payout attest --approved FILE` with the compliance key"
        )


def to_attest(
    network: Network, payouts: Payouts, batch: PayrollBatch, payment: PayrollPayment, kyc: Digest, expires_s: int
) -> Digest:
    """Return the digest that the compliance key signs to attest that a payment's recipient has passed KYC."""
    return routers.attestation(payouts.tron, payouts.kyc_router, _payment(network, batch, payment), kyc, expires_s)


def message_to_attest(
    network: Network, payouts: Payouts, batch: PayrollBatch, payment: PayrollPayment, kyc: Digest, expires_s: int
) -> bytes:
    """Return the message whose digest is `to_attest`."""
    return routers.attested_message(payouts.tron, payouts.kyc_router, _payment(network, batch, payment), kyc, expires_s)


def with_attestations(batch: PayrollBatch, words: Mapping[Address, KycAttestation]) -> PayrollBatch:
    """Return a copy of a payout batch with KYC attestations added; `words` maps accounts to their attestations."""
    payments = [
        replace(payment, attestation=words.get(payment.account, payment.attestation)) for payment in batch.payments
    ]
    return replace(batch, payments=tuple(payments))


def check_approval(orders: Sequence[PayrollOrder], approval: Approval) -> None:
    """Raise MalformedError unless the signer has signed every transaction of the batch."""
    if len(approval.signatures) != len(orders):
        raise MalformedError(
            f"{len(approval.signatures)} signatures for {len(orders)} transactions: "
            "the signatures belong to another batch"
        )
    for order, signature in zip(orders, approval.signatures, strict=True):
        if signer_of(order.raw, signature) != approval.signer:
            raise MalformedError(f"the signatures of {format_address(approval.signer)} do not match this batch")


def merge_batches(files: Sequence[BatchFile], counts: Callable[[Address], bool] = lambda _signer: True) -> BatchFile:
    """Merge the approvals that count of several files of one batch. Raises MalformedError for different batches."""
    first = files[0]
    if any((file.network, file.batch) != (first.network, first.batch) for file in files):
        raise MalformedError("these files belong to different batches")
    approvals = {approval.signer: approval for file in files for approval in file.approvals if counts(approval.signer)}
    return replace(first, approvals=tuple(approvals[signer] for signer in sorted(approvals))[:SIGNERS])


def read_batch(data: bytes) -> BatchFile:
    """Decode a batch file. Raises MalformedError, also for unsorted or duplicate payments."""
    if len(data) > BATCH_BYTES_MAX:
        raise MalformedError(f"a batch file may have at most {BATCH_BYTES_MAX >> 20} MB")
    file = unpack(BatchFile, data)
    accounts = [payment.account for payment in file.batch.payments]
    if accounts != sorted(set(accounts)):
        raise MalformedError("the payments in the batch are unsorted or contain a duplicate")
    for payment in file.batch.payments:
        if payment.elsewhere is not None:
            if payment.elsewhere.account != payment.account:
                raise MalformedError("a payment uses the payout address of another account")
            payment.elsewhere.check(file.network)
    return file


def read_address(network: Network, data: bytes) -> PayoutAddress:
    """Decode a payout address. Raises MalformedError unless its account signed it."""
    request = unpack(PayoutAddress, data)
    request.check(network)
    return request
