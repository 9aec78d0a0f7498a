"""A data directory opened for writing by the one process that owns its store: the daemon, or briefly a command."""

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import trio

from node.admin_log.writer import AdminLog
from node.exits import CommandError
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.trial_restore import is_unconfirmed, may_erase_elsewhere
from node.sessions.archive.links import ArchiveLinks
from node.sessions.library import SessionLibrary, import_spools
from node.sessions.received.rows import RECEIVED
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import held_files, summarise
from node.sessions.storage.store_location import engine
from node.sessions.storage.tiers import chunks_of, offload_settings
from node.sessions.timestamps.files import TimestampFiles
from node.store import Store, redofile
from node.store.chunks.files import ChunkFiles
from node.store.disk_full import BallastStore
from node.store.integrity import REDO, REDO_MAGIC
from node.wallet.vault import Secrets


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

    @property
    def library(self) -> SessionLibrary:
        """The sessions, without the settings and the other paths."""
        admin_log = AdminLog(self.home.admin_log, self.secrets.identity)
        return SessionLibrary(
            self.secrets,
            self.store,
            self.chunks,
            self.home.journals,
            TimestampFiles(self.home.timestamps),
            admin_log,
            self.home.search,
            self.home.records,
            self.home.jobs,
            self._withholds_deletions,
            self.home.allow_received,
            self.home.importing,
            ArchiveLinks(self.home.archive),
            self.home.network,
        )

    def _withholds_deletions(self) -> bool:
        """A trial without a network withholds them too, because it publishes its index if it joins one."""
        state = self.home.backups
        return is_unconfirmed(state) or (self.home.network.exists() and not may_erase_elsewhere(state))

    async def remove_offloaded(self) -> None:
        """Remove deleted chunks from `store.chunks_to`, for a command. What cannot be removed now stays queued."""
        if self.config.store_chunks_to:
            from node.sessions.storage.offload import ChunkOffloader

            with suppress(CommandError, OSError):
                settings = offload_settings(self.home)
                offloader = ChunkOffloader(settings, self.secrets.identity_seed, self.store, self.chunks)
                await trio.to_thread.run_sync(offloader.remove_deleted)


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
        if home.network.exists():
            await _doubt_unverified_votes(home, plain)
        store = await BallastStore.open_with_ballast(plain, home.redo, home.ballast, on_full if stays else None)
        AdminLog(home.admin_log).note_torn_write("the redo log", store.torn_bytes)
        yield store


async def _doubt_unverified_votes(home: Home, store: Store) -> None:
    """Suspend the voter if the redo log cannot show that the store has its last votes.

    Without any voting record, the keys tell whether they have signed. Records in MongoDB have their second copy there.
    """
    position = store.peek(REDO, ())
    header, size = redofile.header_and_size(home.redo)
    if header.startswith(REDO_MAGIC) and size > redofile.HEADER_BYTES:
        if await trio.to_thread.run_sync(redofile.replay_has_gaps, home.redo, position):
            from node.store.voting_record import doubt_voting_record  # imports the consensus

            await trio.to_thread.run_sync(doubt_voting_record, home.redo)
    elif position is not None and store.count("journal") and not home.config().store_at:
        from node.store.voting_record import doubt_stored_votes  # imports the consensus

        await doubt_stored_votes(store)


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
        if store.count(RECEIVED):  # a restore, or the repair of a damaged version file, may have lowered it
            home.allow_received()
        await import_spools(home.journals, store, AdminLog(home.admin_log, secrets.identity))
        chunks = chunks_of(home, quota_bytes=config.quota_gb * 1_000_000_000)
        chunks.hold(await held_files(store))
        if not any(is_recording(folder) for folder in home.journals.directories()):
            await trio.to_thread.run_sync(chunks.sweep)
        yield OpenHome(home, config, secrets, store, chunks, store.restored)
