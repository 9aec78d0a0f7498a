"""Declarations of the daemon calls about the node's accounts on the Lucid chain."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import Amount, DaemonCall, Hex, HttpRoute, Time


class RewardsArguments(TypedDict):
    """The arguments of `rewards`."""

    first: NotRequired[Annotated[int, "The first block to search (default: 0)."]]


class MintedReward(TypedDict):
    """One reward."""

    slot: int
    time: Time
    block: int
    transaction: Hex
    account: Hex
    lucid: Annotated[int, "In whole LUCID."]


class RewardPage(TypedDict):
    """The result of `rewards`."""

    rewards: list[MintedReward]
    next: Annotated[int | None, "The value of `first` for the next page; null on the last page."]
    height: Annotated[int, "The height of the head block."]
    begins: Annotated[int, "The first block from which all rewards are known."]
    now: Time


REWARDS: Final = DaemonCall(
    "rewards",
    RewardsArguments,
    RewardPage,
    "List the LUCID minted to this node's accounts, one page at a time.",
    http=HttpRoute("GET", "read:proofs"),
)


class HoldingsArguments(TypedDict):
    """The arguments of `holdings`."""

    times: list[Time]


class HoldingRow(TypedDict):
    """The LUCID that the node's accounts held at one time."""

    block: Annotated[int, "The last block before that time."]
    lucid: Amount
    supply: Amount
    share_ppm: Annotated[int, "The accounts' share of a payout to all token holders, in millionths."]


class HoldingList(TypedDict):
    """The result of `holdings`."""

    holdings: Annotated[list[HoldingRow], "One for each given time."]


HOLDINGS: Final = DaemonCall(
    "holdings", HoldingsArguments, HoldingList, "Report the LUCID that this node's accounts held at given times."
)


class SendCoinsArguments(TypedDict):
    """The arguments of `send_coins`."""

    name: Annotated[
        Hex, "An idempotency key of 1 to 32 bytes. Repeating a request with the same name sends nothing new."
    ]
    to: Annotated[Hex, "The recipient's address."]
    amount: Annotated[Amount, "In base units (10^18 to a coin or LUCID)."]
    lucid: NotRequired[Annotated[bool | None, "Send LUCID instead of coins."]]


SendCoinsResult = TypedDict(
    "SendCoinsResult",
    {
        "from": Hex,
        "to": Hex,
        "amount": Amount,
        "block": int | None,
    },
)
"""The result of `send_coins`."""

SEND_COINS: Final = DaemonCall(
    "send_coins",
    SendCoinsArguments,
    SendCoinsResult,
    "Send coins or LUCID, and wait until the transfer is in a block.",
    http=HttpRoute("POST", "pay"),
)


class CollectArguments(TypedDict):
    """The arguments of `collect`."""

    look: NotRequired[Annotated[bool | None, "Only report the balances."]]


class FormerBalance(TypedDict):
    """The balances of a former account, in base units."""

    account: Hex
    wei: Amount
    lucid: Amount


class CollectResult(TypedDict):
    """The result of `collect`."""

    to: Annotated[Hex, "The current account."]
    accounts: Annotated[list[FormerBalance], "The balances before the sweep."]
    block: Annotated[int | None, "The block of the last transfer."]
    left: NotRequired[Annotated[list[FormerBalance], "The balances after the sweep; absent with `look`."]]


COLLECT: Final = DaemonCall(
    "collect",
    CollectArguments,
    CollectResult,
    "Sweep the balances of former accounts to the current account.",
    http=HttpRoute("POST", "pay"),
)
