"""What a trial restore (node/home/trial_restore) may add to a destination, and the end of a trial."""

from pathlib import Path

from consensus.ids import SessionId
from node.backup.deletions.eraser import DestinationEraser
from node.backup.storage.snapshots import snapshot_id
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.registry import load_receipts, possible_copies, possibly_stored
from node.backup_destinations.repository import SnapshotSeries
from node.exits import UnavailableError, explain_os_errors
from node.home.trial_restore import REPLACE_COMMAND, answer_trial, is_declared_trial, is_trial
from node.objectstore.backends import ObjectStore
from node.sessions.deletions.queries import read_deleted
from node.sessions.local import LocalSessions
from node.wallet.vault import Secrets


class DeclaredTrialError(UnavailableError):
    """A trial does not back up to its original's destination. The owner chose that, so it is no failure to record."""

    def __init__(self, title: str) -> None:
        super().__init__(_refusal(title, "it was restored as a trial"))


def check_may_add(paths: BackupPaths, secrets: Secrets, store: ObjectStore) -> None:
    """Raise DeclaredTrialError if every backup to a destination would."""
    if is_declared_trial(paths.state):
        stored = {name for series in SnapshotSeries.all_of(secrets) for name in series.list_snapshots(store)}
        if stored - DestinationCache(paths, store).written_snapshots():
            raise DeclaredTrialError(store.title)


def check_may_back_up(eraser: DestinationEraser, known: DestinationCache) -> None:
    """Raise UnavailableError if a snapshot of a trial could be restored in place of one that the original needs.

    Otherwise a trial backs up, because it may be a replacement whose owner was never asked.
    """
    if not is_trial(known.state):
        return
    written = known.written_snapshots()
    originals = [name for name in eraser.catalog.names() if name not in written]
    if not originals:
        return
    deleted = eraser.deleted() - eraser.stored.tombstones.keys()
    if is_declared_trial(known.state):
        raise DeclaredTrialError(eraser.catalog.store.title)
    if snapshot_id(originals[-1]) > max(map(snapshot_id, known.lineage() - written), default=""):
        obstacle = "the original has a newer snapshot there, whose sessions `lucid-node backup add-sessions` adds"
    elif possibly_stored(known.state, known.key, deleted):
        obstacle = "it has deleted sessions that the backup still holds"
    else:
        return
    raise UnavailableError(_refusal(eraser.catalog.store.title, obstacle))


def _refusal(title: str, obstacle: str) -> str:
    return (
        f"this restored data directory does not back up to {title}, because {obstacle}. "
        f"If the original is no longer in use, run {REPLACE_COMMAND}; otherwise choose another destination"
    )


def withheld_deletions(local: LocalSessions) -> set[SessionId]:
    """Return the sessions that the end of a trial would erase from backups. Raises CommandError."""
    deleted = read_deleted(local.records) if is_trial(local.backups) else set()
    copies = possible_copies(local.backups, load_receipts(local.backups), deleted)
    return {session for receipt in copies for session in receipt.present}


def replace_original(state: Path) -> None:
    """End a trial. The next backup, or the running node, applies its deletions. Raises UnavailableError."""
    with explain_os_errors(f"{state} cannot be written"):
        answer_trial(state, replaces_original=True)
