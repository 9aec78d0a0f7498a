"""The `recover` action, and the part of it that also precedes a recording."""

import errno
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

import trio

from consensus.ids import SessionId
from node.files.failures import clear_failure
from node.home.data_directory import Home
from node.runtime.ownership import unreadable_paths
from node.sessions.deletions.queries import DUE, needs_cleanup
from node.sessions.library import CLEANUP, close_interrupted, reclaim
from node.sessions.open_home import OpenHome, open_for_writing
from node.sessions.read_home import open_for_reading
from node.sessions.recording.failures import explained_failures
from node.sessions.records import sessions_missing_records
from node.sessions.storage.orphans import OrphanFile
from node.store import StoreBusyError, redofile
from node.store.lmdb import set_damaged_aside
from node.store.reading import has_store
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Manifest


@dataclass(frozen=True, slots=True)
class Cleanup:
    """The changes that bring a data directory up to date while no daemon runs."""

    closed: Sequence[SessionId]
    restored: Mapping[str, int]
    """The number of rows of each table that were restored from the redo log."""
    reclaimed: Sequence[SessionId]
    """The sessions that were recovered from metadata archives."""
    orphans: Sequence[OrphanFile]
    deleted: Sequence[SessionId]
    """The sessions that were past the retention period."""
    due: Sequence[SessionId]
    """The sessions whose deletion is announced."""
    retention_setting: str


@dataclass(frozen=True, slots=True)
class DamagedStore:
    """A store file that was set aside."""

    path: Path
    can_rebuild: bool


@dataclass(frozen=True, slots=True)
class RecoverResult:
    """The result of `recover`."""

    cleanup: Cleanup
    lost: Sequence[SessionId]
    """The sessions that have lost some or all of their records."""
    damaged_store: DamagedStore | None
    used_damaged_log: bool = False
    """Whether the store was rebuilt from a redo log that has lost entries."""

    @property
    def is_complete(self) -> bool:
        """Whether no records are known to be missing."""
        if self.lost or self.used_damaged_log:
            return False
        return self.damaged_store is None or self.damaged_store.can_rebuild


async def recover(
    home: Home,
    secrets: Secrets,
    *,
    on_damaged: Callable[[DamagedStore], None] = lambda _store: None,
    on_closed: Callable[[Manifest], None] = lambda _manifest: None,
    on_cleanup: Callable[[Cleanup], None] = lambda _cleanup: None,
) -> RecoverResult:
    """Rebuild a damaged store, and close interrupted sessions. Raises CommandError, OSError."""
    with explained_failures():
        home.store.mkdir(mode=0o700, parents=True, exist_ok=True)
        aside = await trio.to_thread.run_sync(set_damaged_aside, home.store)
        damaged = None if aside is None else DamagedStore(aside, home.redo.exists())
        if damaged is not None:
            on_damaged(damaged)
        is_log_damaged = await trio.to_thread.run_sync(redofile.is_damaged, home.redo)
        async with open_for_writing(home, home.config(), secrets) as opened:
            cleanup = await clean_up(opened, on_closed, on_cleanup)
            sessions = sorted({orphan.session for orphan in cleanup.orphans if orphan.session is not None})
            lost = [session for session in sessions if await opened.store.get("sessions", (session,)) is None]
        with open_for_reading(home.records) as reader:
            lost = sorted({*lost, *sessions_missing_records(reader)})
    for path in unreadable_paths(home.journals.path):  # its session has been left open
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
    clear_failure(home.path, CLEANUP)
    return RecoverResult(cleanup, lost, damaged, is_log_damaged and bool(cleanup.restored))


async def clean_up(
    opened: OpenHome, on_closed: Callable[[Manifest], None], on_cleanup: Callable[[Cleanup], None]
) -> Cleanup:
    """Close interrupted sessions, reclaim orphaned chunks, and apply the retention period.

    If a step fails, `on_cleanup` still receives the changes of the earlier ones, which no later run would report.
    """
    done = Cleanup((), opened.restored, (), (), (), (), opened.config.retention)
    try:
        closed = await close_interrupted(opened.library, wall_ms, on_closed)
        reclaimed, orphans = await reclaim(opened.library)
        done = replace(done, closed=[manifest.session for manifest in closed], reclaimed=reclaimed, orphans=orphans)
        deleted, due = await _apply_retention(opened)
        done = replace(done, deleted=deleted, due=due)
    finally:
        on_cleanup(done)
    return done


async def apply_retention(home: Home, secrets: Secrets) -> Cleanup | None:
    """Apply only the retention period. Return None if there is none, or if a daemon has the store and applies it.

    Raises CommandError, OSError.
    """
    config = home.config()
    if config.retention_s and has_store(home.store):
        with explained_failures(), suppress(StoreBusyError):
            async with open_for_writing(home, config, secrets) as opened:
                return await expire_sessions(opened)
    return None


async def expire_sessions(opened: OpenHome) -> Cleanup:
    """Apply the retention period in an open data directory."""
    deleted, due = await _apply_retention(opened)
    return Cleanup((), opened.restored, (), (), deleted, due, opened.config.retention)


async def _apply_retention(opened: OpenHome) -> tuple[list[SessionId], list[SessionId]]:
    """Finish interrupted deletions, and return the sessions that retention has deleted and those that are due."""
    if not (opened.config.retention_s or needs_cleanup(opened.store) or opened.store.count(DUE)):
        return [], []
    # The session index is slow to load, and most recordings have nothing to delete.
    from node.sessions.deletions.deletion import SessionDeleter
    from node.sessions.deletions.retention import Retention
    from node.sessions.index.annotations import Annotations

    deletions = SessionDeleter(opened.library, Annotations(opened.store, opened.chunks, opened.secrets), wall_ms)
    await deletions.finish()
    result = await Retention(deletions, lambda: opened.config.retention_s, wall_ms, opened.home).apply()
    if result.deleted:
        await opened.remove_offloaded()
    return result
