"""What a trial restore (node/home/trial_restore) may add to a destination, and the end of a trial."""

import os
from pathlib import Path

from consensus.ids import SessionId
from node.backup.deletions.eraser import DestinationEraser
from node.backup.deletions.provisional import list_provisional
from node.backup.deletions.replacement import find_local_original, review_replacement
from node.backup.restores.findings import report_replaced, save_divergence
from node.backup.storage.inventory import Origin
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.registry import expect_sessions, load_receipt, load_receipts, possible_copies
from node.backup_destinations.repository import SnapshotSeries
from node.exits import UnavailableError, explain_os_errors
from node.home.trial_restore import (
    REPLACE_COMMAND,
    answer_trial,
    is_declared_trial,
    is_trial,
    is_unconfirmed,
    load_unanswered,
    refuse_in_trial,
)
from node.objectstore.backends import ObjectStore
from node.sessions.deletions.queries import read_deleted
from node.sessions.local import LocalSessions
from node.wallet.vault import Secrets


class DeclaredTrialError(UnavailableError):
    """A trial does not back up to its original's destination. The owner chose that, so it is no failure to record."""

    def __init__(self, title: str) -> None:
        super().__init__(
            f"this restored data directory does not back up to {title}, because it was restored as a trial. "
            f"If the original is no longer in use, run {REPLACE_COMMAND}; otherwise choose another destination"
        )


def check_may_add(paths: BackupPaths, secrets: Secrets, store: ObjectStore) -> None:
    """Raise DeclaredTrialError if every backup to a destination would."""
    if is_declared_trial(paths.state):
        stored = {name for series in SnapshotSeries.all_of(secrets) for name in series.list_snapshots(store)}
        if stored - DestinationCache(paths, store).written_snapshots():
            raise DeclaredTrialError(store.title)


def check_may_back_up(eraser: DestinationEraser, known: DestinationCache) -> None:
    """Raise DeclaredTrialError at the original's destination. An unanswered restore may be its replacement."""
    if is_declared_trial(known.state) and not known.written_snapshots().issuperset(eraser.catalog.names()):
        raise DeclaredTrialError(eraser.catalog.store.title)


def review_origin(secrets: Secrets, eraser: DestinationEraser, known: DestinationCache) -> Origin:
    """Look for a living original as `review_replacement` does, and return what a new snapshot says about its writer."""
    state, withheld = known.state, frozenset[SessionId]()
    if review_replacement(secrets, known, eraser.catalog):
        withheld = frozenset(eraser.deleted() - eraser.stored.tombstones.keys())
        if (receipt := load_receipt(state, known.key)) is not None:  # the original puts back what was erased
            expect_sessions(state, receipt, withheld)
    save_divergence(known, has_diverged=bool(withheld))
    restore = load_unanswered(state)
    restored = 0 if restore is None else max(1, restore.at)
    # A restore must prefer a snapshot in which the original's sessions are not deleted.
    counts_as_trial = is_trial(state) or bool(eraser.kept())
    return Origin(os.uname().nodename, counts_as_trial, bool(withheld), restored, str(state.parent.resolve()))


def notice_replacement(eraser: DestinationEraser, known: DestinationCache) -> list[str]:
    """Raise an alert and return a warning if a copy has acted as the replacement since the last backup."""
    previous = "".join(known.read_note("covered")[:1])
    if not previous or not eraser.stored.names:
        return []
    lists = {name for series in eraser.catalog.series for name in list_provisional(known.store, series, previous)}
    return [report_replaced(known, foreign)] if (foreign := lists - known.lineage()) else []


def check_may_claim_chunks(state: Path, secrets: Secrets) -> None:
    """Raise UsageError if an original is known to use the offloaded recordings. A claim alone erases none of them."""
    restore = load_unanswered(state)
    if restore is None or find_local_original(restore, secrets, state) is not None:
        refuse_in_trial(state)


def withheld_deletions(local: LocalSessions) -> set[SessionId]:
    """Return the sessions that the end of a trial would erase from backups. Raises CommandError."""
    deleted = read_deleted(local.records) if is_unconfirmed(local.backups) else set()
    copies = possible_copies(local.backups, load_receipts(local.backups), deleted)
    return {session for receipt in copies for session in receipt.present}


def replace_original(state: Path) -> None:
    """End a trial. The next backup, or the running node, applies its deletions. Raises UnavailableError."""
    with explain_os_errors(f"{state} cannot be written"):
        answer_trial(state, replaces_original=True)
