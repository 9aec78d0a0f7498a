"""The treasury's roles and this node's money as the daemon last saw them, in HOME/payrolls/treasury.

`status` and a stopped node read this file instead of asking TRON. Accounts are TRON addresses, USDT is in millionths,
and TRX is in sun.
"""

import json
from typing import Annotated, Final, TypedDict

from node.control.declaration import DaemonCall, HttpRoute, NoFields, Time
from node.control.schema import json_as
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from pipeline import durable

_FILE: Final = "treasury"


class OwnHoldings(TypedDict):
    """What one of this node's accounts has on TRON, and is owed."""

    account: str
    usdt: int
    sun: Annotated[int, "Including what is staked."]
    due: Annotated[int | None, "Unpaid and carried-over amounts; null until the payrolls have been checked."]
    carried: Annotated[int, "The part of `due` that is carried over."]
    minimum: Annotated[int, "The amount from which the next period pays."]
    reference_fee: Annotated[int, "The fee from which that follows; 0 under payroll version 1."]
    to: Annotated[str | None, "The address that it is paid at instead."]


class TronView(TypedDict):
    """What TRON has shown."""

    checked: Time
    signers: Annotated[list[str], "The keys that control the treasury."]
    pauser: str
    is_paused: bool
    change_due: Annotated[Time | None, "From when the routers' pending change can be applied."]
    usdt: Annotated[int, "The treasury's balance, like `sun`."]
    sun: int
    own: list[OwnHoldings]


class TreasuryView(TypedDict):
    """The result of `treasury_view`."""

    treasury: str
    accounts: Annotated[list[str], "This node's accounts, the current one first."]
    elected: list[str]
    compliance: str
    tron: Annotated[TronView | None, "Null if TRON has never answered."]
    problem: Annotated[str | None, "Why TRON could not be asked this time."]


TREASURY_VIEW: Final = DaemonCall(
    "treasury_view",
    NoFields,
    TreasuryView,
    "Check the treasury's roles and balances, and what this node has and is owed.",
    http=HttpRoute("GET", "read:proofs", log_as=None),
)
STORED_VIEW: Final = StateFile(
    f"payrolls/{_FILE}",
    json_as(TreasuryView),
    OnDamage.REBUILD,
    "your roles and balances are not shown until the next check",
    is_transient=True,
)


def read_view(home: Home) -> TreasuryView | None:
    """Return the stored view, if there is one."""
    return STORED_VIEW.read(home.payrolls / _FILE)


def store_view(home: Home, view: TreasuryView) -> None:
    """Replace the stored view. Raises OSError."""
    home.payrolls.mkdir(mode=0o700, exist_ok=True)
    durable.replace(home.payrolls / _FILE, json.dumps(view).encode())
