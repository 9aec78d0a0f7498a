"""Payroll version 2: amounts roll over while fees exceed their holder's share, and no µUSDT is lost or paid twice."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis
from consensus.records import pack
from consensus.rewards.revenue import FEE_SHARE, USDT, split
from node.payouts.payrolls.payroll import (
    Payroll,
    PeriodSpan,
    Snapshot,
    calculate_payroll,
    first_difference,
    read_payroll,
)
from tests.vectors.payroll import NETWORK, payrolls, payrolls_v2

FEE = 6_180_000
ACCOUNTS = [Address(bytes([at]) * 20) for at in range(1, 6)]
ANN, BOB = ACCOUNTS[:2]
accounts = st.sampled_from(ACCOUNTS)
periods = st.tuples(
    st.integers(0, 2_000 * USDT),
    st.dictionaries(accounts, st.integers(1, 10**20)),
    st.sets(accounts),
    st.dictionaries(accounts, st.integers(0, 102)),
    st.just(0) | st.integers(USDT, 10 * USDT),
)


def ann_gets(
    amount: int, before: Payroll | None = None, *, fee: int = FEE, share: int | None = None, works: bool = False
) -> Payroll:
    """Calculate a period in which Ann is the only holder and earns `amount`."""
    shares = {} if share is None else {ANN: share}
    snapshot = Snapshot(1, Digest(bytes(32)), {ANN: 1}, {ANN} if works else (), shares)
    return calculate_payroll(NETWORK, PeriodSpan(0, Millis(0), Millis(1)), snapshot, amount * 5 // 2, before, fee)


def test_small_payment_rolls_over_by_default_until_the_fee_is_five_percent() -> None:
    assert ann_gets(18_520_000, fee=0).entitlements() == [(ANN, 18_520_000, False)]
    first = ann_gets(18_520_000)
    assert (first.entitlements(), first.close().books.rolled) == ([], {ANN: 18_520_000})
    assert ann_gets(105_040_000, first).entitlements() == []
    assert ann_gets(105_080_000, first).entitlements() == [(ANN, 123_600_000, False)]


def test_chosen_share_lasts_until_it_is_changed_and_never_goes_below_the_minimum() -> None:
    first = ann_gets(18_520_000, share=34)
    assert first.entitlements() == ann_gets(18_520_000, first).entitlements() == [(ANN, 18_520_000, False)]
    assert [ann_gets(18_520_000, first, share=share).entitlements() for share in (33, 0, 101, 2**255)] == [[]] * 4
    assert ann_gets(9 * USDT, share=100).entitlements() == []


def test_amount_earned_as_a_worker_needs_kyc_until_it_is_paid() -> None:
    rolled = ann_gets(20 * USDT, ann_gets(100 * USDT, works=True))
    paid = ann_gets(20 * USDT, rolled)
    assert paid.entitlements() == [(ANN, 140 * USDT, True)]
    assert ann_gets(200 * USDT, paid).entitlements() == [(ANN, 200 * USDT, False)]
    assert not ann_gets(20 * USDT, ann_gets(2 * USDT, fee=0, works=True), fee=0).entitlements()[0].is_worker


@settings(max_examples=150)
@given(st.lists(periods, min_size=1, max_size=6))
def test_no_money_is_lost_or_paid_twice_across_versions(
    history: list[tuple[int, dict[Address, int], set[Address], dict[Address, int], int]],
) -> None:
    before = None
    received = spent = 0
    earned, paid = dict.fromkeys(ACCOUNTS, 0), dict.fromkeys(ACCOUNTS, 0)
    for period, (income, balances, workers, shares, fee) in enumerate(history):
        span = PeriodSpan(period, Millis(period), Millis(period + 1))
        snapshot = Snapshot(period, Digest(bytes(32)), balances, workers, shares)
        made = calculate_payroll(NETWORK, span, snapshot, income, before, fee)
        other = snapshot._replace(balances=dict(reversed(balances.items())), fee_shares=dict(reversed(shares.items())))
        assert pack(calculate_payroll(NETWORK, span, other, income, before, fee)) == pack(made)
        before = read_payroll(pack(made))
        for account, balance in balances.items():
            earned[account] += made.distributable * balance // sum(balances.values())
        for account, gross, _ in before.entitlements():
            paid[account] += gross
            assert fee * 100 <= gross * made.fee_rule().fee_shares.get(account, FEE_SHARE)
        books = before.close().books
        assert {account: paid[account] + books.rolled.get(account, 0) for account in ACCOUNTS} == earned
        received += income
        spent += split(income).tax + split(income).management
        assert received == spent + books.vault + books.dust + sum(earned.values())


def test_both_versions_match_their_golden_vectors() -> None:
    for name, made in (("payroll_v1", payrolls()), ("payroll_v2", payrolls_v2())):
        stored = json.loads((Path(__file__).parents[2] / "vectors" / f"{name}.json").read_text())["payrolls"]
        assert [pack(one).hex() for one in made] == stored
        assert [read_payroll(bytes.fromhex(one)) for one in stored] == made
    assert pack(ann_gets(20 * USDT, fee=0, share=50)) == pack(ann_gets(20 * USDT, fee=0))


@pytest.mark.parametrize("shares", [ANN, ANN + b"\0", ANN + b"\x65", BOB + b"\5", 2 * (ANN + b"\5")])
def test_malformed_fee_shares_are_rejected(shares: bytes) -> None:
    with pytest.raises(MalformedError, match="fee shares"):
        read_payroll(pack(replace(ann_gets(500 * USDT), fee_shares=shares)))


def test_difference_in_version_or_share_is_named() -> None:
    made = ann_gets(500 * USDT)
    assert "payroll version is 2 on this node, but 1" in str(first_difference(made, ann_gets(500 * USDT, fee=0)))
    assert "is the default on this node, but 9" in str(first_difference(made, ann_gets(500 * USDT, share=9)))
