"""Explains every unit in the treasury and its routers, from the cashbook and the payrolls. Pure.

The money is divided into funds. Each entry changes some of them, and its changes add up to the USDT that entered or
left. The funds therefore add up to the balances on TRON, and whatever has no explanation is in a fund of its own.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

from consensus.ids import Address, Digest, Millis
from consensus.rewards.revenue import STIMULUS, Books, goal
from node.payouts.books.cashbook_page import DESTROYED, CashbookPage, CashbookTransfer
from node.payouts.multisig.purposes import PURPOSE_OF_REASON, Purpose
from node.payouts.payrolls.payroll import Payroll, part_id, payment_id
from node.payouts.payrolls.payroll_payments import is_payment_of
from node.text.amounts import format_amount
from node.tron.routers import PayoutReason


class Fund(StrEnum):
    """A part of the money in the treasury and its routers. The first five are the purposes."""

    TAXES = "taxes"
    MANAGEMENT = "management"
    VAULT = "vault"
    FEES = "fees"
    OTHER = "other"
    UNPAID = "unpaid"
    """Payments that are due to holders."""
    ROLLED_OVER = "rolled_over"
    REMAINDER = "remainder"
    """The rounding remainder, which the next period shares."""
    UNDIVIDED = "undivided"
    """The income of periods that have no payroll yet."""
    UNEXPLAINED = "unexplained"


OWED: Final = (Fund.UNPAID, Fund.ROLLED_OVER, Fund.REMAINDER, Fund.UNDIVIDED)
"""The funds that belong, or may come to belong, to the holders."""


class EntryKind(StrEnum):
    """The event that an entry of a statement records."""

    OPENING = "opening"
    """The balance before the first payout period."""
    INCOME = "income"
    ROUTER_DEPOSIT = "router_deposit"
    """USDT that others sent directly to a router, which is not income."""
    SPLIT = "split"
    PAYOUTS = "payouts"
    MOVE = "move"
    MANUAL_PAYMENT = "manual_payment"
    INTERNAL = "internal"
    """A transfer between the treasury and a router."""
    RETURNED = "returned"
    """A payment whose recipient is the treasury or a router."""
    UNEXPLAINED = "unexplained"


class Payee(NamedTuple):
    """The holder and the payroll that a payment ID belongs to."""

    account: Address
    period: int
    payment: Digest
    """The ID of the whole payment."""
    part: int = 0


class BookEntry(NamedTuple):
    """One line of a statement."""

    period: int
    time: Millis
    kind: EntryKind
    changes: Mapping[Fund, int]
    remark: str = ""
    transfer: CashbookTransfer | None = None
    payee: Payee | None = None

    @property
    def amount(self) -> int:
        """The µUSDT that entered the treasury and its routers; negative if it left."""
        return sum(self.changes.values())


def funds_after(entries: Sequence[BookEntry]) -> dict[Fund, int]:
    """Return the sum of the entries' changes for each fund."""
    return {fund: sum(entry.changes.get(fund, 0) for entry in entries) for fund in Fund}


def available_amounts(funds: Mapping[Fund, int], books: Books) -> dict[Purpose, int]:
    """Return the µUSDT that may be moved for each purpose. `books` are those of the newest payroll.

    After a loss, the holders come first. The vault keeps what it must release when it reaches its goal.
    """
    target = goal(books.goal)
    release = min(max(0, books.vault - target + target // STIMULUS), target // STIMULUS)
    free = sum(funds.values()) - sum(funds[fund] for fund in OWED) - max(0, funds[Fund.UNEXPLAINED]) - release
    available = dict[Purpose, int]()
    for purpose in Purpose:  # orders for different purposes can be open at once, so they share what is free
        available[purpose] = max(0, min(free, funds[Fund(purpose)] - (release if purpose is Purpose.VAULT else 0)))
        free -= available[purpose]
    return available


class Bookkeeper:
    """Turns the cashbook's pages and the payrolls into entries, starting with the first payout period."""

    def __init__(self) -> None:
        self.entries = list[BookEntry]()
        self.books = Books()
        """The books of the newest payroll."""
        self._payees = dict[Digest | None, Payee]()
        self._unpaid = dict[Digest | None, int]()
        """The gross amount of each entitlement that no router has paid, by payment ID."""
        self._partly_paid = 0
        """The rest of the entitlements that are being paid manually, in parts."""
        self._page = CashbookPage(0, Millis(0), ())

    def add(self, page: CashbookPage, payroll: Payroll | None) -> None:
        """Add the next period's entries in the order of their times. `payroll` is None if the period is not closed."""
        before, self._page = self._page, page
        change = sum(account.opening for account in page.accounts) - sum(before.closing().values())
        if before.accounts:
            remark = "the cashbook's opening balance differs from the previous closing balance"
            opening = self._entry(EntryKind.UNEXPLAINED, {Fund.UNEXPLAINED: change}, remark)
        else:
            opening = self._entry(EntryKind.OPENING, {Fund.OTHER: change}, "the balance before the first period")
        entries = [opening._replace(time=before.until)]
        entries += [self._receipt(receipt.to, receipt.amount, receipt) for receipt in page.receipts]
        entries += [self._receipt(account, amount, None) for account, amount in page.unlisted().items()]
        entries += [entry for transfer in page.transfers for entry in self._transfer(transfer)]
        if payroll is not None:
            entries += self._split(payroll)
        entries.sort(key=lambda entry: entry.time)
        self.entries += [entry for entry in entries if entry.transfer is not None or any(entry.changes.values())]

    def _entry(
        self, kind: EntryKind, changes: Mapping[Fund, int], remark: str = "", transfer: CashbookTransfer | None = None
    ) -> BookEntry:
        payee = None if transfer is None else self._payees.get(transfer.payment)
        return BookEntry(self._page.month, self._page.time_of(transfer), kind, changes, remark, transfer, payee)

    def _receipt(self, account: Address, amount: int, transfer: CashbookTransfer | None) -> BookEntry:
        """Return the entry of a transfer from outside, or of the sum of those that the cashbook does not list."""
        if account == self._page.accounts[0].address:
            return self._entry(EntryKind.INCOME, {Fund.UNDIVIDED: amount}, "", transfer)
        return self._entry(EntryKind.ROUTER_DEPOSIT, {Fund.OTHER: amount}, "sent directly to a router", transfer)

    def _transfer(self, transfer: CashbookTransfer) -> Iterator[BookEntry]:
        """Yield the entry of a transfer from the treasury or a router, and its return if it pays one of them."""
        if any(transfer.to == account.address for account in self._page.accounts):
            if transfer.payment is None:
                remark = f"{format_amount(transfer.amount)} USDT between the treasury and a router"
                yield self._entry(EntryKind.INTERNAL, {}, remark, transfer)
                return
            yield self._entry(EntryKind.RETURNED, {Fund.OTHER: transfer.amount}, "", transfer)
        gross = self._unpaid.get(transfer.payment)
        if gross is None or not is_payment_of(transfer, gross):
            yield self._outside_payroll(transfer)
            return
        del self._unpaid[transfer.payment]
        if transfer.reason == PayoutReason.MANUAL:
            self._partly_paid += gross
            yield self._outside_payroll(transfer)
        else:
            changes = {Fund.UNPAID: -gross, Fund.FEES: gross - transfer.amount}
            remark = f"for payout period {self._payees[transfer.payment].period}"
            yield self._entry(EntryKind.PAYOUTS, changes, remark, transfer)

    def _outside_payroll(self, transfer: CashbookTransfer) -> BookEntry:
        """Return the entry of a transfer that no batch of a payroll made."""
        if (purpose := PURPOSE_OF_REASON.get(transfer.reason)) is not None:
            return self._entry(EntryKind.MOVE, {Fund(purpose): -transfer.amount}, purpose.value, transfer)
        if transfer.reason == PayoutReason.MANUAL and transfer.amount <= self._partly_paid:
            self._partly_paid -= transfer.amount
            if (payee := self._payees.get(transfer.payment)) is not None:
                self._payees[part_id(payee.payment, payee.part + 1)] = payee._replace(part=payee.part + 1)
            return self._entry(EntryKind.MANUAL_PAYMENT, {Fund.UNPAID: -transfer.amount}, "", transfer)
        if transfer.payment is not None:
            remark = "a router's payment that matches no unpaid amount in this node's payrolls"
        elif transfer.to == DESTROYED:
            remark = "the token's issuer destroyed the balance of a frozen account"
        else:
            remark = "a transfer that bypassed the routers, so its purpose is unknown"
        return self._entry(EntryKind.UNEXPLAINED, {Fund.UNEXPLAINED: -transfer.amount}, remark, transfer)

    def _split(self, payroll: Payroll) -> Iterator[BookEntry]:
        page, close = self._page, payroll.close()
        changes = {
            Fund.TAXES: close.split.tax,
            Fund.MANAGEMENT: close.split.management,
            Fund.VAULT: close.books.vault - self.books.vault,
            Fund.UNPAID: sum(close.entitlements.values()),
            Fund.ROLLED_OVER: sum(close.books.rolled.values()) - sum(self.books.rolled.values()),
            Fund.REMAINDER: close.books.dust - self.books.dust,
        }
        divided = sum(changes.values())
        yield self._entry(EntryKind.SPLIT, {**changes, Fund.UNDIVIDED: -divided})
        remark = (
            f"the payroll divides {format_amount(divided)} USDT, but the income was {format_amount(page.income)}: "
            f"run `lucid-node payroll recompute {page.month}`"
        )
        rest = page.income - divided
        yield self._entry(EntryKind.UNEXPLAINED, {Fund.UNDIVIDED: -rest, Fund.UNEXPLAINED: rest}, remark)
        self.books = close.books
        for account, amount in close.entitlements.items():
            payment = payment_id(payroll.network, payroll.month, account)
            self._unpaid[payment] = amount
            self._payees[payment] = Payee(account, payroll.month, payment)
