"""Declarations of the daemon calls that recompute payrolls and list the treasury's and this node's transfers.

Amounts are in µUSDT.
"""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, NoFields, Time


class RecomputeArguments(TypedDict):
    """The arguments of `recompute_payroll`."""

    month: Annotated[int, "The first payout period to recompute."]
    confirm: NotRequired[Annotated[Hex | None, "The `plan` of an earlier call. Without it, no payroll is changed."]]


class PayrollDifference(TypedDict):
    """The totals of a stored payroll and of its replacement. The old ones are null if the file is damaged."""

    month: Annotated[int, "The payout period."]
    old_income: int | None
    new_income: int
    old_due: Annotated[int | None, "The sum of the payments."]
    new_due: int
    old_hash: Hex | None
    new_hash: Hex
    accounts: Annotated[int, "The number of accounts whose amount changes."]
    difference: Annotated[str, "The first difference."]


class RecomputeResult(TypedDict):
    """The result of `recompute_payroll`."""

    periods: Annotated[list[PayrollDifference], "Empty if the stored payrolls are right."]
    batches: Annotated[int, "The number of unsigned or expired batches that are discarded."]
    payments: Annotated[int, "The number of payments that were already made according to the new payrolls."]
    plan: Hex
    kept: Annotated[str | None, "The directory with the old files; null if nothing was replaced."]


RECOMPUTE_PAYROLL: Final = DaemonCall(
    "recompute_payroll",
    RecomputeArguments,
    RecomputeResult,
    "Recompute an unpaid payout period and all later ones.",
)


class StatementArguments(TypedDict):
    """The arguments of `treasury_statement`."""

    month: NotRequired[Annotated[int | None, "One payout period (default: all, up to TRON's newest solid block)."]]
    since: NotRequired[Annotated[Time | None, "Only the entries from this time on."]]
    until: NotRequired[Annotated[Time | None, "Only the entries before this time."]]


class StatementEntry(TypedDict):
    """An entry of the treasury's statement."""

    month: Annotated[int, "The payout period in which it happened."]
    kind: str
    amount: Annotated[int, "The amount that entered the treasury and its routers; negative if it left."]
    changes: Annotated[dict[str, int], "The change of each fund. They add up to `amount`."]
    to: Hex | None
    txid: Hex | None
    remark: str
    time: Annotated[Time, "The time of the transfer's block, or else the end of the period."]
    counterparty: Annotated[Hex | None, "The payer or recipient. For an `internal` transfer, the router."]
    account: Annotated[Hex | None, "The holder whom it pays, even at another address."]
    payroll: Annotated[int | None, "The payout period that it pays."]
    fee: Annotated[int, "The fee that was withheld from a payout."]
    balance: Annotated[int, "The balance of the treasury and its routers after it."]


class StatementAccount(TypedDict):
    """The balances of the treasury or of a router."""

    address: Hex
    opening: int
    closing: int


class StatementResult(TypedDict):
    """The result of `treasury_statement`."""

    first: Annotated[int, "The first payout period."]
    last: Annotated[int, "The last payout period."]
    since: Time
    until: Time
    accounts: Annotated[list[StatementAccount], "The treasury, then its routers."]
    opening: Annotated[dict[str, int], "The funds at the start."]
    entries: list[StatementEntry]
    closing: Annotated[dict[str, int], "The funds at the end. They add up to the accounts' closing balances."]
    available: Annotated[dict[str, int], "The amount that may be moved now, by purpose."]
    in_treasury: Annotated[int, "The treasury's own balance now. No move can exceed it."]
    reclaimable: Annotated[list[str], "The USDT in each router now, unless it is dust, and how to return it."]
    estimated: Annotated[list[int], "The periods for which TRON did not give every transfer and its time."]
    problems: Annotated[list[str], "Everything that is not explained."]


TREASURY_STATEMENT: Final = DaemonCall(
    "treasury_statement",
    StatementArguments,
    StatementResult,
    "Explain the balances of the treasury and its routers to the last unit.",
)


class ReceivedPayment(TypedDict):
    """A transfer from a router for one of this node's accounts."""

    id: Annotated[Hex, "The payment ID, as in `payouts`. The parts of a manual payment share it."]
    amount: int
    txid: Hex
    time: Time
    to: Annotated[Hex | None, "The address that received it; null if an earlier release found the payment."]
    is_part: Annotated[bool, "Whether it is a part of a manual payment, which has no fee."]


class ReceivedPayments(TypedDict):
    """The result of `received_payments`."""

    payer: Annotated[Hex, "The treasury."]
    payments: Annotated[list[ReceivedPayment], "Up to TRON's newest solid block."]


RECEIVED_PAYMENTS: Final = DaemonCall(
    "received_payments", NoFields, ReceivedPayments, "List each transfer that has paid this node's accounts."
)
