"""Closes each payout period when it ends, and follows on TRON what remains to be paid, whichever node pays."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Address, Digest, Millis
from consensus.rewards.revenue import FeeRule
from node.exits import CheckFailedError, CommandError
from node.files.failures import FailureStreak, reporting_failure
from node.payouts.address_requests.request_rules import RequestRules
from node.payouts.batches.batch import PayrollPayment
from node.payouts.batches.chain_state import find_paid, read_holders
from node.payouts.batches.inbox import mark_paid
from node.payouts.batches.prepare import FEE_MAX
from node.payouts.batches.send_problems import note_problem
from node.payouts.payrolls.due_file import DuePeriod, store_due
from node.payouts.payrolls.payroll import Payroll, payment_id
from node.payouts.payrolls.period_close import PayrollCalculator
from node.runtime.log import EventLog
from node.tron.outbox import TronOutbox

SLOWEST_S: Final = 600.0
FASTEST_S: Final = 15.0
"""The bounds of the time between two checks, which is an epoch on a test network."""
S_PER_PAYMENT: Final = 0.5
"""Many unpaid payments take many requests, so they are checked less often."""


class DueWatcher:
    """Keeps the due periods and the inbox up to date. It asks TRON only about periods that are not paid in full."""

    def __init__(
        self, payrolls: PayrollCalculator, inbox: Path, requests: RequestRules, now: Callable[[], Millis], log: EventLog
    ) -> None:
        self._payrolls = payrolls
        self._inbox = inbox
        self._requests = requests
        self._now = now
        self._log = log
        self._settled = set[int]()
        self._paid = dict[int, set[Address]]()
        """The accounts that are known to be paid in each of the other periods."""
        self._problem = ""
        self._has_failed = False

    async def run(self, outbox: TronOutbox, epoch_s: float) -> None:
        """Check at intervals, and as soon as this node has sent something, until cancelled."""
        due = list[DuePeriod]()
        failures = FailureStreak(self._payrolls.folder.parent, "payouts-due.check")
        while True:
            pause_s = max(min(SLOWEST_S, epoch_s), FASTEST_S, S_PER_PAYMENT * sum(one["payments"] for one in due))
            with trio.move_on_after(pause_s):
                await outbox.wait_changed()
                await outbox.wait_all([*outbox.with_prefix(())])
            self._has_failed = False
            try:
                due = await self.check()
            except CommandError as error:
                self._note(error)
            if self._has_failed:
                failures.add(f"the payouts that are due cannot be determined: {self._problem}")
            else:
                failures.reset()

    async def check(self) -> list[DuePeriod]:
        """Store and return the periods that are due. Raises CommandError."""
        payrolls = self._payrolls
        try:
            await payrolls.catch_up()
        except CommandError as error:  # the earlier periods may be due all the same
            self._note(error)
        periods = []
        for period in sorted(set(range(payrolls.payouts.first_month, payrolls.last + 1)) - self._settled):
            async with payrolls.lock:
                payroll = await payrolls.stored(period)
            if payroll is not None and (due := await self._due(payroll)) is not None:
                periods.append(due)
        with reporting_failure(payrolls.folder.parent, "payouts-due", "the unpaid periods cannot be saved"):
            await trio.to_thread.run_sync(self._store, periods)
        return periods

    def _store(self, periods: Sequence[DuePeriod]) -> None:
        store_due(self._payrolls.folder, periods)
        for period in mark_paid(self._inbox, self._is_paid):
            note_problem(self._payrolls.folder, period, "")

    def _is_paid(self, period: int, account: Address) -> bool:
        return period in self._settled or account in self._paid.get(period, ())

    async def _due(self, payroll: Payroll) -> DuePeriod | None:
        period = payroll.month
        entitled = await trio.to_thread.run_sync(_payments_by_id, payroll)
        paid = self._paid.setdefault(period, set())
        asked = {name for name, payment in entitled.items() if payment.account not in paid}
        paid |= {entitled[name].account for name in await find_paid(self._payrolls.tron, self._payrolls.payouts, asked)}
        unpaid = [payment for payment in entitled.values() if payment.account not in paid]
        if paid and not unpaid:  # a period without any payment can still be recomputed
            self._settled.add(period)
            del self._paid[period]
        if not unpaid or not (payable := await self._payable(unpaid)):
            return None
        rule = payroll.fee_rule()
        return {
            "period": period,
            "payments": len(payable),
            "usdt": sum(payment.gross for payment in payable),
            "on_hold": bool(paid) and all(_may_wait(payment, rule) for payment in payable),
            "checked": self._now(),
        }

    async def _payable(self, payments: Sequence[PayrollPayment]) -> list[PayrollPayment]:
        """Return the payments whose address is neither frozen nor unusable."""
        addressed = list[PayrollPayment]()
        with suppress(CheckFailedError):  # every address is unusable
            addressed, _ = await self._requests.address(payments, (), ())
        holders = await read_holders(self._payrolls.tron, self._payrolls.payouts, [one.to for one in addressed])
        return [payment for payment in addressed if not holders[payment.to].is_frozen]

    def _note(self, error: CommandError) -> None:
        self._has_failed = True
        if str(error) != self._problem:
            self._problem = str(error)
            self._log.warning("payout.unchecked", reason=self._problem)


def _payments_by_id(payroll: Payroll) -> dict[Digest, PayrollPayment]:
    return {
        payment_id(payroll.network, payroll.month, one.account): PayrollPayment(*one) for one in payroll.entitlements()
    }


def _may_wait(payment: PayrollPayment, rule: FeeRule) -> bool:
    """Return whether a batch may have left a payment out for a missing KYC check, or because of its fee."""
    dearest = rule._replace(fee=FEE_MAX) if rule.fee else rule
    return payment.is_worker or payment.gross <= dearest.minimum(payment.account)
