"""The periodic health check has the findings of `doctor`. Persistent ones become alerts, which the next running daemon
sends and `lucid-node alerts` shows.
"""

import json
import os
import time
from pathlib import Path

import pytest

from consensus.ids import Millis
from consensus.time_units import DAY_MS, HOUR_MS, MINUTE_MS
from node.alerts import AlertState, load_alerts
from node.alerts.findings import Finding
from node.alerts.rules import evaluate_rules
from node.alerts.state import load_health_state
from node.health import monitor
from node.health.check_system import check_disk_errors
from node.health.monitor import check_once, check_uncredited
from node.health.status import protection_status
from node.home.data_directory import Home
from tests.node.alerts.receivers import receiver
from tests.node.command_line import Typed

pytestmark = pytest.mark.component
BEGAN = 1_790_000_000_000


def stored_alerts(home: Home, *names: str) -> list[tuple[str, AlertState]]:
    """Return the stored alerts with these names. Others are ignored, since the test machine may have real problems."""
    return [(one.alert.alert, one.alert.state) for one in load_alerts(home) if one.alert.alert in names]


def test_backup_overdue_for_an_hour_fires_once_and_resolves_once(home: Path, tmp_path: Path, typed: Typed) -> None:
    ours, now = Home(home), BEGAN
    ours.write_settings({"backup_to": str(tmp_path / "place")})

    def run_checks(minutes: int) -> list[tuple[str, AlertState]]:
        nonlocal now
        for _ in range(0, minutes, 30):
            now += 30 * MINUTE_MS
            check_once(ours, Millis(now))
        return stored_alerts(ours, "BackupLate", "NodeDown")

    assert run_checks(60) == []
    assert "backup.late" in load_health_state(ours).found
    assert run_checks(180) == [("BackupLate", AlertState.FIRING)]
    code, result, _ = typed("alerts")
    firing, waits = (next(one for one in result[name] if one["alert"] == "BackupLate") for name in ("firing", "told"))
    assert (code, waits["told"], "BackupLate" in typed("status")[1]["alerts"]) == (0, None, True)
    assert firing["says"].startswith("this node was never backed up")
    (tmp_path / "place").mkdir()
    assert typed("backup")[0] == 0
    assert run_checks(60) == [("BackupLate", AlertState.FIRING), ("BackupLate", AlertState.RESOLVED)]
    now += 9 * HOUR_MS
    (*_, (name, state)) = run_checks(30)
    assert (name, state) == ("NodeDown", AlertState.RESOLVED)


def test_report_is_generated_weekly(recorded: str, home: Path, typed: Typed) -> None:
    ours, now = Home(home), int(time.time() * 1000) - DAY_MS
    ours.write_settings({"alerts_report": 1})
    for day in range(15):
        check_once(ours, Millis(now + day * DAY_MS))
    reports = [one.alert.says for one in load_alerts(ours) if one.alert.alert == "WeeklyReport"]
    assert len(reports) == 2
    assert "\n\nYou recorded 1 session, " in reports[0]
    assert "You recorded" not in reports[1]
    assert "You recorded 1 session" in typed("report")[1]["report"]


def test_damaged_store_alerts_even_when_other_checks_cannot_run(recorded: str, home: Path) -> None:
    ours, now = Home(home), Millis(BEGAN)
    check_once(ours, now)
    check_once(ours, Millis(now + MINUTE_MS))
    assert stored_alerts(ours, "StoreDamaged") == []
    for file in (home / "store").glob("*.mdb"):
        file.write_bytes(b"nonsense" * 4096)
    findings = check_once(ours, Millis(now + 2 * MINUTE_MS)).found
    assert "store.damaged" in findings
    assert stored_alerts(ours, "StoreDamaged") == [("StoreDamaged", AlertState.FIRING)]


def test_alerts_test_command_reports_each_channels_result(home: Path, tmp_path: Path, typed: Typed) -> None:
    assert typed("alerts", "test")[0] == 2
    with receiver() as there:
        Home(home).write_settings({"alerts_file": str(tmp_path), "alerts_webhook": f"http://127.0.0.1:{there.port}/"})
        code, result, _ = typed("alerts", "test")
        assert code == 3
        assert result["channels"] == {
            "file": {"taken": False, "says": f"cannot write alerts to {tmp_path}: it is a directory"},
            "webhook": {"taken": True, "says": f"127.0.0.1:{there.port}, which responded with HTTP 200"},
        }
        assert there.names() == ["Test"]
    Home(home).write_settings({"alerts_file": str(file := tmp_path / "alerts.jsonl"), "alerts_webhook": ""})
    assert typed("alerts", "test")[0] == 0
    assert json.loads(file.read_text())["node"] == Home(home).node_id.read_text().strip()


@pytest.mark.parametrize(("held", "expected"), [(8192, []), (8193, ["ReplicasUncredited"])])
def test_storage_node_is_alerted_when_replicas_exceed_the_claim_limit(held, expected):
    fixes = {one.code: one.message for one in check_uncredited(held)}
    assert [one.alert for one in evaluate_rules({}, fixes, Millis(0), Millis(1))[1]] == expected


def test_file_system_error_count_is_reported(tmp_path: Path) -> None:
    about = tmp_path.stat().st_dev
    (tmp_path / "dev/block").mkdir(parents=True)
    (tmp_path / f"dev/block/{os.major(about)}:{os.minor(about)}").symlink_to("../../devices/mmcblk0p2")
    assert list(check_disk_errors(tmp_path, tmp_path)) == []
    (tmp_path / "fs/ext4/mmcblk0p2").mkdir(parents=True)
    count = tmp_path / "fs/ext4/mmcblk0p2/errors_count"
    count.write_text("0\n")
    assert list(check_disk_errors(tmp_path, tmp_path)) == []
    count.write_text("3\n")
    (finding,) = check_disk_errors(tmp_path, tmp_path)
    assert finding.code == "disk.failing"
    assert "(mmcblk0p2) has had errors, 3 so far" in finding.message


def test_traffic_alert_resolves_at_once_only_if_the_limit_changed(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ours, now = Home(home), BEGAN

    def is_firing(limit: int | None, *, is_limited: bool = False, minutes: int = 5) -> bool:
        """Run a check. Without a limit, the daemon is not running."""
        nonlocal now
        now += minutes * MINUTE_MS
        status = {"running": limit is not None, "backup": None, "failures": {}, "traffic": {"limit": limit}}
        status |= protection_status(ours)
        monkeypatch.setattr(monitor, "status_of", lambda _home: status)
        monkeypatch.setattr(monitor, "_daemon", lambda *_: [Finding("traffic.limited", "near")] * is_limited)
        return "TrafficLimited" in check_once(ours, Millis(now)).firing

    assert is_firing(1, is_limited=True)
    assert is_firing(1), "a node near its limit raises only one alert"
    assert is_firing(None, minutes=30)
    assert is_firing(2, is_limited=True)
    assert not is_firing(50)
    assert [state for _, state in stored_alerts(ours, "TrafficLimited")] == [AlertState.FIRING, AlertState.RESOLVED]


def test_announced_donation_raises_no_alert() -> None:
    assert [*check_uncredited(20_000, 100 * 10**9)] == []
