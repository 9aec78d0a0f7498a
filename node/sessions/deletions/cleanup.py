"""The removal of everything that belongs to deleted sessions (node/sessions/parts). Each step can be repeated."""

import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from consensus.ids import Digest, SessionId
from node.home.layout import JOB_RECORD, remove_tree
from node.sessions.deletions.authority import has_deletion_of_stranger, has_never_arrived
from node.sessions.deletions.queries import DELETING, DELETIONS, cleaned_count
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog_rows import CATALOG, ERASE_BODIES, ERASE_FILES, ERASED_COUNT, WITHHELD
from node.sessions.index.entry_view import VIEW
from node.sessions.library import SessionLibrary
from node.sessions.parts import SESSION_DIRECTORIES
from node.sessions.received.rows import RECEIVED
from node.sessions.records import HOLDS, load_one
from node.store import Delete, Key, Put
from node.store.index import Index
from node.store.integrity import COMPACTION_REQUEST
from node.store.redo import LoggedStore
from pipeline.durable import sync, touch
from pipeline.stores import NoSpaceError, translate_disk_full

BATCH: Final = 2048
"""The number of deletions that enter the session index in one commit."""


class DeletionCleanup:
    """The work that follows the commit of a deletion."""

    def __init__(self, library: SessionLibrary, annotations: Annotations) -> None:
        self._library = library
        self._store = library.store
        self._annotations = annotations

    async def remove_sessions(self) -> int:
        """Remove the files of deleted sessions, record the deletions in the index, and return their number."""
        await self._catch_up()
        pending = [(_session(key), value) async for key, value in self._store.scan(DELETING) if not self._is_held(key)]
        for at in range(0, len(pending), BATCH):
            await self._remove_batch(dict(pending[at : at + BATCH]))
        return len(pending)

    async def erase_old_copies(self) -> None:
        """Rewrite the index and the redo log if they have erased annotations. On a full disk, a later call does it."""
        with suppress(NoSpaceError), translate_disk_full(self._library.records.store):
            await self._annotations.erase()
            if self._store.peek(CATALOG, ERASE_FILES) is not None:
                if isinstance(self._store, LoggedStore):
                    await self._store.drop_history()
                    touch(self._library.records.store / COMPACTION_REQUEST)
                await self._store.commit([Delete(CATALOG, ERASE_FILES)])

    def _is_held(self, key: Key) -> bool:
        return self._store.peek(HOLDS, key) is not None

    async def _catch_up(self) -> None:
        """Clean up after the deletions of a release that removed fewer parts."""
        store = self._store
        await self._annotations.prepare()
        finished = max(0, store.count(DELETIONS) - store.count(DELETING))
        is_first = store.peek(CATALOG, ERASED_COUNT) is None and self._annotations.has_deletions()
        is_released = has_released_deletions(self._library)
        if is_first or is_released or cleaned_count(store) != finished:
            sessions = [_session(key) async for key, _ in store.scan(DELETIONS) if not self._is_held(key)]
            sessions = [session for session in sessions if not has_never_arrived(store.peek, session)]
            for at in range(0, len(sessions), BATCH):
                await self._remove_descriptions(sessions[at : at + BATCH])
            await store.commit([_count_row(finished), Put(CATALOG, ERASE_BODIES, b"")])
        if is_released:
            await store.commit([Delete(CATALOG, WITHHELD)])

    async def _remove_batch(self, archives: Mapping[SessionId, bytes]) -> None:
        files = list[Digest]()
        for session, digests in archives.items():
            kept = await load_one(self._store, session, with_heads=False)
            files += [Digest(digests[at : at + 32]) for at in range(0, len(digests), 32)]
            files += [] if kept is None else [chunk.file for chunk in kept.chunks]
        await trio.to_thread.run_sync(self._remove_chunks, files)
        await self._remove_descriptions(archives)
        origins = {session: self._store.peek(RECEIVED, (session,)) for session in archives}
        await trio.to_thread.run_sync(self._tell_sources, origins)
        count = _count_row(cleaned_count(self._store) + len(archives))
        await self._store.commit([*(Delete(DELETING, (session,)) for session in archives), count])

    async def _remove_descriptions(self, sessions: Collection[SessionId]) -> None:
        await trio.to_thread.run_sync(self._remove_directories, sessions)
        changes = [
            partial(Index.delete, session=session, deletion=signed)
            for session in sessions
            if (signed := self._store.peek(DELETIONS, (session,))) is not None and not await self._is_indexed(session)
        ]
        if changes and self._library.withholds_deletions():
            await self._store.commit([Put(CATALOG, WITHHELD, b"")])
        else:
            await self._annotations.edit(*changes)

    async def _is_indexed(self, session: SessionId) -> bool:
        """Return whether the index has the library's deletion, and not that of a received session's recorder."""
        if self._store.peek(VIEW, ("deleted", session)) is None:
            return False
        return not await has_deletion_of_stranger(self._store, self._annotations, session)

    def _tell_sources(self, origins: Mapping[SessionId, bytes | None]) -> None:
        for session, received in origins.items():
            if (source := self._library.links.note_news(session, received)) is not None:
                self._library.links.marker("labelled", source, session).unlink(missing_ok=True)

    def _remove_chunks(self, files: Sequence[Digest]) -> None:
        chunks = self._library.chunks
        folders = {chunks.path(file).parent for file in files if chunks.path(file).exists()}
        for file in files:
            chunks.delete(file)
        for folder in folders:
            sync(folder)

    def _remove_directories(self, sessions: Collection[SessionId]) -> None:
        library = self._library
        for session in sessions:  # these also keep state outside the session's directory
            library.timestamps.remove(session)
            library.search.remove(session)
            library.links.note_change(session)
        names = {session.hex() for session in sessions}
        for parent in (library.records.root / entry for entry in SESSION_DIRECTORIES):
            if parent.is_dir():
                for name in names:
                    remove_tree(parent / name)
                sync(parent)
        for job in [*library.jobs.iterdir()] if library.jobs.is_dir() else []:  # `glob` would skip unreadable ones
            with suppress(FileNotFoundError, NotADirectoryError, ValueError):  # it was just dismissed, or is damaged
                fields = json.loads((job / JOB_RECORD).read_bytes())
                if isinstance(fields, dict) and str(fields.get("session")) in names:
                    remove_tree(job)
                    sync(library.jobs)


def has_released_deletions(library: SessionLibrary) -> bool:
    """Return whether deletions from a trial that has ended are still to be entered in the index."""
    return library.store.peek(CATALOG, WITHHELD) is not None and not library.withholds_deletions()


def _count_row(count: int) -> Put:
    return Put(CATALOG, ERASED_COUNT, count.to_bytes(8, "big"))


def _session(key: Key) -> SessionId:
    assert isinstance(key[0], bytes)
    return SessionId(key[0])
