"""Read-only queries about deletions and orphaned files.

The tables are written by node/sessions/deletions/deletion, node/sessions/deletions/retention and
node/sessions/storage/orphans.
"""

from collections.abc import Iterable
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from consensus.encoding import decode
from consensus.ids import SessionId
from node.home.layout import RecordPaths
from node.home.trial_restore import is_declared_trial, is_unconfirmed, load_unanswered
from node.sessions.calls import SessionRow
from node.sessions.deletions.authority import deleted_by_decision
from node.sessions.index.catalog_rows import CATALOG, ERASE_BODIES, ERASE_FILES, ERASED_COUNT
from node.sessions.read_home import open_for_reading
from node.sessions.records import HOLDS, RowSource, opened_at, sessions_in
from node.store import Store
from node.store.reading import Reader, has_store
from node.text.console import format_count, size
from pipeline.proofs.deletion import Deletion, read_deletion

DELETIONS: Final = "deletions"
DELETING: Final = "deleting"
"""The deleted sessions whose files are still to be removed."""
LEAVING: Final = "leaving"
"""The files whose replicas are to be withdrawn."""
UNKNOWN: Final = "unknown"
"""The table whose single row counts the sealed files that have no record."""
DUE: Final = "due"
"""The table of sessions that the retention policy is about to delete (node/sessions/deletions/retention)."""


def deletion_of(reader: RowSource, session: SessionId) -> Deletion | None:
    """Return the deletion of a session, or None if it is not deleted."""
    signed = reader.get(DELETIONS, (session,))
    return None if signed is None else read_deletion(signed)


def read_deleted(paths: RecordPaths) -> set[SessionId]:
    """Return the deleted sessions of a data directory, which may have no store yet. Raises CommandError."""
    with open_for_reading(paths) if has_store(paths.store) else nullcontext() as reader:
        return deleted_by_decision(reader)


def kept_for_original(backup_state: Path, reader: Reader | None, sessions: Iterable[SessionId]) -> set[SessionId]:
    """Return those sessions whose deletion reaches the backups only once the owner confirms a restored directory."""
    restore = load_unanswered(backup_state)
    if restore is None:
        return set(sessions if is_declared_trial(backup_state) else ())
    if restore.withheld is None or reader is None:
        return set(sessions)
    deleted_in_trial = set(restore.withheld)
    return {
        session
        for session in sessions
        if session.hex() in deleted_in_trial
        or not restore.precedes(opened_at(reader.get("sessions", (session,)) or b""))
    }


def read_kept_deletions(backup_state: Path, paths: RecordPaths) -> set[SessionId]:
    """Return the deleted sessions that the backups keep for the original. Raises CommandError."""
    if not is_unconfirmed(backup_state) or not has_store(paths.store):
        return set()
    with open_for_reading(paths) as reader:
        return kept_for_original(backup_state, reader, deleted_by_decision(reader))


def due_sessions(reader: Reader) -> set[SessionId]:
    """Return the sessions with a retention notice that have not been held or deleted since."""
    due = sessions_in(reader, DUE)
    return due - sessions_in(reader, HOLDS) - sessions_in(reader, DELETIONS) if due else due


def cleaned_count(store: Store) -> int:
    """Return the number of deleted sessions whose files and annotations were removed."""
    return int.from_bytes(store.peek(CATALOG, ERASED_COUNT) or b"", "big")


def needs_cleanup(store: Store) -> bool:
    """Return whether `SessionDeleter.finish` has work to do."""
    is_erasing = any(store.peek(CATALOG, step) is not None for step in (ERASE_BODIES, ERASE_FILES))
    return is_erasing or store.count(DELETING) > 0 or cleaned_count(store) != store.count(DELETIONS)


def adjust_for_deletion(row: SessionRow, deletion: Deletion | None) -> SessionRow:
    """Adjust a session's replication status for a deletion: a deleted session has no pending or missing chunks."""
    if deletion is None:
        return row
    return {**row, "state": "deleted", "here": 0, "missing": 0, "replicated": 0, "copies": 0, "owed": 0, "filed": False}


def orphan_totals(reader: RowSource) -> tuple[int, int]:
    """Return the number and total size of the sealed files that had no database record at the last scan."""
    match decode(reader.get(UNKNOWN, ()) or b"\x80"):
        case [int(files), int(size)]:
            return files, size
        case _:
            return 0, 0


def format_orphan_notice(files: int, count: int) -> str:
    """Return a message about `files` orphaned files of `count` bytes, with the remedy."""
    return (
        f"{format_count(files, 'sealed file')} ({size(count)}) kept without a record: "
        "a backup may have the records, which `lucid-node backup restore DIR` restores"
    )
