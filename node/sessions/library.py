"""The sessions of a data directory that is open for writing, and their recovery after a recorder has died."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from consensus.records import unpack
from node.admin_log.writer import AdminLog
from node.exits import UnavailableError
from node.home.layout import Journals, RecordPaths, SearchDirectory
from node.sessions.archive.links import ArchiveLinks
from node.sessions.received.rows import RECEIVED
from node.sessions.received.unfinished import interrupted_imports
from node.sessions.recording.journal_lock import LOCK_FILE, is_recording
from node.sessions.recording.spool import has_spool, import_spool, unreadable_bytes
from node.sessions.records import SessionRecords, StoreLedger, has_recording, load_open
from node.sessions.storage.orphans import (
    OrphanFile,
    find_orphans,
    import_metadata_archives,
    save_orphan_totals,
    sealed_of,
)
from node.sessions.timestamps.files import TimestampFiles
from node.store import Store
from node.store.chunks.files import ChunkFiles
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Manifest, Signed, open_opening
from pipeline.sealing import recovery
from pipeline.sealing.participants import remove_session_files
from pipeline.session import SessionStorage

CLEANUP = "cleanup"
"""The activity whose failure is reported when a recording or the daemon starts without `reclaim` or a recovery."""
CLEANUP_FAILED = "interrupted sessions and stray chunks await `lucid-node recover`"
_LEFT = (LOCK_FILE, "wanted", "doing", "missing", "display")
"""The files that a recorder keeps beside its journals, for pauses and takeovers."""


@dataclass(frozen=True, slots=True)
class SessionLibrary:
    """The keys, records, chunks and journals of the owner's sessions, open for writing."""

    secrets: Secrets
    store: Store
    chunks: ChunkFiles
    journals: Journals
    timestamps: TimestampFiles
    admin_log: AdminLog
    search: SearchDirectory
    records: RecordPaths
    jobs: Path
    withholds_deletions: Callable[[], bool]
    """Returns whether deletions must not reach the network, because this is a trial restore."""
    allow_received: Callable[[], None]
    """Prepares the data directory for another node's session. Blocks; raises OSError."""
    importing: Path
    links: ArchiveLinks
    network_file: Path

    def storage(self, session: SessionId) -> SessionStorage:
        """Return the storage locations of a session, creating its journal directory."""
        return SessionStorage(self.chunks, StoreLedger(self.store, session), self.journals.ensure(session))

    async def note_returned(self, session: SessionId) -> None:
        """Tell the source or the archives of a session that has come back from a backup or the network.

        Raises OSError and UnavailableError.
        """
        if not self.links.path.exists():
            return
        opening, received = self.store.peek("sessions", (session,)), self.store.peek(RECEIVED, (session,))
        if received is not None:
            await trio.to_thread.run_sync(self.links.note_news, session, received)
        elif opening is not None and has_recording(self.store.peek, session):
            with suppress(MalformedError):  # `verify` reports it
                opened = open_opening(unpack(Signed, opening))
                if opened.identity == self.secrets.identity.public:
                    await trio.to_thread.run_sync(self.links.note_found, session, opened.started)


async def import_spools(journals: Journals, store: Store, log: AdminLog) -> list[SessionId]:
    """Import the records that recorders left in their spools, and return the affected sessions."""
    folders = [folder for folder in journals.directories() if not is_recording(folder) and has_spool(folder)]
    sessions = []
    for folder in folders:
        dropped = unreadable_bytes(folder)
        if (session := await import_spool(store, folder)) is not None:
            sessions.append(session)
            log.note_torn_write(f"the spool of {folder.name}", dropped)
    return sessions


async def close_one(library: SessionLibrary, kept: SessionRecords, now: Callable[[], Millis]) -> Manifest:
    """Close a session whose recorder died, with the data in its journals and sealed files. Raises UnavailableError."""
    interrupted = kept.interrupted()
    opening = interrupted.opening
    secret = library.secrets.session_secret(opening.key_generation, opening.session)
    storage = library.storage(opening.session)
    sealed = sealed_of(opening.session, await find_orphans(library.store, library.chunks))
    try:
        return await recovery.close(interrupted, secret, library.secrets.identity, storage, now, sealed)
    except MalformedError as error:
        raise UnavailableError(
            f"session {opening.session.hex()} cannot be closed: {error}; "
            f"move any unrelated files out of {storage.journals}, then run `lucid-node recover`"
        ) from error


async def close_interrupted(
    library: SessionLibrary, now: Callable[[], Millis], on_closed: Callable[[Manifest], None]
) -> list[Manifest]:
    """Close every session that has no manifest and no running recorder, and remove journals left by a crash."""
    closed = []
    for kept in await load_open(library.store):
        if not is_recording(library.journals.of(kept.opening.session)):
            manifest = await close_one(library, kept, now)
            on_closed(manifest)
            closed.append(manifest)
    for folder in library.journals.directories():
        if not is_recording(folder) and await library.store.get("manifests", (bytes.fromhex(folder.name),)) is not None:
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


async def reclaim(library: SessionLibrary) -> tuple[list[SessionId], list[OrphanFile]]:
    """Recover sessions from orphaned metadata archives. Return those sessions, and the files that remain orphaned."""
    orphans = await _find_true_orphans(library)
    back = await import_metadata_archives(library.store, library.chunks, library.secrets, orphans) if orphans else []
    left = await _find_true_orphans(library) if back else orphans
    left = [file for file in left if file.session is None or not is_recording(library.journals.of(file.session))]
    await save_orphan_totals(library.store, left)
    return back, left


async def _find_true_orphans(library: SessionLibrary) -> list[OrphanFile]:
    """Return the files without a record, except those of imports. What a dead import left is still in its source."""
    orphans = await find_orphans(library.store, library.chunks)
    with interrupted_imports(library.importing) as (sessions, are_dead):
        for session in sessions if are_dead else ():
            if library.store.peek("sessions", (session,)) is None:
                for orphan in (orphan for orphan in orphans if orphan.session == session):
                    library.chunks.delete(orphan.file)
                library.timestamps.remove(session)
    # An import may also have finished during the search.
    return [
        orphan
        for orphan in orphans
        if orphan.session not in sessions and library.store.peek("files", (orphan.file,)) is None
    ]
