"""Revenue per payout period: both examples from the specification, and conservation of every micro-USDT."""

from collections.abc import Mapping
from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address
from consensus.rewards.revenue import (
    PAYABLE_MIN,
    USDT,
    Books,
    Payment,
    PeriodClose,
    close_period,
    goal,
    rate,
    settle,
    shares,
    split,
)
from consensus.rewards.reward import LUCID

addresses = st.integers(0, 7).map(lambda number: Address(bytes((number,)) * 20))
balances = st.one_of(st.integers(0, 3), st.integers(0, 1000 * LUCID))
snapshots = st.dictionaries(addresses, balances, max_size=8)
incomes = st.one_of(st.integers(0, 1000), st.integers(0, 10_000_000 * USDT))
rolled = st.dictionaries(addresses, st.integers(1, PAYABLE_MIN - 1))
states = st.builds(Books, st.integers(0, 60_000_000 * USDT), st.integers(1, 6), st.integers(0, 10**7), rolled)

HOLDER, REST = Address(b"h" * 20), Address(b"r" * 20)
EXAMPLE = {HOLDER: 10_000 * LUCID, REST: 990_000 * LUCID}


def worth(books: Books) -> int:
    return books.vault + books.dust + sum(books.rolled.values())


def spent(period: PeriodClose) -> int:
    return period.split.tax + period.split.management + sum(period.entitlements.values())


def test_specification_example_with_goal_reached() -> None:
    period = close_period(Books(vault=20_000_000 * USDT), 100_000 * USDT, EXAMPLE)
    assert period.split == (18_000 * USDT, 2_000 * USDT, 40_000 * USDT, 40_000 * USDT)
    assert period.stimulus == 2_000_000 * USDT
    assert period.distributable == 2_040_000 * USDT
    assert rate(period.distributable, 1_000_000 * LUCID) == 2_040_000
    assert period.entitlements == {HOLDER: 20_400 * USDT, REST: 2_019_600 * USDT}
    assert period.books == Books(vault=18_040_000 * USDT, goal=2)
    assert goal(period.books.goal) == 25_000_000 * USDT


def test_specification_example_without_stimulus() -> None:
    period = close_period(Books(vault=20_000_000 * USDT - 1), 100_000 * USDT, EXAMPLE)
    assert period.distributable == 40_000 * USDT
    assert rate(period.distributable, 1_000_000 * LUCID) == 40_000
    assert period.entitlements[HOLDER] == 400 * USDT
    assert period.books == Books(vault=20_040_000 * USDT - 1, goal=1), (
        "the month's own part is compared the month after"
    )


def test_vault_above_several_goals_pays_one_stimulus_per_period() -> None:
    books, given_up = Books(vault=100_000_000 * USDT), []
    for _ in range(4):
        period = close_period(books, 0, {})
        given_up.append(period.stimulus // USDT)
        books = period.books
    assert given_up == [2_000_000, 2_500_000, 3_000_000, 3_500_000]
    assert books == Books(vault=89_000_000 * USDT, goal=5, dust=11_000_000 * USDT)


@given(incomes)
def test_split_sums_to_income_and_rounds_in_favour_of_holders(income: int) -> None:
    parts = split(income)
    assert sum(parts) == income
    ideal = [Fraction(income * part, 100) for part in (18, 2, 40, 40)]
    assert all(0 <= due - part < 1 for part, due in zip(parts[:3], ideal[:3], strict=True))
    assert 0 <= parts.distributable - ideal[3] < 3


@given(states, incomes, snapshots)
def test_every_unit_is_paid_or_carried_in_the_books(books: Books, income: int, snapshot: Mapping[Address, int]) -> None:
    period = close_period(books, income, snapshot)
    assert spent(period) + worth(period.books) == income + worth(books)
    assert sum(period.split) == income
    assert all(gross >= PAYABLE_MIN for gross in period.entitlements.values())
    assert all(0 < gross < PAYABLE_MIN for gross in period.books.rolled.values())
    assert not period.entitlements.keys() & period.books.rolled.keys()
    assert period.books.vault >= 0
    assert 0 <= period.books.dust < max(1, len(snapshot)) or not sum(snapshot.values())


@given(st.integers(0, 10**13), snapshots)
def test_shares_are_rounded_down(distributable: int, snapshot: Mapping[Address, int]) -> None:
    total = sum(snapshot.values())
    amounts = shares(distributable, snapshot)
    assert sum(amounts.values()) <= distributable
    assert all(
        0 <= Fraction(distributable * snapshot[holder], total) - share < 1 and share >= 0
        for holder, share in amounts.items()
    )
    assert amounts.keys() == (snapshot.keys() if total else set())


@given(states, incomes, snapshots, st.data())
def test_result_is_independent_of_holder_order(
    books: Books, income: int, snapshot: Mapping[Address, int], data: st.DataObject
) -> None:
    period = close_period(books, income, snapshot)
    mixed = dict(data.draw(st.permutations(list(snapshot.items()))))
    earlier = books._replace(rolled=dict(data.draw(st.permutations(list(books.rolled.items())))))
    again = close_period(earlier, income, mixed)
    assert again == period
    assert list(again.entitlements.items()) == sorted(period.entitlements.items())
    assert list(again.books.rolled.items()) == sorted(period.books.rolled.items())


@given(st.lists(st.tuples(st.integers(0, 100 * USDT), snapshots), max_size=6))
def test_rollover_conserves_each_holders_total_over_six_periods(
    periods: list[tuple[int, Mapping[Address, int]]],
) -> None:
    books = Books()
    due = {Address(bytes((number,)) * 20): 0 for number in range(8)}
    got = dict(due)
    for income, snapshot in periods:
        period = close_period(books, income, snapshot)
        for holder, share in shares(period.distributable, snapshot).items():
            due[holder] += share
        for holder, gross in period.entitlements.items():
            got[holder] += gross
        books = period.books
    assert due == {holder: got[holder] + books.rolled.get(holder, 0) for holder in due}


def test_entitlement_below_ten_usdt_rolls_over() -> None:
    books = Books()
    seen = []
    for snapshot in ({HOLDER: 1, REST: 9}, {HOLDER: 1}, {REST: 1}):
        period = close_period(books, 20 * USDT, snapshot)  # 8 USDT to distribute
        books = period.books
        seen.append((period.entitlements, books.rolled))
    assert seen == [
        ({}, {HOLDER: 800_000, REST: 7_200_000}),
        ({}, {HOLDER: 8_800_000, REST: 7_200_000}),
        ({REST: 15_200_000}, {HOLDER: 8_800_000}),
    ]
    exact = close_period(books, 3 * USDT, {HOLDER: 1})
    assert exact.entitlements == {HOLDER: 10 * USDT}, "ten itself is paid"


@given(incomes, incomes, incomes)
def test_net_payment_plus_fees_equals_entitlement(gross: int, network_fee: int, platform_fee: int) -> None:
    payment = settle(gross, network_fee, platform_fee)
    assert sum(payment) == gross
    assert min(payment) >= 0
    assert payment.net == max(0, gross - network_fee - platform_fee)
    assert payment.network_fee == min(gross, network_fee), "energy is spent whatever the platform gets"


def test_negative_amounts_are_rejected() -> None:
    assert settle(400 * USDT, 3 * USDT, USDT) == Payment(396 * USDT, 3 * USDT, USDT)
    with pytest.raises(ValueError, match="income"):
        split(-1)
    with pytest.raises(ValueError, match="balance"):
        close_period(Books(), 0, {HOLDER: 2, REST: -1})
    for amounts in ((-1, 0, 0), (0, -1, 0), (0, 0, -1)):
        with pytest.raises(ValueError, match="fee"):
            settle(*amounts)
