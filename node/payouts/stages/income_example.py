"""What the payroll does with an example income, which the author sees before creating a treasury. Pure."""

from typing import Final, NamedTuple

from consensus.ids import Address
from consensus.rewards.revenue import USDT, Books, FeeRule, Split, close_period, goal, settle

INCOME: Final = 100 * USDT
REFERENCE_FEE: Final = 6 * USDT
"""The default reference fee."""
PAYROLL_2_RELEASE: Final = "0.3.0"
"""The first release that reads payout stages, and so payroll version 2."""
_HOLDER: Final = Address(bytes(20))


class IncomeExample(NamedTuple):
    """The parts of an income, and the effect of TRON's fee on the smallest payment. Amounts are in µUSDT."""

    income: int
    parts: Split
    goal: int
    """The amount that the vault must hold before it releases anything."""
    smallest: int
    fee: int
    fee_percent: int
    """The fee's share of the smallest payment."""


def income_example(reference_fee: int) -> IncomeExample:
    """Close a first period with the example income. A `reference_fee` of 0 selects payroll version 1."""
    rule = FeeRule(reference_fee)
    closed = close_period(Books(), INCOME, {_HOLDER: 1}, rule)
    smallest = rule.minimum(_HOLDER)
    fee = settle(smallest, reference_fee or REFERENCE_FEE, 0).network_fee
    return IncomeExample(INCOME, closed.split, goal(closed.books.goal), smallest, fee, 100 * fee // smallest)
