"""The text forms of amounts. The fixed ones are also those of the CSV files."""

import pytest

from node.text.amounts import format_amount, format_coins


@pytest.mark.parametrize(
    ("millionths", "short", "fixed"),
    [
        (0, "0", "0.000000"),
        (1_234_500_000, "1234.5", "1234.500000"),
        (12_345_000, "12.3450", "12.345000"),
        (-1, "-0.000001", "-0.000001"),
        (10**18 + 1, "1000000000000.000001", "1000000000000.000001"),
    ],
)
def test_usdt_and_trx_are_exact(millionths: int, short: str, fixed: str) -> None:
    assert (format_amount(millionths), format_amount(millionths, fixed=True)) == (short, fixed)


def test_coins_are_exact_or_rounded_down() -> None:
    assert format_coins("50000000000000000") == "0.05"
    assert format_coins(2 * 10**18 - 1) == "1.999999999999999999"
    assert format_coins(2 * 10**18 - 1, 2) == "1.99"
    assert format_coins(10**19, 18) == "10.000000000000000000"
