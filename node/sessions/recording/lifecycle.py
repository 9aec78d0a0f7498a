"""The daemon's handling of the owner's sessions while they are recorded.

    record stored ──→ chunks placed ──→ closed: metadata archive sealed and placed ──→ pointer in the owner's index
    chunk sealed ──→ protected, if its session is on legal hold
    recorder gone, no manifest ──→ closed from its journals, as incomplete (open_sessions.py)

Sessions of earlier runs are passed in by review.py, and lost ones are restored by restoration.py. See
docs/internals/architecture.md.
"""

from collections.abc import Callable

import trio

from consensus.ids import SessionId
from consensus.records import pack
from node.net.host import Host
from node.runtime.log import EventLog
from node.sessions import summaries
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index import metadata_archive
from node.sessions.index import metadata_archive as dossier
from node.sessions.index.annotations import Annotations
from node.sessions.index.editions import edition_row
from node.sessions.index.index_log import IndexLog
from node.sessions.index.pointer import write_pointer
from node.sessions.library import SessionLibrary
from node.sessions.recording.open_sessions import OpenSessions
from node.sessions.records import HOLDS, load_one, opened_at
from node.sessions.replicas.placement import DOSSIERS, Placement
from node.sessions.replicas.progress import SessionProgress, load_summary
from node.sessions.replicas.replication import Replication
from node.sessions.replicas.review import SessionReview
from node.sessions.summaries import read_row
from node.store import ABSENT, Put


class SessionLifecycle:
    """The lifecycle manager for all sessions of one data directory."""

    def __init__(
        self,
        library: SessionLibrary,
        host: Host,
        replication: Replication,
        review: SessionReview,
        index: IndexLog,
        annotations: Annotations,
        log: EventLog,
    ) -> None:
        self.on_sealed: Callable[[SessionId], None] = lambda _session: None
        """Called for new records: from a recorder, from its spool, or from closing a session whose recorder died."""
        self._library = library
        self._replication = replication
        self._review = review
        self._index = index
        self._annotations = annotations
        self._log = log
        self._stirred = trio.Event()
        self.open = OpenSessions(library, host.clock.now, self.notify_sealed, log)
        self.listing = SessionProgress(library, replication.copies, replication.copies_wanted)
        self.progress = self.listing.rows
        self._due: dict[SessionId, None] = {}
        """The sessions that have changed, so that their metadata archive may now be ready to place."""
        replication.on_placed = self._mark_changed
        review.on_unfinished = self._resume

    def notify_sealed(self, session: SessionId) -> None:
        """Handle a newly sealed chunk or the closing of a session."""
        self.open.watch(session)
        self._replication.notify_sealed(session)
        self.on_sealed(session)
        self._mark_changed(session)

    def _mark_changed(self, session: SessionId) -> None:
        self._due[session] = None
        self._review.note(session)
        self._stirred.set()

    def _resume(self, session: SessionId) -> None:
        """Resume a session of an earlier run that is open or has no published metadata archive."""
        if session in self.open.unclosable:
            return
        self.open.resume(session)
        self._due[session] = None
        self._stirred.set()

    async def run(self) -> None:
        """Run until cancelled. The host must be running already."""
        await self._annotations.hold()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.open.run)
            nursery.start_soon(self._publish_archives)

    async def _publish_archives(self) -> None:
        while True:
            self._stirred = trio.Event()
            due = self._due
            self._due = {}
            if any([await self._library.store.get(HOLDS, (session,)) is not None for session in due]):
                await self._annotations.hold()  # the session may have new chunks
            for session in due:
                with self.open.logging_damage(session):
                    if await self._needs_archive(session):
                        await self._publish_archive(session)
            await self._stirred.wait()

    async def _needs_archive(self, session: SessionId) -> bool:
        """Return whether a session is closed, but the index has no pointer to its current metadata archive."""
        store = self._library.store
        return (
            await store.get("manifests", (session,)) is not None
            and await store.get(DOSSIERS, (session,)) is None
            and await store.get(DELETIONS, (session,)) is None
        )

    async def _publish_archive(self, session: SessionId) -> None:
        """Seal and place a session's metadata archive, and add a pointer to it to the index.

        The archive is built once every chunk has its placement seed, and the pointer is written once the archive has
        its own.
        """
        store = self._library.store
        key = opened_at(await store.get("sessions", (session,)) or b""), session
        summary = read_row(key, await store.get(summaries.TABLE, key) or b"") or await load_summary(store, session)
        if None in map(self._replication.seeded_placement, reversed(summary.files)):
            return  # they are being placed, or a chunk is not on this disk
        kept = await load_one(self._library.store, session)
        assert kept is not None
        placements = [self._replication.seeded_placement(chunk.file) for chunk in kept.chunks]
        whole = tuple([placement for placement in placements if placement is not None])
        if len(whole) < len(placements):
            return
        generation = kept.opening.key_generation
        secret = self._library.secrets.session_secret(generation, session)
        data = await trio.to_thread.run_sync(dossier.seal, kept, whole, session, secret)
        placed = [await self._place_file(session, generation, part) for part in metadata_archive.split(data)]
        parts = tuple([placement for placement in placed if placement is not None])
        if len(parts) < len(placed):
            return
        data = metadata_archive.seal_index(parts, session, secret) if parts else data
        pointer = await self._place_file(session, generation, data)
        if pointer is None:
            return
        await self._annotations.edit(lambda index: index.start(session, kept.opening.started))
        await self._index.append(write_pointer(pointer, self._library.secrets))
        if any(
            self._replication.seeded_placement(placement.chunk) != placement for placement in (*whole, *parts, pointer)
        ):
            return  # a file was placed again in the meantime
        await self._library.store.commit(
            [Put(DOSSIERS, (session,), pack(pointer), ABSENT), *metadata_archive.parts_rows(pointer.chunk, parts)]
        )
        self._review.note(session, resume=True)
        self._log.info("session.filed", session=session, chunks=len(whole))

    async def _place_file(self, session: SessionId, generation: int, data: bytes) -> Placement | None:
        """Store and place a metadata archive or a part of one; return its placement if its seed is known."""
        name = dossier.name(data)
        await trio.to_thread.run_sync(self._library.chunks.put, name, memoryview(data))
        await self._library.store.commit([Put("files", (name,), b""), edition_row(session, name)])
        if self._replication.placement(name) is None:
            await self._replication.place(session, generation, name)
        else:
            self._replication.resume(session, [name])  # an earlier run may have left it without a seed
        return self._replication.seeded_placement(name)
