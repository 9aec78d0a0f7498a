"""A backup each day by a running node, or when its owner wants it, in a process of its own: sealing takes a core for a while, and a
server may hang.

python -P -m node.backup.scheduler HOME FD backup|drill        the home's keys come by the pipe FD, as a vault in the clear
"""

import os
import sys
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Millis
from node.backup.create import accounted, wish_of
from node.backup.last_run import DAY_MS, account_of, keep_account
from node.backup.repository import CopySeries
from node.backup.restore import OpenedSeries
from node.backup.restore_test import BackupTrial
from node.config import Home
from node.exits import CheckFailedError, CommandError, UnavailableError
from node.log import EventLog
from node.net.leaks import forbid_leaks
from node.objectstore.backends import BackupPlace, place_at, warnings_of
from node.transport_setup import outside_by
from node.wallet.vault import Secrets, close, open_vault
from pipeline.child import child

LOOK_S: Final = 600.0
STDERR: Final = 2
AGAIN_MS: Final = 3_600_000
"""After one that failed."""


class BackupWork(StrEnum):
    """What there is to do with backups."""

    BACKUP = "backup"
    DRILL = "drill"


class DailyBackup:
    """Has a home backed up when a day has passed, and does what its owner wants besides, for as long as it runs."""

    def __init__(self, home: Home, secrets: Secrets, log: EventLog, now: Callable[[], Millis]) -> None:
        self._home, self._secrets, self._log, self._now = home, secrets, log, now
        self._wanted, self._woken = list[BackupWork](), trio.Event()
        self.doing: BackupWork | None = None

    def want(self, work: BackupWork) -> None:
        """Have it done next, once."""
        if work not in {self.doing, *self._wanted}:
            self._wanted.append(work)
            self._woken.set()

    async def run(self) -> None:
        """Look now and then, until cancelled."""
        while True:
            account, now = account_of(self._home), self._now()
            # Either way: a clock that was years ahead for one backup would otherwise put off the next one as long.
            if abs(now - account.made) >= DAY_MS and (not account.trouble or abs(now - account.tried) >= AGAIN_MS):
                self.want(BackupWork.BACKUP)
            while self._wanted:
                self.doing = self._wanted.pop(0)
                try:
                    await self._do(self.doing)
                finally:
                    self.doing = None
            self._woken = trio.Event()
            with trio.move_on_after(LOOK_S):
                await self._woken.wait()

    async def _do(self, work: BackupWork) -> None:
        readable, writable = os.pipe()
        try:
            with open(writable, "wb") as pipe:
                pipe.write(close(replace(self._secrets, eras=None), None))  # less than a pipe holds
            command = [sys.executable, "-P", "-m", "node.backup.scheduler", str(self._home.path), str(readable), work]
            with open(os.memfd_create("warnings"), "w+") as output:  # in memory, since the disk may be full
                async with child(command, pass_fds=(readable,), stdout=output.fileno(), stderr=STDERR) as running:
                    status = await running.wait()
                output.seek(0)
                for warning in output:
                    self._log.warning("backup.destination", reason=warning.strip())
        finally:
            os.close(readable)
        account = account_of(self._home)
        if status == 0 and work is BackupWork.BACKUP and account.trouble:
            self._log.warning("backup.incomplete", place=account.place, reason=account.trouble)
        elif status == 0:
            self._log.info("backup.made" if work is BackupWork.BACKUP else "backup.tried", place=account.place)
        elif account.trouble:
            self._log.warning("backup.failed", reason=account.trouble, next="it is tried again in an hour")
        else:
            raise UnavailableError(f"the process that makes backups ended (status {status})")


def main(folder: str, fd: str, work: str) -> int:
    """Make one backup by the settings, or try the newest copy; the exit code."""
    forbid_leaks()
    with open(int(fd), "rb") as pipe:
        secrets = open_vault(pipe.read(), None)
    home = Home(Path(folder))
    config = home.config()
    before = account_of(home)
    socks, s3 = (
        partial(outside_by, home, config),
        {"region": config.backup_region, "addressing": config.backup_addressing},
    )
    try:
        with closing(place_at(config.backup_to, config.backup_keys_file, socks, **s3)) as place:
            if work == BackupWork.BACKUP:
                made = accounted(home, secrets, place, wish_of(config), lambda _done, _total: None)
                warnings = (*made.warnings, *warnings_of(place))
                sys.stdout.writelines(f"{warning}\n" for warning in warnings)  # the daemon logs them
            else:
                _try(home, secrets, place)
    except (CommandError, OSError) as error:
        if account_of(home) == before:  # of a place that could not even be named
            keep_account(home, replace(before, tried=_now(), trouble=str(error)[:2000]))
        return 1
    return 0


def _try(home: Home, secrets: Secrets, place: BackupPlace) -> None:
    """Restore the newest copy on trial; raises Refuted where it would not bring everything back."""
    found = OpenedSeries(CopySeries.of(secrets), secrets, close(secrets, None))
    trial = BackupTrial(home, secrets, found, place, append_only=home.config().backup_append_only)
    drill = trial.run(whole=False, tell=lambda _done, _total: None)
    if drill.faults:
        raise CheckFailedError(f"{'; '.join(drill.faults[:3])}: the next backup uploads what this home still has")


def _now() -> Millis:
    return Millis(time.time_ns() // 1_000_000)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
