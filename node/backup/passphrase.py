"""Changing the vault's passphrase, and making the keyring, the TPM and the backup destinations follow at once."""

from collections.abc import Callable

from node.backup.storage.vaults import store_vault
from node.backup_destinations.cache import mark_old_passphrase
from node.backup_destinations.repository import SnapshotSeries
from node.backup_destinations.settings import KnownDestination, known_destinations, open_known
from node.exits import CommandError, UnavailableError
from node.home.data_directory import Home
from node.home.trial_restore import is_trial, kind_of_restore
from node.sessions.keys.key_calls import PassphraseChange
from node.wallet.keyring import update_passphrase
from node.wallet.passphrases import vault_bytes
from node.wallet.rotation import change_passphrase
from node.wallet.tpm import seal_and_verify
from node.wallet.vault import Secrets


def replace_passphrase(
    home: Home, phrase: bytes | None, new_phrase: bytes, on_changed: Callable[[], None] = lambda: None
) -> PassphraseChange:
    """Change the passphrase everywhere within reach. Blocks; raises CommandError only if nothing was changed.

    `on_changed` is called once the vault has the new one, because reaching a bucket can take minutes.
    """
    destinations = known_destinations(home)
    secrets = change_passphrase(home.vault, phrase, new_phrase)
    update_passphrase(home, new_phrase)
    for known in destinations:
        if phrase is not None and known.destination.marker and not known.destination.is_new:
            mark_old_passphrase(home.backups, known.destination.key, is_old=True)
    on_changed()
    change = PassphraseChange(tpm_error="", backups_updated=[], backups_waiting=[])
    if home.tpm.exists():
        try:
            seal_and_verify(home.tpm, new_phrase)
        except UnavailableError as error:
            change["tpm_error"] = str(error)
    for known in destinations:
        try:
            _store_vault_at(home, secrets, known)
        except (CommandError, OSError) as error:
            change["backups_waiting"].append({"label": known.destination.label, "reason": str(error)})
        else:
            mark_old_passphrase(home.backups, known.destination.key, is_old=False)
            change["backups_updated"].append(known.destination.label)
    return change


def _store_vault_at(home: Home, secrets: Secrets, known: KnownDestination) -> None:
    """Add the vault to a backup. This takes no lock, since it replaces and removes nothing."""
    if known.destination.is_retired:
        raise UnavailableError("it is retired")
    if known.is_away:
        raise UnavailableError("its disk is not connected")
    if is_trial(home.backups):
        raise UnavailableError(f"this data directory is {kind_of_restore(home.backups)}")
    with open_known(home, known.config) as store:
        if not any(series.list_snapshots(store) for series in SnapshotSeries.all_of(secrets)):
            raise UnavailableError("it has none of this node's snapshots")
        store_vault(SnapshotSeries.of(secrets), store, vault_bytes(home))
