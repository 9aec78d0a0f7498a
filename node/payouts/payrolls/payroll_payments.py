"""Relates the routers' payments in the cashbook to payrolls, to tell whether a payroll can still be replaced. Pure."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from consensus.ids import Address
from node.payouts.batches.prepare import FEE_MAX
from node.payouts.books.cashbook_page import CashbookPage, CashbookTransfer
from node.payouts.payrolls.payroll import Payroll, payment_id
from node.tron.routers import PayoutReason


class PeriodPayment(NamedTuple):
    """A router's payment to an account for a payout period."""

    period: int
    account: Address
    transfer: CashbookTransfer


def is_payment_of(transfer: CashbookTransfer, gross: int) -> bool:
    """Return whether a router's payment pays an entitlement of `gross`, less a fee, or the first part of it."""
    return 0 <= gross - transfer.amount <= (gross if transfer.reason == PayoutReason.MANUAL else FEE_MAX)


def payments_for(periods: range, payrolls: Sequence[Payroll], pages: Iterable[CashbookPage]) -> list[PeriodPayment]:
    """Return the payments for some periods to any account in the payrolls, whatever it is due in them."""
    paid = {transfer.payment: transfer for page in pages for transfer in page.transfers if transfer.payment}
    accounts = sorted({row.account for payroll in payrolls for row in payroll.rows()}) if paid else []
    return [
        PeriodPayment(period, account, transfer)
        for period in periods
        for account in accounts
        if (transfer := paid.get(payment_id(payrolls[0].network, period, account))) is not None
    ]


def contradicts(payments: Iterable[PeriodPayment], payroll: Payroll) -> bool:
    """Return whether a payment for a payroll's period shows that the signers used another payroll."""
    due = {entitlement.account: entitlement.gross for entitlement in payroll.entitlements()}
    return any(
        payment.period == payroll.month and not is_payment_of(payment.transfer, due.get(payment.account, 0))
        for payment in payments
    )
