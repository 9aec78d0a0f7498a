"""The commit of a received session, in the process that owns the store. intake.py has verified it."""

import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Annotated, ClassVar

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from consensus.records import Added, Most, pack, unpack
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, ErrorId, UnavailableError, UsageError
from node.sessions import calls
from node.sessions.deletions.authority import has_deletion_of_stranger, has_never_arrived
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index import metadata_archive
from node.sessions.index.annotations import Annotations
from node.sessions.index.metadata_archive import Dossier
from node.sessions.keys.key_restore_test import derives_keys_of
from node.sessions.library import SessionLibrary
from node.sessions.received.rows import FOREIGN_ANCHORS, RECEIVED, SessionOrigin, anchor_keys, read_received
from node.sessions.records import SessionRecords
from node.store import ABSENT, CommitConflictError, Delete, Put
from node.store.index import Index
from pipeline.proofs.handover_record import Recipient
from pipeline.stores import NoSpaceError


@dataclass(frozen=True, slots=True)
class Arrival:
    """A verified session whose chunks are on this disk."""

    VERSION: ClassVar = 1
    records: Dossier
    holder: Recipient
    anchors: Annotated[bytes, Most(1 << 30)] = b""
    """Empty unless they prove more than the stored ones."""
    source_deletion: Annotated[bytes, Most(4096)] = b""
    label: Annotated[str, Most(8000)] = ""
    has_recording: bool = True
    """False if only its records have arrived."""
    own_deletion: Annotated[bytes, Most(4096), Added()] = b""
    """This library's deletion of a session that a restore has made it forget."""


async def fill_session(library: SessionLibrary, annotations: Annotations, kept: SessionRecords) -> None:
    """Make a session playable that had never arrived. Its chunks are verified and stored. Raises the store's errors."""
    store, session = library.store, kept.opening.session
    signed = store.peek(DELETIONS, (session,))
    if signed is None or not has_never_arrived(store.peek, session):
        return
    if await has_deletion_of_stranger(store, annotations, session):
        await annotations.edit(partial(Index.withdraw_deletion, session=session))
    files = [Put("files", (chunk.file,), b"") for chunk in kept.chunks]
    await store.commit([Delete(DELETIONS, (session,), signed), *files])
    await annotations.hold()
    await library.note_returned(session)


class ReceivedSessions:
    """The handler of `keep_received`. `on_added` is called for each new session."""

    def __init__(
        self,
        library: SessionLibrary,
        annotations: Annotations,
        now: Callable[[], Millis],
        on_added: Callable[[SessionId], None] = lambda _session: None,
    ) -> None:
        self._library = library
        self._annotations = annotations
        self._now = now
        self._on_added = on_added

    def register(self, control: ControlServer) -> None:
        control.register(calls.KEEP_RECEIVED, self._keep_received)

    async def _keep_received(self, request: Request[NoFields]) -> NoFields:
        with os.fdopen(request.take_fd(), "rb") as file:
            try:
                arrival = await trio.to_thread.run_sync(lambda: unpack(Arrival, file.read()))
            except MalformedError as error:
                raise UsageError(f"the file does not hold the records of a session: {error}") from error
        try:
            await self.keep(arrival, await self._records_of_stranger(arrival))
        except ValueError as error:
            raise UsageError(f"its label is invalid: {error}") from error
        except (NoSpaceError, OSError, CommitConflictError) as error:
            raise UnavailableError(str(error)) from error
        return {}

    async def _records_of_stranger(self, arrival: Arrival) -> SessionRecords:
        kept = self.records_of(arrival)
        if kept.opening.identity in {device.node for device in await self._annotations.devices()}:
            # The devices share one index, in which the deletion of either copy would be the deletion of both.
            raise UsageError("it was recorded on one of your paired devices: watch it there, or use `extract`")
        if not await trio.to_thread.run_sync(derives_keys_of, self._library.secrets, kept):
            raise CheckFailedError("the key in it does not decrypt its recording: ask for a new export")
        return kept

    def records_of(self, arrival: Arrival) -> SessionRecords:
        """Return the records that the library would have of a session."""
        dossier = arrival.records
        kept = SessionRecords(dossier.opening, dossier.manifest, dossier.rows, dossier.heads)
        size = sum(row.chunk.size for row in dossier.rows)
        generation = len(self._library.secrets.masters) - 1
        received = SessionOrigin(
            arrival.holder, kept.opening.identity, self._now(), generation, size, len(pack(dossier))
        )
        return replace(kept, received=received)

    async def keep(self, arrival: Arrival, kept: SessionRecords) -> None:
        """Add a session in one commit, or update what is known of it. Raises the store's errors."""
        store, session = self._library.store, kept.opening.session
        stored = read_received(store.peek(RECEIVED, (session,)))
        received = stored or kept.received
        assert received is not None
        received = replace(received, source_deletion=received.source_deletion or arrival.source_deletion)
        rows: list[Put | Delete] = [Put(RECEIVED, (session,), pack(received))]
        if arrival.anchors:
            parts = anchor_keys(session, arrival.anchors)
            old = [key async for key, _ in store.scan(FOREIGN_ANCHORS, (session,))]
            rows += [Delete(FOREIGN_ANCHORS, key) for key in old[len(parts) :]]
            rows += [Put(FOREIGN_ANCHORS, key, part) for key, part in parts.items()]
        if stored is None:
            rows += await self._new_session(arrival, session)
        await store.commit(rows)
        if arrival.has_recording and has_never_arrived(store.peek, session):
            await fill_session(self._library, self._annotations, kept)
            self._on_added(session)
        elif stored is None:
            await self._annotations.hold()  # a hold may be older than the session's arrival
            self._annotations.changes += 1  # and so may a deletion that a paired device has kept through a restore
            self._on_added(session)

    async def _new_session(self, arrival: Arrival, session: SessionId) -> list[Put]:
        """Prepare the library for a session, and return its rows."""
        await trio.to_thread.run_sync(self._library.allow_received)
        rows = metadata_archive.rows(replace(arrival.records, placements=()), session)
        if not arrival.has_recording:
            # No chunk has shown that it belongs to this session, and backups erase those of a deleted one.
            if any(self._library.store.peek(row.table, row.key) is not None for row in rows if row.table == "files"):
                raise CheckFailedError("it lists the chunks of another session", ErrorId.IMPORT_CONFLICT)
            without_files = [row for row in rows if row.table != "files"]
            return [*without_files, Put(DELETIONS, (session,), arrival.own_deletion or arrival.source_deletion, ABSENT)]
        if arrival.label:  # first, so that no session is ever listed without it
            await self._annotations.edit(partial(Index.label, session=session, text=arrival.label))
        return rows
