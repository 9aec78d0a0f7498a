"""Alerts are raised and sent once while the disk is full or read-only."""

import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from consensus.ids import Millis
from node.access.actions import DeviceRequest, add_device, turn_on
from node.access.reports import AccessReports
from node.alerts import Alert, load_alerts, overflow, queue_alert
from node.alerts.channels import channels_of
from node.alerts.delivery import AlertSender
from node.alerts.rules import MINUTE_MS
from node.health.monitor import check_once
from node.home.data_directory import Home
from node.log import EventLog
from node.wallet.new_home import create_home
from node.wallet.passphrases import unlock
from pipeline.clock import wall_ms
from pipeline.programs import python_command
from tests.node.alerts.receivers import receiver


def mount(*words: str | Path) -> None:
    subprocess.run(["mount", *words], check=True)


def alert_from_failing_disk(disk: Path, fault: str) -> None:
    disk.mkdir()
    mount("-t", "tmpfs", "-o", "size=4m", "tmpfs", disk)
    create_home(home := Home(disk / "home"), None)
    turn_on(home)
    device = add_device(home, DeviceRequest(name="phone")).device
    reports = AccessReports(home, unlock(home, None).identity, EventLog())

    def deliver() -> None:
        AlertSender(home, "", channels_of(home.config(), Path), EventLog()).flush()

    with receiver() as there:
        home.write_settings({"alerts_webhook": f"http://127.0.0.1:{there.port}/", "backup_to": str(disk / "absent")})
        queue_alert(home, Alert("Before", "it is on the disk"))
        if fault == "full":
            with suppress(OSError):
                (disk / "filler").write_bytes(bytes(5_000_000))
        else:
            mount("-o", "remount,ro", disk)
        trio.run(reports.failed, device, "nothing can be recorded")
        for minutes in range(0, 160, 40):
            check_once(home, Millis(wall_ms() + minutes * MINUTE_MS))
            deliver()
        assert overflow.copies(home)
        sent = there.names()
        expected = ("Before", "DeviceRefused", "BackupLate", "DiskFull" if fault == "full" else "DiskFailing")
        assert [sent.count(name) for name in expected] == [1, 1, 1, 1], sent
        mount("-o", "remount,rw,size=8m", disk)
        deliver()
        assert there.names() == sent
    assert [file.suffix for file in home.alerts.glob("kept/*")] == [".told"] * len(sent)
    check_once(home, Millis(wall_ms() + 160 * MINUTE_MS))
    assert overflow.copies(home) == {}


@pytest.mark.component
def test_alerts_leave_a_full_and_a_read_only_disk(tmp_path: Path) -> None:
    command = ["unshare", "--user", "--map-root-user", "--mount", *python_command(__name__)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    if done.stderr.startswith("unshare:"):
        pytest.skip(f"mount namespaces are unavailable: {done.stderr.strip()}")
    assert done.returncode == 0, done.stderr


def test_memory_that_others_can_write_is_not_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(overflow, "MEMORY", tmp_path)
    (home := Home(tmp_path)).alerts.touch()
    assert queue_alert(home, Alert("Test", "text"))
    (copy,) = overflow.copies(home).values()
    copy.parent.chmod(0o777)
    assert (load_alerts(home), queue_alert(home, Alert("Test", "text"))) == ([], False)


if __name__ == "__main__":
    pytest.MonkeyPatch().setattr(overflow, "MEMORY", Path.cwd())
    for name in ("full", "read-only"):
        alert_from_failing_disk(Path.cwd() / name, name)
