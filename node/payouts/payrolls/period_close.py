"""Closes payout periods: calculates each payroll from the chain and TRON, and stores it for the next period.

    balances and registrations at the period's final end ──┐
    the income in the treasury's reconciled cashbook ───────┼──→ HOME/payrolls/PERIOD.payroll
    the previous payroll ──────────────────────────────────┘

A set of balances that adds up to the total supply must include every token holder, wherever the list of accounts came
from. A node whose chain starts after a period does can therefore take the accounts from another node's payroll and
verify them that way. It stores the result as PERIOD.taken, and signs no payments for a period that it could not verify
completely.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import trio

from consensus.calendar import Timeline
from consensus.ids import Address, Digest
from consensus.records import pack
from node.chain.contract_calls import calldata
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.worker_protocol import Verbs, number_of
from node.chain.follower import Chain, OldBlocks
from node.exits import CheckFailedError, UnavailableError, UsageError, explain_os_errors
from node.network_spec.network_file import NetworkTerms, payouts_of, stage_of
from node.network_spec.payout_config import Payouts
from node.payouts.address_requests.request_slots import fee_share_spender
from node.payouts.books.cashbook import Cashbook
from node.payouts.books.cashbook_page import CashbookPage
from node.payouts.books.income import CloseProgress, FinishedScans, ignore_progress
from node.payouts.books.received import PaymentsSeen, find_payments
from node.payouts.payrolls.payroll import (
    Payroll,
    PeriodSpan,
    Snapshot,
    calculate_payroll,
    first_difference,
    largest_holders,
    payment_id,
)
from node.payouts.payrolls.payroll_payments import contradicts, payments_for
from node.payouts.payrolls.payroll_replacement import PAYROLL, finish_replacement
from node.text.amounts import format_amount, format_coins
from node.text.console import format_time
from node.tron.worker_client import Tron
from pipeline import durable

PAGE_BLOCKS: Final = 2_000
PAGE_ACCOUNTS: Final = 2_000
"""The number of accounts per balance query, kept small so that new blocks are delayed only briefly."""


class WrongPayrollError(UnavailableError):
    """A stored payroll has the wrong income, and can still be recomputed."""


class ListVerdict(NamedTuple):
    """The result of checking another node's payroll."""

    difference: str | None
    """The first difference; None if the payrolls are equal."""
    not_proven: tuple[str, ...]
    """The inputs that this node could not verify and took from the other payroll."""


class PayrollCalculator:
    """Calculates and stores the payrolls of one network."""

    def __init__(
        self,
        chain: Chain,
        terms: NetworkTerms,
        calendar: Timeline,
        folder: Path,
        tron: Tron | None,
        old_blocks: OldBlocks | None = None,
    ) -> None:
        self._old_blocks = old_blocks
        self._chain = chain
        self._terms = terms
        self._calendar = calendar
        self.folder = folder
        self._tron = tron
        self.lock = trio.Lock()
        """Hold this while you use the cashbook or a method that does not take it itself."""
        self._scans: FinishedScans = {}
        self._audited = -1
        """The last period whose stored payroll has been compared with the cashbook."""

    @property
    def payouts(self) -> Payouts:
        """The payout configuration in the network file. Raises UnavailableError if there is none."""
        payouts = payouts_of(self._terms)
        if payouts is None:
            raise UnavailableError("this network has no payouts: its network file names no treasury")
        return payouts

    @property
    def tron(self) -> Tron:
        """The TRON client. Raises UnavailableError if there is none."""
        if self._tron is None:
            raise UnavailableError(
                "no TRON node is configured: add two, run by different operators, under [tron] in config.toml, "
                "then restart the node"
            )
        return self._tron

    @property
    def name(self) -> str:
        """The network's name."""
        return self._terms.genesis.name

    @property
    def last(self) -> int:
        """The last payout period whose end is final; negative if there is none yet."""
        return self._chain.participant.final.hour // self._terms.genesis.timing.month_hours - 1

    def span(self, period: int) -> PeriodSpan:
        """Return the start and end of a payout period."""
        epochs = self._terms.genesis.timing.month_hours
        return PeriodSpan(period, *(self._calendar.starts(at * epochs) for at in (period, period + 1)))

    def period_of(self, slot: int) -> int:
        """Return the payout period that contains a slot."""
        timing = self._terms.genesis.timing
        return slot // (timing.month_hours * timing.hour_slots)

    def reference_fee(self, period: int) -> int:
        """Return the fee per payment that a period's payroll assumes, in µUSDT, or 0 under payroll version 1."""
        return 0 if payouts_of(self._terms) is None else stage_of(self._terms, period).reference_fee

    def file_of(self, period: int) -> tuple[Path, bool]:
        """Return the path of a period's stored payroll, and whether this node verified all of its inputs."""
        own, taken = (self.folder / f"{period}.{kind}" for kind in ("payroll", "taken"))
        return (taken, False) if taken.exists() else (own, True)

    def files_of(self, period: int) -> list[Path]:
        """Return the files that hold a period's payroll."""
        return [file for kind in ("payroll", "taken") if (file := self.folder / f"{period}.{kind}").exists()]

    def cashbook(self, progress: CloseProgress) -> Cashbook:
        """Return the treasury's cashbook. Raises UnavailableError."""
        horizon = max(self.last, self.payouts.first_month) + 2
        return Cashbook(self.folder, self.tron, self.payouts, self.span, progress, self._scans, horizon)

    async def pages_since(self, period: int) -> list[CashbookPage]:
        """Return the cashbook's pages from a period on, up to TRON's newest solid block. Raises UnavailableError."""
        async with self.lock:
            return await self.cashbook(ignore_progress).since(period)

    async def stored(self, period: int) -> Payroll | None:
        """Return a period's stored payroll; None if it is missing or damaged."""
        return await self._load(period, "taken") or await self._load(period, "payroll")

    async def closed(self, period: int, progress: CloseProgress = ignore_progress) -> Payroll:
        """Return a period's payroll, calculated entirely by this node. Raises UsageError or UnavailableError."""
        self.check_closed(period)
        async with self.lock:
            made = await self._closed(period, progress)
            await self._audit(period, progress)
            return made

    async def known(self, period: int, progress: CloseProgress = ignore_progress) -> Payroll:
        """Return a period's payroll, even if some of its inputs were taken unverified from another node's payroll."""
        self.check_closed(period)
        async with self.lock:
            return await self._known(period, progress)

    async def catch_up(self) -> None:
        """Calculate the payroll of every finished payout period, if this node takes part in payouts.

        Raises UsageError or UnavailableError.
        """
        payouts = payouts_of(self._terms)
        if payouts is not None and self._tron is not None and self.last >= payouts.first_month:
            await self.known(self.last)

    async def received(self, accounts: Collection[Address]) -> PaymentsSeen:
        """Return the payments to the given accounts that TRON shows for all closed periods. Raises UnavailableError."""
        payouts = self.payouts
        tron = self.tron
        file = self.folder / "received"
        first, until = self.span(payouts.first_month), (await tron.newest()).time
        over = range(first.period, self._calendar.epoch(until) // self._terms.genesis.timing.month_hours)
        ours = {payment_id(self._terms.network, period, account) for period in over for account in accounts}
        async with self.lock:
            return await find_payments(tron, payouts, file, ours, first.ends, until)

    async def check(self, listed: Payroll, progress: CloseProgress = ignore_progress) -> ListVerdict:
        """Recalculate the period of another node's payroll, `listed`, and compare the results. Raises CommandError."""
        if listed.network != self._terms.network:
            raise CheckFailedError("this is the payroll of another network")
        self.check_closed(listed.month)
        async with self.lock:
            if (kept := await self._load(listed.month, "payroll")) is not None:
                return ListVerdict(first_difference(kept, listed), ())
            made, unseen = await self._calculate(listed.month, progress, listed)
            difference = first_difference(made, listed)
            if difference is None:
                await self._store(made, "taken" if unseen else "payroll")
            return ListVerdict(difference, unseen)

    def check_closed(self, period: int) -> None:
        """Raise UsageError or UnavailableError unless a period has payouts and its end is final."""
        first = self.payouts.first_month
        if period < first and self.payouts.books:
            raise UsageError(f"payout period {period} had test money, which has lapsed: choose one from {first}")
        if period < first:
            raise UsageError(f"payout period {period} has no payouts: they start with period {first}")
        if period > self.last:
            span = self.span(period)
            raise UnavailableError(
                f"payout period {period} is not closed yet: that requires a final block after {format_time(span.ends)}"
            )

    # ------------------------------------------------------------------ closing periods in order

    async def _closed(self, period: int, progress: CloseProgress) -> Payroll:
        kept = await self._load(period, "payroll")
        if kept is None:
            kept, unseen = await self._calculate(period, progress)
            if unseen:
                raise UnavailableError(
                    f"this node's chain starts after the start of payout period {period}, "
                    f"so it cannot determine {' and '.join(unseen)}: use a node that has the whole chain"
                )
            await self._store(kept, "payroll")
        return kept

    async def previous(self, current: int, progress: CloseProgress) -> Payroll | None:
        """Return the previous period's payroll, first closing any earlier periods in order."""
        earlier = range(self.payouts.first_month, current)
        made = None
        kept = next((period for period in reversed(earlier) if self.file_of(period)[0].exists()), earlier.start)
        for period in range(kept, current):
            made = await self._known(period, progress)
        await self._audit(current - 1, progress)
        return made

    async def _audit(self, last: int, progress: CloseProgress) -> None:
        """Raise WrongPayrollError if a payroll up to this period has the wrong income and can still be recomputed.

        Payrolls of earlier releases were stored without reconciliation. Paying one, or a later one, would make the
        mistake permanent.
        """
        cashbook = self.cashbook(progress)
        for period in range(max(self.payouts.first_month, min(last, self._audited + 1)), last + 1):
            payroll = await self.stored(period)
            if payroll is None or (came := (await cashbook.complete(period)).income) == payroll.income:
                continue
            pages = await cashbook.since(period)
            chained = [later for page in pages if (later := await self.stored(page.month)) is not None]
            payments = payments_for(range(period, pages[-1].month), chained, pages)
            if not payments or contradicts(payments, payroll):
                raise WrongPayrollError(
                    f"the stored payroll of payout period {period} has an income of "
                    f"{format_amount(payroll.income)} USDT, but the treasury received {format_amount(came)}: "
                    f"run `lucid-node payroll recompute {period}`"
                )
        self._audited = max(self._audited, last)

    async def _known(self, period: int, progress: CloseProgress) -> Payroll:
        return await self._load(period, "taken") or await self._closed(period, progress)

    async def _calculate(
        self, period: int, progress: CloseProgress, listed: Payroll | None = None
    ) -> tuple[Payroll, tuple[str, ...]]:
        return await self.calculate_after(await self.previous(period, progress), period, progress, listed)

    async def calculate_after(
        self, before: Payroll | None, period: int, progress: CloseProgress, listed: Payroll | None
    ) -> tuple[Payroll, tuple[str, ...]]:
        """Return the payroll that follows `before`, and the inputs that had to be taken from `listed`."""
        span = self.span(period)
        snapshot, unseen = await self._snapshot(span, before, progress, listed)
        await progress(f"payout period {period}: income")
        came = (await self.cashbook(progress).complete(period)).income
        await progress(f"payout period {period}: shares")
        inputs = self._terms.network, span, snapshot, came, before, self.reference_fee(period)
        return await trio.to_thread.run_sync(calculate_payroll, *inputs), unseen

    # ------------------------------------------------------------------ the chain

    async def _blocks_of(
        self, span: PeriodSpan, before: Payroll | None, progress: CloseProgress
    ) -> tuple[int, int, bytes | None, int]:
        """Return a period's first and last block, the last one's hash, and the first block that is stored whole.

        Missing blocks are fetched from the peers first.
        """
        timing = self._terms.genesis.timing
        times = [
            self._chain.executor.spec.time_of(at * timing.month_hours * timing.hour_slots)
            for at in (span.period, span.period + 1)
        ]
        while self._chain.participant.head().payload != self._chain.head:
            await self._chain.moved()  # query the branch that contains the final block
        begin, last, name, whole = await self._chain.executor.ask(Verbs.BLOCKS_BETWEEN, *times)
        if self._old_blocks is not None and whole > 1 and (before is None or whole >= begin):
            await progress(f"payout period {span.period}: older blocks")
            await self._old_blocks.fetch(since_s=0 if before is None else times[0])  # the first needs every holder
            begin, last, name, whole = await self._chain.executor.ask(Verbs.BLOCKS_BETWEEN, *times)
        return begin, last, name, whole

    async def _snapshot(
        self, span: PeriodSpan, before: Payroll | None, progress: CloseProgress, listed: Payroll | None
    ) -> tuple[Snapshot, tuple[str, ...]]:
        begin, last, name, whole = await self._blocks_of(span, before, progress)
        rows = [] if listed is None else listed.rows()
        unseen = []
        if whole > max(1, begin):
            unseen.append("who worked")
            workers = {row.account for row in rows if row.is_worker}
        else:
            workers = set()
        if name is None:
            unseen.append("which block was its last")
            last, name = (0, b"") if listed is None else (listed.block, listed.payload)
            if last >= whole:
                raise CheckFailedError(
                    f"payout period {span.period} ended before block {last}, which the payroll gives as its last block"
                )
        known = {row.account for row in (rows if before is None else [*rows, *before.rows()])}
        for page in _pages(max(whole, 1 if before is None else begin), begin, last):
            await progress(f"payout period {span.period}: token holders, block {page.start} of {last}")
            given, registered = await self._chain.executor.ask(Verbs.ACCOUNTS_IN, page.start, page.stop - 1)
            known |= {*map(Address, given)}
            workers |= {*map(Address, registered)} if page.start >= begin else set()
        balances = await self._balances(span, last, sorted(known), progress)
        if not self.reference_fee(span.period):
            shares = {}
        elif whole <= max(1, begin):
            shares = await self._fee_shares(begin, last, known)
        else:
            unseen.append("which fee shares were chosen")
            listed_shares = {} if listed is None else listed.fee_rule().fee_shares
            shares = {row.account: listed_shares.get(row.account, 0) for row in rows}
        return Snapshot(last, Digest(name), balances, workers, shares), tuple(unseen)

    async def _fee_shares(self, begin: int, last: int, accounts: Collection[Address]) -> dict[Address, int]:
        """Return the last fee share that each of these accounts recorded in blocks `begin` to `last`."""
        spender = fee_share_spender(self._terms.network)
        shares = dict[Address, int]()
        for page in _pages(begin, begin, last):
            approvals = await self._chain.executor.ask(Verbs.APPROVALS_IN, page.start, page.stop - 1, spender)
            shares |= {Address(account): number_of(word) for account, word in approvals if account in accounts}
        return shares

    async def _balances(
        self, span: PeriodSpan, block: int, accounts: Sequence[Address], progress: CloseProgress
    ) -> Mapping[Address, int]:
        """Return the LUCID balances after a block of the accounts that share the period's income.

        Raises UnavailableError if the balances of `accounts` do not add up to the total supply.
        """
        amounts = dict[Address, int]()
        for at in range(0, len(accounts), PAGE_ACCOUNTS):
            await progress(f"payout period {span.period}: balances, {at} of {len(accounts)}")
            page = accounts[at : at + PAGE_ACCOUNTS]
            had = await self._chain.executor.ask(Verbs.BALANCES, self._chain.head, block, page)
            amounts |= {account: amount for account, word in zip(page, had, strict=True) if (amount := number_of(word))}
        asked = [calldata("LucidToken", "totalSupplyAt", block)]
        (supply,) = await self._chain.executor.calls(self._chain.head, ADDRESSES["LucidToken"], asked)
        if (missing := number_of(supply or b"") - sum(amounts.values())) != 0:
            raise UnavailableError(
                f"the holders of {format_coins(missing)} LUCID are unknown, because this node's chain starts after "
                "they received it: check the payroll of a node that has the whole chain with `lucid-node payroll "
                "check FILE`"
            )
        return largest_holders(amounts)

    # ------------------------------------------------------------------ storage

    async def _load(self, period: int, kind: str) -> Payroll | None:
        with explain_os_errors(f"cannot write to {self.folder}"):
            await trio.to_thread.run_sync(finish_replacement, self.folder)
        return await trio.to_thread.run_sync(PAYROLL.read, self.folder / f"{period}.{kind}")

    async def _store(self, payroll: Payroll, kind: str) -> None:
        def write() -> None:
            self.folder.mkdir(mode=0o700, exist_ok=True)
            durable.replace(self.folder / f"{payroll.month}.{kind}", pack(payroll))

        with explain_os_errors(f"cannot write to {self.folder}"):
            await trio.to_thread.run_sync(write)


def _pages(first: int, begin: int, last: int) -> Iterator[range]:
    """Split a range of block numbers into pages, one of which starts at the period's first block, `begin`."""
    while first <= last:
        end = min(first + PAGE_BLOCKS, last + 1)
        if first < begin < end:
            end = begin
        yield range(first, end)
        first = end
