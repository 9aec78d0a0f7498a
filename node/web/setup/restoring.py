"""Restoring a lost computer from the welcome page. It runs in a thread, so that the page can show its progress."""

import threading
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from node.admin_log.entries import FAILED, SUCCEEDED, AdminEvent
from node.admin_log.writer import AdminLog
from node.backup.restores.overview import BackupOverview, check_readable, describe_backups
from node.backup.restores.restore import BackupRestoreResult, RestoreRequest, restore_home
from node.backup.restores.target import check_target, open_with_own_keys
from node.backup.storage.vaults import OpenedSeries, SeveralBackupsError, open_series
from node.backup_destinations.connection import open_destination
from node.backup_destinations.registry import remember_destination
from node.backup_destinations.repository import SnapshotSeries
from node.control.client import memory_file
from node.exits import CommandError, UnavailableError, explain_os_errors
from node.home.data_directory import Home
from node.home.settings import INITIAL_SETTINGS, Config
from node.objectstore.backends import ObjectStore
from node.text.value_parsers import line
from node.transport.setup import open_exit_socks
from node.wallet.passphrases import open_typed, vault_bytes
from node.wallet.vault import Secrets
from node.web.folders import found_backups, picked_folder
from node.web.forms.refusals import field_error
from node.web.pages.i18n import translatable
from node.web.settings.backups import read_bucket
from pipeline import durable

RESTORE_WAIT_S: Final = 2.0


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """Where the backup is, and what opens it."""

    settings: Mapping[str, Any]
    credentials: bytes = field(repr=False)
    passphrase: str = field(repr=False)
    key_export: bytes = field(repr=False)
    lists_only: bool = False
    node: str = ""
    """The ID of one node's backup, at a place that has several."""

    @classmethod
    def from_form(cls, sent: Mapping[str, str], *, needs_passphrase: bool = True) -> "RestoreSource":
        """Read the form. Raises FieldError."""
        is_bucket = sent["kind"] == "bucket"
        settings, credentials = read_bucket(sent) if is_bucket else ({"backup_to": str(picked_folder(sent))}, b"")
        if needs_passphrase and not line(sent["passphrase"]):
            raise field_error("passphrase", translatable("Enter the passphrase."))
        key_export = sent["export"].encode("latin-1", "replace")
        return cls(settings, credentials, sent["passphrase"], key_export, lists_only=sent["do"] == "list")

    def chosen(self, location: str, node: str = "") -> "RestoreSource":
        """Return the source of one of the listed backups."""
        settings = self.settings if self.credentials else {"backup_to": location}
        return replace(self, settings=settings, node=node, lists_only=False)

    @contextmanager
    def open(self, home: Home) -> Iterator[tuple[Config, ObjectStore]]:
        """Yield the settings that reach the place, and its store. Raises CommandError."""
        config = replace(home.config() if home.settings.exists() else Config(), **self.settings)
        with _as_file(self.credentials) as keys_file:
            config = replace(config, backup_keys_file=keys_file)
            with open_destination(config, lambda: open_exit_socks(home, config, _ignore)) as store:
                check_readable(store)
                yield config, store

    def unlock(self, store: ObjectStore, wanted: str = "") -> OpenedSeries:
        """Return the keys of the backup. Raises CommandError."""
        exported = ("the key backup", self.key_export) if self.key_export else None
        if exported:
            open_typed(self.key_export, self.passphrase)  # refuses a file that would need too much memory
        with _as_file(self.passphrase.encode()) as passphrase_file:
            return open_series(store, exported, passphrase_file, self.node or wanted)

    def list_backups(self, home: Home, own: Secrets | None = None) -> list[BackupOverview]:
        """Describe the backups here and on the other connected disks, the newest first. Raises CommandError."""
        backups = self._backups_here(home, own)
        others = set() if self.credentials else {str(offer.folder) for offer in found_backups()}
        for location in sorted(others - {self.settings["backup_to"]}):
            try:
                backups += self.chosen(location)._backups_here(home, own)
            except CommandError as error:
                backups.append(
                    BackupOverview(place=location, id="", node="", computer="", at=0, sessions=0, problem=str(error))
                )
        return sorted(backups, key=lambda backup: -backup["at"])

    def _backups_here(self, home: Home, own: Secrets | None) -> list[BackupOverview]:
        with self.open(home) as (_, store):
            has_own = own is not None and any(series.list_snapshots(store) for series in SnapshotSeries.all_of(own))
            nodes = [own] if own is not None and (has_own or not self.passphrase) else []
            try:
                nodes += [self.unlock(store).secrets] if self.passphrase else []
            except SeveralBackupsError as several:
                nodes += several.keys
            except CommandError:
                if not has_own:  # otherwise the disk has only an earlier passphrase
                    raise
            return describe_backups(store, {keys.identity_seed: keys for keys in nodes}.values())


class BackupTask(ABC):
    """Reading a backup in a thread, which starts at once."""

    def __init__(self, home: Home, source: RestoreSource) -> None:
        self._home = home
        self.source = source
        self.done_bytes = self.total_bytes = 0
        self.backups = list[BackupOverview]()
        """The backups to choose from, if the task has only listed them."""
        self.failure: CommandError | None = None
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def wait(self) -> bool:
        """Wait a little, so that a short task needs no page in between. Return whether it has ended."""
        self.thread.join(RESTORE_WAIT_S)
        return not self.thread.is_alive()

    def _run(self) -> None:
        failure: CommandError | None = UnavailableError("internal error: please report it")  # with the traceback
        try:
            with explain_os_errors(f"{self._home.path} cannot be restored"):
                self._work()
            failure = None
        except CommandError as error:
            failure = error
        finally:
            self.failure = failure

    @abstractmethod
    def _work(self) -> None: ...

    def _advance(self, done: int, total: int) -> None:
        self.done_bytes, self.total_bytes = done, total


class RestoreAttempt(BackupTask):
    """One attempt to restore. It has ended when `result`, `backups` or `failure` is set; another attempt resumes it."""

    def __init__(self, home: Home, source: RestoreSource) -> None:
        self.snapshot_time = 0
        self.warnings = list[str]()
        self.result: BackupRestoreResult | None = None
        super().__init__(home, source)

    def _work(self) -> None:
        if not self.source.lists_only:
            with suppress(SeveralBackupsError):
                self.result = self._restore()
                return
        self.backups = self.source.list_backups(self._home)

    def _restore(self) -> BackupRestoreResult:
        home = self._home
        check_target(home)
        with self.source.open(home) as (config, store):
            opened = self._open(store)
            choice, result = restore_home(home, opened, store, RestoreRequest(), self.warnings.append, self._advance)
        self.snapshot_time = choice.snapshot.copy.at
        self._adopt_destination(config, store.title)
        result = replace(result, faults=(*choice.faults, *result.faults))
        event = AdminEvent("link:setup", "web", "backup restore", FAILED if result.faults else SUCCEEDED, {})
        AdminLog(home.admin_log, opened.secrets.identity).try_append(event)
        return result

    def _open(self, store: ObjectStore) -> OpenedSeries:
        if not self._home.vault.exists():
            return self.source.unlock(store)
        phrase, _ = open_typed(vault_bytes(self._home), self.source.passphrase)
        return open_with_own_keys(self._home, phrase, store, partial(self.source.unlock, store), self.warnings.append)

    def _adopt_destination(self, used: Config, title: str) -> None:
        """Keep backing up to this place if it has another path here, and keep the web UI that the user is in."""
        home = self._home
        restored = home.config()
        changes: dict[str, int | str] = {} if restored.web_listen.startswith("127.") else {**INITIAL_SETTINGS}
        if self.source.credentials:
            is_configured = restored.backup_to == used.backup_to
            keys_file = home.backup_keys if is_configured or not home.backup_keys.exists() else None
            if keys_file is not None:
                durable.replace(keys_file, self.source.credentials)
            used = replace(used, backup_keys_file=str(keys_file or ""))
            changes |= {"backup_keys_file": used.backup_keys_file} if is_configured else {}
        elif restored.backup_to.startswith("/") and not Path(restored.backup_to).exists():
            changes["backup_to"] = used.backup_to
        if changes:
            home.write_settings(changes)
        remember_destination(home.backups, title, replace(used, backup_append_only=restored.backup_append_only))


@contextmanager
def _as_file(data: bytes) -> Iterator[str]:
    """Yield the path of a file in memory, or an empty string if there is no data."""
    with memory_file(data) as fd:
        yield f"/proc/self/fd/{fd}" if data else ""


def _ignore(_progress: str) -> None:
    pass
