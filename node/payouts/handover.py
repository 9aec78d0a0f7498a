"""Keeps a change of stage from paying anything twice. Any two batches share one of the three signers, who notices.

New routers refuse what the former ones have paid, but routers of version 1 know nothing of their successors. A signer
who has changed routers therefore never signs for the former ones again (batch.py), and waits until whatever it did sign
for them has expired.

Signers who learn late of a new reference fee may have paid amounts that the payroll now carries over. They then sign
nothing until the author has postponed the fee.

Source: docs/protocol.md §8.
"""

from collections.abc import Callable
from pathlib import Path

import trio

from consensus.ids import Millis
from consensus.rewards.revenue import PAYABLE_MIN
from node.console import format_time
from node.exits import CheckFailedError, UnavailableError, reason
from node.network_spec.payout_config import Payouts
from node.payouts.payroll import Payroll, payment_id
from node.payouts.prepare import MonthLists
from node.payouts.stage_change import has_outdated_payroll, read_applied
from node.tron import routers
from node.tron.reader import ContractRead, read_numbers
from node.tron.router_state import check_pair
from node.tron.transactions import EXPIRES_MS_MAX
from node.tron.worker_client import Tron


async def paid_but_carried_over(tron: Tron, payouts: Payouts, payroll: Payroll) -> int:
    """Count the accounts that were paid for a period although its payroll carries their amounts over."""
    carried = [account for account, due in payroll.close().books.rolled.items() if due >= PAYABLE_MIN]
    reads = [
        ContractRead(router, "paid(bytes32)", payment_id(payroll.network, payroll.month, account))
        for account in carried
        for router in (payouts.router, payouts.kyc_router)
    ]
    paid = await read_numbers(tron, reads, payouts.treasury)
    return sum(bool(plain or kyc) for plain, kyc in zip(paid[::2], paid[1::2], strict=True))


class StageHandover:
    """A source of payrolls that withholds those which are not safe to pay after a change of stage."""

    def __init__(
        self, lists: MonthLists, payouts: Payouts, tron: Tron, folder: Path, now: Callable[[], Millis]
    ) -> None:
        self._lists = lists
        self._payouts = payouts
        self._tron = tron
        self._folder = folder
        self._now = now
        self._is_verified = False

    async def closed(self, month: int) -> Payroll:
        """Return a period's payroll. Raises CommandError."""
        payroll = await self._lists.closed(month)
        await self.check_routers(payroll.ends)
        for period in range(self._payouts.first_month, month + 1):
            await self._check_carried_over(period)
        return payroll

    async def check_routers(self, due_since: int = 0) -> None:
        """Raise CommandError while former routers could repeat a payment that has been due since the given time."""
        payouts = self._payouts
        if not payouts.former_routers:
            return
        if not self._is_verified:  # the author could have named routers that ignore their predecessors
            pair = (payouts.router, payouts.kyc_router)
            await check_pair(self._tron, pair, payouts.usdt, payouts.treasury, payouts.former_routers)
            self._is_verified = True
        await self._check_expired(due_since)

    async def _check_carried_over(self, month: int) -> None:
        if not await trio.to_thread.run_sync(has_outdated_payroll, self._folder, month):
            return
        payroll = await self._lists.closed(month)
        if count := await paid_but_carried_over(self._tron, self._payouts, payroll):
            raise CheckFailedError(
                f"period {month} was paid before the signers had installed the new reference fee, which would pay "
                f"{count} of its amounts again: ask the network's author to postpone the fee with "
                "`lucid-node payout upgrade`"
            )

    async def _check_expired(self, due_since: int) -> None:
        try:
            since = (await trio.to_thread.run_sync(read_applied, self._folder)).routers_since
        except OSError as error:
            raise UnavailableError(f"cannot read {self._folder}: {reason(error)}") from error
        safe = since + EXPIRES_MS_MAX
        if due_since > since or self._now() >= safe:
            return
        for router in self._payouts.former_routers[-2:]:
            paused = await self._tron.view(router, routers.call("paused()"), self._payouts.treasury)
            if paused.refusal is not None or not any(paused.output):
                raise UnavailableError(
                    "the former routers are not paused, so a payment that was signed for them could still be sent: "
                    f"try again after {format_time(safe)}, when any such payment has expired"
                )
