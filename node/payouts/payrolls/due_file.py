"""Stores which closed payout periods have unpaid amounts, in HOME/payrolls/due, so that `status` need not ask TRON."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final, TypedDict

from consensus.time_units import DAY_MS
from node.control.schema import json_as
from node.files.state_file import OnDamage, StateFile
from pipeline import durable

FILE: Final = "due"
SHOWN_MS: Final = DAY_MS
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
