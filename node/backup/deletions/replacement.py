"""When an unanswered restore is assumed to replace its original (node/home/trial_restore), and when that ends."""

import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from consensus.ids import SessionId
from node.alerts import Alert, queue_alert
from node.backup.deletions.provisional import add_provisional, list_provisional
from node.backup.deletions.tombstones import StoredTombstones
from node.backup.storage.inventory import read_origin
from node.backup.storage.snapshots import SnapshotCatalog, snapshot_id
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.marker import recognize
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.repository import SnapshotSeries
from node.exits import CommandError, explain_os_errors
from node.home.data_directory import Home
from node.home.trial_restore import (
    REPLACE_COMMAND,
    UnansweredRestore,
    is_assumed_replacement,
    is_declared_trial,
    load_unanswered,
    save_unanswered,
)
from node.objectstore.backends import ObjectStore
from node.sessions.deletions.queries import read_deleted
from node.wallet.passphrases import public_node_id
from node.wallet.vault import Secrets

ORIGINAL_IS_BACK: Final = (
    "the computer that this one was restored from is in use again, and its backups can undo your deletions here: "
    "stop using one of the two, or give each its own backup disk"
)


def assume_replacement(home: Home, secrets: Secrets, stores: Iterable[ObjectStore]) -> str:
    """Take a manual backup or `forget` at the original's destinations as the answer "replace", unless it is in use.

    Return what to tell the user, or an empty string. `stores` is read only if the answer is open. Raises CommandError.
    """
    restore = load_unanswered(home.backups)
    if restore is None or restore.withheld is not None:
        return ""
    paths, series = BackupPaths.of(home), SnapshotSeries.all_of(secrets)
    shared, confirmed = [], set[SessionId]()
    with backup_lock(paths):
        for store in stores:
            with suppress(CommandError, OSError):  # the command itself reports a destination that fails
                known, catalog = recognize(paths, secrets, store), SnapshotCatalog(store, series)
                if not known.written_snapshots().issuperset(catalog.names()):
                    if sign := _sign_of_life(restore, secrets, known, catalog):
                        return f"this restored data directory does not replace its original, which {sign}"
                    confirmed |= StoredTombstones(store, series).tombstones.keys()
                    shared.append(store.title)
        if not shared:
            return ""
        withheld = tuple(sorted(session.hex() for session in read_deleted(home.records) - confirmed))
        with explain_os_errors(f"{paths.state} cannot be written"):
            save_unanswered(paths.state, replace(restore, withheld=withheld))
    return (
        f"this restored data directory is assumed to replace its original, because you use it with {shared[0]}; "
        f"the backups keep the original's sessions, even those that you delete here, until you run {REPLACE_COMMAND}"
    )


def review_replacement(secrets: Secrets, known: DestinationCache, catalog: SnapshotCatalog) -> bool:
    """Return whether the original of an unanswered restore is in use, which makes it a trial again.

    Call this under the destination's write lock, before anything is erased. Raises CommandError.
    """
    restore = load_unanswered(known.state)
    if restore is None or not _sign_of_life(restore, secrets, known, catalog):
        return False
    if restore.withheld is not None:
        with explain_os_errors(f"{known.state} cannot be written"):
            save_unanswered(known.state, replace(restore, withheld=None))
        queue_alert(Home(known.state.parent), Alert("BackupReplaced", ORIGINAL_IS_BACK))
    return True


def mark_replacement(known: DestinationCache, stored: StoredTombstones, catalog: SnapshotCatalog, newest: str) -> None:
    """Leave an empty provisional list for the original, unless this assumed replacement has left one here already."""
    if newest and is_assumed_replacement(known.state):
        series = catalog.series_of(newest)
        if known.lineage().isdisjoint(list_provisional(known.store, series)):
            add_provisional(known, stored, series, newest)


def find_local_original(restore: UnansweredRestore, secrets: Secrets, state: Path) -> Path | None:
    """Return the directory of the original, if that still exists on this machine."""
    for original in (Home(Path(path)) for path in restore.originals):
        if not os.path.exists(original.version) or os.path.samefile(original.path, state.parent):
            continue
        own_restore = load_unanswered(original.backups)
        is_copy = is_declared_trial(original.backups) or (own_restore is not None and own_restore.at > restore.at)
        if not is_copy and public_node_id(original) in {None, secrets.identity.public}:
            return original.path
    return None


def _sign_of_life(
    restore: UnansweredRestore, secrets: Secrets, known: DestinationCache, catalog: SnapshotCatalog
) -> str:
    """Return what shows that the original is in use, as a clause that follows "which", or an empty string."""
    if (path := find_local_original(restore, secrets, known.state)) is not None:
        return f"still exists at {path}"
    lineage = known.lineage()
    since = restore.newest if known.key == restore.destination else restore.at
    if not since:
        since = max((int(snapshot_id(name), 16) for name in lineage - known.written_snapshots()), default=0)
    for name in reversed(catalog.names()):
        if name not in lineage and int(snapshot_id(name), 16) > since:
            snapshot = catalog.readable.get(name)
            # A directory that was restored later than this one is not its original.
            if snapshot is None or read_origin(known.store, snapshot.series, snapshot.copy).restored <= restore.at:
                return f"has backed up to {known.store.title} since the restore"
    return ""
