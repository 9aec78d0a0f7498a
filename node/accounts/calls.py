"""Declarations of the daemon calls about the node's accounts on the Lucid chain."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import Amount, DaemonCall, Hex, HttpRoute, Time


class RewardsArguments(TypedDict):
    """The arguments of the daemon call `rewards`, which lists the LUCID that the node has earned."""

    first: NotRequired[Annotated[int, "The first block to search (default: 0)."]]


class MintedReward(TypedDict):
    """One LUCID reward that was minted to an account of this node."""

    slot: int
    time: Time
    block: int
    transaction: Hex
    account: Hex
    lucid: Annotated[int, "In whole LUCID."]


class RewardPage(TypedDict):
    """One page of earned rewards: the result of the daemon call `rewards`."""

    rewards: list[MintedReward]
    next: Annotated[int | None, "The value of `first` for the next page; null on the last page."]
    height: Annotated[int, "The height of the head block."]
    final_block: NotRequired[Annotated[int, "The last final block. Later rewards can still be undone."]]
    begins: Annotated[int, "The first block from which all rewards are known."]
    now: Time


REWARDS: Final = DaemonCall(
    "rewards",
    RewardsArguments,
    RewardPage,
    "List the LUCID minted to this node's accounts, one page at a time.",
    http=HttpRoute("GET", "read:proofs", log_as=None),
)


class HoldingsArguments(TypedDict):
    """The arguments of the daemon call `holdings`, which reports LUCID balances at past times."""

    times: list[Time]


class HoldingRow(TypedDict):
    """The LUCID that the node's accounts held at one time."""

    block: Annotated[int, "The last block before that time."]
    lucid: Amount
    supply: Amount
    share_ppm: Annotated[int, "The accounts' share of a payout to all token holders, in millionths."]


class HoldingList(TypedDict):
    """LUCID balances at the requested times: the result of the daemon call `holdings`."""

    holdings: Annotated[list[HoldingRow], "One for each given time."]


HOLDINGS: Final = DaemonCall(
    "holdings", HoldingsArguments, HoldingList, "Report the LUCID that this node's accounts held at given times."
)


class SendCoinsArguments(TypedDict):
    """The arguments of the daemon call `send_coins`, which transfers coins or LUCID from the node's account."""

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
    http=HttpRoute("POST", "pay", log_as="send coins"),
)


class CollectArguments(TypedDict):
    """The arguments of the daemon call `collect`, which moves funds from rotated-out accounts to the current one."""

    look: NotRequired[Annotated[bool | None, "Only report the balances."]]


class FormerBalance(TypedDict):
    """The balances, in base units, of an account that this node used before a key rotation."""

    account: Hex
    wei: Amount
    lucid: Amount


class CollectResult(TypedDict):
    """The result of the daemon call `collect`, which moves funds from rotated-out accounts to the current one."""

    to: Annotated[Hex, "The current account."]
    accounts: Annotated[list[FormerBalance], "The balances before the sweep."]
    block: Annotated[int | None, "The block of the last transfer."]
    left: NotRequired[Annotated[list[FormerBalance], "The balances after the sweep; absent with `look`."]]


COLLECT: Final = DaemonCall(
    "collect",
    CollectArguments,
    CollectResult,
    "Sweep the balances of former accounts to the current account.",
    http=HttpRoute("POST", "pay", log_as="collect"),
)
