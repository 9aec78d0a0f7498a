"""Reads the treasury's income and all other transfers from TRON, and reconciles them with its balances.

A TRON node answers a query for events that it has not indexed with an empty list, so events alone prove nothing. It
also has no past state: the only independent quantity is the balance in its newest solid (final) block. Therefore

    known balance + transfers in − transfers out = solid balance

must hold for the treasury and for each router. The known balance is the end of the cashbook, or zero at the treasury's
creation. Nothing is returned otherwise.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from consensus.ids import Address, Digest, Millis, keccak256
from consensus.time_units import DAY_MS
from node.exits import UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.books.cashbook_page import DESTROYED, CashbookAccount, CashbookPage, CashbookTransfer
from node.payouts.payrolls.payroll import PeriodSpan
from node.runtime.nursery import run_concurrently
from node.text.amounts import format_amount
from node.text.console import format_time
from node.tron import routers
from node.tron.addresses import format_address
from node.tron.reader import BALANCE_OF
from node.tron.responses import SolidView, TronLog
from node.tron.worker_client import Tron

TRANSFER: Final = Digest(keccak256(b"Transfer(address,address,uint256)"))
DESTROYED_FUNDS: Final = Digest(keccak256(b"DestroyedBlackFunds(address,uint256)"))
"""The only event that TetherToken emits when `destroyBlackFunds` sets a frozen account's balance to zero."""
READINGS: Final = 6
"""How often the balances are read while transfers keep arriving at the same moment."""
WAITS: Final = 20
BLOCK_S: Final = 3.0
NEVER: Final = Millis(1 << 63)
PROBE_MS: Final = 12_000
BLOCKS_AT_ONCE: Final = 8
BEFORE_CREATION_MS: Final = 30 * DAY_MS
"""How far to look for USDT that reached the treasury's address before TRON created the account."""
CloseProgress = Callable[[str], Awaitable[None]]
"""A callback for progress messages."""
FinishedScans = dict[tuple[object, ...], list[CashbookTransfer]]
"""The unreconciled transfers that an interrupted reading has found. The next reading need not search for them again."""


async def ignore_progress(_said: str) -> None:
    """Discard progress messages."""


class UnreconciledError(UnavailableError):
    """The transfers that the TRON nodes report do not add up to an account's balance."""

    def __init__(self, payouts: Payouts, account: Address, surplus: int) -> None:
        self.account = account
        self.surplus = surplus
        name = "treasury" if account == payouts.treasury else "router"
        super().__init__(
            f"the {name} {format_address(account)} holds {format_amount(abs(surplus))} USDT "
            f"{'more' if surplus > 0 else 'less'} than the transfers reported by the TRON nodes add up to, so their "
            "event index is incomplete and nothing was stored: set tron.nodes to nodes that have indexed all blocks "
            "since the last closed payout period, or since the treasury was created"
        )


class TransferReader:
    """Reads reconciled cashbook pages from TRON. Every method can raise UnavailableError."""

    def __init__(
        self,
        tron: Tron,
        payouts: Payouts,
        span_of: Callable[[int], PeriodSpan],
        progress: CloseProgress = ignore_progress,
        scans: FinishedScans | None = None,
    ) -> None:
        self._scans = {} if scans is None else scans
        self._tron = tron
        self._payouts = payouts
        self._span_of = span_of
        self._progress = progress

    async def solid_until(self, needed: PeriodSpan | None = None) -> Millis:
        """Return the time before which all blocks are solid, which must include the `needed` period."""
        time = (await self._tron.newest()).time
        if needed is not None and time + 1 < needed.ends:
            raise UnavailableError(
                f"TRON's blocks are final only up to {format_time(time)}, before the end of payout period "
                f"{needed.period}: try again in a minute"
            )
        return Millis(time + 1)

    async def since_creation(self, until: Millis) -> list[CashbookPage]:
        """Return all pages, starting from empty accounts at the treasury's creation."""
        first = self._span_of(self._payouts.first_month)
        created = Millis(min(until, (await self._tron.account(self._payouts.treasury)).created or first.begins))
        try:
            return await self.continued(CashbookPage(first.period, created, ()), until)
        except UnreconciledError as error:
            if error.surplus > 0:
                earlier = Millis(max(0, min(created, first.begins) - BEFORE_CREATION_MS))
                with suppress(UnavailableError):  # the first error names the cause
                    return await self.continued(CashbookPage(first.period, earlier, ()), until)
            raise

    async def continued(self, page: CashbookPage, until: Millis) -> list[CashbookPage]:
        """Return a page continued up to `until`, followed by the later pages."""
        known = {account.address: account for account in page.accounts}
        own = dict.fromkeys([*self._payouts.own_addresses, *known])
        page = replace(page, accounts=tuple(known.get(address, CashbookAccount(address, 0)) for address in own))
        try:
            try:
                pages = await self._reconciled(page, until, is_thorough=False)
            except UnreconciledError:  # the rare transfers need three times as many queries
                pages = await self._reconciled(page, until, is_thorough=True)
        except UnreconciledError:
            self._scans.clear()
            await self._check_token()
            raise
        self._scans.clear()
        await self._probe_last_use(page.until, until)
        return pages

    async def itemised(self, page: CashbookPage) -> CashbookPage:
        """Return a page with all its receipts and times, as far as the TRON nodes still have them.

        Payrolls need neither, so they do not wait for a request per block.
        """
        if unlisted := page.unlisted():
            await self._progress(f"payout period {page.month}: payers")
            own = [account.address for account in page.accounts]
            begins, is_thorough = self._span_of(page.month).begins, [*unlisted] != own[:1]
            with suppress(UnavailableError):
                transfers = await self._scan(own, begins, page.until, is_thorough=is_thorough)
                listed = replace(page, receipts=tuple(transfer for transfer in transfers if transfer.sender not in own))
                page = page if listed.unlisted() else listed
        blocks = sorted({transfer.block for transfer in (*page.transfers, *page.receipts) if not transfer.time})
        times = dict[int, Millis]()
        with suppress(UnavailableError):
            while blocks:
                await self._progress(f"payout period {page.month}: dates, {len(blocks)} blocks to go")
                asked = [partial(self._tron.block, number) for number in blocks[-BLOCKS_AT_ONCE:]]
                times |= {block.ref.number: block.time for block in await run_concurrently(*asked)}
                del blocks[-BLOCKS_AT_ONCE:]  # the newest first, because a node prunes the oldest

        def dated(transfers: Iterable[CashbookTransfer]) -> tuple[CashbookTransfer, ...]:
            return tuple(replace(transfer, time=times.get(transfer.block, transfer.time)) for transfer in transfers)

        return replace(page, transfers=dated(page.transfers), receipts=dated(page.receipts))

    async def _probe_last_use(self, since: Millis, until: Millis) -> None:
        """Have the client test the index at the treasury's newest transaction, as it does at the start of any query.

        The balances cannot reveal a gap in which as much left as arrived. The client's own samples find such a gap on
        mainnet, where every block has transfers, but may miss it on a quiet test network.
        """
        used = (await self._tron.account(self._payouts.treasury)).last_used
        if since <= used < until:
            topics = [TRANSFER, self._payouts.treasury.rjust(32, b"\0")]
            await self._tron.logs(self._payouts.usdt, topics, used, min(until, used + PROBE_MS))

    async def _check_token(self) -> None:
        output = await self._tron.view(self._payouts.usdt, routers.call("deprecated()"), self._payouts.treasury)
        if output.refusal is None and any(output.output):
            raise UnavailableError(
                "the issuer has replaced the USDT contract, which no longer reports the treasury's transfers, "
                "so nothing was stored: payouts need a Lucid release that supports the new contract"
            )

    async def _reconciled(self, page: CashbookPage, until: Millis, *, is_thorough: bool) -> list[CashbookPage]:
        own = [account.address for account in page.accounts]

        async def scan(since: Millis, end: Millis) -> list[CashbookTransfer]:
            if (key := (*own, since, end, is_thorough)) not in self._scans:
                self._scans[key] = await self._scan(own, since, end, is_thorough=is_thorough)
            return self._scans[key]

        pages = []
        while True:
            span = self._span_of(page.month)
            await self._progress(f"payout period {page.month}: transfers on TRON")
            if page.until < (begins := min(span.begins, until)):  # before the first period, nothing is income
                page = _extended(page, await scan(page.until, begins), begins).carried_to(page.month)
            if page.until < (ends := min(span.ends, until)):
                page = _extended(page, await scan(page.until, ends), ends)
            pages.append(page)
            for account, balance in page.closing().items():
                if balance < 0:
                    raise UnreconciledError(self._payouts, account, -balance)
            if until < span.ends:
                break
            page = page.carried_to(page.month + 1)
        await self._progress("the treasury's balance")
        await self._check_balances(page.closing(), page.until, scan)
        return pages

    async def _check_balances(
        self,
        expected: Mapping[Address, int],
        since: Millis,
        scan: Callable[[Millis, Millis], Awaitable[list[CashbookTransfer]]],
    ) -> None:
        """Raise UnreconciledError unless the balances expected at `since` lead to the solid balances.

        A node does not say in which block it read a balance. If a transfer falls between the solid blocks before and
        after the reading, several surpluses are possible, and a missing transfer of the same amount would look like
        none. The true surplus is the same in every reading, so the readings continue until only zero is possible.
        """
        possible = dict[Address, set[int]]()
        unproven = list(expected)
        for _ in range(READINGS):
            readings = await run_concurrently(*(partial(self._read_balance, account) for account in unproven))
            views = [view for reading in readings for view in reading]
            if all(view.first.time + 1 >= since for view in views):
                top = Millis(max(view.last.time for view in views) + 1)
                await self._wait_solid(top)
                later = await scan(since, top) if since < top else []
                for account, reading in zip(unproven, readings, strict=True):
                    for view in reading:
                        surpluses = _surpluses(account, expected[account], later, view)
                        if 0 not in surpluses:
                            raise UnreconciledError(self._payouts, account, min(surpluses, key=abs))
                        possible[account] = possible.get(account, surpluses) & surpluses
                unproven = [account for account in unproven if possible[account] != {0}]
                if not unproven:
                    return
            await trio.sleep(BLOCK_S)
        raise UnavailableError(
            f"the balance of {format_address(unproven[0])} could not be assigned to a block in {READINGS} readings, "
            "because it keeps changing or a TRON node falls behind, so nothing was stored: try again later"
        )

    async def _read_balance(self, account: Address) -> list[SolidView]:
        data = routers.call(BALANCE_OF, account)
        return await self._tron.solid_views(self._payouts.usdt, data, self._payouts.treasury)

    async def _wait_solid(self, until: Millis) -> None:
        """Give the slower node time to reach the faster one. If it does not, the next query for events says so."""
        for _ in range(WAITS):
            if await self.solid_until() >= until:
                return
            await trio.sleep(BLOCK_S)

    async def _scan(
        self, own: Sequence[Address], since: Millis, until: Millis, *, is_thorough: bool
    ) -> list[CashbookTransfer]:
        """Return the treasury's transfers and the routers' payments.

        A thorough scan also finds USDT that others sent to a router, and destroyed balances.
        """
        filters = list[list[bytes | None]]()
        for account in own if is_thorough else own[:1]:
            word = account.rjust(32, b"\0")
            filters += [[TRANSFER, None, word], [TRANSFER, word]]
            if is_thorough:
                filters.append([DESTROYED_FUNDS, word])
        queries = [*((self._payouts.usdt, topics) for topics in filters), *((router, []) for router in own[1:])]
        # The queries advance together, because the client resumes only those that have not finished.
        answers = await run_concurrently(*(partial(self._tron.logs, *query, since, until) for query in queries))
        # A transfer between own accounts is reported twice.
        decoded = {log: _transfer(log) for logs in answers[: len(filters)] for log in logs}
        payments = [
            CashbookTransfer(log.contract, event.to, event.amount, log.txid, log.block, event.id, event.reason)
            for logs in answers[len(filters) :]
            for log in logs
            if (event := routers.parse_paid_event(log.topics, log.data)) is not None
        ]
        plain = Counter(decoded.values()) - Counter(replace(payment, payment=None, reason=0) for payment in payments)
        # Anyone can make the token report a transfer of 0 from any account.
        transfers = [transfer for transfer in (*plain.elements(), *payments) if transfer.amount]
        return sorted(transfers, key=lambda transfer: (transfer.block, transfer.txid))


def _transfer(log: TronLog) -> CashbookTransfer:
    to = DESTROYED if log.topics[0] == DESTROYED_FUNDS else Address(log.topics[2][12:])
    return CashbookTransfer(Address(log.topics[1][12:]), to, int.from_bytes(log.data, "big"), log.txid, log.block)


def _extended(page: CashbookPage, transfers: Iterable[CashbookTransfer], until: Millis) -> CashbookPage:
    """Return a page with the transfers up to `until` added."""
    received = {account.address: account.received for account in page.accounts}
    listed, receipts = list(page.transfers), list(page.receipts)
    for transfer in transfers:
        if transfer.sender in received:
            listed.append(transfer)
        else:
            received[transfer.to] += transfer.amount
            receipts.append(transfer)
    accounts = tuple(replace(account, received=received[account.address]) for account in page.accounts)
    return CashbookPage(page.month, until, accounts, tuple(listed), tuple(receipts))


def _surpluses(account: Address, balance: int, later: Iterable[CashbookTransfer], view: SolidView) -> set[int]:
    """Return the amount by which a reading exceeds the expected balance, for each block that it may belong to."""
    changes = Counter({view.first.ref.number: 0})
    for transfer in later:
        if transfer.block <= view.last.ref.number:
            sign = (transfer.to == account) - (transfer.sender == account)
            changes[max(transfer.block, view.first.ref.number)] += sign * transfer.amount
    surpluses = set()
    for block in sorted(changes):
        balance += changes[block]
        surpluses.add(int.from_bytes(view.output, "big") - balance)
    return surpluses
