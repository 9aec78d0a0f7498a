"""Draws up the treasury's statement from this node's cashbook and payrolls, and serves it as a daemon call."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import NamedTuple

import trio

from consensus.ids import Address, Digest
from consensus.rewards.revenue import PAYABLE_MIN
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.payouts.books.books_calls import TREASURY_STATEMENT, StatementArguments, StatementEntry, StatementResult
from node.payouts.books.cashbook_page import CashbookPage
from node.payouts.books.income import NEVER, CloseProgress, ignore_progress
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

    async def _read(
        self, progress: CloseProgress, is_shown: Callable[[CashbookPage], bool] = lambda _page: False
    ) -> tuple[Bookkeeper, list[CashbookPage]]:
        """Return the books and their pages. Only the pages that are shown need payers and dates from TRON."""
        payrolls = self._payrolls
        keeper = Bookkeeper()
        with suppress(WrongPayrollError):  # the statement shows it
            for period in range(payrolls.payouts.first_month, payrolls.last + 1):
                await payrolls.known(period, progress)
        async with payrolls.lock:
            cashbook = payrolls.cashbook(progress)
            pages = await cashbook.since(payrolls.payouts.first_month)
            pages = [await cashbook.itemised(page) if is_shown(page) else page for page in pages]
            for page in pages:
                await trio.to_thread.run_sync(keeper.add, page, await payrolls.stored(page.month))
        return keeper, pages

    def _begins(self, page: CashbookPage) -> int:
        return self._payrolls.span(page.month).begins

    async def _statement(self, request: Request[StatementArguments]) -> StatementResult:
        """Return the statement of one payout period or of all, within a range of times."""
        period, until = request.args.get("month"), request.args.get("until")
        times = range(request.args.get("since") or 0, NEVER if until is None else until)

        def is_shown(page: CashbookPage) -> bool:
            return period in (None, page.month) and times.start < page.until and self._begins(page) < times.stop

        keeper, pages = await self._read(progress_reporter(request), is_shown)
        chosen = [page for page in pages if period in (None, page.month)]
        if not chosen:
            raise UsageError(
                f"payout period {period} has no statement: choose one from {pages[0].month} to {pages[-1].month}"
            )
        # A range before or after the books has no entries, but it has the balances at their start or end.
        shown = [*filter(is_shown, chosen)] or [chosen[-1 if times.start >= chosen[-1].until else 0]]
        return await trio.to_thread.run_sync(self._draw_up, keeper, shown, times, pages[-1])

    def _draw_up(
        self, keeper: Bookkeeper, shown: Sequence[CashbookPage], times: range, newest: CashbookPage
    ) -> StatementResult:
        first, last = shown[0], shown[-1]
        earlier, entries = list[BookEntry](), list[BookEntry]()
        for entry in keeper.entries:
            if entry.kind is EntryKind.OPENING or (entry.period, entry.time) < (first.month, times.start):
                earlier.append(entry)
            elif (entry.period, entry.time) < (last.month, times.stop):
                entries.append(entry)
        funds, closing = funds_after(earlier), funds_after([*earlier, *entries])
        balances = accumulate((entry.amount for entry in entries), initial=sum(funds.values()))
        opening = first.balances_before(times.start)
        available = available_amounts(funds_after(keeper.entries), keeper.books)
        treasury, in_routers = self._payrolls.payouts.treasury, newest.closing()
        in_treasury = in_routers.pop(treasury)
        # Reclaiming costs as much TRX as a payout, so it is not advised for less than the smallest one.
        worthwhile = {router: held for router, held in in_routers.items() if held >= PAYABLE_MIN}
        estimated = [page for page in shown if not page.is_itemised and self._begins(page) < times.stop]
        ends = min(times.stop, last.until)
        return {
            "first": first.month,
            "last": last.month,
            "since": min(ends, max(times.start, self._begins(first))),
            "until": ends,
            "accounts": [
                {"address": address.hex(), "opening": opening.get(address, 0), "closing": balance}
                for address, balance in last.balances_before(times.stop).items()
            ],
            "opening": _by_name(funds),
            "entries": [
                _entry(entry, before + entry.amount, treasury) for entry, before in zip(entries, balances, strict=False)
            ],
            "closing": _by_name(closing),
            "available": {purpose.value: amount for purpose, amount in available.items()},
            "in_treasury": in_treasury,
            "reclaimable": advise_reclaim(worthwhile),
            "estimated": [page.month for page in estimated],
            "problems": [*_problems(entries, closing), *self._divided(estimated, times)],
        }

    def _divided(self, estimated: Sequence[CashbookPage], times: range) -> list[str]:
        """Name the periods of which it is unknown which transfers are within the range."""
        return [
            f"the dates divide payout period {page.month}, whose transfers TRON did not all give with their times: "
            "try again, set tron.nodes to nodes that have those blocks, or choose whole periods"
            for page in estimated
            if any(self._begins(page) < edge < page.until for edge in (times.start, times.stop))
        ]


def _by_name(funds: Mapping[Fund, int]) -> dict[str, int]:
    return {fund.value: amount for fund, amount in funds.items()}


def _entry(entry: BookEntry, balance: int, treasury: Address) -> StatementEntry:
    transfer, payee = entry.transfer, entry.payee
    is_receipt = entry.kind in (EntryKind.INCOME, EntryKind.ROUTER_DEPOSIT)
    if transfer is None:
        counterparty = None
        caveat = "the sum of transfers that TRON did not list again, dated at the period's end" if is_receipt else ""
    else:
        counterparty = transfer.sender if is_receipt or transfer.to == treasury else transfer.to
        caveat = "" if transfer.time else "dated at the period's end, because TRON did not give the time"
    return {
        "month": entry.period,
        "kind": entry.kind.value,
        "amount": entry.amount,
        "changes": _by_name(entry.changes),
        "to": None if transfer is None else transfer.to.hex(),
        "txid": None if transfer is None else transfer.txid.hex(),
        "remark": ", ".join(filter(None, (entry.remark, caveat))),
        "time": entry.time,
        "counterparty": None if counterparty is None else counterparty.hex(),
        "account": None if payee is None else payee.account.hex(),
        "payroll": None if payee is None else payee.period,
        "fee": entry.changes[Fund.FEES] if entry.kind is EntryKind.PAYOUTS else 0,
        "balance": balance,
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
