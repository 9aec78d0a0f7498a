"""Daily and on-demand backups of a running node, and the removal of deleted sessions from them.

Each runs in a child process, because encryption occupies a core for a while and a server may hang. The child reads the
keys from FD:

    python -P -m node.daemon.backup_job HOME FD backup|drill|erase
"""

import json
import math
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

from consensus.backoff import RetryDelays
from consensus.ids import Millis
from node.backup.calls import ErasureRow
from node.backup.last_run import DAY_MS, load_backup_status, save_backup_status
from node.backup.options import options_from_config
from node.backup.paths import BackupPaths, BackupSource, FileChecks
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.files.failures import clear_failure, report_failure
from node.home.data_directory import Home
from node.log import EventLog
from node.objectstore.backends import ObjectStore, store_at, warnings_of
from node.sessions.deletions.wakeup import wait_for_deletion
from node.transport_setup import exit_socks_endpoint
from node.wallet.child_keys import offer_keys, receive_keys
from node.wallet.vault import Secrets, seal_vault
from pipeline.child import child
from pipeline.clock import wall_ms
from pipeline.programs import enter, python_command

POLL_S: Final = 600.0
STDERR: Final = 2
RETRY_MS: Final = 3_600_000
"""The delay before retrying a failed backup."""
ERASE_DELAY_S: Final = 3.0
"""The pause before an erasure, so that one run covers a series of deletions."""
ERASE_RETRY_S: Final = 30.0
"""The first delay before retrying an erasure. It doubles up to `RETRY_MS`."""
ERASE: Final = "erase"
_ERASURE: Final = "backup-erasure"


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
        self._running = trio.Lock()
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

    async def erase_deleted(self, count_deletions: Callable[[], int]) -> None:
        """Apply deletions from any source to the backups, until cancelled."""
        applied = 0
        retry_at = math.inf
        delays = RetryDelays(ERASE_RETRY_S, RETRY_MS / 1000)
        while True:
            if count_deletions() == applied:
                with trio.move_on_at(retry_at):
                    await wait_for_deletion()
            await trio.sleep(ERASE_DELAY_S)
            if (count := count_deletions()) == applied and trio.current_time() < retry_at:
                continue
            delay = delays.next(restart=count != applied)
            applied = count
            try:
                async with self._running:
                    _, is_final = await self.erase()
            except UnavailableError as error:
                self._log.warning("backup.destination", reason=str(error))
                report_failure(self._paths.root, _ERASURE, str(error))
                is_final = False
            else:
                clear_failure(self._paths.root, _ERASURE)
            retry_at = math.inf if is_final else trio.current_time() + delay

    async def erase(self) -> tuple[list[ErasureRow], bool]:
        """Apply the deletions now. Return what remains, and whether a retry is pointless. Raises UnavailableError."""
        if not self._paths.state.exists():  # this node has never made a backup
            return [], True
        status, output = await self._run_child(ERASE)
        if status != 0:
            why = output.strip() or f"the backup process exited with status {status}"
            raise UnavailableError(f"deleted sessions were not removed from the backups: {why}")
        result = json.loads(output)
        for warning in result["warnings"]:
            self._log.warning("backup.destination", reason=warning)
        return result["erasures"], result["is_final"]

    async def _run_child(self, work: str) -> tuple[int, str]:
        # The output is kept in memory, since the disk may be full.
        with offer_keys(self._secrets) as keys, open(os.memfd_create("warnings"), "w+", encoding="utf-8") as output:
            command = python_command("node.daemon.backup_job", self._paths.root, keys, work)
            async with child(command, pass_fds=(keys,), stdout=output.fileno(), stderr=STDERR) as running:
                status = await running.wait()
            output.seek(0)
            return status, output.read()

    async def _run_job(self, work: BackupJob) -> None:
        async with self._running:
            status, output = await self._run_child(work)
        for warning in output.splitlines():
            self._log.warning("backup.destination", reason=warning)
        account = load_backup_status(self._paths.state)
        if status == 0 and work is BackupJob.BACKUP and account.trouble:
            self._log.warning("backup.incomplete", place=account.place, reason=account.trouble)
        elif status == 0:
            self._log.info("backup.made" if work is BackupJob.BACKUP else "backup.tried", place=account.place)
        elif account.trouble:
            self._log.warning("backup.failed", reason=account.trouble, next="it will be retried in an hour")
        else:
            raise UnavailableError(f"the backup process exited with status {status}")


def main(folder: str, fd: str, work: str, checks: FileChecks | None = None) -> int:
    """Run one backup, restore test or erasure with the configured settings, and return the exit code."""
    from node.backup.create import back_up_and_record  # only the child process needs these
    from node.backup.known_destinations import remember_destination

    home = Home(Path(folder))
    secrets = receive_keys(home, fd)
    if work == ERASE:
        return _erase(home, secrets)
    config = home.config()
    source = BackupSource.of(home, checks)
    before = load_backup_status(home.backups)
    socks = partial(exit_socks_endpoint, home, config)
    s3 = {"region": config.backup_region, "addressing": config.backup_addressing}
    try:
        with closing(store_at(config.backup_to, config.backup_keys_file, socks, **s3)) as store:
            if work == BackupJob.BACKUP:
                remember_destination(home.backups, store.title, config)
                made = back_up_and_record(
                    source, secrets, store, options_from_config(home, config), lambda _done, _total: None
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


def _erase(home: Home, secrets: Secrets) -> int:
    """Apply the deletions, and print the result as JSON, or else the error."""
    from node.backup.erasure import erase_from_backups

    try:
        results = erase_from_backups(home, secrets)
    except CommandError as error:
        sys.stdout.write(str(error))
        return 1
    report = {
        "erasures": [result.row() for result in results],
        "warnings": [result.message for result in results if result.remaining],
        "is_final": not any(result.is_temporary for result in results),
    }
    json.dump(report, sys.stdout)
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


if __name__ == "__main__":  # started by a daemon of 0.4.0 that has not been restarted since the upgrade
    enter(main, *sys.argv[1:])
