"""The part of adding sessions (add_sessions.py) that runs in the process that owns the store."""

import os
from collections.abc import Callable

import trio

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.backup import calls
from node.backup.storage.contents import rows_in, split_record_key
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.sessions.deletions.authority import has_never_arrived
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index.entry_view import INDEX
from node.sessions.received.keeping import fill_session
from node.sessions.received.playable import are_intact
from node.sessions.received.rows import RECEIVED
from node.sessions.records import load_one
from node.store import ABSENT, CommitConflictError, Put


class RecordImportApi:
    """The handler of `import_records`. `on_added` is called for each new session."""

    def __init__(
        self, deletions: SessionDeleter, on_added: Callable[[SessionId], None] = lambda _session: None
    ) -> None:
        self._deletions = deletions
        self._on_added = on_added

    def register(self, control: ControlServer) -> None:
        control.register(calls.IMPORT_RECORDS, self._import)

    async def _import(self, request: Request[NoFields]) -> calls.ImportRecordsResult:
        """Store groups of rows. The file's keys are session IDs, or the name of the session index."""
        with os.fdopen(request.take_fd(), "rb") as file:
            data = await trio.to_thread.run_sync(file.read)
        annotations = self._deletions.annotations
        added = []
        try:
            for name, rows in rows_in(data):
                if name == INDEX.encode():
                    await annotations.merge([body for _, body in rows_in(rows)], with_parts=True)
                elif await self._add(SessionId(name), rows):
                    added.append(name.hex())
        except MalformedError as error:
            raise UsageError(f"the file does not hold the records of a backup: {error}") from error
        await annotations.hold()
        deleted = await self._deletions.apply_remote_deletions()
        added += [session.hex() for session in await self._fill() if session.hex() not in added]
        await self._deletions.finish()  # the backup may have the annotations of sessions that were deleted here
        return {"added": added, "deleted": [session.hex() for session in deleted]}

    async def _fill(self) -> list[SessionId]:
        """Complete the sessions that had never arrived and whose chunks are here now, and return them."""
        library = self._deletions.library
        store, filled = library.store, []
        deleted = [SessionId(bytes(key[0])) async for key, _ in store.scan(DELETIONS)]  # type: ignore[arg-type]
        for session in deleted:
            if not has_never_arrived(store.peek, session):
                continue
            kept = await load_one(store, session, with_heads=False)
            if kept is None:
                continue
            if await trio.to_thread.run_sync(are_intact, library.chunks, kept.opening, kept.chunks):
                await fill_session(library, self._deletions.annotations, kept)
                self._on_added(session)
                filled.append(session)
        return filled

    async def _add(self, session: SessionId, rows: bytes) -> bool:
        store = self._deletions.library.store
        if store.peek("sessions", (session,)) is not None:
            return False
        changes = [Put(*split_record_key(key), value, ABSENT) for key, value in rows_in(rows)]
        if any(row.table == RECEIVED for row in changes):
            await trio.to_thread.run_sync(self._deletions.library.allow_received)
        try:
            await store.commit([row for row in changes if store.peek(row.table, row.key) is None])
        except CommitConflictError:  # the network has restored it meanwhile
            return False
        await self._deletions.library.note_returned(session)
        self._on_added(session)
        return True
