"""The daemon's list of the owner's sessions, each with its state and number of copies."""

from collections.abc import Callable
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, SessionId
from consensus.records import unpack
from node.sessions import summaries
from node.sessions.calls import SessionRow
from node.sessions.deletions.queries import DELETIONS, adjust_for_deletion
from node.sessions.library import SessionLibrary
from node.sessions.received.rows import RECEIVED
from node.sessions.records import load_one, opened_at
from node.sessions.replicas.placement import DOSSIERS, NEWEST, Placement, session_replication
from node.store import Key, Store
from pipeline.proofs.deletion import read_deletion

LONG_CHUNKS: Final = 64
RECHECK_S: Final = 10.0
"""The time after which `newest` looks again for the files of a session with more than LONG_CHUNKS chunks, in case
something other than Lucid has removed one.
"""


class _CountedSession(NamedTuple):
    """A session's row, and the files that it counts."""

    row: SessionRow
    files: tuple[Digest, ...]


class SessionProgress:
    """The reader of session rows. `copies` returns the number of replicas of a file."""

    def __init__(
        self, library: SessionLibrary, copies: Callable[[Digest], int], copies_wanted: Callable[[], int]
    ) -> None:
        self._library = library
        self._copies = copies
        self._copies_wanted = copies_wanted
        self._newest = list[_CountedSession]()
        self._newest_version: tuple[int, int, int] | None = None
        """The state of the records, the chunk files and the network for which `_newest` was counted."""
        self._recheck_at = 0.0

    async def newest(self) -> list[SessionRow]:
        """Return the rows for `status`, newest first. They are counted again only if something has changed."""
        version = self._library.store.commits(), self._library.chunks.changes, self._copies_wanted()
        now = trio.current_time()
        if version != self._newest_version or now >= self._recheck_at or self._has_file_changed():
            self._newest = await self._count(None, NEWEST)
            self._newest_version = version
            self._recheck_at = now + RECHECK_S
        return [counted.row for counted in self._newest]

    def _has_file_changed(self) -> bool:
        has = self._library.chunks.has
        return any(len(files) <= LONG_CHUNKS and sum(map(has, files)) != row["here"] for row, files in self._newest)

    async def rows(self, before: SessionId | None = None, most: int | None = None) -> list[SessionRow]:
        """Return the replication status of each session, newest last. Raises KeyError if `before` is unknown.

        `before` selects the sessions that started before that session, and `most` limits them to the newest. No others
        are read.
        """
        return [counted.row for counted in reversed(await self._count(before, most))]

    async def _count(self, before: SessionId | None, most: int | None) -> list[_CountedSession]:
        start = None
        store = self._library.store
        if before is not None:
            opening = await store.get("sessions", (before,))
            if opening is None:
                raise KeyError(before)
            start = opened_at(opening), before
        limit = None if most is None else most + (start is not None)
        scan = store.scan(summaries.TABLE, start=start, reverse=True, limit=limit)
        return [await self._progress_of(key, value) async for key, value in scan if key != start][:most]

    async def _progress_of(self, key: Key, value: bytes) -> _CountedSession:
        session = SessionId(bytes(key[1]))  # type: ignore[arg-type]
        try:
            of = summaries.read_row(key, value) or await load_summary(self._library.store, session)
        except MalformedError:  # `verify` reports damaged records
            of = summaries.Summary(session, Millis(int(key[0])), None, ())
        filed = await self._library.store.get(DOSSIERS, (session,))
        deletion = await self._library.store.get(DELETIONS, (session,))
        dossier = None if filed is None else unpack(Placement, filed).chunk
        wanted = self._copies_wanted()
        is_own = await self._library.store.get(RECEIVED, (session,)) is None
        row = session_replication(of, dossier, self._copies, self._library.chunks.has, wanted, is_own=is_own)
        return _CountedSession(
            adjust_for_deletion(row, None if deletion is None else read_deletion(deletion)), of.files
        )


async def load_summary(store: Store, session: SessionId) -> summaries.Summary:
    """Compute the summary of a stored session from its records. Raises MalformedError."""
    kept = await load_one(store, session, with_heads=False)
    assert kept is not None
    return kept.summary()
