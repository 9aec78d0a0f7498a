"""The periodic checks and the weekly report of a node with many sessions and years of rewards."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Millis, SessionId
from consensus.time_units import DAY_MS, HOUR_MS, MINUTE_MS
from node.accounts import monthly_earnings
from node.alerts.weekly_report import NodeWeek, report
from node.health import monitor, report_data
from node.health.monitor import held_bytes, session_alerts
from node.home.data_directory import Home
from node.sessions.read_home import open_for_reading
from node.sessions.records import HOLDS
from node.sessions.summaries import Summary
from node.store import Put
from tests.consensus.worlds import named
from tests.node.alerts.stored_rows import commit
from tests.node.web.long_playback import part, recorded, store_records
from tests.pipeline.sessions import STARTED
from tests.system.homes import typed_here

pytestmark = pytest.mark.component


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Home:
    monkeypatch.setattr(monitor, "SESSIONS", 30)
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    return Home(tmp_path)


def add_closed(home: Home, starts: Iterable[int], length_ms: int) -> None:
    """Add closed sessions. Only summaries are needed, because the checks read nothing else."""
    made = [Summary(SessionId(named(at)), Millis(at), True, (), Millis(at + length_ms), root=named(0)) for at in starts]
    commit(home, [row for one in made for row in (one.row(), Put("sessions", (one.session,), b""))])


def test_session_left_running_behind_many_newer_ones_is_reported(home: Home) -> None:
    made = recorded(home, "forgotten", [part(0)], count=1)
    trio.run(lambda: store_records(home, made, close=False))
    _, figures = session_alerts(home, {}, STARTED)
    add_closed(home, range(STARTED + DAY_MS, STARTED + 41 * DAY_MS, DAY_MS), 20 * MINUTE_MS)
    now = Millis(STARTED + 42 * DAY_MS)
    alerts, figures = session_alerts(home, figures, now)
    assert alerts == []
    commit(home, [Summary(made.opening.session, made.opening.started, False, (), now, root=named(0)).row()])
    alerts, figures = session_alerts(home, figures, now)
    assert [one.alert for one in alerts] == ["SessionLength", "SessionCutShort"]
    assert figures == {"ended": now}


def test_habitual_short_sessions_raise_no_alert(home: Home) -> None:
    now = Millis(STARTED + 30 * DAY_MS)
    add_closed(home, range(STARTED, now, HOUR_MS), 5_000)
    assert session_alerts(home, {"ended": now}, now)[0] == []
    add_closed(home, range(now - 100, now - 50), 5)
    assert [one.alert for one in session_alerts(home, {"ended": now}, now)[0]] == ["SessionsAbandoned"]


def test_sessions_on_legal_hold_are_looked_up_one_by_one(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    made = recorded(home, "held", [part(0)], count=1)
    trio.run(store_records, home, made)
    add_closed(home, range(STARTED + 1, STARTED + 50), 5)
    commit(home, [Put(HOLDS, (made.opening.session,), b""), Put(HOLDS, (named(0),), b"")])
    scanned = list[str]()
    with open_for_reading(home.records) as reader:
        scan = type(reader).scan
        monkeypatch.setattr(type(reader), "scan", lambda self, table: scanned.append(table) or scan(self, table))
        assert held_bytes(reader) == (2, made.chunks[0].size)
    assert scanned == [HOLDS]


def test_the_weekly_report_reads_one_week_of_ten_years_of_rewards(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    network, slot_ms, height, read = home.path / "club.network", 120_000, 2_628_000, list[int]()
    typed_here(home.path, "network", "create", "club", "--mode", "sandbox", "--out", str(network))
    typed_here(home.path, "network", "join", str(network))

    def ask(_home: Path, _call: object, args: Mapping[str, int]) -> dict[str, Any]:
        blocks = range(args["first"], min(height + 1, args["first"] + 8_000))
        read.extend(blocks)
        assert len(read) < 10_000
        rewards = [{"time": block * slot_ms, "lucid": 1} for block in blocks]
        return {"rewards": rewards, "next": blocks.stop if blocks.stop <= height else None, "height": height}

    monkeypatch.setattr(monthly_earnings, "ask", ask)
    monkeypatch.setattr(report_data, "ask", ask)
    assert report_data.collect_report_data(home, Millis(height * slot_ms + 1)).blocks == 7 * DAY_MS // slot_ms


def test_the_report_counts_the_problems_that_it_does_not_list() -> None:
    week = NodeWeek(0, DAY_MS, [], 0, "", 0, 0, 0, 0, [], [*"abcde"])
    assert report(week).endswith("- c.\n- 2 more: run `lucid-node doctor` to list them.")
