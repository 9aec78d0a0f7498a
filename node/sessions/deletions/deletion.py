"""Session deletion: the content and the annotations are removed (cleanup.py), while the signed records remain.

    table       key       value
    deletions   session   the signed deletion (pipeline/proofs/deletion); authority.py says whose counts
    deleting    session   unfinished work: the concatenated digests of the session's sealed files other than chunks
    leaving     file      empty; the file's replicas are to be released (node/overlay/replicas/withdrawal)

A single commit deletes the session. If the process dies after it, the next start finishes the cleanup. The commit is
conditional on there being no legal hold, so a concurrent hold either prevents the deletion or comes after it. The
owner's other devices learn of the deletion through the session index.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId, SessionId
from node.admin_log.entries import NODE, SUCCEEDED, AdminEvent
from node.exits import CheckFailedError, ErrorId, NotFoundError, UnavailableError
from node.sessions.deletions.authority import has_deletion_of_stranger, has_never_arrived, own_deletion
from node.sessions.deletions.cleanup import DeletionCleanup
from node.sessions.deletions.queries import DELETING, DELETIONS, LEAVING
from node.sessions.devices.hearing import Hearing, paired_devices
from node.sessions.devices.roster import DeviceRoster
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.index.editions import editions_of
from node.sessions.library import SessionLibrary, close_one
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import HOLDS, SessionRecords, load_one
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS
from node.sessions.replicas.replication_status import stale_row
from node.store import ABSENT, CommitConflictError, Delete, Put
from node.store.index import Index, IndexEntry
from pipeline.proofs.deletion import Cause, Deletion, read_deletion, sign_deletion, verify_deletion
from pipeline.proofs.manifest import identity

_NEXT_DELETION: Final = trio.lowlevel.RunVar[trio.Event | None]("next_deletion", None)


class DeletionPlan(NamedTuple):
    """The effect that deleting a session would have."""

    session: SessionId
    started: Millis
    label: str
    chunks: int
    size: int
    """The size in bytes of the session's local chunks."""
    deletion: Deletion | None
    """The existing deletion, if the session is already deleted."""


@dataclass(frozen=True, slots=True)
class SessionDeleter:
    """The service that deletes sessions of an open data directory."""

    library: SessionLibrary
    annotations: Annotations
    now: Callable[[], Millis]
    hearing: Hearing | None = None
    """None in a process that cannot reach other devices."""
    _cleaning: trio.Lock = field(default_factory=trio.Lock, init=False)

    async def may_delete_automatically(self) -> bool:
        """Return whether the owner's other devices have had their chance to tell of a legal hold."""
        if self.hearing is not None:
            return await self.hearing.has_tried()
        return not (self.library.network_file.exists() and await self.unheard_devices())

    async def unheard_devices(self) -> list[str]:
        """Ask the owner's other devices for their legal holds, and return the names of those that do not answer."""
        roster = DeviceRoster(self.library, self.annotations)
        devices = await (paired_devices(roster) if self.hearing is None else self.hearing.ask_briefly())
        return [device.name for device in devices]

    async def plan(self, session: SessionId) -> DeletionPlan:
        """Return the effect of deleting a session.

        Raises CheckFailedError for a legal hold, and UnavailableError if the session cannot be deleted now.
        """
        entry = await self.annotations.entry(session) or IndexEntry(session)
        kept = await load_one(self.library.store, session)
        if kept is None:
            where = "on another device: delete it there" if entry.started is not None else "not in this data directory"
            raise NotFoundError(f"session {session.hex()[:12]} is {where}")
        done = own_deletion(self.library.store.peek, session)
        if done is None:
            self._refuse_borrowed_chunks(kept)
            await self._refuse_held(entry)
            if is_recording(self.library.journals.of(session)):
                raise UnavailableError(
                    f"session {session.hex()[:12]} is being recorded: stop its recorder first",
                    ErrorId.SESSION_RECORDING,
                )
        here = [chunk.size for chunk in kept.chunks if self.library.chunks.has(chunk.file)]
        earlier_deletion = None if done is None else read_deletion(done)
        return DeletionPlan(session, kept.opening.started, entry.label, len(kept.chunks), sum(here), earlier_deletion)

    def _refuse_borrowed_chunks(self, kept: SessionRecords) -> None:
        """No chunk has shown that it belongs to a session that never arrived, so its recorder may have named any."""
        peek, session = self.library.store.peek, kept.opening.session
        if has_never_arrived(peek, session) and any(peek("files", (chunk.file,)) is not None for chunk in kept.chunks):
            raise CheckFailedError(f"session {session.hex()[:12]} lists the chunks of another one, which would be lost")

    async def _refuse_held(self, entry: IndexEntry) -> None:
        if entry.holds or await self.library.store.get(HOLDS, (entry.session,)) is not None:
            reasons = "; ".join([hold.text for hold in entry.holds if hold.text])
            whose = f" ({reasons})" if reasons else ""
            short = entry.session.hex()[:12]
            raise CheckFailedError(
                f"session {short} is on legal hold{whose} and cannot be deleted: "
                f"`lucid-node hold {short} --release` ends the hold",
                ErrorId.SESSION_ON_HOLD,
            )

    async def delete(self, session: SessionId, cause: Cause, reason: str = "") -> Deletion:
        """Delete a session. An interrupted cleanup is finished at the next start.

        Raises the errors of `plan`, NoSpaceError and OSError.
        """
        deletion = await self.commit(session, cause, reason)
        await self.finish()
        return deletion

    async def commit(self, session: SessionId, cause: Cause, reason: str = "") -> Deletion:
        """Delete a session like `delete`, but leave the cleanup to one call of `finish` for many sessions."""
        plan = await self.plan(session)
        if plan.deletion is not None:
            return plan.deletion
        kept = await load_one(self.library.store, session)
        assert kept is not None
        if kept.manifest is None:
            await close_one(self.library, kept, self.now)
            kept = await load_one(self.library.store, session)
            assert kept is not None
        manifest = kept.manifest
        opening = kept.opening
        secrets = self.library.secrets
        assert manifest is not None
        size = sum(chunk.size for chunk in kept.chunks)
        by = NodeId(secrets.identity.public)
        name = identity(manifest, opening.network)
        deletion = Deletion(session, name, by, self.now(), cause, reason, len(kept.chunks), size)
        try:
            await self._commit_deletion(kept, sign_deletion(deletion, secrets.identity, opening))
        except CommitConflictError:  # a concurrent legal hold or deletion was committed first
            return await self.commit(session, cause, reason)
        if cause is Cause.RETENTION:  # any other deletion is logged by the command or request that asked for it
            await self._log_automatic(session, f"retention: {reason}")
        return deletion

    async def _log_automatic(self, session: SessionId, reason: str) -> None:
        event = AdminEvent(NODE, NODE, "delete", SUCCEEDED, {"session": session.hex(), "reason": reason})
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(self.library.admin_log.try_append, event)

    async def _commit_deletion(self, kept: SessionRecords, signed: bytes) -> None:
        """Commit the deletion of a session. Raises CommitConflictError if it is on hold or already deleted."""
        session, peek = kept.opening.session, self.library.store.peek
        replaced = peek(DELETIONS, (session,)) if has_never_arrived(peek, session) else None
        chunks = {chunk.file: None for chunk in kept.chunks}
        others = await editions_of(self.library.store, session, chunks)
        files = [*chunks, *others]
        placed = [*(file for file in chunks if self.library.store.peek(PLACEMENTS, (file,)) is not None), *others]
        await self.library.store.commit(
            [
                Put(DELETIONS, (session,), signed, replaced or ABSENT),
                Put(DELETING, (session,), b"".join(others)),
                Delete(HOLDS, (session,), ABSENT),
                Delete(DOSSIERS, (session,)),
                stale_row(kept.opening.started, session),
                *(Delete(CATALOG, ("edition", session, file)) for file in others),
                *(Delete("files", (file,)) for file in files),
                *(Delete(PLACEMENTS, (file,)) for file in placed),
                *(Put(LEAVING, (file,), b"") for file in placed),
            ]
        )
        _announce_deletion()

    async def finish(self, *, old_copies: bool = True) -> int:
        """Remove the files and annotations of deleted sessions, and return the number of sessions.

        Erasing the `old_copies` of annotations takes time in proportion to the whole store.
        """
        cleanup = DeletionCleanup(self.library, self.annotations)
        async with self._cleaning:
            count = await cleanup.remove_sessions()
            if old_copies:
                await cleanup.erase_old_copies()
        return count

    async def apply_again(self, signed: bytes) -> bool:
        """Apply a deletion that this node has signed and forgotten. Return whether its session is now deleted.

        A legal hold prevails. Raises MalformedError if the record cannot be read, NoSpaceError and OSError.
        """
        deletion, store = read_deletion(signed), self.library.store
        kept = await load_one(store, deletion.session)
        is_due = deletion.by == self.library.secrets.identity.public and not own_deletion(store.peek, deletion.session)
        if is_due and kept is not None and await self._apply(kept, signed, "deleted before this node was restored"):
            await self.finish()
        return own_deletion(store.peek, deletion.session) is not None

    async def apply_remote_deletions(self) -> list[SessionId]:
        """Apply the deletions made on the owner's other devices, and return the affected sessions."""
        done = []
        store = self.library.store
        for session in [session async for session in self.annotations.deleted_sessions()]:
            if own_deletion(store.peek, session) is not None or store.peek("sessions", (session,)) is None:
                continue
            entry = await self.annotations.entry(session)
            if entry is None or entry.deletion is None:
                continue
            if await has_deletion_of_stranger(store, self.annotations, session):
                await self.annotations.edit(partial(Index.withdraw_deletion, session=session))
            elif not entry.legal_hold and (kept := await load_one(store, session)) is not None:
                done += [session] if await self._apply(kept, entry.deletion, "deleted on another device") else []
        if done:
            await self.finish()
        return done

    async def _apply(self, kept: SessionRecords, signed: bytes, reason: str) -> bool:
        """Commit a deletion that the owner has signed earlier or elsewhere, and return whether that was possible."""
        if kept.manifest is None:
            return False
        # It was written by a newer release or refers to a different manifest, or the session is on hold.
        with suppress(MalformedError, CheckFailedError, CommitConflictError):
            deletion = verify_deletion(signed, kept.opening, kept.manifest, kept.holder)
            self._refuse_borrowed_chunks(kept)
            if not await self.may_delete_automatically():
                return False
            if kept.holder not in (None, deletion.by):  # the copy that a hold has rescued from a paired device
                identity_key = self.library.secrets.identity
                signed = sign_deletion(replace(deletion, by=NodeId(identity_key.public)), identity_key, kept.opening)
            await self._commit_deletion(kept, signed)
            await self._log_automatic(kept.opening.session, reason)
            return True
        return False


def _announce_deletion() -> None:
    """Wake the waiting tasks after a deletion was committed."""
    if (event := _NEXT_DELETION.get()) is not None:
        event.set()
        _NEXT_DELETION.set(None)


async def wait_for_deletion() -> None:
    """Wait until the next deletion is committed in this event loop. Only the process that has the store commits any."""
    if (event := _NEXT_DELETION.get()) is None:
        _NEXT_DELETION.set(event := trio.Event())
    await event.wait()
