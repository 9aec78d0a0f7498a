"""Unusual activity for an owner raises an alert, and ordinary months raise none."""

import random

import pytest

from consensus.ids import Millis
from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts.anomalies import REFUSED, PastSession, RefusedGuests, check_aborted, check_interrupted, check_length
from tests.node.alerts.months import OWNERS, alarms, sessions


@pytest.mark.parametrize("kind", OWNERS)
def test_ordinary_use_raises_no_alert_but_a_forgotten_recording_does(kind: str) -> None:
    assert alarms(OWNERS[kind], seed=1) == {}
    past = list(sessions(OWNERS[kind], random.Random(1), 100))
    began = past[-1].ended
    alert = check_length(PastSession(began, Millis(began + 62 * HOUR_MS), True), past)
    assert alert is not None
    assert alert.says.startswith("a session lasted 62 hours, but yours usually last ")


def test_many_aborted_sessions_in_a_day_alert_unless_that_is_usual() -> None:
    now = Millis(1_790_000_000_000)

    def broken(day: int, count: int) -> list[PastSession]:
        began = Millis(now - day * DAY_MS - HOUR_MS)
        return [PastSession(began, Millis(began + 5_000), False)] * count

    assert check_aborted(broken(0, 5), now) is None
    assert check_aborted(broken(0, 6), now) is not None
    assert check_aborted(broken(0, 12) + [one for day in range(1, 30) for one in broken(day, 4)], now) is None
    assert check_interrupted(broken(0, 12)) is None
    assert check_interrupted([PastSession(now, Millis(now + 3 * HOUR_MS), False)]) is not None


def test_refused_guests_alert_only_when_many_and_once_a_day() -> None:
    def alert_indexes(every_ms: int, count: int) -> list[int]:
        now, counts = DAY_MS, list[int]()
        refused = RefusedGuests(lambda: Millis(now), lambda _alert: counts.append((now - DAY_MS) // every_ms))
        for _ in range(count):
            refused.note()
            now += every_ms
        return counts

    assert alert_indexes(HOUR_MS // 8, 100) == []
    assert alert_indexes(60_000, 24 * 60 + REFUSED) == [REFUSED - 1, REFUSED - 1 + 24 * 60]
