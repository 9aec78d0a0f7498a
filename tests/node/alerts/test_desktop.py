"""Which alerts the desktop shows. tests/system/test_desktop_alerts.py has a real notification server."""

import time
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from node.alerts import Alert, AlertCause, AlertState, desktop, queue_alert
from node.alerts.advice import advice_for
from node.alerts.delivery import ConfiguredAlertSender
from node.alerts.desktop import RETRY_S, DesktopAlerts
from node.alerts.notifications import Notification, merge_unread, notifications_for
from node.home.data_directory import Home
from node.home.settings_file import SettingsFollower
from node.runtime.log import EventLog


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Mock:
    monkeypatch.setattr(desktop, "show_on_desktop", show := Mock(return_value=True))
    return show


def shown(server: Mock) -> list[str]:
    """Return the texts since the last call."""
    texts = [each.text for call in server.call_args_list for each in merge_unread([], call.args[0])]
    server.reset_mock()
    return texts


def test_login_shows_what_is_still_wrong_once(server: Mock, tmp_path: Path) -> None:
    home, now = Home(tmp_path), Mock(return_value=0)
    alerts = DesktopAlerts(home, now)
    for name in ("TorDown", "BackupLate", "WeeklyReport"):
        queue_alert(home, Alert(name, name))
    for name in ("TorDown", "NodeDown"):
        queue_alert(home, Alert(name, "over", state=AlertState.RESOLVED))
    server.return_value = False
    alerts.show_new()
    alerts.show_new()
    assert len(shown(server)) == 1
    server.return_value, now.return_value = True, RETRY_S
    alerts.show_new()
    assert shown(server) == ["BackupLate"]
    queue_alert(home, Alert("BackupLate", "backed up", state=AlertState.RESOLVED))
    DesktopAlerts(home).show_new()
    alerts.show_new()
    assert shown(server) == ["backed up"]


@pytest.mark.parametrize(("settings", "expected"), [("", ["text"]), ("desktop = false", [])])
def test_desktop_is_on_by_default(settings: str, expected: list[str], server: Mock, tmp_path: Path) -> None:
    (home := Home(tmp_path)).settings.write_text(f"[alerts]\n{settings}\n")
    queue_alert(home, Alert("Test", "text"))
    ConfiguredAlertSender(home, "", SettingsFollower(home, home.config()), Path, EventLog()).flush()
    assert shown(server) == expected


@pytest.mark.parametrize(("environment", "attempts"), [({}, 0), ({"INVOCATION_ID": "1"}, 1)])
def test_only_a_service_guesses_the_bus(environment: dict[str, str], attempts: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.alerts.notification_bus.connect_bus", connect := AsyncMock(return_value=None))
        patch.setattr("os.environ", environment)
        assert not desktop.show_on_desktop([Notification("Lucid", "text")])
    assert connect.call_count == attempts


def test_reminders_that_waited_for_a_login_are_shown_once(server: Mock, tmp_path: Path) -> None:
    home = Home(tmp_path)
    for cause in (AlertCause("upkeep.overdue", "upkeep-overdue.backup"), *[AlertCause("backup.late")] * 4):
        queue_alert(home, Alert("BackupLate", "run `lucid-node backup`", causes=(cause,)))
    DesktopAlerts(home).show_new()
    assert shown(server) == [advice_for("backup.late").remedy]


def test_times_are_local() -> None:
    alert = Alert("DeviceVisit", "9999-99-99 00:00:00 UTC came at 2026-06-30 20:15:00 UTC", since=1_000_000_000_000)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "AEST-10")
        time.tzset()
        (notification,) = notifications_for(alert)
    time.tzset()
    assert notification.text == "9999-99-99 00:00:00 UTC came at 1 July 2026, 06:15 (9 September 2001, 11:46)"
