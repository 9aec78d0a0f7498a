"""Stores which closed payout periods have unpaid amounts, in HOME/payrolls/due, so that `status` need not ask TRON."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final, TypedDict

from node.control.schema import json_as
from node.files.state_file import OnDamage, StateFile
from node.text.amounts import format_amount
from node.text.console import format_count, format_time
from pipeline import durable

FILE: Final = "due"
SHOWN_MS: Final = 86_400_000
"""How long a result is shown. A node that has not reached TRON for longer does not know what others have paid."""


class DuePeriod(TypedDict):
    """The unpaid amounts of a closed payout period."""

    period: int
    payments: int
    usdt: int
    """Their sum before fees, in µUSDT."""
    on_hold: bool
    """Whether the period has had a payday, and each of these payments may be waiting for its recipient."""
    checked: int
    """When TRON showed this, in Unix milliseconds."""


DUE_PERIODS: Final = StateFile(
    f"payrolls/{FILE}", json_as(list[DuePeriod]), OnDamage.REBUILD, "unpaid periods are not shown until the next check"
)


def store_due(folder: Path, periods: Sequence[DuePeriod]) -> None:
    """Replace the stored periods. Raises OSError."""
    if periods:
        durable.replace(folder / FILE, json.dumps(periods).encode())
    else:
        (folder / FILE).unlink(missing_ok=True)


def read_due(folder: Path, now: int) -> list[DuePeriod]:
    """Return the periods that were due at a recent check."""
    return [due for due in DUE_PERIODS.read(folder / FILE) or () if now - due["checked"] < SHOWN_MS]


def describe_all_due(periods: Sequence[DuePeriod]) -> list[str]:
    """Describe each period. A recipient may never act, so the periods on hold before the last such one share a line."""
    earlier = [due for due in periods if due["on_hold"]][:-1]
    amount, count = format_amount(sum(due["usdt"] for due in earlier)), format_count(len(earlier), "earlier period")
    lines = [describe_due(due) for due in periods if due not in earlier]
    return [*lines, f"{amount} USDT more are on hold from {count}: --json lists them"] if earlier else lines


def describe_due(due: DuePeriod) -> str:
    """Return what is due for a period, and the next step."""
    period = due["period"]
    amounts = f"{format_amount(due['usdt'])} USDT due in {format_count(due['payments'], 'payment')}"
    when = (
        "once the recipients pass the KYC check or accept the fee" if due["on_hold"] else "unless a batch is under way"
    )
    return (
        f"period {period} has {amounts}, as of {format_time(due['checked'])}: "
        f"{when}, run `lucid-node payout prepare {period} --trx-price PRICE`"
    )
