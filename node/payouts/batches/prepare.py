"""Prepares a payout period's batch on one node, and reviews it on each signer's node. Nothing here signs.

A reviewer calculates the period independently from TRON and the chain, and rejects the batch at the first difference.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, Protocol

from consensus.ids import Address, Millis, Network
from consensus.rewards.revenue import USDT
from consensus.time_units import HOUR_MS
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.address_requests.request_rules import HeldPayment, RequestRules
from node.payouts.batches.batch import (
    PAYMENTS_MAX,
    BatchFile,
    PayoutAddress,
    PayrollBatch,
    PayrollOrder,
    PayrollPayment,
    is_ready,
    net,
    transactions,
)
from node.payouts.batches.chain_state import RouterState, find_paid, read_holders, read_routers
from node.payouts.batches.estimate import find_one_off, measure_costs
from node.payouts.batches.preflight import check_funds
from node.payouts.payrolls.payroll import Payroll, payment_id, payroll_hash
from node.text.amounts import TRX, format_amount
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.transactions import EXPIRES_MS_MAX
from node.tron.worker_client import Tron

LASTS_MS: Final = 23 * HOUR_MS
"""How long a payout batch is valid. Signers may be in different time zones; TRON allows at most 24 hours."""
FEE_MAX: Final = 10 * USDT
"""The highest fee that is deducted from a payment. If TRON charges more, the treasury bears the rest."""
TRX_PRICE_MAX: Final = 2 * USDT
"""Above this price of one TRX, a fee beyond FEE_MAX is taken for a typing mistake."""


class PayrollSource(Protocol):
    """The source of this node's payrolls (period_close.py)."""

    async def closed(self, period: int) -> Payroll:
        """Return a period's payroll. Raises UsageError or UnavailableError."""


class BatchReview(NamedTuple):
    """The transactions of a payout batch that matches this node's own payroll."""

    orders: list[PayrollOrder]
    waiting: list[PayrollPayment]
    """The payments that have no KYC attestation yet."""


class PreparedBatch(NamedTuple):
    """A batch, and the payments that it could not include."""

    batch: PayrollBatch
    later: int
    """The number of payments deferred by the routers' daily cap or the batch size, or consumed by the fee."""
    too_large: tuple[PayrollPayment, ...]
    """The payments above a router's per-payment cap."""
    frozen: tuple[PayrollPayment, ...]
    """The payments to addresses that the token has frozen."""
    sun: int
    """The most that the batch burns at the current prices."""
    held: tuple[HeldPayment, ...] = ()
    """The payments that are left for later because of their recipients' requests."""
    worst_sun: int = 0
    """What the batch burns if all of its calls exceed TRON's CPU limit."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class BatchBuilder:
    """The service that builds payout batches from this node's payrolls, and verifies batches built by other nodes."""

    _network: Network
    _payouts: Payouts
    _lists: PayrollSource
    _tron: Tron
    _now: Callable[[], Millis]
    _requests: RequestRules | None = None

    async def prepare(
        self, period: int, trx_price: int, wishes: Mapping[Address, PayoutAddress], skip: Collection[Address] = ()
    ) -> PreparedBatch:
        """Prepare a batch of a period's unpaid payments. `trx_price` is in µUSDT per TRX. Raises CommandError.

        `wishes` are address requests from files, and `skip` names accounts to leave for later.
        """
        payroll = await self._lists.closed(period)
        due = await self._unpaid(payroll, period, wishes)
        held = list[HeldPayment]()
        if self._requests is not None:
            due, held = await self._requests.address(due, wishes.values(), skip)
        holders = await read_holders(self._tron, self._payouts, [payment.to for payment in due])
        frozen = tuple(payment for payment in due if holders[payment.to].is_frozen)
        due = [payment for payment in due if not holders[payment.to].is_frozen]
        if not due:
            raise UnavailableError(routers.frozen(frozen[0].to))
        states = await read_routers(self._tron, self._payouts)
        one_off = await find_one_off(self._tron, self._network, self._payouts, states, period, due)
        costs = await measure_costs(self._tron, self._payouts, states, holders, one_off)
        newest = await self._tron.newest()
        batch = PayrollBatch(
            period,
            payroll_hash(payroll),
            newest.time,
            Millis(newest.time + LASTS_MS),
            *newest.ref,
            _fee(costs.mean_sun(due), trx_price),
            costs.safe_limit(),
            0,
            0,
            tuple(due),
            routers=self._payouts.batch_tag,
        )
        if self._requests is not None:
            batch, too_dear = await self._requests.limit_fees(batch, payroll)
            held += too_dear
        payable, too_large = _payable(batch, states)
        later = len(batch.payments) - len(payable) - len(too_large)
        shortfalls = {}
        for is_worker, router in states.items():
            wanted = sum(net(batch, payment) for payment in payable if payment.is_worker is is_worker)
            shortfalls[router.address] = max(0, wanted - holders[router.address].balance)
        funded = [router for router, amount in shortfalls.items() if amount]
        sun, worst_sun = costs.check_affordable(funded, payable), costs.worst_case(funded, payable, batch.fee_limit)
        check_funds(holders[self._payouts.treasury], sum(shortfalls.values()))
        to_router, to_kyc_router = shortfalls[self._payouts.router], shortfalls[self._payouts.kyc_router]
        batch = replace(batch, payments=payable, to_router=to_router, to_kyc_router=to_kyc_router)
        return PreparedBatch(batch, later, too_large, frozen, sun, tuple(held), worst_sun)

    async def _unpaid(
        self, payroll: Payroll, period: int, wishes: Mapping[Address, PayoutAddress]
    ) -> list[PayrollPayment]:
        """Return a payroll's payments that no router has made. Raises CheckFailedError if there is none."""
        entitled = {payment_id(self._network, period, one.account): one for one in payroll.entitlements()}
        done = await find_paid(self._tron, self._payouts, entitled)
        if len(done) == len(entitled):
            too_little = "nobody is due 10 USDT or more" if payroll.version < 2 else "every amount is carried over"
            why = f"all {len(done)} payments have been made" if done else too_little
            raise CheckFailedError(f"payout period {period} has nothing to pay: {why}")
        return [
            PayrollPayment(one.account, one.gross, one.is_worker, wishes.get(one.account))
            for name, one in entitled.items()
            if name not in done
        ]

    async def review(self, file: BatchFile, *, is_approved: bool = False) -> BatchReview:
        """Verify a batch against this node's own payroll. Raises CheckFailedError at the first difference.

        `is_approved` is for sending: a later request does not stop a batch that the signers have approved.
        """
        batch = file.batch
        if file.network != self._network:
            raise CheckFailedError("this batch belongs to another network")
        payroll = await self._lists.closed(batch.month)
        if batch.payroll != payroll_hash(payroll):
            raise CheckFailedError(
                f"this batch is based on a different payroll for period {batch.month} than this node's: "
                "find the difference with `lucid-node payroll check FILE`"
            )
        due = {
            entitlement.account: (entitlement.gross, entitlement.is_worker) for entitlement in payroll.entitlements()
        }
        for payment in batch.payments:
            if due.get(payment.account) != (payment.gross, payment.is_worker):
                raise CheckFailedError(
                    f"{format_address(payment.account)} is not due the amount that this batch pays it"
                )
            # An attestation selects the KYC router, which in version 1 does not know what the other has paid.
            if payment.attestation is not None and not payment.is_worker:
                raise CheckFailedError(
                    f"this batch attests {format_address(payment.account)}, which is not a node operator"
                )
        if not 0 <= batch.fee <= FEE_MAX:
            raise CheckFailedError(
                f"this batch deducts a fee of {format_amount(batch.fee)} USDT from each payment, "
                f"more than {FEE_MAX // USDT}"
            )
        for router, given, is_worker in (
            (self._payouts.router, batch.to_router, False),
            (self._payouts.kyc_router, batch.to_kyc_router, True),
        ):
            wanted = sum(net(batch, payment) for payment in batch.payments if payment.is_worker is is_worker)
            if given > wanted:
                raise CheckFailedError(
                    f"this batch gives the router {format_address(router)} more than its payments need"
                )
        if batch.expires <= self._now():
            raise CheckFailedError("this batch has expired: prepare another one; nobody will be paid twice")
        orders = transactions(self._network, self._payouts, batch)
        # A migration waits only this long for the signatures that the former routers would accept.
        if batch.expires > self._now() + EXPIRES_MS_MAX:
            raise CheckFailedError(
                "this batch is valid for more than 24 hours from now: check this machine's clock, "
                "or prepare another one"
            )
        if self._requests is not None and not is_approved:
            await self._requests.check(batch, payroll)
        return BatchReview(orders, [payment for payment in batch.payments if not is_ready(payment)])


def _fee(sun: int, trx_price: int) -> int:
    """Return the µUSDT to deduct from each payment for a TRON fee. Raises UsageError for an implausible price."""
    fee = -(-sun * trx_price // TRX)
    if fee > FEE_MAX and trx_price > TRX_PRICE_MAX:
        raise UsageError(
            f"the fee per payment would be {format_amount(fee)} USDT, more than {FEE_MAX // USDT}: "
            f"is one TRX really worth {format_amount(trx_price)} USDT?"
        )
    return min(fee, FEE_MAX)


def _payable(
    batch: PayrollBatch, states: Mapping[bool, RouterState]
) -> tuple[tuple[PayrollPayment, ...], tuple[PayrollPayment, ...]]:
    """Return the payments that the routers would accept today, and those above their per-payment cap.

    Each rejected payment would cost a fee. Raises UnavailableError.
    """
    payable = list[PayrollPayment]()
    too_large = list[PayrollPayment]()
    left = {is_worker: router.left_today for is_worker, router in states.items()}
    positive = [payment for payment in batch.payments if net(batch, payment)]
    if not positive:
        raise UnavailableError("the fee would consume each of these payments: try again when TRON's fees are lower")
    for payment in positive:
        if (amount := net(batch, payment)) > states[payment.is_worker].payment_cap:
            too_large.append(payment)
        elif amount <= left[payment.is_worker]:
            payable.append(payment)
            left[payment.is_worker] -= amount
    if not payable:
        raise UnavailableError(
            "the routers have reached their daily cap: prepare this payout period again after midnight UTC"
            if len(too_large) < len(positive)
            else "each of these payments is above the routers' cap of "
            f"{format_amount(states[too_large[0].is_worker].payment_cap)} USDT per payment"
        )
    return tuple(sorted(payable, key=lambda payment: payment.account)[:PAYMENTS_MAX]), tuple(too_large)
