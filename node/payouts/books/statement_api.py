"""Draws up the treasury's statement from this node's cashbook and payrolls, and serves it as a daemon call."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from consensus.ids import Digest
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.payouts.books.books_calls import TREASURY_STATEMENT, StatementArguments, StatementEntry, StatementResult
from node.payouts.books.cashbook_page import CashbookPage
from node.payouts.books.income import CloseProgress, ignore_progress
from node.payouts.books.statement import BookEntry, Bookkeeper, EntryKind, Fund, available_amounts, funds_after
from node.payouts.multisig.purposes import Purpose
from node.payouts.multisig.reclaiming import advise_reclaim
from node.payouts.payrolls.payroll_api import progress_reporter
from node.payouts.payrolls.period_close import PayrollCalculator, WrongPayrollError
from node.text.amounts import format_amount
from node.tron.routers import Disbursement


class FinalBooks(NamedTuple):
    """The treasury's books as of one solid block."""

    available: Mapping[Purpose, int]
    payments: Mapping[Digest, Disbursement]
    """The moves and manual payments, by ID."""


class TreasuryBooks:
    """The treasury's books, up to TRON's newest solid block."""

    def __init__(self, payrolls: PayrollCalculator) -> None:
        self._payrolls = payrolls

    def register(self, control: ControlServer) -> None:
        control.register(TREASURY_STATEMENT, self._statement)

    async def final(self) -> FinalBooks:
        """Return what may be moved for each purpose, and the payments that this reflects. Raises CommandError."""
        keeper, _ = await self._read(ignore_progress)
        kinds = (EntryKind.MOVE, EntryKind.MANUAL_PAYMENT)
        payments = {
            made.payment: Disbursement(made.payment, made.to, made.amount, made.reason)
            for entry in keeper.entries
            if entry.kind in kinds and (made := entry.transfer) is not None and made.payment is not None
        }
        return FinalBooks(available_amounts(funds_after(keeper.entries), keeper.books), payments)

    async def _read(self, progress: CloseProgress) -> tuple[Bookkeeper, list[CashbookPage]]:
        payrolls = self._payrolls
        keeper = Bookkeeper()
        with suppress(WrongPayrollError):  # the statement shows it
            for period in range(payrolls.payouts.first_month, payrolls.last + 1):
                await payrolls.known(period, progress)
        async with payrolls.lock:
            pages = await payrolls.cashbook(progress).since(payrolls.payouts.first_month)
            for page in pages:
                await trio.to_thread.run_sync(keeper.add, page, await payrolls.stored(page.month))
        return keeper, pages

    async def _statement(self, request: Request[StatementArguments]) -> StatementResult:
        """Return the statement of one payout period, or of all."""
        period = request.args.get("month")
        keeper, pages = await self._read(progress_reporter(request))
        shown = [page for page in pages if period in (None, page.month)]
        if not shown:
            raise UsageError(
                f"payout period {period} has no statement: choose one from {pages[0].month} to {pages[-1].month}"
            )
        first, last = shown[0], shown[-1]
        earlier = [entry for entry in keeper.entries if entry.period < first.month or entry.kind is EntryKind.OPENING]
        entries = [
            entry
            for entry in keeper.entries
            if first.month <= entry.period <= last.month and entry.kind is not EntryKind.OPENING
        ]
        closing = funds_after([*earlier, *entries])
        opening = {account.address: account.opening for account in first.accounts}
        available = available_amounts(funds_after(keeper.entries), keeper.books)
        in_routers = dict(pages[-1].closing())
        in_treasury = in_routers.pop(self._payrolls.payouts.treasury)
        return {
            "first": first.month,
            "last": last.month,
            "until": last.until if last is pages[-1] else self._payrolls.span(last.month).ends,
            "accounts": [
                {"address": address.hex(), "opening": opening.get(address, 0), "closing": balance}
                for address, balance in last.closing().items()
            ],
            "opening": _by_name(funds_after(earlier)),
            "entries": [_entry(entry) for entry in entries],
            "closing": _by_name(closing),
            "available": {purpose.value: amount for purpose, amount in available.items()},
            "in_treasury": in_treasury,
            "reclaimable": advise_reclaim(in_routers),
            "problems": _problems(entries, closing),
        }


def _by_name(funds: Mapping[Fund, int]) -> dict[str, int]:
    return {fund.value: amount for fund, amount in funds.items()}


def _entry(entry: BookEntry) -> StatementEntry:
    transfer = entry.transfer
    return {
        "month": entry.period,
        "kind": entry.kind.value,
        "amount": entry.amount,
        "changes": _by_name(entry.changes),
        "to": None if transfer is None else transfer.to.hex(),
        "txid": None if transfer is None else transfer.txid.hex(),
        "remark": entry.remark,
    }


def _problems(entries: Sequence[BookEntry], closing: Mapping[Fund, int]) -> list[str]:
    unexplained = [
        f"{format_amount(entry.changes[Fund.UNEXPLAINED])} USDT in payout period {entry.period}"
        f"{'' if entry.transfer is None else f', transaction {entry.transfer.txid.hex()}'}: {entry.remark}"
        for entry in entries
        if entry.kind is EntryKind.UNEXPLAINED
    ]
    overdrawn = [
        f"{format_amount(-amount)} USDT more was moved for “{fund}” than was set aside"
        for fund, amount in closing.items()
        if amount < 0 and fund is not Fund.UNEXPLAINED
    ]
    return [*unexplained, *overdrawn]
