"""A batch of payments, from which each signer's node makes the transactions itself: nobody signs bytes that came from elsewhere.

    Payroll ── who is not paid yet, at which fee ──→ PayrollBatch ─┬─ compliance: its word for each node worker's payment
                                                            └─ `transactions`, the same on every node ──→ signed, two of three

A payment's id follows from network, MONTH and account, and the routers pay an id once. So whatever is made, signed or sent
twice, nobody is paid twice. Source: docs/protocol.md §8; contracts/tron/src.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis, Network
from consensus.records import Most, Size, unpack
from consensus.rewards.revenue import settle
from consensus.signing import digest
from node.exits import CheckFailedError
from node.network_spec.payout_config import Payouts
from node.payouts.payroll import payment_id
from node.secp256k1 import signer_of_digest
from node.tron import routers
from node.tron.transactions import BlockRef, ContractCall, SignedTransaction, draft, signer_of

PAYMENTS_MAX: Final = 10_000
BATCH_BYTES_MAX: Final = 16 << 20
SIGNERS, NEEDED = 3, 2
SIGNING: Final = 2
"""The treasury's permission that two of the three signers have: the first active one."""


@dataclass(frozen=True, slots=True)
class PayoutAddress:
    """Where an account wants its USDT, if not at its own address on TRON; signed with the account's key."""

    VERSION: ClassVar = 1
    account: Annotated[Address, Size(20)]
    to: Annotated[Address, Size(20)]
    since: Millis
    """Of two, the later one counts."""
    signature: Annotated[bytes, Size(65)]

    def check(self, network: Network) -> None:
        """Raises Malformed unless the account itself says so."""
        if signer_of_digest(wish(network, self.account, self.to, self.since), self.signature) != self.account:
            raise MalformedError(f"0x{self.account.hex()} has not signed that it wants its USDT elsewhere")


def wish(network: Network, account: Address, to: Address, since: Millis) -> Digest:
    """What an account signs to be paid elsewhere."""
    return digest("payout address", network, account + to + since.to_bytes(8, "big"))


@dataclass(frozen=True, slots=True)
class ComplianceWord:
    """The compliance key's word for one payment."""

    VERSION: ClassVar = 1
    kyc: Annotated[Digest, Size(32)]
    """Of the papers that were seen; the compliance officer keeps them."""
    expires_s: int
    signature: Annotated[bytes, Size(65)]


@dataclass(frozen=True, slots=True)
class PayrollPayment:
    """What one account is paid of a MONTH."""

    VERSION: ClassVar = 1
    account: Annotated[Address, Size(20)]
    gross: int
    is_worker: bool
    elsewhere: PayoutAddress | None = None
    attestation: ComplianceWord | None = None

    @property
    def to(self) -> Address:
        """Where it goes."""
        return self.account if self.elsewhere is None else self.elsewhere.to


@dataclass(frozen=True, slots=True)
class PayrollBatch:
    """Payments that are signed together."""

    VERSION: ClassVar = 1
    month: int
    payroll: Annotated[Digest, Size(32)]
    """The hash of the MONTH's list, which every node computes."""
    made: Millis
    expires: Millis
    block: int
    block_id: Annotated[Digest, Size(32)]
    """Of TRON, to which the transactions refer."""
    fee: int
    """µUSDT that each payment costs, taken out of it."""
    fee_limit: int
    """Sun that one payment may cost at the most."""
    to_router: int
    to_kyc_router: int
    """µUSDT that the treasury gives the routers first."""
    payments: Annotated[tuple[PayrollPayment, ...], Most(PAYMENTS_MAX)]


@dataclass(frozen=True, slots=True)
class Approval:
    """One signer's signatures of all transactions, in their order."""

    VERSION: ClassVar = 1
    signer: Annotated[Address, Size(20)]
    signatures: Annotated[tuple[Annotated[bytes, Size(65)], ...], Most(PAYMENTS_MAX + 2)]


@dataclass(frozen=True, slots=True)
class BatchFile:
    """What goes from signer to signer."""

    VERSION: ClassVar = 1
    network: Annotated[Network, Size(32)]
    batch: PayrollBatch
    approvals: Annotated[tuple[Approval, ...], Most(SIGNERS)]


class PayrollOrder(NamedTuple):
    """A transaction of a batch, and what it does."""

    raw: bytes
    to: Address
    amount: int
    payment: PayrollPayment | None
    """None for the treasury's own transfers to the routers."""


def is_ready(payment: PayrollPayment) -> bool:
    """Whether it can be paid: a node worker's waits for the compliance key's word."""
    return payment.attestation is not None or not payment.is_worker


def net(batch: PayrollBatch, payment: PayrollPayment) -> int:
    """What arrives, in µUSDT."""
    return settle(payment.gross, batch.fee, 0).net


def transactions(network: Network, payouts: Payouts, batch: PayrollBatch) -> list[PayrollOrder]:
    """The transactions of a batch, the same on every node: the routers get their money first, then they pay.

    For those who are not attested yet a router gets nothing.
    """
    ref = BlockRef(batch.block, batch.block_id)

    def made(contract: Address, data: bytes) -> bytes:
        call = ContractCall(payouts.treasury, contract, data)
        return draft(call, ref, batch.made, batch.expires, batch.fee_limit, SIGNING)

    to_kyc_router = max(0, batch.to_kyc_router - sum(net(batch, one) for one in batch.payments if not is_ready(one)))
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


def _payment(network: Network, batch: PayrollBatch, one: PayrollPayment) -> routers.Disbursement:
    return routers.Disbursement(payment_id(network, batch.month, one.account), one.to, net(batch, one))


def check_payable(batch: PayrollBatch) -> None:
    """Raises Refuted for a batch that pays nobody yet: a signature would keep the compliance key from attesting it."""
    if not any(map(is_ready, batch.payments)):
        raise CheckFailedError(
            "nobody can be paid by this yet, since all are people whose nodes work: the compliance key comes first, by "
            "`lucid-node payout attest --approved FILE`"
        )


def to_attest(
    network: Network, payouts: Payouts, batch: PayrollBatch, one: PayrollPayment, kyc: Digest, expires_s: int
) -> Digest:
    """What the compliance key signs for a payment."""
    return routers.attestation(payouts.tron, payouts.kyc_router, _payment(network, batch, one), kyc, expires_s)


def attested(batch: PayrollBatch, words: Mapping[Address, ComplianceWord]) -> PayrollBatch:
    """The batch with the compliance key's words for some accounts."""
    payments = [replace(one, attestation=words.get(one.account, one.attestation)) for one in batch.payments]
    return replace(batch, payments=tuple(payments))


def check_approval(orders: Sequence[PayrollOrder], approval: Approval) -> None:
    """Raises Malformed unless one signer has signed each transaction of a batch."""
    if len(approval.signatures) != len(orders):
        raise MalformedError(
            f"{len(approval.signatures)} signatures for {len(orders)} transactions: it is of another batch"
        )
    for order, signature in zip(orders, approval.signatures, strict=True):
        if signer_of(order.raw, signature) != approval.signer:
            raise MalformedError(f"0x{approval.signer.hex()} has signed something else than this batch")


def merged(files: Sequence[BatchFile]) -> BatchFile:
    """The approvals of several files of one batch together; raises Malformed for files of different ones."""
    first = files[0]
    if any((one.network, one.batch) != (first.network, first.batch) for one in files):
        raise MalformedError("these files are of different batches")
    found = {one.signer: one for file in files for one in file.approvals}
    return replace(first, approvals=tuple(found[signer] for signer in sorted(found))[:SIGNERS])


def signed(orders: Sequence[PayrollOrder], approvals: Sequence[Approval]) -> Iterator[SignedTransaction]:
    """The transactions as they are broadcast, with as many signatures as are needed: each one more costs bytes."""
    for at, order in enumerate(orders):
        yield SignedTransaction(order.raw, tuple(one.signatures[at] for one in approvals[:NEEDED]))


def read_batch(data: bytes) -> BatchFile:
    """The batch that bytes spell; raises Malformed, also for payments out of order or twice."""
    if len(data) > BATCH_BYTES_MAX:
        raise MalformedError(f"a batch has {BATCH_BYTES_MAX >> 20} MB at most")
    file = unpack(BatchFile, data)
    accounts = [one.account for one in file.batch.payments]
    if accounts != sorted(set(accounts)):
        raise MalformedError("its payments are not in their order, or one is there twice")
    for one in file.batch.payments:
        if one.elsewhere is not None:
            if one.elsewhere.account != one.account:
                raise MalformedError("a payment goes where another account wants its own")
            one.elsewhere.check(file.network)
    return file


def read_address(network: Network, data: bytes) -> PayoutAddress:
    """An account's wish to be paid elsewhere; raises Malformed unless it is its own."""
    found = unpack(PayoutAddress, data)
    found.check(network)
    return found
