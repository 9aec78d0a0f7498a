"""The advice for USDT that is in a router instead of the treasury. Pure."""

from collections.abc import Mapping

from consensus.ids import Address
from node.text.amounts import format_amount
from node.tron.addresses import format_address


def advise_reclaim(amounts: Mapping[Address, int]) -> list[str]:
    """Return the amount and the command that returns it, for each router whose amount in µUSDT is not zero."""
    return [
        f"{format_amount(amount)} USDT in a router can be returned to the treasury with "
        f"`lucid-node treasury reclaim {format_address(router)} {_argument(amount)}`"
        for router, amount in amounts.items()
        if amount
    ]


def _argument(amount: int) -> str:
    """Write an amount as commands accept it. Exactly three decimal places could be a thousands separator."""
    text = format_amount(amount)
    return f"{text}0" if len(text.partition(".")[2]) == 3 else text
