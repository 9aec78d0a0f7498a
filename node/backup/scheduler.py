"""Daily and on-demand backups of a running node.

Each runs in a child process, because encryption occupies a core for a while and a server may hang. The child reads the
keys from the pipe FD, as an unencrypted vault:

    python -P -m node.backup.scheduler HOME FD backup|drill
"""

import os
import sys
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Millis
from node.backup.last_run import DAY_MS, load_backup_status, save_backup_status
from node.backup.options import options_from_config
from node.backup.paths import BackupPaths, BackupSource
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.home.data_directory import Home
from node.log import EventLog
from node.net.leaks import forbid_leaks
from node.objectstore.backends import ObjectStore, store_at, warnings_of
from node.transport_setup import exit_socks_endpoint
from node.wallet.vault import Secrets, open_vault, seal_vault
from pipeline.child import child
from pipeline.clock import wall_ms

POLL_S: Final = 600.0
STDERR: Final = 2
RETRY_MS: Final = 3_600_000
"""The delay before retrying a failed backup."""


class BackupJob(StrEnum):
    """The kind of backup job."""

    BACKUP = "backup"
    DRILL = "drill"


class BackupScheduler:
    """The scheduler that runs a backup once a day, and jobs that the owner requests.

    `is_enabled` returns whether a destination is configured, which can change while the node runs.
    """

    def __init__(
        self,
        paths: BackupPaths,
        secrets: Secrets,
        log: EventLog,
        now: Callable[[], Millis],
        *,
        is_enabled: Callable[[], bool] = lambda: True,
    ) -> None:
        self.is_enabled = is_enabled
        self._paths = paths
        self._secrets = secrets
        self._log = log
        self._now = now
        self._wanted = list[BackupJob]()
        self._woken = trio.Event()
        self.doing: BackupJob | None = None

    def request(self, work: BackupJob) -> None:
        """Queue a job, unless it is queued or running already."""
        if work not in {self.doing, *self._wanted}:
            self._wanted.append(work)
            self._woken.set()

    async def run(self) -> None:
        """Run due and queued jobs until cancelled."""
        while True:
            account = load_backup_status(self._paths.state)
            now = self._now()
            # Use the absolute difference: a clock that was years ahead during one backup must not delay the next by
            # years.
            is_due = abs(now - account.made) >= DAY_MS and (not account.trouble or abs(now - account.tried) >= RETRY_MS)
            if is_due and self.is_enabled():
                self.request(BackupJob.BACKUP)
            while self._wanted:
                self.doing = self._wanted.pop(0)
                try:
                    await self._run_job(self.doing)
                finally:
                    self.doing = None
            self._woken = trio.Event()
            with trio.move_on_after(POLL_S):
                await self._woken.wait()

    async def _run_job(self, work: BackupJob) -> None:
        readable, writable = os.pipe()
        try:
            with open(writable, "wb") as pipe:
                pipe.write(seal_vault(replace(self._secrets, eras=None), None))  # fits in the pipe buffer
            command = [sys.executable, "-P", "-m", "node.backup.scheduler", str(self._paths.root), str(readable), work]
            with open(os.memfd_create("warnings"), "w+") as output:  # in memory, since the disk may be full
                async with child(command, pass_fds=(readable,), stdout=output.fileno(), stderr=STDERR) as running:
                    status = await running.wait()
                output.seek(0)
                for warning in output:
                    self._log.warning("backup.destination", reason=warning.strip())
        finally:
            os.close(readable)
        account = load_backup_status(self._paths.state)
        if status == 0 and work is BackupJob.BACKUP and account.trouble:
            self._log.warning("backup.incomplete", place=account.place, reason=account.trouble)
        elif status == 0:
            self._log.info("backup.made" if work is BackupJob.BACKUP else "backup.tried", place=account.place)
        elif account.trouble:
            self._log.warning("backup.failed", reason=account.trouble, next="it will be retried in an hour")
        else:
            raise UnavailableError(f"the backup process exited with status {status}")


def main(folder: str, fd: str, work: str) -> int:
    """Run one backup or restore test with the configured settings, and return the exit code."""
    from node.backup.create import back_up_and_record  # only the child process needs it

    forbid_leaks()
    with open(int(fd), "rb") as pipe:
        secrets = open_vault(pipe.read(), None)
    home = Home(Path(folder))
    config = home.config()
    source = BackupSource.of(home)
    before = load_backup_status(home.backups)
    socks = partial(exit_socks_endpoint, home, config)
    s3 = {"region": config.backup_region, "addressing": config.backup_addressing}
    try:
        with closing(store_at(config.backup_to, config.backup_keys_file, socks, **s3)) as store:
            if work == BackupJob.BACKUP:
                made = back_up_and_record(
                    source, secrets, store, options_from_config(config), lambda _done, _total: None
                )
                warnings = (*made.warnings, *warnings_of(store))
                sys.stdout.writelines(f"{warning}\n" for warning in warnings)  # the daemon logs them
            else:
                _test_restore(source, secrets, store, append_only=config.backup_append_only)
    except (CommandError, OSError) as error:
        # The failure may not be recorded yet, for example because the destination is invalid.
        if load_backup_status(home.backups) == before:
            save_backup_status(home.backups, replace(before, tried=wall_ms(), trouble=str(error)[:2000]))
        return 1
    return 0


def _test_restore(source: BackupSource, secrets: Secrets, store: ObjectStore, *, append_only: bool) -> None:
    """Test a restore of the newest snapshot. Raises CheckFailedError if it would be incomplete."""
    from node.backup.destinations.repository import SnapshotSeries
    from node.backup.restore import OpenedSeries
    from node.backup.restore_test import RestoreTest

    opened = OpenedSeries(SnapshotSeries.of(secrets), secrets, seal_vault(secrets, None))
    trial = RestoreTest(source, secrets, opened, store, append_only=append_only)
    drill = trial.run(whole=False, progress=lambda _done, _total: None)
    if drill.faults:
        raise CheckFailedError(f"{'; '.join(drill.faults[:3])}: the next backup uploads what this node still has")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
