"""Exponential backoff."""

from consensus.backoff import RetryDelays, doubled


def test_delays_double_up_to_the_limit_and_restart():
    delays = RetryDelays(0.5, 3)
    assert [delays.next() for _ in range(5)] == [0.5, 1, 2, 3, 3]
    assert [delays.next(restart=True), delays.next()] == [0.5, 1]


def test_integers_stay_integers():
    assert [repr(doubled(3, 20, times)) for times in range(4)] == ["3", "6", "12", "20"]


def test_long_outage_does_not_overflow():
    assert doubled(0.05, 60.0, 10**9) == 60
