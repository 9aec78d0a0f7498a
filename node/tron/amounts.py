"""The text form of USDT and TRX amounts, which are integers of millionths everywhere else."""

from typing import Final

MICRO: Final = 1_000_000


def format_amount(millionths: int) -> str:
    """Format an amount exactly, such as 12.5, in a form that commands accept again.

    12.345 is written as 12.3450, because many readers take a point before three digits for a thousands separator.
    """
    whole, rest = divmod(abs(millionths), MICRO)
    part = f"{rest:06}".rstrip("0")
    if whole and len(part) == 3:
        part += "0"
    return f"{'-' if millionths < 0 else ''}{whole}.{part}".rstrip(".")
