"""Spans of an excerpt in times of day."""

import time
from datetime import datetime

import pytest

from node.exits import ErrorId, UsageError
from node.proofs.excerpt_clock import ClockSpanError, format_times_of_day
from node.proofs.excerpt_selection import ExcerptSelection, parse_span, split_spans

MINUTE = 60_000
AFTERNOON = "2026-07-01T14:00Z"
MIDNIGHT = "2026-12-31T23:50Z"
CLOCKS_BACK = "2026-10-25T00:50Z"
CLOCKS_FORWARD = "2026-03-29T00:50Z"


@pytest.fixture(autouse=True)
def _in_berlin(monkeypatch):
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


def ms(moment):
    return round(1000 * datetime.fromisoformat(moment).timestamp())


def located(text, started, minutes=30):
    return ExcerptSelection(tuple(map(parse_span, split_spans(text)))).locate(ms(started), minutes * MINUTE)


@pytest.mark.parametrize(
    ("text", "started", "minutes"),
    [
        *(
            (text, AFTERNOON, (5, 10))
            for text in (
                *("14:05-14:10 UTC", "14:05Z-14:10Z", "14:05 UTC-14:10", "16:05 bis 16:10 Uhr local"),
                *("16:05:00,000 – 16:10:00,000 Europe/Berlin", "09:05-09:10 UTC-5", "9:05 UTC-5:00-9:10 UTC-5:00"),
                *("10:05-10:10 America/New_York", "4:05:00 PM to 4:10:00 PM GMT+2", "2026-07-01 14:05-14:10 UTC"),
                *("2026-07-01T16:05+02:00..2026-07-01T14:10Z", "12:05am-12:10am UTC+10"),
            )
        ),
        ("14:05-end UTC", AFTERNOON, (5, 30)),
        ("16:05 local bis Ende", AFTERNOON, (5, 30)),
        ("start-14:10 UTC", AFTERNOON, (0, 10)),
        ("13:00-15:00 UTC", AFTERNOON, (0, 30)),
        ("14:00-end UTC", "2026-07-01T14:00:20Z", (0, 30)),
        ("23:55-00:10 UTC", MIDNIGHT, (5, 20)),
        ("00:05-00:10 UTC", MIDNIGHT, (15, 20)),
        ("02:55 UTC+2 - 02:05 UTC+1", CLOCKS_BACK, (5, 15)),
        ("01:55-03:05 local", CLOCKS_FORWARD, (5, 15)),
    ],
)
def test_times_of_day_become_positions_and_their_echo_can_be_pasted(text, started, minutes):
    expected = (tuple(MINUTE * edge for edge in minutes),)
    assert located(text, started).chosen == expected
    for zone in ("UTC", "local", "America/St_Johns"):
        assert located(format_times_of_day(expected, ms(started), zone), started).chosen == expected


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("14:05-14:10 Uhr", "no time zone"),
        ("2026-07-01 14:05-14:10", "no time zone"),
        ("14:05-14:10 EST", "'est' is ambiguous"),
        ("14:05-14:10 Berlin", "Europe/Berlin"),
        ("2:05-2:10 PM UTC", "at one end only"),
        ("14:10-14:05 UTC", "does not end after it starts"),
        ("14:05-14:05 UTC", "does not end after it starts"),
        ("24:05-24:10 UTC", "invalid date or time"),
        ("9999-12-31 23:55-00:10 UTC", "invalid date or time"),
    ],
)
def test_unclear_times_of_day_are_refused_by_name(text, cause):
    with pytest.raises(ClockSpanError, match=cause):
        parse_span(text)


@pytest.mark.parametrize(
    ("text", "started", "minutes", "error_id", "fix"),
    [
        ("14:05-14:10 local", AFTERNOON, 30, ErrorId.EXCERPT_TIME_OUTSIDE, "2026-07-01 16:00:00-16:30:00 UTC+02:00"),
        ("2026-07-02 14:05-14:10 UTC", AFTERNOON, 30, ErrorId.EXCERPT_TIME_OUTSIDE, "2026-07-01 14:00:00"),
        ("15:00-end UTC", AFTERNOON, 30, ErrorId.EXCERPT_TIME_OUTSIDE, "14:30:00 UTC"),
        ("14:05-14:10 UTC", AFTERNOON, 25 * 60, ErrorId.EXCERPT_TIME_NEEDS_DATE, "add the date"),
        ("02:05-02:10 Europe/Berlin", CLOCKS_BACK, 30, ErrorId.EXCERPT_TIME_NEEDS_OFFSET, "write UTC+02:00 as"),
        ("02:55-end local", CLOCKS_BACK, 30, ErrorId.EXCERPT_TIME_NEEDS_OFFSET, "UTC+01:00 after"),
        ("01:55-02:05 local", CLOCKS_FORWARD, 30, ErrorId.EXCERPT_TIME_NEEDS_OFFSET, "UTC+02:00 after"),
        ("14:05-14:10", AFTERNOON, 12, ErrorId.EXCERPT_BEYOND_END, "write '14:05-14:10 UTC'"),
        ("16:05:30-end", AFTERNOON, 12, ErrorId.EXCERPT_BEYOND_END, "write '16:05:30-end local'"),
        ("18:05-18:10", AFTERNOON, 12, ErrorId.EXCERPT_BEYOND_END, "use the times that the player shows"),
    ],
)
def test_times_that_do_not_fit_the_recording_are_refused_with_the_fix(text, started, minutes, error_id, fix):
    with pytest.raises(UsageError) as refusal:
        located(text, started, minutes)
    assert (refusal.value.error_id, fix in str(refusal.value)) == (error_id, True), refusal.value


def test_the_zone_that_the_web_ui_names_is_local_time(monkeypatch):
    monkeypatch.setenv("TZ", "JST-9")
    time.tzset()
    assert located("23:05-23:10 JST", AFTERNOON).chosen == ((5 * MINUTE, 10 * MINUTE),)


def test_times_without_a_zone_stay_positions_and_their_other_reading_is_named():
    selection = located("14:05-14:10, 20:00-21:00", AFTERNOON)
    assert selection.chosen == ((845_000, 850_000), (20 * MINUTE, 21 * MINUTE))
    assert selection.other_readings == ("14:05-14:10 UTC",)
