"""Handlers that close or recompute a payout period, verify another node's payroll, and list this node's payouts."""

import os
from collections.abc import Collection
from typing import Any

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address
from consensus.rewards.revenue import goal
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.payouts import calls
from node.payouts.books.books_calls import (
    RECEIVED_PAYMENTS,
    RECOMPUTE_PAYROLL,
    PayrollDifference,
    ReceivedPayments,
    RecomputeArguments,
    RecomputeResult,
)
from node.payouts.books.income import CloseProgress
from node.payouts.books.received import SeenPayment
from node.payouts.payrolls.payroll import (
    PAYROLL_BYTES_MAX,
    Payroll,
    first_difference,
    payment_id,
    payroll_hash,
    read_payroll,
)
from node.payouts.payrolls.period_close import PayrollCalculator
from node.payouts.payrolls.recompute import PayrollRecomputer


class PayrollApi:
    """The daemon calls that calculate and check payrolls, and that list the payouts due to this node."""

    def __init__(self, closing: PayrollCalculator, accounts: Collection[Address]) -> None:
        self._closing = closing
        self._accounts = accounts

    def register(self, control: ControlServer) -> None:
        control.register(calls.PAYROLL, self._payroll)
        control.register(calls.CHECK_PAYROLL, self._check)
        control.register(RECOMPUTE_PAYROLL, self._recompute)
        control.register(calls.PAYOUTS, self._payouts)
        control.register(RECEIVED_PAYMENTS, self._received)

    async def _payroll(self, request: Request[calls.PayrollArguments]) -> calls.PayrollResult:
        """Calculate a period's payroll (default: the last finished one); return its totals and its file's path."""
        period = request.args.get("month")
        last = self._closing.last
        if period is None:
            period = max(last, self._closing.payouts.first_month)
        if period < 0:
            raise UsageError("the argument month must be the number of a payout period")
        made = await self._closing.known(period, progress_reporter(request))
        file, is_proven = self._closing.file_of(period)
        return {**_totals(made), "name": self._closing.name, "last": last, "file": str(file), "proven": is_proven}

    async def _check(self, request: Request[NoFields]) -> calls.PayrollCheck:
        """Recompute the payroll sent as a file descriptor, and report the first difference."""
        listed = await trio.to_thread.run_sync(_read, request.take_fd())
        result = await self._closing.check(listed, progress_reporter(request))
        return {"month": listed.month, "difference": result.difference, "not_proven": list(result.not_proven)}

    async def _recompute(self, request: Request[RecomputeArguments]) -> RecomputeResult:
        """Return what recomputing a period changes, and make the changes if the caller has confirmed them."""
        recomputer = PayrollRecomputer(self._closing, progress_reporter(request))
        period = request.args["month"]
        if (confirmed := request.args.get("confirm")) is None:
            plan, kept = await recomputer.preview(period), None
        else:
            plan, kept = await recomputer.apply(period, confirmed)
        return {
            "periods": [_difference(*change) for change in plan.changes],
            "batches": len(plan.batches),
            "payments": plan.payments,
            "plan": plan.id,
            "kept": None if kept is None else str(kept),
        }

    async def _payouts(self, request: Request[NoFields]) -> calls.PayoutList:
        """Return the amounts due to this node's accounts per closed period, in µUSDT, and the payments seen on TRON."""
        closing = self._closing
        progress = progress_reporter(request)
        due = list[calls.PayoutDue]()
        for period in range(closing.payouts.first_month, closing.last + 1):
            payroll = await closing.known(period, progress)
            minimum = payroll.fee_rule().minimum
            due += [
                {
                    "month": period,
                    "ends": payroll.ends,
                    "account": row.account.hex(),
                    "due": row.due,
                    "rolls_on": row.due < minimum(row.account),
                    "minimum": minimum(row.account),
                    "id": payment_id(payroll.network, period, row.account).hex(),
                }
                for row in payroll.rows()
                if row.due and row.account in self._accounts
            ]
        await progress("payments on TRON")
        seen = await closing.received(self._accounts)
        paid = dict[str, list[SeenPayment]]()
        for payment in seen.payments:
            paid.setdefault(payment.id.hex(), []).append(payment)
        return {
            "payouts": [{**payout, **_receipt(payout["due"], paid.get(payout["id"], []))} for payout in due],
            "until": seen.until,
        }

    async def _received(self, _request: Request[NoFields]) -> ReceivedPayments:
        """Return each transfer that has paid this node's accounts."""
        seen = await self._closing.received(self._accounts)
        return {
            "payer": self._closing.payouts.treasury.hex(),
            "payments": [
                {
                    "id": payment.id.hex(),
                    "amount": payment.amount,
                    "txid": payment.txid.hex(),
                    "time": payment.at,
                    "to": None if payment.to is None else payment.to.hex(),
                    "is_part": payment.is_part,
                }
                for payment in seen.payments
            ],
        }


def _difference(old: Payroll | None, new: Payroll) -> PayrollDifference:
    before = set() if old is None else {(row.account, row.due) for row in old.rows() if row.due}
    changed = before ^ {(row.account, row.due) for row in new.rows() if row.due}
    return {
        "month": new.month,
        "old_income": None if old is None else old.income,
        "new_income": new.income,
        "old_due": None if old is None else sum(entitlement.gross for entitlement in old.entitlements()),
        "new_due": sum(entitlement.gross for entitlement in new.entitlements()),
        "old_hash": None if old is None else payroll_hash(old).hex(),
        "new_hash": payroll_hash(new).hex(),
        "accounts": len({account for account, _ in changed}),
        "difference": (None if old is None else first_difference(new, old)) or "the file is missing or damaged",
    }


def _receipt(due: int, parts: list[SeenPayment]) -> calls.PayoutReceipt:
    """Return the fields that describe a payment. They are None if TRON shows no payment."""
    if not parts:
        return {"paid": None, "fee": None, "txid": None, "time": None}
    last = parts[-1]
    paid = sum(part.amount for part in parts) if last.is_part else last.amount
    return {"paid": paid, "fee": 0 if last.is_part else due - paid, "txid": last.txid.hex(), "time": last.at}


def progress_reporter(request: Request[Any]) -> CloseProgress:
    """Return a callback that sends progress messages to the caller."""

    async def progress(step: str) -> None:
        await request.progress({"doing": step})

    return progress


def _read(fd: int) -> Payroll:
    """Read a payroll from a file descriptor and close it. Raises UsageError."""
    with os.fdopen(fd, "rb") as file:
        data = file.read(PAYROLL_BYTES_MAX + 1)
    try:
        return read_payroll(data)
    except MalformedError as error:
        raise UsageError(f"the file is not a payroll ({error}): create one with `lucid-node payroll export`") from error


def _totals(made: Payroll) -> calls.PayrollTotals:
    """Summarise a payroll without its rows. Amounts are in µUSDT."""
    close = made.close()
    paid = made.entitlements()
    return {
        "network": made.network.hex(),
        "month": made.month,
        "begins": made.begins,
        "ends": made.ends,
        "block": made.block,
        "payload": made.payload.hex(),
        "income": made.income,
        "tax": close.split.tax,
        "management": close.split.management,
        "vault": close.split.vault,
        "distributable": close.split.distributable,
        "stimulus": made.stimulus,
        "shared": made.distributable,
        "vault_after": made.vault,
        "goal": goal(made.goal),
        "dust": made.dust,
        "holders": sum(row.lucid > 0 for row in made.rows()),
        "paid": len(paid),
        "due": sum(entitlement.gross for entitlement in paid),
        "rolled": len(close.books.rolled),
        "rolled_due": sum(close.books.rolled.values()),
        "reference_fee": made.reference_fee or None,
        "root": made.root.hex(),
        "hash": payroll_hash(made).hex(),
    }
