"""The declaration of the daemon call that checks the treasury's roles and this node's money.

Accounts are TRON addresses, USDT is in millionths, and TRX is in sun.
"""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, HttpRoute, NoFields, Time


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


class KeyRemoval(TypedDict):
    """A key that was taken off the treasury outside a vote."""

    key: Annotated[str, "Its TRON address, or the start of that."]
    date: Annotated[str, "The date in UTC. Unless it is from a note, it is the latest possible one."]
    source: Annotated[
        str,
        "`note` if the change says so on TRON, `votes` if no vote has elected the present signers, or `doubt` if this "
        "node lacks the blocks of some votes.",
    ]


class TronView(TypedDict):
    """What TRON has shown."""

    checked: Time
    signers: Annotated[list[str], "The keys that control the treasury."]
    removed: NotRequired[list[KeyRemoval]]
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
    is_behind: NotRequired[Annotated[bool, "Whether this node's chain is too old to show the latest vote."]]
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
