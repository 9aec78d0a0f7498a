"""The checks before a treasury and its routers are created. A mistake found later has already cost their fees."""

from typing import Final

from consensus.ids import Address
from node.exits import UsageError
from node.payouts.calls import FoundPayoutsArguments
from node.payouts.multisig.setup import PayoutsWanted
from node.payouts.recipients import code_at, recipient_problem, refuse_key
from node.tron import routers
from node.tron.addresses import format_address, parse
from node.tron.reader import TronSimulator

DECIMALS: Final = 6


def read_wanted(args: FoundPayoutsArguments) -> PayoutsWanted:
    """Parse the options of a set-up. Keys may be given as 0x…, like all accounts of nodes. Raises UsageError."""
    try:
        first, second, third = map(parse, args["signers"])
        payment_cap, day_cap = args["caps"]
    except ValueError as error:
        raise UsageError(
            "setting up payouts requires a token contract, three signers, a compliance key, "
            "two caps and a first payout period"
        ) from error
    if not all(0 < cap <= routers.UNLIMITED for cap in args["caps"]) or args["first_month"] < 0:
        raise UsageError("a cap or the first payout period is out of range: give caps above 0 and a period from 0")
    if len({first, second, third}) < 3:
        raise UsageError("payouts need three different signers: nothing was sent")
    return PayoutsWanted(
        parse(args["usdt"]),
        (first, second, third),
        parse(args["compliance"]),
        routers.Caps(payment_cap, day_cap),
        args["first_month"],
    )


async def check_wanted(tron: TronSimulator, wanted: PayoutsWanted, treasury: Address, caller: Address) -> None:
    """Raise UsageError unless the token counts like USDT, and the signers and the compliance key can be keys."""
    token = format_address(wanted.usdt)
    if not await code_at(tron, wanted.usdt, caller):
        raise UsageError(
            f"{token} is not a contract on the TRON network of tron.nodes: give the address of the USDT contract there"
        )
    decimals = await tron.view(wanted.usdt, routers.call("decimals()"), caller)
    if decimals.refusal is not None or decimals.output != DECIMALS.to_bytes(32):
        raise UsageError(
            f"{token} is not a token with {DECIMALS} decimal places: give the address of the USDT contract"
        )
    for key in dict.fromkeys((*wanted.signers, wanted.compliance)):
        await check_key(tron, key, treasury, caller)


async def check_key(tron: TronSimulator, key: Address, treasury: Address, caller: Address) -> None:
    """Raise UsageError if nobody can sign with an address that is to be a signer, compliance key or pauser."""
    problem = recipient_problem(key, {treasury: "the network's treasury"})
    if problem is None and await code_at(tron, key, caller):
        problem = "it is a contract"
    refuse_key(key, problem)
