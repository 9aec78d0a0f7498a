"""The text form of amounts of money, which are integers of their smallest unit everywhere else.

The web UI formats amounts for the reader's locale instead (`node.web.pages.i18n`).
"""

from typing import Final

TRX: Final = 1_000_000
"""One TRX in sun."""


def format_amount(millionths: int, *, fixed: bool = False) -> str:
    """Format USDT or TRX exactly, such as 12.5. Tables and CSV files use `fixed`, which gives 12.500000."""
    return _decimal(millionths, 6, 6 if fixed else None)


def format_coins(wei: int | str, decimals: int | None = None) -> str:
    """Format LUCID or the chain's coins exactly, or rounded down to a fixed number of decimal places."""
    return _decimal(int(wei), 18, decimals)


def _decimal(units: int, digits: int, decimals: int | None) -> str:
    """Format an amount. Without `decimals`, commands accept the result again.

    12.345 is then written as 12.3450, because many readers take a point before three digits for a thousands separator.
    """
    whole, rest = divmod(abs(units), 10**digits)
    fraction = f"{rest:0{digits}}"[:decimals]
    if decimals is None:
        fraction = fraction.rstrip("0")
        if whole and len(fraction) == 3:
            fraction += "0"
    return f"{'-' if units < 0 else ''}{whole}.{fraction}".rstrip(".")
