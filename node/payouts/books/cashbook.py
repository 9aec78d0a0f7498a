"""Stores the treasury's reconciled transfers, one page per payout period, in HOME/payrolls/cashbook.

The newest page is the anchor of the next reconciliation, so TRON is searched only from there, however old the treasury
is. Pages are written oldest first and each is valid by itself, so a crash only means that some are read again.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Millis, keccak256
from consensus.records import pack, unpack
from node.exits import UnavailableError, explain_os_errors
from node.files.state_file import OnDamage, StateFile
from node.network_spec.payout_config import Payouts
from node.payouts.books import income
from node.payouts.books.cashbook_page import CashbookPage
from node.payouts.payrolls.payroll import PeriodSpan
from node.text.amounts import format_amount
from node.tron.worker_client import Tron
from pipeline import durable

CASHBOOK_PAGE: Final = StateFile(
    "payrolls/cashbook/*/*.page", partial(unpack, CashbookPage), OnDamage.REBUILD, "that period is read from TRON again"
)


class Cashbook:
    """The stored pages of one treasury. Use it from one task at a time. Every method can raise UnavailableError."""

    def __init__(
        self,
        folder: Path,
        tron: Tron,
        payouts: Payouts,
        span_of: Callable[[int], PeriodSpan],
        progress: income.CloseProgress,
        scans: income.FinishedScans,
        horizon: int = 1 << 32,
    ) -> None:
        """All periods after `horizon` share one page, which is not stored.

        A sandbox's clock can be days ahead of a test network whose periods last seconds.
        """
        books = payouts.tron + payouts.usdt + payouts.treasury + payouts.first_month.to_bytes(8, "big")
        self._folder = folder / "cashbook" / keccak256(books)[:8].hex()
        self._first = payouts.first_month
        self._calendar = span_of
        self._horizon = horizon
        self._reader = income.TransferReader(tron, payouts, self._span_of, progress, scans)

    def _span_of(self, period: int) -> PeriodSpan:
        span = self._calendar(period)
        return span if period <= self._horizon else span._replace(ends=income.NEVER)

    async def complete(self, period: int) -> CashbookPage:
        """Return the page of a period that has ended."""
        span = self._span_of(period)
        page = await self._load(period)
        if page is not None and page.until >= span.ends:
            return page
        pages = await self._read_on(await self._newest(period), await self._reader.solid_until(span))
        return next(page for page in pages if page.month == period)

    async def since(self, first: int) -> list[CashbookPage]:
        """Return the pages from a period on, up to TRON's newest solid block."""
        until = await self._reader.solid_until()
        pages = list[CashbookPage]()
        while (page := await self._load(first + len(pages))) is not None:
            pages.append(page)
            if page.until < self._span_of(page.month).ends:
                break
        anchor = pages[-1] if pages else await self._newest(first)
        if anchor is not None:
            until = max(until, anchor.until)
        by_period = {page.month: page for page in (*pages, *await self._read_on(anchor, until))}
        return [page for period, page in sorted(by_period.items()) if period >= first]

    async def itemised(self, page: CashbookPage) -> CashbookPage:
        """Return and store a page with the receipts and times that the TRON nodes can add to it."""
        if not page.is_itemised and (fuller := await self._reader.itemised(page)) != page:
            (page,) = await self._store([fuller])
        return page

    async def reread(self, period: int) -> None:
        """Read the pages from a period on from TRON again, although they are stored."""
        until = await self._reader.solid_until(self._span_of(period))
        await self._read_on(await self._newest(period - 1), until)

    async def _read_on(self, anchor: CashbookPage | None, until: Millis) -> list[CashbookPage]:
        """Read and store the pages from an anchor on, or from the treasury's creation."""
        while anchor is not None:
            try:
                return await self._store(await self._reader.continued(anchor, until))
            except income.UnreconciledError as error:
                if error.account in anchor.closing():
                    raise
                # A new router was used before this node adopted it, so it was not empty at the anchor.
                anchor = await self._newest(anchor.month - 1)
        return await self._store(await self._reader.since_creation(until))

    async def _newest(self, last: int) -> CashbookPage | None:
        """Return the newest readable page up to a period."""
        for period in range(last, self._first - 1, -1):
            if (page := await self._load(period)) is not None:
                return page
        return None

    async def _load(self, period: int) -> CashbookPage | None:
        page = await trio.to_thread.run_sync(CASHBOOK_PAGE.read, self._folder / f"{period}.page")
        return page if page is not None and page.month == period else None

    async def _store(self, pages: list[CashbookPage]) -> list[CashbookPage]:
        for page in pages:
            if (stored := await self._load(page.month)) is not None:
                _check_nothing_lost(stored, page)

        def write() -> None:
            for folder in (self._folder.parent.parent, self._folder.parent, self._folder):
                folder.mkdir(mode=0o700, exist_ok=True)
            for page in pages:
                if page.month <= self._horizon:
                    durable.replace(self._folder / f"{page.month}.page", pack(page))

        with explain_os_errors(f"cannot write to {self._folder}"):
            await trio.to_thread.run_sync(write)
        return pages


def _check_nothing_lost(stored: CashbookPage, page: CashbookPage) -> None:
    """Refuse a page that lacks known income. The balances cannot show that if as much is missing of the payments."""
    if len(page.accounts) == len(stored.accounts) and page.until >= stored.until and page.income < stored.income:
        raise UnavailableError(
            f"the TRON nodes omit {format_amount(stored.income - page.income)} USDT of the income that was seen "
            f"earlier in payout period {page.month}, so nothing was stored: set tron.nodes to nodes with a complete "
            "event index"
        )
