"""The history of a node's measurements, and the charts and table that show it."""

import random
import re
import time
from pathlib import Path

import pytest

from node.health.history import PERIODS, History, Measures, load_history, record_sample
from node.home.data_directory import Home
from node.web.pages.charts import charts_of
from tests.node.web.clients import served, signed_in

HOUR = 3_600_000
DAY = 24 * HOUR
START = 20_010 * DAY
"""The start of an interval of every period."""


def present(history: History, period: str, now: int) -> list[Measures]:
    return [values for _, values in history.window(period, now) if values is not None]


def test_intervals_sum_traffic_across_a_new_month_and_keep_the_longest_delay() -> None:
    history = History()
    for minute, (received, delay) in enumerate([(1_000, 2), (1_300, 9), (50, 3), (90, 4)]):
        history = history.adding(START + minute * 300_000, Measures(minute, 0, received, 0, 7, delay))
    assert present(history, "day", START + HOUR) == [Measures(2, 0, 350, 0, 7, 9), Measures(3, 0, 40, 0, 7, 4)]
    assert present(history, "decade", START + HOUR) == [Measures(3, 0, 390, 0, 7, 9)]


def test_twelve_years_stay_bounded_and_fill_the_longest_period() -> None:
    history = History()
    for step in range(900):
        history = history.adding(now := START + step * 5 * DAY, Measures(step, 0, 10 * step, 0))
    assert sum(map(len, history.intervals.values())) <= 524
    assert [values.received for values in present(history, "decade", now)] == [60] * PERIODS["decade"].length


@pytest.mark.parametrize("wrong", [0, START + 3 * DAY, START + 9_000 * DAY])
def test_an_hour_with_a_wrong_clock_loses_nothing(wrong: int) -> None:
    history = History()
    for now in range(START, START + 2 * DAY, HOUR // 4):
        history = history.adding(now, Measures(now))
    shown = {period: history.window(period, now)[:-1] for period in PERIODS}
    for minute in range(0, 60, 5):
        history = history.adding(wrong + minute * 60_000, Measures(1))
    assert {period: history.window(period, now)[:-1] for period in PERIODS} == shown


def test_a_damaged_file_starts_a_new_history(tmp_path: Path) -> None:
    file = tmp_path / "history"
    record_sample(file, START, Measures(5))
    whole = file.read_bytes()
    assert load_history(file) == History().adding(START, Measures(5))
    for damaged in (
        whole[:-9],
        whole.replace(b"5,", b'"5",'),
        whole.replace(b"5,", b"-5,"),
        b"[]",
        random.Random(1).randbytes(99),
    ):
        file.write_bytes(damaged)
        assert load_history(file) == History()


async def test_charts_show_gaps_and_only_what_the_node_measures(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, now = Home(tmp_path), time.time_ns() // 1_000_000
    monkeypatch.setattr("time.time_ns", lambda: now * 1_000_000)
    async with served(tmp_path) as (client, accounts, _):
        await signed_in(client, accounts, "observer")
        assert "no measurements" in (await client.get("/history")).text
        for hours, size in ((2, 1_000), (1, 2_000)):
            record_sample(home.history, now - hours * HOUR, Measures(size))
        day = charts_of(home, "day")
        assert [(chart.name, chart.top, len(chart.series)) for chart in day.charts] == [("storage", 2_000, 1)]
        assert (day.gaps, day.charts[0].series[0].outline) == (((88, 3),), "M0 100V100h87V50h1V100h3V0h1V100h4V100z")
        record_sample(home.history, now, Measures(2_000, 500, 0, 0, 3 * 10**18, 2 * HOUR))
        assert [chart.top for chart in charts_of(home, "day").charts] == [3_000, 1_000, 3 * 10**18, 2 * HOUR]
        cells = re.findall(r'<td class="number">(.*?)</td>', (await client.get("/history?period=day")).text)
        assert (cells[0], cells[4:6], cells[-1], len(cells)) == ("2.0\u00a0kB", ["3.00", "2 hours"], "–", 18)
        assert (await client.get("/history?period=week")).status_code == 400
