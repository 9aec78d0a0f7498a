"""Alerts on a really full disk, for a process with its own mount namespace."""

import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from consensus.ids import Millis
from consensus.time_units import MINUTE_MS
from node.access.managing.actions import DeviceRequest, add_device, turn_on
from node.access.reports import AccessReports
from node.alerts import Alert, overflow, queue_alert
from node.alerts.channels import channels_of
from node.alerts.delivery import AlertSender
from node.health.monitor import check_once
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.wallet.new_home import create_home
from node.wallet.passphrases import unlock
from pipeline.clock import wall_ms
from tests.node.alerts.receivers import receiver


def mount(*words: str | Path) -> None:
    # A remount would otherwise repeat the outer user's ID, which does not exist in a user namespace.
    subprocess.run(["mount", "--options-mode", "ignore", *words], check=True)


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


if __name__ == "__main__":
    pytest.MonkeyPatch().setattr(overflow, "MEMORY", Path.cwd())
    for name in ("full", "read-only"):
        alert_from_failing_disk(Path.cwd() / name, name)
