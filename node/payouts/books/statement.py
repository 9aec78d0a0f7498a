"""Explains every unit in the treasury and its routers, from the cashbook and the payrolls. Pure.

The money is divided into funds. Each entry changes some of them, and its changes add up to the USDT that entered or
left. The funds therefore add up to the balances on TRON, and whatever has no explanation is in a fund of its own.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

from consensus.ids import Digest
from consensus.rewards.revenue import STIMULUS, Books, goal
from node.payouts.books.cashbook_page import DESTROYED, CashbookPage, CashbookTransfer
from node.payouts.multisig.purposes import PURPOSE_OF_REASON, Purpose
from node.payouts.payrolls.payroll import Payroll, payment_id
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


class BookEntry(NamedTuple):
    """One line of a statement."""

    period: int
    kind: EntryKind
    changes: Mapping[Fund, int]
    remark: str = ""
    transfer: CashbookTransfer | None = None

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
        self._unpaid = dict[Digest, tuple[int, int]]()
        """The period and the gross amount of each entitlement that no router has paid, by payment ID."""
        self._partly_paid = 0
        """The rest of the entitlements that are being paid manually, in parts."""
        self._balance: int | None = None

    def add(self, page: CashbookPage, payroll: Payroll | None) -> None:
        """Add the next period. `payroll` is None if the period is not closed."""
        period = page.month
        opening = sum(account.opening for account in page.accounts)
        if self._balance is None:
            self._enter(period, EntryKind.OPENING, {Fund.OTHER: opening}, "the balance before the first period")
        else:
            remark = "the cashbook's opening balance differs from the previous closing balance"
            self._enter(period, EntryKind.UNEXPLAINED, {Fund.UNEXPLAINED: opening - self._balance}, remark)
        self._balance = sum(page.closing().values())
        self._enter(period, EntryKind.INCOME, {Fund.UNDIVIDED: page.income})
        deposits = sum(account.received for account in page.accounts[1:])
        self._enter(period, EntryKind.ROUTER_DEPOSIT, {Fund.OTHER: deposits}, "sent directly to a router")
        self.entries += self._transfers(page)
        if payroll is not None:
            self._split(page, payroll)

    def _enter(self, period: int, kind: EntryKind, changes: Mapping[Fund, int], remark: str = "") -> None:
        if any(changes.values()):
            self.entries.append(BookEntry(period, kind, changes, remark))

    def _transfers(self, page: CashbookPage) -> Iterator[BookEntry]:
        """Yield an entry for each transfer, but only one for all payouts of a payroll."""
        own = {account.address for account in page.accounts}
        counts, gross, net = Counter[int](), Counter[int](), Counter[int]()
        for transfer in page.transfers:
            if transfer.to in own:
                if transfer.payment is None:
                    remark = f"{format_amount(transfer.amount)} USDT between the treasury and a router"
                    yield BookEntry(page.month, EntryKind.INTERNAL, {}, remark, transfer)
                    continue
                yield BookEntry(page.month, EntryKind.RETURNED, {Fund.OTHER: transfer.amount}, "", transfer)
            due = None if transfer.payment is None else self._unpaid.get(transfer.payment)
            if transfer.payment is None or due is None or not is_payment_of(transfer, due[1]):
                yield self._outside_payroll(page.month, transfer)
                continue
            period, amount = self._unpaid.pop(transfer.payment)
            if transfer.reason == PayoutReason.MANUAL:
                self._partly_paid += amount
                yield self._outside_payroll(page.month, transfer)
            else:
                counts[period] += 1
                gross[period] += amount
                net[period] += transfer.amount
        for period, count in sorted(counts.items()):
            changes = {Fund.UNPAID: -gross[period], Fund.FEES: gross[period] - net[period]}
            yield BookEntry(page.month, EntryKind.PAYOUTS, changes, f"{count} for payout period {period}")

    def _outside_payroll(self, period: int, transfer: CashbookTransfer) -> BookEntry:
        """Return the entry of a transfer that no batch of a payroll made."""
        if (purpose := PURPOSE_OF_REASON.get(transfer.reason)) is not None:
            return BookEntry(period, EntryKind.MOVE, {Fund(purpose): -transfer.amount}, purpose.value, transfer)
        if transfer.reason == PayoutReason.MANUAL and transfer.amount <= self._partly_paid:
            self._partly_paid -= transfer.amount
            return BookEntry(period, EntryKind.MANUAL_PAYMENT, {Fund.UNPAID: -transfer.amount}, "", transfer)
        if transfer.payment is not None:
            remark = "a router's payment that matches no unpaid amount in this node's payrolls"
        elif transfer.to == DESTROYED:
            remark = "the token's issuer destroyed the balance of a frozen account"
        else:
            remark = "a transfer that bypassed the routers, so its purpose is unknown"
        return BookEntry(period, EntryKind.UNEXPLAINED, {Fund.UNEXPLAINED: -transfer.amount}, remark, transfer)

    def _split(self, page: CashbookPage, payroll: Payroll) -> None:
        close = payroll.close()
        changes = {
            Fund.TAXES: close.split.tax,
            Fund.MANAGEMENT: close.split.management,
            Fund.VAULT: close.books.vault - self.books.vault,
            Fund.UNPAID: sum(close.entitlements.values()),
            Fund.ROLLED_OVER: sum(close.books.rolled.values()) - sum(self.books.rolled.values()),
            Fund.REMAINDER: close.books.dust - self.books.dust,
        }
        divided = sum(changes.values())
        self._enter(page.month, EntryKind.SPLIT, {**changes, Fund.UNDIVIDED: -divided})
        remark = (
            f"the payroll divides {format_amount(divided)} USDT, but the income was {format_amount(page.income)}: "
            f"run `lucid-node payroll recompute {page.month}`"
        )
        rest = page.income - divided
        self._enter(page.month, EntryKind.UNEXPLAINED, {Fund.UNDIVIDED: -rest, Fund.UNEXPLAINED: rest}, remark)
        self.books = close.books
        for account, amount in close.entitlements.items():
            self._unpaid[payment_id(payroll.network, payroll.month, account)] = payroll.month, amount
