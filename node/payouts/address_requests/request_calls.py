"""Declarations of the daemon calls for payout addresses and fee shares."""

from typing import Annotated, Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, Hex, NoFields

_Wait = Annotated[bool | None, "False to return without waiting for a block (default: true)."]


class OwnRequests(TypedDict):
    """The payout address and fee share of this node's account."""

    account: Annotated[str, "The account's TRON address."]
    to: Annotated[str | None, "The address that it is paid at instead; null if there is none."]
    fee_share: Annotated[int, "The percentage of a payment that fees may take."]
    pending: Annotated[bool, "Whether a change is not on the chain yet, so that other nodes do not see it."]
    lacks_coins: Annotated[bool, "Whether the account has too few coins to record a change."]
    reference_fee: Annotated[int | None, "The fee that this period's payroll assumes, in µUSDT; null in version 1."]
    minimum: Annotated[int, "The smallest amount that this period's payroll pays to the account, in µUSDT."]


PAYOUT_REQUESTS: Final = DaemonCall(
    "payout_requests", NoFields, OwnRequests, "Report this node's payout address and fee share."
)


class PeriodRequestsArguments(TypedDict):
    """The arguments of `period_requests`."""

    month: Annotated[int, "The payout period."]


class RecipientRequest(TypedDict):
    """What one recipient has requested."""

    account: Annotated[str, "The account's TRON address."]
    to: Annotated[str | None, "The address that it is paid at instead; null if there is none."]
    fee_share: Annotated[int, "The percentage of a payment that fees may take."]


class PeriodRequests(TypedDict):
    """The result of `period_requests`."""

    month: Annotated[int, "The payout period."]
    requests: list[RecipientRequest]


PERIOD_REQUESTS: Final = DaemonCall(
    "period_requests",
    PeriodRequestsArguments,
    PeriodRequests,
    "List the present requests of the accounts that a period's payroll pays.",
)


class SetPayoutAddressArguments(TypedDict):
    """The arguments of `set_payout_address`."""

    to: Annotated[str | None, "The TRON address to be paid at; null withdraws the request."]
    wait: NotRequired[_Wait]


class SetPayoutAddressResult(OwnRequests):
    """The result of `set_payout_address`."""

    request: Annotated[Hex, "The signed request, as `prepare_batch` accepts it."]


SET_PAYOUT_ADDRESS: Final = DaemonCall(
    "set_payout_address",
    SetPayoutAddressArguments,
    SetPayoutAddressResult,
    "Sign a request to be paid at another address, and record it on the chain.",
)


class SetFeeShareArguments(TypedDict):
    """The arguments of `set_fee_share`."""

    percent: Annotated[int | None, "From 1 to 100; null restores the default."]
    wait: NotRequired[_Wait]


SET_FEE_SHARE: Final = DaemonCall(
    "set_fee_share",
    SetFeeShareArguments,
    OwnRequests,
    "Record on the chain how much of a payment to this node's accounts fees may take.",
)
