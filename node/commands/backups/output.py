"""The output that several `backup` commands share."""

from collections.abc import Callable

from node.backup_destinations.paths import BackupPaths
from node.home.data_directory import Home
from node.objectstore.backends import ObjectStore
from node.text.console import Console, format_count
from node.wallet.passphrases import vault_bytes
from node.wallet.vault import needs_passphrase


def count_sessions(total: int, deleted: int) -> str:
    """Return the number of sessions in words, with the deleted ones counted separately."""
    records = f" and the signed records of {format_count(deleted, 'deleted session')}" if deleted else ""
    return format_count(total - deleted, "session") + records


def report_same_disk(home: Home, store: ObjectStore, console: Console) -> bool:
    """Say so if the backup is on the same disk as the data, and return whether it is."""
    if same_disk := BackupPaths.of(home).shares_disk(store):
        console.say("This backup is on the same disk as your data, and would be lost with it.")
    return same_disk


def report_missing_keys(home: Home, console: Console) -> None:
    """Say so if no backup can hold the keys, because they would be readable there."""
    if not needs_passphrase(vault_bytes(home)):
        console.say(
            "Your keys have no passphrase, so backups leave them out, and a restore needs a key export. "
            "To include them, run `lucid-node keys change-passphrase`."
        )


def progress_reporter(console: Console, what: str) -> Callable[[int, int], None]:
    """Return a function that shows how many of the total are done, on one line."""
    line = console.progress(what)

    def show_progress(done: int, total: int) -> None:
        line.total = total
        line.update(done)
        if done >= total:
            line.end()

    return show_progress
