"""Dates in a named time zone, the warning about the local day, and one range for listing and searching."""

import json
import time
from datetime import datetime

import pytest
import trio

from node.cli import main, parser
from node.exits import UsageError
from node.home.data_directory import Home
from node.search.session_list import SearchableSessions
from node.sessions import summaries
from node.sessions.index.annotations import Annotations
from node.sessions.listing import Selection, list_sessions
from node.sessions.local import LocalSessions
from node.sessions.open_home import open_for_writing
from node.store import Put
from node.text import value_parsers
from node.wallet.passphrases import unlock
from tests.bench.sessions import BEGAN_MS, EVERY_MS, fill
from tests.node.search.recordings import add_session

PARSER = parser()


def ms(text):
    return round(datetime.fromisoformat(f"{text}Z").timestamp() * 1000)


@pytest.fixture(autouse=True)
def in_sydney(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "AEST-10AEDT,M10.1.0,M4.1.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("date", "zone", "begin", "minutes"),
    [
        ("2026-06-30", "utc", "2026-06-30T00:00", 24 * 60),
        *[("2026-06-30", zone, "2026-06-29T14:00", 24 * 60) for zone in ("australia/sydney", "UTC+10", "+1000")],
        *[(f"2026-06-30+{offset}", "UTC-5", "2026-06-29T14:00", 24 * 60) for offset in ("10:00", "1000", "10")],
        ("2026-06-30", "GMT-3:30", "2026-06-30T03:30", 24 * 60),
        *[("2026-04-05", zone, "2026-04-04T13:00", 25 * 60) for zone in ("Australia/Sydney", "local")],
        *[("2026-10-04", zone, "2026-10-03T14:00", 23 * 60) for zone in ("Australia/Sydney", "local")],
        ("2024-09-08", "America/Santiago", "2024-09-08T04:00", 23 * 60),  # this day has no midnight
        ("2026-03", "America/New York", "2026-03-01T05:00", (31 * 24 - 1) * 60),
        ("2026-04-05 01:59", "local", "2026-04-04T14:59", 1),
        ("2026-06-30 14:30 UTC", "local", "2026-06-30T14:30", 1),
        ("2026-06-30T14:30-05:00", "local", "2026-06-30T19:30", 1),
    ],
)
def test_date_is_read_in_the_named_zone(date, zone, begin, minutes):
    args = PARSER.parse_args(["sessions", "--on", date, "--since", date, "--time-zone", zone, "--until", date])
    assert args.on == (args.since, args.until) == (ms(begin), ms(begin) + 60_000 * minutes)


def test_today_is_the_day_in_the_named_zone():
    now = datetime.fromisoformat("2026-06-30T20:00Z")
    assert value_parsers.period("today", now, "local") == (ms("2026-06-30T14:00"), ms("2026-07-01T14:00"))


@pytest.mark.parametrize(
    ("date", "zone", "message"),
    [
        *[("today", zone, "such as Australia/Sydney") for zone in ("Australia/Sidney", "sydney")],
        *[("today", zone, "not a time zone") for zone in ("", "../UTC", "Australia", "UTC+25")],
        *[("today", zone, "ambiguous") for zone in ("EST", "AEST", "Etc/GMT+10")],
        ("2026-04-05 02:30", "local", "clocks change"),
        ("2026-10-04 02:30", "Australia/Sydney", "clocks change"),
        ("2026-06-30+25:00", "UTC", "not a date"),
        ("9999-12-31", "UTC", "out of range"),
    ],
)
def test_mistake_is_refused(date, zone, message):
    with pytest.raises(UsageError, match=message):
        PARSER.parse_args(["delete", "--until", date, "--time-zone", zone])


def test_dates_are_in_utc_by_default_whatever_the_local_clocks_do():
    for date in ("2026-10-04 02:30", "0001-01-01 00:00"):
        assert PARSER.parse_args(["delete", "--since", date]).since == ms(date)


def test_every_command_with_a_date_takes_a_zone():
    for command in PARSER.walk():
        if any(action.metavar == "DATE" for action in command._actions):
            assert "--time-zone" in command._option_string_actions, command.prog


@pytest.fixture
def home(tmp_path):
    """Three sessions of 40 minutes, on 15 June 2025 in UTC and on 16 June in Sydney."""
    assert main(["--home", str(tmp_path), "init", "--insecure-plaintext-keys"]) == 0
    trio.run(fill, Home(tmp_path), 3)
    return Home(tmp_path)


@pytest.mark.component
def test_delete_and_hold_warn_if_the_local_day_selects_other_sessions(home, capsys):
    def run(command):
        code = main(["--home", str(home.path), "--json", *command.split()])
        output = capsys.readouterr()
        warning = json.loads(output.out.splitlines()[-1]).get("time_zone_warning")
        assert ("--time-zone local" in output.err) is bool(warning)
        return code == 0, warning and (len(warning["only_utc"]), len(warning["only_local"]))

    assert run("hold --on 2025-06-16") == (False, (0, 3))
    assert run("hold --on 2025-06-16 --time-zone local") == (True, None)
    assert run("hold --on 2025-06-15 --time-zone UTC") == (True, None)
    assert run("hold --on 2025-06") == (True, None)
    assert run("hold --on 2025-06-15 --release") == (True, (3, 0))
    assert run("delete --until 2025-06-15") == (False, (3, 0)), "the warning precedes the confirmation"
    assert run("delete --until 2025-06-15 --time-zone local --yes") == (False, None)
    assert run("delete --until 2025-06-15 --yes") == (True, (3, 0))
    assert run("delete --until 2025-06-15 --yes") == (True, None)


@pytest.mark.component
def test_search_and_listing_select_the_same_sessions(home):
    trio.run(lambda: add_session(home, "open", close=False))
    secrets = unlock(home, None)
    times = [BEGAN_MS + offset + step for offset in (0, 40 * 60_000, EVERY_MS, 9 * EVERY_MS) for step in (0, 1)]
    ranges = [(begin, end) for begin in (0, *times) for end in (None, begin + 1)]

    async def search():
        async with open_for_writing(home, home.config(), secrets) as opened:
            sessions = SearchableSessions(opened.store, Annotations(opened.store, opened.chunks, secrets))
            newest = (await sessions.newest_first())[0]
            await opened.store.commit([Put(summaries.TABLE, (newest.started, newest.session), b"")])
            return [[row.session.hex() for row in await sessions.running_between(*bounds)] for bounds in ranges]

    for bounds, searched in zip(ranges, trio.run(search), strict=True):
        wanted = Selection(*bounds, None, None, "", "", frozenset(), held=False, last=None)
        rows = list_sessions(LocalSessions.of(home), wanted, lambda: secrets).rows
        assert searched == [row["session"] for row in reversed(rows)], bounds


@pytest.mark.parametrize(
    "date",
    [
        *(f"2026-12-30 09:17:50 {zone}" for zone in ("CET", "Europe/Berlin", "GMT+1")),
        *("2026-12-30 CET", "30.12.2026 09:17 MEZ", "Wed, 30 Dec 2026 09:17:50 +0100"),
    ],
)
def test_zone_within_a_date_points_to_the_option(date):
    with pytest.raises(UsageError, match=r"is not a date.*--time-zone"):
        PARSER.parse_args(["sessions", "--since", date])


def test_month_name_is_not_taken_for_a_unit():
    with pytest.raises(UsageError, match="is not a date"):
        PARSER.parse_args(["sessions", "--since", "30 December"])


def test_negative_offset_is_not_taken_for_an_option():
    assert PARSER.parse_args(["sessions", "--time-zone", "-10:00"]).time_zone == "-10:00"
