"""The directory that a snapshot is restored into: a new one, a partial restore, or one with only the same keys."""

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from node.backup.storage.vaults import OpenedSeries, vault_names
from node.backup_destinations.repository import SnapshotSeries
from node.control.client import answers
from node.exits import CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.objectstore.backends import ObjectStore
from node.sessions import parts
from node.sessions.read_home import open_for_reading
from node.store.reading import has_store
from node.store.redo import LOGGED
from node.wallet.rotation import merge_secrets
from node.wallet.vault import open_vault, seal_vault
from pipeline import durable

_SET_ASIDE: Final = ("admin-log", "alerts", "web", "config.toml", "torrc", "backup.keys")
"""What a node without sessions may have of its own, and a snapshot replaces."""
_PREPARED: Final = {"config.toml", "torrc", "admin-log"}
"""What a directory may have before its keys: bridges with which to reach a bucket, and the set-up's log entries."""
_WITHOUT_DATA: Final = {
    *("version", "node-id", "eras", "history", "updates", "jobs", "tor-commands", "onion"),
    *_SET_ASIDE,
    *parts.TABLE_PATHS,
    *parts.MACHINE_PATHS,
} - {"replicas", "chain"}


def check_target(home: Home) -> None:
    """Raise UsageError if a restore would overwrite data, and UnavailableError if a node runs there."""
    if _is_partial(home) or not home.path.exists() or {entry.name for entry in _entries(home)} <= _PREPARED:
        return
    if home.vault.exists() and answers(home.path):
        raise UnavailableError(f"the node in {home.path} is running: run `lucid-node quit`, or choose a new directory")
    if not home.vault.exists() or _has_data(home):
        raise _not_empty(home)


def _entries(home: Home) -> set[Path]:
    """Return what is in the directory, apart from a marker whose writing was cut off."""
    return set(home.path.iterdir()).difference(durable.leftovers(home.restoring))


def _not_empty(home: Home) -> UsageError:
    adding = ", or add the backup's sessions to it with `lucid-node backup add-sessions`" if home.vault.exists() else ""
    return UsageError(f"{home.path} is not empty: choose a new directory{adding}; nothing was changed")


def _is_partial(home: Home) -> bool:
    # With a vault and a version file it is a data directory, and may have been used since the marker was left behind.
    return home.restoring.exists() and not (home.vault.exists() and home.version.exists())


def _has_data(home: Home) -> bool:
    others = (entry for entry in _entries(home) if entry.name not in _WITHOUT_DATA)
    if any(not entry.is_dir() or any(entry.iterdir()) for entry in others):
        return True
    if not has_store(home.store):
        return home.redo.exists()
    with open_for_reading(home.records) as reader:
        return any(next(reader.scan(table, limit=1), None) for table in LOGGED - {"catalog", "handovers"})


def open_with_own_keys(
    home: Home,
    phrase: bytes | None,
    store: ObjectStore,
    open_backup: Callable[[str], OpenedSeries],
    warn: Callable[[str], None],
) -> OpenedSeries:
    """Return the keys in a directory's vault together with those of the backup, under the vault's passphrase.

    `open_backup` receives the name of the series, if that is known. Raises CommandError.
    """
    vault = home.vault.read_bytes()
    secrets = held = open_vault(vault, phrase)
    ours = next((series for series in SnapshotSeries.all_of(held) if series.list_snapshots(store)), None)
    wanted = "" if ours is None or store.names(ours.rotated) else ours.name
    try:
        theirs = open_backup(wanted).secrets
    except CommandError as error:
        if ours is None:
            raise
        if vault_names(store, wanted):
            warn(f"using only the keys in {home.path}, although the backup's key vault may have newer ones: {error}")
    else:
        try:
            secrets = merge_secrets(held, theirs)
        except UsageError:
            raise UsageError(
                f"{home.path} is not empty, and has other keys than the backup: choose a new directory; "
                "nothing was changed"
            ) from None
    opened = OpenedSeries(SnapshotSeries.of(secrets), secrets, vault, replaces=vault)
    return opened if secrets == held else replace(opened, vault=seal_vault(secrets, phrase))


def check_vault(home: Home, opened: OpenedSeries) -> None:
    """Raise UsageError if the directory has a vault with keys that the restored one may lack."""
    if home.vault.exists() and home.vault.read_bytes() not in (opened.vault, opened.replaces):
        raise _not_empty(home)


def prepare_target(home: Home, copy: str) -> None:
    """Mark a directory as a partial restore of a snapshot. Its vault stays in place. Raises as `check_target` does."""
    check_target(home)
    is_prepared = not _is_partial(home) and any((home.path / name).exists() for name in _PREPARED)
    if _is_partial(home) and home.restoring.read_text(encoding="utf-8", errors="replace") != copy:
        raise UsageError(
            f"{home.path} holds a partial restore of another snapshot, which the backup may have replaced since: "
            "if the first command does not finish it, restore into a new directory, and then remove this one"
        )
    durable.make_directory(home.path)
    durable.replace(home.restoring, copy.encode())
    if home.version.exists() or is_prepared:
        _set_aside(home)
        durable.remove(home.version)
    # An earlier attempt may have written the files of a session that has been deleted since. A pending checkpoint or
    # a trusted block would override the snapshot's chain.
    for directory in (home.store, home.sync, *(home.path / name for name in parts.SESSION_DIRECTORIES)):
        shutil.rmtree(directory, ignore_errors=True)  # a link or a mount point stays
        if directory.is_dir() and not directory.is_symlink() and not directory.is_mount():
            shutil.rmtree(directory)
    home.redo.unlink(missing_ok=True)


def _set_aside(home: Home) -> None:
    """Save what the snapshot replaces. Directories are moved, since two logs must not mix; settings stay in use."""
    durable.make_directory(home.backups)
    aside = Path(mkdtemp(prefix="before-restore-", dir=home.backups))
    for name in _SET_ASIDE:
        if (path := home.path / name).is_dir():
            durable.rename(path, aside / name)
        elif path.exists():
            durable.create(aside / name, path.read_bytes())
    durable.sync_name(aside)
