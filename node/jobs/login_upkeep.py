"""Upkeep beside the recording of a desktop login."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeVar

import trio

from node.backup.upkeep import BACKUP
from node.exits import CommandError
from node.home.data_directory import Home
from node.jobs import at_login
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.upkeep.declaration import UpkeepCatalog
from node.upkeep.schedule import UpkeepHost
from node.upkeep.scheduler import UpkeepScheduler
from node.wallet.passphrases import vault_bytes
from node.wallet.vault import Secrets

LAST_BACKUP_S: Final = 30.0
"""How long the backup at a logout may take, which can delay a shutdown. The next host continues it."""
_Result = TypeVar("_Result")


class LoginUpkeep:
    """The keys of a login's recorder, and the upkeep that it runs with them."""

    def __init__(self, home: Home, jobs: UpkeepCatalog, passphrase_file: str | None) -> None:
        self._home = home
        self._jobs = jobs
        self._passphrase_file = passphrase_file
        self._unlocked: tuple[bytes, Secrets] | None = None

    def unlock(self) -> Secrets:
        """Return the keys, which are unlocked again after a rotation. Raises CommandError."""
        vault = vault_bytes(self._home)
        if self._unlocked is None or self._unlocked[0] != vault:
            self._unlocked = vault, at_login.unlock_unattended(self._home, self._passphrase_file)
        return self._unlocked[1]

    async def beside(self, work: Callable[[], Awaitable[_Result]]) -> _Result:
        """Run upkeep during the work if the keys are unlocked, and then back up what it has recorded."""
        if self._unlocked is None:
            return await work()
        upkeep = UpkeepScheduler(
            self._home, self._jobs, UpkeepHost.LOGIN, lambda: trio.to_thread.run_sync(self.unlock), EventLog("warning")
        )
        async with bare_nursery() as nursery:
            nursery.start_soon(upkeep.run)
            result = await work()
            with trio.move_on_after(LAST_BACKUP_S), suppress(CommandError):  # `doctor` reports invalid settings
                if self._home.config().backup_to:
                    await upkeep.complete(BACKUP)
            nursery.cancel_scope.cancel()
        return result
