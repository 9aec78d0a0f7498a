"""A data directory opened for writing by the one process that owns its store: the daemon, or briefly a command.

A recorder is a separate process that never keeps the store open (node/sessions/recorder_api). It holds a lock on its
journal directory for its lifetime, so that a session is not closed or swept while it is being recorded.
"""

import fcntl
import os
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from node.config import Home
from node.exits import UnavailableError
from node.sessions.orphans import OrphanFile, find_orphans, import_metadata_archives, save_orphan_totals, sealed_of
from node.sessions.records import SessionRecords, StoreLedger, held_files, load_open, summarise
from node.sessions.spool import has_spool, import_spool
from node.sessions.store_location import engine
from node.sessions.tiers import chunks_of
from node.settings import Config
from node.store import Store
from node.store.disk_full import BallastStore
from node.store.files import ChunkFiles
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Manifest
from pipeline.sealing import recovery
from pipeline.sealing.participants import remove_session_files
from pipeline.session import SessionStorage

_LOCK = "lock"
_LEFT = (_LOCK, "wanted", "doing", "display")
"""The files that a recorder keeps beside its journals (node/sessions/pause_control, node/sharing/takeover)."""


@dataclass(frozen=True, slots=True)
class OpenHome:
    """An open data directory: its settings, keys, records and chunks."""

    home: Home
    config: Config
    secrets: Secrets
    store: Store
    chunks: ChunkFiles
    restored: Mapping[str, int] = field(default_factory=dict)
    """The number of rows of each table that were restored from the redo log when the store was opened."""

    def places(self, session: SessionId) -> SessionStorage:
        """Return the storage locations of a session, creating its journal directory."""
        return SessionStorage(
            self.chunks, StoreLedger(self.store, session), ensure_journal_directory(self.home, session)
        )


def ensure_journal_directory(home: Home, session: SessionId) -> Path:
    """Return a session's journal directory, creating it if necessary."""
    folder = home.journals(session)
    for place in (folder.parent, folder):  # never create the data directory itself: its disk may be gone
        place.mkdir(mode=0o700, exist_ok=True)
    return folder


@contextmanager
def recording_lock(folder: Path) -> Iterator[None]:
    """Lock a session's journal directory while it is recorded. The lock is released however the process ends."""
    fd = os.open(folder / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield
        (folder / _LOCK).unlink(missing_ok=True)
    finally:
        os.close(fd)


def is_recording(folder: Path) -> bool:
    """Return whether a running process is recording into a journal directory."""
    try:
        fd = os.open(folder / _LOCK, os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return True
    finally:
        os.close(fd)
    return False


@asynccontextmanager
async def open_store(
    home: Home, *, stays: bool = False, on_full: Callable[[str], None] = lambda _why: None
) -> AsyncIterator[BallastStore]:
    """Open the store for writing. `stays` and the errors are those of LmdbStore.open; also raises CommandError.

    On a full disk, a long-running process (`stays`) calls `on_full` and waits for space; for all others the commit
    fails.
    """
    home.store.mkdir(mode=0o700, exist_ok=True)
    async with engine(home, stays=stays) as plain:
        yield await BallastStore.open_with_ballast(plain, home.redo, home.ballast, on_full if stays else None)


@asynccontextmanager
async def open_for_writing(
    home: Home,
    config: Config,
    secrets: Secrets,
    *,
    stays: bool = False,
    on_full: Callable[[str], None] = lambda _why: None,
) -> AsyncIterator[OpenHome]:
    """Open the store and the chunks, and remove partially written files.

    Raises StoreBusyError while another process has the store open. A recorder that starts in the meantime writes no
    file before its opening is in this store, so the sweep cannot remove one of its files.
    """
    async with open_store(home, stays=stays, on_full=on_full) as store:
        await summarise(store)
        await import_spools(home, store)
        chunks = chunks_of(home, quota_bytes=config.quota_gb * 1_000_000_000)
        chunks.hold(await held_files(store))
        if not any(is_recording(folder) for folder in home.journal_directories()):
            await trio.to_thread.run_sync(chunks.sweep)
        yield OpenHome(home, config, secrets, store, chunks, store.restored)


async def import_spools(home: Home, store: Store) -> list[SessionId]:
    """Import the records that recorders left in their spools, and return the affected sessions."""
    folders = [folder for folder in home.journal_directories() if has_spool(folder) and not is_recording(folder)]
    return [session for folder in folders if (session := await import_spool(store, folder)) is not None]


async def close_one(desk: OpenHome, kept: SessionRecords, now: Callable[[], Millis]) -> Manifest:
    """Close a session whose recorder died, with the data in its journals and sealed files. Raises UnavailableError."""
    found = kept.interrupted()
    opening = found.opening
    secret = desk.secrets.session_secret(opening.key_generation, opening.session)
    places = desk.places(opening.session)
    sealed = sealed_of(opening.session, await find_orphans(desk.store, desk.chunks))
    try:
        return await recovery.close(found, secret, desk.secrets.identity, places, now, sealed)
    except MalformedError as error:
        raise UnavailableError(
            f"session {opening.session.hex()} cannot be closed: {error}; "
            f"move any unrelated files out of {places.journals}, then run `lucid-node recover`"
        ) from error


async def close_interrupted(
    desk: OpenHome, now: Callable[[], Millis], on_closed: Callable[[Manifest], None]
) -> list[Manifest]:
    """Close every session that has no manifest and no running recorder, and remove journals left by a crash."""
    closed = []
    for kept in await load_open(desk.store):
        if not is_recording(desk.home.journals(kept.opening.session)):
            manifest = await close_one(desk, kept, now)
            on_closed(manifest)
            closed.append(manifest)
    for folder in desk.home.journal_directories():
        if not is_recording(folder) and await desk.store.get("manifests", (bytes.fromhex(folder.name),)) is not None:
            _clear(folder)
    return closed


def _clear(folder: Path) -> None:
    """Remove the files that a dead recorder left for a closed session, but no other files."""
    sockets = [file for file in folder.iterdir() if file.is_socket()]
    for file in (*folder.glob("*.journal"), *sockets, *(folder / name for name in _LEFT)):
        file.unlink(missing_ok=True)
    remove_session_files(folder)
    with suppress(OSError):
        folder.rmdir()


async def reclaim(desk: OpenHome) -> tuple[list[SessionId], list[OrphanFile]]:
    """Recover sessions from orphaned metadata archives. Return those sessions, and the files that remain orphaned."""
    found = await find_orphans(desk.store, desk.chunks)
    back = await import_metadata_archives(desk.store, desk.chunks, desk.secrets, found) if found else []
    left = await find_orphans(desk.store, desk.chunks) if back else found
    left = [one for one in left if one.session is None or not is_recording(desk.home.journals(one.session))]
    await save_orphan_totals(desk.store, left)
    return back, left
