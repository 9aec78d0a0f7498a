"""Multi-seed statistics: confidence intervals have their nominal coverage and p-values are calibrated."""

import math
import statistics
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netsim.results.significance import (
    EXACT_MAX,
    LEVEL,
    Estimate,
    at_least,
    estimate,
    holm,
    min_p_value,
    p_value,
    seeds_needed,
)

VALUES = st.lists(st.floats(-1e6, 1e6), min_size=2, max_size=8)


def test_estimate_uses_students_t() -> None:
    # Expected: mean 3, standard deviation 1.5811, t(4) = 2.776
    estimated = estimate([1, 2, 3, 4, 5])
    assert (estimated.seeds, estimated.mean, estimated.least, estimated.most) == (5, 3.0, 1, 5)
    assert [estimated.low, estimated.high] == pytest.approx([1.0371, 4.9629], abs=1e-4)
    assert estimate([7.0]) == Estimate(1, 7.0, 7.0, 7.0, 7.0, 7.0)
    many = [float(number % 7) for number in range(200)]
    half = 1.959964 * statistics.stdev(many) / math.sqrt(200)
    assert estimate(many).high == pytest.approx(statistics.fmean(many) + half)


def test_intervals_have_95_percent_coverage() -> None:
    rng, held = Random(5), 0
    for _ in range(1_000):
        estimated = estimate([rng.gauss(10, 3) for _ in range(6)])
        held += estimated.low <= 10 <= estimated.high
    assert 930 <= held <= 970


def test_exact_p_values_match_known_counts() -> None:
    assert p_value([1, 2, 3], [4, 5, 6], paired=False) == 2 / 20  # this split and its mirror image, out of C(6, 3)
    assert p_value([1, 2, 3], [2, 3, 4], paired=True) == 2 / 8
    assert p_value([1, 2], [1, 2], paired=True) == p_value([1, 2], [2, 1], paired=False) == 1
    assert p_value([0, 0, 0, 1], [5, 5, 5, 5], paired=False) == 2 / 70
    assert [min_p_value(3, 3, paired=False), min_p_value(3, 3, paired=True), min_p_value(2, 3, paired=False)] == [
        0.1,
        0.25,
        0.1,
    ]


@given(VALUES, st.floats(-100, 100), st.booleans())
def test_p_value_is_symmetric_and_in_range_after_shift(values: list[float], more: float, paired: bool) -> None:
    other = [value + (number % 3) * 1_000 for number, value in enumerate(values)]
    p = p_value(values, other, paired=paired)
    assert 0 < p <= 1
    assert p_value(other, values, paired=paired) == pytest.approx(p)
    shifted = [[round(one + more, 3) for one in side] for side in (values, other)]
    assert 0 < p_value(*shifted, paired=paired) <= 1


def test_false_positive_rate_is_5_percent() -> None:
    rng, fooled = Random(7), 0
    for _ in range(400):
        a, b = ([rng.gauss(0, 1) for _ in range(6)] for _ in range(2))
        fooled += p_value(a, b, paired=False) < LEVEL
    assert 8 <= fooled <= 34


def test_sampled_permutation_test_is_deterministic() -> None:
    a, b = [float(number) for number in range(16)], [number + 0.5 for number in range(16)]
    assert EXACT_MAX < 2**16
    assert p_value(a, b, paired=True) == p_value(a, b, paired=True) < 0.001
    assert 0.7 < p_value(a, b, paired=False) <= 1


def test_holm_corrects_for_multiple_comparisons() -> None:
    assert holm({"a": 0.01, "b": 0.04, "c": 0.03, "d": 0.9}) == {"a": 0.04, "b": 0.09, "c": 0.09, "d": 0.9}
    assert holm({"a": 0.6, "b": 0.5}) == {"a": 1.0, "b": 1.0}
    assert holm({}) == {}


def test_seeds_needed_grows_with_metric_count() -> None:
    assert [seeds_needed(1), seeds_needed(40)] == [6, 11]


@given(of=st.integers(1, 60), share=st.floats(0.01, 0.99), count=st.integers(0, 61))
def test_binomial_tail_equals_sum_of_terms(of: int, share: float, count: int) -> None:
    terms = [math.comb(of, k) * share**k * (1 - share) ** (of - k) for k in range(of + 1)]
    assert at_least(count, of, share) == pytest.approx(min(1.0, sum(terms[count:])), abs=1e-9)
