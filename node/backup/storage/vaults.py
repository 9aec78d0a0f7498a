"""The key vault at a destination: stored with each backup, and opened for a restore.

    keys/‹series›            the first vault that was stored under this master key
    keys/‹series›-‹hash›     each different vault since: after `keys rotate --account`, or with another passphrase

No vault replaces another: the new one may be damaged, or come from a machine that does not have all account keys of the
stored one.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from blake3 import blake3

from node.backup_destinations.repository import READ_ATTEMPTS, SnapshotSeries
from node.exits import ErrorId, UnavailableError, UsageError
from node.home.hanging import ask_disk
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.objectstore.errors import ObjectNotFoundError, ObjectUnreadableError
from node.text.console import shell_word
from node.wallet.passphrases import passphrase_finder, passphrase_of
from node.wallet.vault import Secrets, WrongPassphraseError, needs_passphrase, open_vault, seal_vault

_NAME: Final = re.compile(r"keys/[0-9a-f]{32}(?:-[0-9a-f]{16})?")


@dataclass(frozen=True, slots=True)
class OpenedSeries:
    """The keys that open the backups of one node; `series` is that of the newest master key."""

    series: SnapshotSeries
    secrets: Secrets
    vault: bytes
    """The vault file for the restored data directory, protected by the passphrase that opened the backup."""
    replaces: bytes | None = None
    """The vault file that is in the directory already, all of whose keys are among `secrets`."""
    is_stored: bool = False
    """Whether `vault` was read from the destination."""


class SeveralBackupsError(UsageError):
    """A passphrase opens the backups of several nodes."""

    def __init__(self, title: str, nodes: list[OpenedSeries]) -> None:
        names = ", ".join(sorted(opened.series.name[:8] for opened in nodes))
        super().__init__(
            f"this passphrase opens the backups of several nodes at {title}: choose one of {names} with --node"
        )
        self.keys = [opened.secrets for opened in nodes]


def vault_names(store: ObjectStore, prefix: str = "") -> list[str]:
    """List the vaults of the series whose names start with `prefix`."""
    return sorted(name for name in store.names("keys/") if _NAME.fullmatch(name) and name.startswith(f"keys/{prefix}"))


def has_vault(series: SnapshotSeries, store: ObjectStore, vault: bytes) -> bool:
    """Return whether the destination holds exactly this vault."""
    for name in (series.vault, _variant(series, vault)):
        with suppress(ObjectNotFoundError, ObjectUnreadableError):
            if any(store.get(name) == vault for _ in range(READ_ATTEMPTS)):
                return True
    return False


def store_vault(series: SnapshotSeries, store: ObjectStore, vault: bytes) -> bool:
    """Store a vault and read it back. Return False for a vault without a passphrase, which is never uploaded."""
    if not needs_passphrase(vault):
        return False
    if not has_vault(series, store, vault):
        store.put(_variant(series, vault) if store.names(series.vault) else series.vault, vault)
        if not has_vault(series, store, vault):
            raise UnavailableError(f"{store.title} does not return the key vault that was just stored there")
    return True


def _variant(series: SnapshotSeries, vault: bytes) -> str:
    return f"{series.vault}-{blake3(vault).hexdigest(length=8)}"


def open_series(
    store: ObjectStore, exported: tuple[str, bytes] | None, option: str | None, wanted: str = ""
) -> OpenedSeries:
    """Open the backups with exported keys, or else with a passphrase alone. Raises UsageError, UnavailableError.

    `wanted` is a prefix of the series name, for a destination that several nodes share.
    """
    if exported is not None:
        name, data = exported
        phrase = passphrase_of(data, option, name)
        secrets = replace(open_vault(data, phrase), eras=None)
        return OpenedSeries(SnapshotSeries.of(secrets), secrets, seal_vault(secrets, phrase))
    series = list({opened.secrets: opened for opened in _open_all(store, option, wanted)}.values())
    newest = [opened for opened in series if not any(_supersedes(other.secrets, opened.secrets) for other in series)]
    if len(nodes := {opened.series.name: opened for opened in newest}) > 1:
        raise SeveralBackupsError(store.title, [*nodes.values()])
    return max(newest, key=lambda opened: len(opened.secrets.former))


def _open_all(store: ObjectStore, option: str | None, wanted: str) -> Iterator[OpenedSeries]:
    """Yield at least one vault that the passphrase opens."""
    phrase: bytes | None = None
    find_passphrase = passphrase_finder(option, "the backup")
    failure: Exception | None = None
    if wanted and not vault_names(store, wanted) and vault_names(store):
        raise UsageError(
            f"{store.title} has no key vault of a node whose ID starts with {wanted}: "
            "check --node, or give that node's exported keys with --keys"
        )
    for name in vault_names(store, wanted):
        if (data := _fetch(store, name)) is None:
            if not isinstance(failure, WrongPassphraseError):
                failure = UnavailableError(
                    f"the key vault {name} at {store.title} is damaged: name exported keys with --keys"
                )
            continue
        try:
            phrase = phrase or find_passphrase(data)
            secrets = open_vault(data, phrase)
        except WrongPassphraseError as error:
            failure = WrongPassphraseError(
                f"{error}; if you changed the passphrase after the last backup there, the earlier one opens it",
                error.error_id,
            )
        else:
            yield OpenedSeries(SnapshotSeries.of(secrets), secrets, data, is_stored=True)
    if phrase is None:
        raise failure or _not_found(store)


def _not_found(store: ObjectStore) -> UsageError:
    """Return the error for a location without a vault. It may be the disk on which the web UI has made a folder."""
    advice = (
        "check the path, that its disk is mounted, and that the first backup there has finished; "
        "to open the backup of a node that had no passphrase, give its exported keys with --keys"
    )
    if isinstance(store, DirectoryObjectStore):
        root = store.root
        files = ask_disk(root, lambda: list(root.glob("*/keys/*")), list[Path]())
        if folders := sorted({file.parent.parent for file in files if _NAME.fullmatch(f"keys/{file.name}")}):
            options = " or ".join(f"--from {shell_word(folder)}" for folder in folders)
            advice = f"the backup is in a folder there, so use {options}"
    return UsageError(f"no backup with a key vault was found at {store.title}: {advice}", ErrorId.BACKUP_NOT_FOUND)


def _fetch(store: ObjectStore, name: str) -> bytes | None:
    """Fetch a vault, or return None if the object is not one that a backup can have stored."""
    for _ in range(READ_ATTEMPTS):
        with suppress(UsageError, ObjectNotFoundError, ObjectUnreadableError):
            if needs_passphrase(data := store.get(name)):
                return data
    return None


def _supersedes(newer: Secrets, older: Secrets) -> bool:
    """Return whether `newer` belongs to the same node after at least one `keys rotate`."""
    count = len(older.masters)
    is_same_home = newer.identity_seed == older.identity_seed and newer.masters[:count] == older.masters
    return is_same_home and len(newer.masters) > count
