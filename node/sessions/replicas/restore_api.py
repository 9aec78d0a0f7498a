"""The handler that restores records and chunks from the network, and reports its progress and anything missing."""

from dataclasses import asdict, dataclass
from typing import Final, cast

import trio

from consensus.ids import SessionId
from node.control.server import ControlServer, Request
from node.exits import UnavailableError, UsageError
from node.net.presence import Presence
from node.sessions import calls
from node.sessions.calls import RestoreArguments, RestoreCounts, RestoreOutcome, RestoreResult
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sessions.index.annotations import Annotations
from node.sessions.index.index_log import IndexLog
from node.sessions.replicas.restoration import Restoration, RestoreProgress
from node.store import Store
from pipeline.session import cause
from pipeline.stores import NoSpaceError

PROGRESS_S: Final = 0.5
MEETING_S: Final = 90.0
"""The time a newly started node gets to synchronise its logs with peers: one dial over Tor and one exchange."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class RestoreApi:
    """The handler of `restore`."""

    _store: Store
    _restoration: Restoration
    _index: IndexLog
    _annotations: Annotations
    _presence: Presence

    def register(self, control: ControlServer) -> None:
        control.register(calls.RESTORE, self._restore)

    async def _restore(self, request: Request[RestoreArguments]) -> RestoreResult:
        """Restore the records of all sessions (with `all`, their chunks too), or the chunks of one `session`."""
        progress = RestoreProgress()
        work = self._everything if request.args.get("session") is None else self._one
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._report, request, progress)
                result = await work(request, progress)
                nursery.cancel_scope.cancel()
        except* (NoSpaceError, OSError, UnavailableError, UsageError) as group:
            failure = cause(group)
        else:
            return {**cast(RestoreCounts, asdict(progress)), **result}
        raise failure if isinstance(failure, (UnavailableError, UsageError)) else UnavailableError(str(failure))

    async def _report(self, request: Request[RestoreArguments], progress: RestoreProgress) -> None:
        while True:
            await trio.sleep(PROGRESS_S)
            await request.progress({**asdict(progress), "missing": self._restoration.unrestored})

    async def _records(self, progress: RestoreProgress) -> None:
        restoration = self._restoration
        with trio.move_on_after(MEETING_S):
            while not self._index.ready:
                restoration.wake()  # its survey dials the storage nodes, whose logs are then synchronised
                await trio.sleep(PROGRESS_S)
        await restoration.restore_records(progress)
        if restoration.unrestored or restoration.reader.wanted_pages():
            await restoration.restore_records(progress, resurvey=True)

    async def _everything(self, request: Request[RestoreArguments], progress: RestoreProgress) -> RestoreOutcome:
        restoration = self._restoration
        await self._records(progress)
        if request.args.get("all"):
            await restoration.restore_all_chunks(progress)
        pages = len(restoration.reader.wanted_pages())
        unreadable = restoration.reader.count_unreadable()
        lost = restoration.reader.lost_pages(restoration.survey.has_listed_recently)
        is_index_whole = not (restoration.unrestored or pages > lost or unreadable)
        current, outdated = self._presence.holder_versions()
        known = self._store.count("sessions")
        is_connected = self._index.ready
        return {
            "missing": restoration.unrestored,
            "known": known,
            "records_lost": len(restoration.lost_records),
            "pages_missing": pages,
            "pages_lost": lost,
            "unreadable": unreadable,
            "unindexed_chunks": await restoration.count_unindexed() if is_index_whole else 0,
            "connected": is_connected,
            "holders": len(current) + len(outdated),
            "holders_unreached": len(restoration.survey.pending()),
            "holders_outdated": len(outdated),
        }

    async def _one(self, request: Request[RestoreArguments], progress: RestoreProgress) -> RestoreOutcome:
        digits = request.text("session")
        if not is_id_prefix(digits):
            raise UsageError(
                f"{digits} is not a session ID or ID prefix: run `lucid-node sessions` to list the sessions"
            )
        matches = await self._annotations.find_by_prefix(digits)
        if not matches or not all(map(self._is_here, matches)):
            await self._records(progress)
            matches = await self._annotations.find_by_prefix(digits)
        absent = f"no session in this data directory or in the session index has an ID that starts with {digits}"
        session = resolve_prefix(digits, matches, absent)
        if self._is_here(session):
            await self._restoration.restore_chunks(session, progress, read_moved=bool(request.args.get("verify")))
        elif (entry := await self._annotations.entry(session)) is not None and entry.deletion is not None:
            progress.deleted += 1
        elif session in self._restoration.lost_records:
            raise UnavailableError(
                f"every storage node has answered, and none has the records of session {session.hex()[:12]}: "
                "only a backup can restore it, with `lucid-node backup restore DIR`"
            )
        else:
            raise UnavailableError(
                f"the records of session {session.hex()[:12]} could not be fetched: its storage nodes are offline, "
                "another of your devices recorded it, or it had not been replicated when the disk was lost"
            )
        if progress.incomplete:
            raise UnavailableError(progress.reason)
        return {"session": session.hex(), "missing": self._restoration.unrestored}

    def _is_here(self, session: SessionId) -> bool:
        return self._store.peek("sessions", (session,)) is not None
