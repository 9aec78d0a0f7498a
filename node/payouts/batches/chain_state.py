"""Reads the state of the token, the routers and the recipients that decides whether a payment can be made.

All of it is current state, which a pruned TRON node has too.
"""

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final, NamedTuple

from consensus.ids import Address, Digest
from node.exits import UnavailableError
from node.network_spec.payout_config import Payouts
from node.tron.addresses import format_address
from node.tron.reader import BALANCE_OF, ContractRead, TronSimulator, read_numbers

_FROZEN: Final = "isBlackListed(address)"
PAID: Final = "paid(bytes32)"


class TokenHolder(NamedTuple):
    """An account as the token sees it."""

    balance: int
    is_frozen: bool


class RouterState(NamedTuple):
    """A router's switch and limits. Amounts are in µUSDT."""

    address: Address
    version: int
    is_paused: bool
    payment_cap: int
    daily_cap: int
    recipient_cap: int
    left_today: int


async def read_routers(tron: TronSimulator, payouts: Payouts) -> Mapping[bool, RouterState]:
    """Return the state of both routers, by whether they pay node operators."""
    functions = ("version()", "paused()", "paymentCap()", "dailyCap()", "recipientCap()", "leftToday(address)")
    both = (payouts.router, payouts.kyc_router)
    reads = [
        ContractRead(router, function, default=1 if function == "version()" else None)
        for router in both
        for function in functions
    ]
    numbers = iter(await read_numbers(tron, reads, payouts.treasury))
    return {
        router == payouts.kyc_router: RouterState(router, next(numbers), bool(next(numbers)), *islice(numbers, 4))
        for router in both
    }


async def read_holders(
    tron: TronSimulator, payouts: Payouts, recipients: Iterable[Address]
) -> Mapping[Address, TokenHolder]:
    """Return the token's view of the recipients, the treasury and the routers.

    Raises UnavailableError if the token would not let the treasury or a router pay in full.
    """
    own = (payouts.treasury, payouts.router, payouts.kyc_router)
    await _check_token(tron, payouts)
    accounts = list(dict.fromkeys([*own, *recipients]))
    reads = [
        ContractRead(payouts.usdt, function, account) for account in accounts for function in (BALANCE_OF, _FROZEN)
    ]
    numbers = await read_numbers(tron, reads, payouts.treasury)
    holders = dict(zip(accounts, map(TokenHolder, numbers[::2], map(bool, numbers[1::2])), strict=True))
    for account in own:
        if holders[account].is_frozen:
            raise UnavailableError(
                f"USDT has frozen the {'treasury' if account == payouts.treasury else 'router'} "
                f"{format_address(account)}, so it cannot pay: only the token's issuer can lift that"
            )
    return holders


async def _check_token(tron: TronSimulator, payouts: Payouts) -> None:
    """Raise UnavailableError if the token is paused or replaced, or charges a fee. A test token may lack a switch."""
    functions = ("paused()", "deprecated()", "basisPointsRate()", "maximumFee()")
    reads = [ContractRead(payouts.usdt, function, default=0) for function in functions]
    is_paused, is_replaced, rate, highest_fee = await read_numbers(tron, reads, payouts.treasury)
    if is_paused:
        raise UnavailableError("USDT is paused, so nobody can transfer it: try again once its issuer has resumed it")
    if is_replaced:
        raise UnavailableError(
            "the issuer of USDT has replaced its contract: the network's author must set up payouts with the new one"
        )
    if rate and highest_fee:
        raise UnavailableError(
            "USDT now charges a fee on transfers, and the routers pay only in full: try again once the fee is off"
        )


async def find_paid(tron: TronSimulator, payouts: Payouts, ids: Iterable[Digest]) -> set[Digest]:
    """Return those of the payment IDs that a router has paid."""
    reads = [ContractRead(router, PAID, name) for name in ids for router in payouts.all_routers]
    numbers = await read_numbers(tron, reads, payouts.treasury)
    return {Digest(read.argument) for read, is_paid in zip(reads, numbers, strict=True) if is_paid}
