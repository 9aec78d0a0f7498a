"""A node with a backup destination backs up daily in a separate process and reports failures."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from consensus.ids import Millis
from node.backup.last_run import DAY_MS, load_backup_status, save_backup_status
from node.backup.paths import BackupPaths
from node.backup.scheduler import BackupScheduler
from node.health.check_home import check_backup
from node.health.status import status_of
from node.home.data_directory import Home
from node.log import EventLog
from node.wallet.vault import open_vault
from tests.node.test_cli import home, passphrase, typed
from tests.system.waiting import awaited

__all__ = ["home", "passphrase", "typed"]
pytestmark = pytest.mark.component


async def test_next_backup_runs_a_day_after_the_last(home: Path, tmp_path: Path) -> None:
    destination, ours = tmp_path / "place", Home(home)
    ours.write_settings({"backup_to": str(destination)})
    secrets, log = open_vault((home / "vault").read_bytes(), None), EventLog("error")
    now = load_backup_status(ours.backups).made

    async def run_scheduler() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(BackupScheduler(BackupPaths.of(ours), secrets, log, lambda: Millis(DAY_MS + now)).run)
            await awaited("account", lambda: load_backup_status(ours.backups).tried > now)
            nursery.cancel_scope.cancel()

    await run_scheduler()
    assert "there is no directory" in load_backup_status(ours.backups).trouble
    (told,) = check_backup(ours)
    assert "never backed up" in told.mend
    assert "there is no directory" in told.mend
    destination.mkdir()
    ahead = Millis(100_000 * DAY_MS)  # recorded by a wrong clock
    save_backup_status(ours.backups, replace(load_backup_status(ours.backups), trouble="", tried=Millis(0), made=ahead))
    await run_scheduler()
    await awaited("backup", lambda: load_backup_status(ours.backups).made < ahead)
    assert [finding.code for finding in check_backup(ours)] == ["backup.same_disk"]
    assert status_of(ours)["backup"]["place"] == str(destination)
