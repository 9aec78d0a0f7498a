"""Declarations of the daemon calls with which a network's author adds a payout stage."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, NoFields, Time

GO_LIVE: Final = "go-live"
MIGRATE: Final = "migrate"
UPGRADE: Final = "upgrade"


class StageArguments(TypedDict):
    """The arguments of `review_stage` and `add_stage`. Addresses are TRON addresses, and amounts are in µUSDT."""

    change: Annotated[str, "`go-live` (new books), `migrate` (new routers) or `upgrade` (payroll version 2)."]
    period: NotRequired[Annotated[int, "The first period (default: the first a quarter of a period or more away)."]]
    usdt: NotRequired[Annotated[str, "For `go-live`: the token contract (default: Tether's on mainnet)."]]
    tron: NotRequired[Annotated[Hex, "For `go-live`: the genesis block that the TRON nodes must have."]]
    signers: NotRequired[Annotated[list[str], "For `go-live`: the three signers (default: the current ones)."]]
    compliance: NotRequired[Annotated[str, "The compliance key (default: the current one)."]]
    pauser: NotRequired[Annotated[str, "For `migrate`: the pause key (default: this node's account)."]]
    payment_cap: NotRequired[Annotated[int, "The routers' limit per payment."]]
    daily_cap: NotRequired[Annotated[int, "The routers' limit per day."]]
    reference_fee: NotRequired[Annotated[int, "For `upgrade` and `go-live`: the fee that payroll version 2 assumes."]]
    sequence: NotRequired[Annotated[int, "The sequence number that this node's network file must have."]]
    wait: NotRequired[Annotated[bool, "False to return at once; `stage_progress` then tells the state."]]


class StageReview(TypedDict):
    """The result of `review_stage`."""

    understood: Annotated[StageArguments, "The arguments with their defaults filled in, to pass to `add_stage`."]
    begins: Annotated[Time, "The start of the stage's first period."]
    real: Annotated[bool, "Whether the stage pays Tether's USDT on TRON's mainnet."]
    treasury: Annotated[str, "The TRON address of the stage's treasury."]
    most: Annotated[int, "The most that the change costs this node's account, in sun."]
    sun: Annotated[int, "That account's balance; 0 if the change costs nothing."]
    author: Annotated[str, "That account's TRON address; empty if the change costs nothing."]
    pauses: Annotated[bool, "Whether this node will pause the old routers, which spares the signers a day's wait."]
    postpones: Annotated[bool, "Whether the previous reference fee becomes void, because the signers missed it."]


REVIEW_STAGE: Final = DaemonCall(
    "review_stage",
    StageArguments,
    StageReview,
    "Check a change of the network's payouts, and return how it is understood and what it costs.",
    details="Nothing is sent or signed. Only the network's author can call it.",
)


class StageAdded(TypedDict):
    """The result of `add_stage`."""

    sequence: Annotated[int | None, "The sequence number of the new network file; null if the call did not wait."]


ADD_STAGE: Final = DaemonCall(
    "add_stage",
    StageArguments,
    StageAdded,
    "Create on TRON what a change of the payouts needs, then sign and install the revised network file.",
    details="An interrupted call continues where it stopped if it is repeated with the same arguments.",
)


class StageProgress(TypedDict):
    """The result of `stage_progress`."""

    doing: Annotated[str, "The current step; empty if no change is in progress."]
    problem: Annotated[str, "Why the last change failed; empty if it did not."]


STAGE_PROGRESS: Final = DaemonCall("stage_progress", NoFields, StageProgress, "Return the state of `add_stage`.")
