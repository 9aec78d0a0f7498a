"""Declarations of the daemon calls for treasury orders: everything that two signers approve apart from a batch.

USDT amounts are in millionths (µUSDT), and TRX amounts in sun (millionths of a TRX).
"""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, NoFields, Time


class TreasuryRequest(TypedDict):
    """What a treasury order is to do. Addresses are TRON addresses."""

    action: Annotated[str, "One of move, pay, reclaim, propose, apply and cancel."]
    amount: NotRequired[Annotated[int | None, "For `move`, `pay` and `reclaim`, in µUSDT (default: all)."]]
    purpose: NotRequired[Annotated[str, "For `move`: taxes, management, vault, fees or other."]]
    to: NotRequired[Annotated[str, "For `move`: the recipient."]]
    again: NotRequired[Annotated[bool, "For `move`: allow a repetition of an earlier payment."]]
    month: NotRequired[Annotated[int, "For `pay`: the payout period."]]
    account: NotRequired[Annotated[str, "For `pay`: the holder."]]
    kyc: NotRequired[Annotated[Hex, "For `pay` to a node operator: the hash of the reference to their KYC check."]]
    attested_until_s: NotRequired[Annotated[int, "Set by `prepare_treasury_order`: when the attestations expire."]]
    attestations: NotRequired[Annotated[list[Hex], "Set by `prepare_treasury_order`: one signature per payment."]]
    router: NotRequired[Annotated[str, "For `reclaim`: the router."]]
    compliance: NotRequired[Annotated[str | None, "For `propose`; like the next three, unchanged by default."]]
    pauser: NotRequired[str | None]
    payment_cap: NotRequired[int | None]
    daily_cap: NotRequired[int | None]


class OrderTransaction(TypedDict):
    """A transaction of a treasury order, in tronweb's JSON format."""

    raw_data_hex: Hex
    signature: list[Hex]


class TreasuryOrder(TypedDict):
    """A request and the transactions that carry it out, in the order in which they are sent."""

    request: TreasuryRequest
    transactions: list[OrderTransaction]


class OrderReview(TypedDict):
    """A treasury order that this node has checked against its own books and TRON."""

    order: TreasuryOrder
    summary: Annotated[list[str], "What the order does, in sentences."]
    warnings: list[str]
    sun: Annotated[int, "The most TRX that sending it burns at today's prices, if it succeeds."]
    worst_sun: Annotated[int, "The most TRX that it burns if its calls exceed TRON's CPU limit."]
    expires: Time
    signers: Annotated[list[Hex], "The accounts that may sign it."]
    done: Annotated[bool, "True if TRON shows that nothing remains to be sent. `summary` then says why."]


PREPARE_TREASURY_ORDER: Final = DaemonCall(
    "prepare_treasury_order", TreasuryRequest, OrderReview, "Build a treasury order. Nothing is sent."
)
REVIEW_TREASURY_ORDER: Final = DaemonCall(
    "review_treasury_order", TreasuryOrder, OrderReview, "Check a treasury order against this node's own books."
)


class SentTreasuryOrder(TypedDict):
    """The result of `send_treasury_order`."""

    txids: Annotated[list[Hex], "The order's transactions that have succeeded."]
    sent: Annotated[int, "The number of them that this node has sent and that were not final before this call."]
    summary: Annotated[str, "What TRON shows, in a sentence: this order, or another one, has been carried out."]
    warnings: Annotated[list[str], "USDT that the order has left in a router, and the command that returns it."]


SEND_TREASURY_ORDER: Final = DaemonCall(
    "send_treasury_order",
    TreasuryOrder,
    SentTreasuryOrder,
    "Send a treasury order that two signers have signed, and wait until it is final.",
    details="Repeating the call continues an interrupted order, and sends nothing twice.",
)


class TrxMoveArguments(TypedDict):
    """The arguments of `prepare_trx_move`."""

    to: Annotated[str, "The recipient's TRON address."]
    amount: Annotated[int | None, "In sun; null for the whole balance less the fee."]


class TrxMove(TypedDict):
    """An unsigned transfer of the treasury's TRX."""

    raw: Annotated[Hex, "The transaction, which two signers must sign."]
    amount: int
    remains: Annotated[int, "The treasury's balance after the transfer and its fee."]


PREPARE_TRX_MOVE: Final = DaemonCall(
    "prepare_trx_move", TrxMoveArguments, TrxMove, "Build a transfer of the treasury's TRX. Nothing is sent."
)


class RouterKeysAndCaps(TypedDict):
    """The keys of the routers, as TRON addresses, and their caps in µUSDT."""

    compliance: str
    pauser: str
    payment_cap: int
    daily_cap: int


class PendingRouterChange(RouterKeysAndCaps):
    """A proposed change of the routers."""

    due: Annotated[Time, "From when it can be applied."]
    is_due: bool


class RouterSummary(TypedDict):
    """One of the treasury's routers."""

    address: str
    version: int
    kyc: Annotated[bool, "Whether it requires KYC attestations."]
    current: Annotated[bool, "False if newer routers have replaced it."]
    paused: bool
    usdt: Annotated[int, "Its balance."]


class TreasuryRouters(TypedDict):
    """The result of `treasury_routers`."""

    routers: list[RouterSummary]
    settings: RouterKeysAndCaps
    pending: PendingRouterChange | None


TREASURY_ROUTERS: Final = DaemonCall(
    "treasury_routers", NoFields, TreasuryRouters, "List the treasury's routers, their keys and any pending change."
)
