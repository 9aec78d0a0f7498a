"""A backup to every destination that is connected. A disk that is away is no failure."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass

from node.backup.options import BackupOptions, options_from_config
from node.backup.restores.trial import DeclaredTrialError
from node.backup.runs.create import BackupResult, back_up_and_record
from node.backup.source import BackupSource
from node.backup.storage.workers import ProgressCallback
from node.backup_destinations.connection import destination_warnings
from node.backup_destinations.local_lock import BackupRunningError
from node.backup_destinations.outcomes import update_backup_status
from node.backup_destinations.registry import key_at, remember_destination
from node.backup_destinations.settings import connected_destinations, open_known
from node.exits import CommandError, UnavailableError, reason
from node.files.state_file import FileChecks
from node.home.data_directory import Home
from node.home.settings import Config
from node.objectstore.backends import ObjectStore
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class DestinationRun:
    """The outcome of a backup at one destination: a result or a failure."""

    location: str
    result: BackupResult | None = None
    warnings: tuple[str, ...] = ()
    """Those of the result, and those about the destination."""
    failure: CommandError | None = None

    @property
    def error(self) -> str:
        """Why the backup failed, or an empty string. A trial that keeps to its owner's choice has not failed."""
        return "" if self.failure is None or isinstance(self.failure, DeclaredTrialError) else str(self.failure)


def back_up_connected(
    home: Home,
    secrets: Secrets,
    checks: FileChecks | None = None,
    open_store: Callable[[Home, Config], AbstractContextManager[ObjectStore]] = open_known,
    *,
    targets: list[Config] | None = None,
    options: Callable[[Home, Config], BackupOptions] = options_from_config,
    progress: ProgressCallback = lambda _done, _total: None,
) -> list[DestinationRun]:
    """Back up to the `targets`, by default all `connected_destinations`, and record each outcome.

    One failure does not stop the others. Raises BackupRunningError, and the errors of `Home.config`.
    """
    source = BackupSource.of(home, checks)
    runs = []
    for config in connected_destinations(home) if targets is None else targets:
        try:
            with open_store(home, config) as store:
                remember_destination(home.backups, store.title, config)
                made = back_up_and_record(source, secrets, store, options(home, config), progress)
                runs.append(
                    DestinationRun(store.title, made, (*made.warnings, *destination_warnings(store, home.path)))
                )
        except BackupRunningError:
            raise
        except CommandError as error:
            runs.append(DestinationRun(config.backup_to, failure=error))
        except OSError as error:
            failure = UnavailableError(f"{error.filename or config.backup_to}: {reason(error)}")
            runs.append(DestinationRun(config.backup_to, failure=failure))
    for run in runs:  # last, so that a success elsewhere does not hide a failure in the node's status
        if run.error:
            key = key_at(home.backups, run.location)
            update_backup_status(home.backups, key, tried=wall_ms(), trouble=run.error[:2000])
    return runs
