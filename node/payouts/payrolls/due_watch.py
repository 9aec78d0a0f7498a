"""Closes each payout period when it ends, and follows on TRON what remains to be paid, whichever node pays."""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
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


def check_interval_s(epoch_s: float) -> float:
    """Return the usual time between two checks on TRON."""
    return max(min(SLOWEST_S, epoch_s), FASTEST_S)


async def wait_for_sending(outbox: TronOutbox | None, timeout_s: float) -> None:
    """Wait until this node has sent something and knows the outcome, or for the timeout."""
    with trio.move_on_after(timeout_s):
        if outbox is None:
            await trio.sleep_forever()
        await outbox.wait_changed()
        await outbox.wait_all([*outbox.with_prefix(())])


class DueWatcher:
    """Keeps the due periods and the inbox up to date. It asks TRON only about periods that are not paid in full."""

    def __init__(
        self,
        payrolls: PayrollCalculator,
        inbox: Path,
        requests: RequestRules,
        now: Callable[[], Millis],
        log: EventLog,
        accounts: Collection[Address] = (),
    ) -> None:
        self._payrolls = payrolls
        self._inbox = inbox
        self._requests = requests
        self._now = now
        self._log = log
        self._settled = set[int]()
        self._paid = dict[int, set[Address]]()
        """The accounts that are known to be paid in each of the other periods."""
        self._accounts = accounts
        self.own_due: Counter[Address] | None = None
        """The µUSDT that are unpaid or carried over for each of `accounts`; None until all periods are checked."""
        self.own_carried = Counter[Address]()
        """The part of `own_due` that the last period has carried over."""
        self._checking = trio.Lock()
        self._problem = ""
        self._has_failed = False

    async def run(self, outbox: TronOutbox, epoch_s: float) -> None:
        """Check at intervals, and as soon as this node has sent something, until cancelled."""
        due = list[DuePeriod]()
        failures = FailureStreak(self._payrolls.folder.parent, "payouts-due.check")
        while True:
            payments = sum(one["payments"] for one in due)
            await wait_for_sending(outbox, max(check_interval_s(epoch_s), S_PER_PAYMENT * payments))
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
        async with self._checking:
            return await self._check()

    async def _check(self) -> list[DuePeriod]:
        payrolls = self._payrolls
        try:
            await payrolls.catch_up()
        except CommandError as error:  # the earlier periods may be due all the same
            self._note(error)
        periods, own_due, carried, last = [], Counter[Address](), Counter[Address](), payrolls.last
        is_complete = True
        for period in range(payrolls.payouts.first_month, last + 1):
            if period in self._settled and period != last:
                continue
            async with payrolls.lock:
                payroll = await payrolls.stored(period)
            if payroll is None:
                is_complete = False
                continue
            if period not in self._settled and (due := await self._due(payroll)) is not None:
                periods.append(due)
            unpaid, carried = await trio.to_thread.run_sync(self._own_amounts, payroll)
            own_due += unpaid
        self.own_due, self.own_carried = own_due + carried if is_complete else None, carried
        with reporting_failure(payrolls.folder.parent, "payouts-due", "the unpaid periods cannot be saved"):
            await trio.to_thread.run_sync(self._store, periods)
        return periods

    def _own_amounts(self, payroll: Payroll) -> tuple[Counter[Address], Counter[Address]]:
        """Return this node's unpaid amounts of a period, and those carried over, which the next payroll includes."""
        minimum = payroll.fee_rule().minimum
        unpaid, carried = Counter[Address](), Counter[Address]()
        for row in payroll.rows():
            if row.account not in self._accounts:
                continue
            if row.due < minimum(row.account):
                carried[row.account] = row.due
            elif not self._is_paid(payroll.month, row.account):
                unpaid[row.account] = row.due
        return unpaid, carried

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
