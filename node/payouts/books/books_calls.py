"""Declarations of the daemon calls that recompute payrolls and draw up the treasury's statement.

Amounts are in µUSDT.
"""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, Time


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


class StatementEntry(TypedDict):
    """An entry of the treasury's statement."""

    month: Annotated[int, "The payout period in which it happened."]
    kind: str
    amount: Annotated[int, "The amount that entered the treasury and its routers; negative if it left."]
    changes: Annotated[dict[str, int], "The change of each fund. They add up to `amount`."]
    to: Hex | None
    txid: Hex | None
    remark: str


class StatementAccount(TypedDict):
    """The balances of the treasury or of a router."""

    address: Hex
    opening: int
    closing: int


class StatementResult(TypedDict):
    """The result of `treasury_statement`."""

    first: Annotated[int, "The first payout period."]
    last: Annotated[int, "The last payout period."]
    until: Time
    accounts: Annotated[list[StatementAccount], "The treasury, then its routers."]
    opening: Annotated[dict[str, int], "The funds at the start."]
    entries: list[StatementEntry]
    closing: Annotated[dict[str, int], "The funds at the end. They add up to the accounts' closing balances."]
    available: Annotated[dict[str, int], "The amount that may be moved now, by purpose."]
    in_treasury: Annotated[int, "The treasury's own balance now. No move can exceed it."]
    reclaimable: Annotated[list[str], "The USDT in each router now, and the command that returns it."]
    problems: Annotated[list[str], "Everything that is not explained."]


TREASURY_STATEMENT: Final = DaemonCall(
    "treasury_statement",
    StatementArguments,
    StatementResult,
    "Explain the balances of the treasury and its routers to the last unit.",
)
