"""Simulate ordinary months for different recording habits, and count the anomaly alerts that they cause.

`.venv/bin/python -P -m tests.node.alerts.months 40` simulates 40 owners of each kind, for half a year each.
"""

import math
import random
import sys
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from consensus.ids import Millis
from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts.anomalies import PastSession, check_aborted, check_length

BEGAN = 1_700_000_000_000
LONGEST_H = 16


class Owner(NamedTuple):
    usual_min: tuple[float, ...]
    """The median length of each kind of session, in minutes."""
    spread: float
    """The standard deviation of the logarithm of the length."""
    a_day: float
    broken: float
    """The fraction of sessions that are interrupted or started by mistake."""


OWNERS = {
    "an office": Owner((30,), 0.9, 5, 0.05),
    "who helps others": Owner((8,), 1.1, 12, 0.1),
    "whole days": Owner((420,), 0.2, 1, 0.02),
    "now and then": Owner((45,), 1.3, 0.4, 0.08),
    "short and long ones": Owner((5, 180), 0.6, 6, 0.08),
}


def sessions(owner: Owner, rng: random.Random, days: int) -> Iterator[PastSession]:
    """Yield the owner's sessions. Weekend days have a fifth of the weekday rate."""
    for day in range(days):
        chance = owner.a_day / (40 if day % 7 < 5 else 200)
        for hour in sorted(rng.uniform(7, 20) for _ in range(40) if rng.random() < chance):
            breaks = rng.random() < owner.broken
            length_h = rng.choice(owner.usual_min) / 60 * math.exp(rng.gauss(0, owner.spread))
            length_h = rng.uniform(0, 1 / 60) if breaks else min(length_h, LONGEST_H)
            began = BEGAN + day * DAY_MS + int(hour * HOUR_MS)
            ended = began + int(length_h * HOUR_MS)
            yield PastSession(Millis(began), Millis(ended), not breaks or rng.random() < 0.5)


def alarms(owner: Owner, seed: int, months: int = 6) -> Counter[str]:
    """Count the alerts raised in `months` months, after a warm-up month."""
    past = list(sessions(owner, random.Random(seed), 30 * (months + 1)))
    told = Counter[str]()
    for at, one in enumerate(past):
        if one.began >= BEGAN + 30 * DAY_MS and (alert := check_length(one, past[max(0, at - 250) : at])):
            told[alert.alert] += 1
    for day in range(30, 30 * (months + 1)):
        now = Millis(BEGAN + (day + 1) * DAY_MS)
        if alert := check_aborted([one for one in past if now - 31 * DAY_MS < one.began <= now], now):
            told[alert.alert] += 1
    return told


if __name__ == "__main__":
    count = int(sys.argv[1])
    for kind, owner in OWNERS.items():
        told = sum((alarms(owner, seed) for seed in range(count)), Counter[str]())
        print(f"{kind}: {sum(told.values())} alerts in {6 * count} months {dict(told) or ''}")
