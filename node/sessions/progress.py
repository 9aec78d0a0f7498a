"""The daemon's list of the owner's sessions, each with its state and number of copies."""

from collections.abc import Callable

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, SessionId
from consensus.records import unpack
from node.sessions import summaries
from node.sessions.calls import SessionRow
from node.sessions.deletions.queries import DELETIONS, adjust_for_deletion
from node.sessions.library import SessionLibrary
from node.sessions.records import load_one, opened_at
from node.sessions.replicas.placement import DOSSIERS, Placement, session_replication
from node.sessions.summaries import Summary, read_row
from node.store import Key, Store
from pipeline.proofs.deletion import read_deletion


class SessionProgress:
    """The reader of session rows. `copies` returns the number of replicas of a file."""

    def __init__(
        self, library: SessionLibrary, copies: Callable[[Digest], int], copies_wanted: Callable[[], int]
    ) -> None:
        self._library = library
        self._copies = copies
        self._copies_wanted = copies_wanted

    async def rows(self, before: SessionId | None = None, most: int | None = None) -> list[SessionRow]:
        """Return the replication status of each session, newest last. Raises KeyError if `before` is unknown.

        `before` selects the sessions that started before that session, and `most` limits them to the newest. No others
        are read.
        """
        start = None
        store = self._library.store
        if before is not None:
            opening = await store.get("sessions", (before,))
            if opening is None:
                raise KeyError(before)
            start = opened_at(opening), before
        limit = None if most is None else most + (start is not None)
        scan = store.scan(summaries.TABLE, start=start, reverse=True, limit=limit)
        return [await self._progress_of(key, value) async for key, value in scan if key != start][:most][::-1]

    async def _progress_of(self, key: Key, value: bytes) -> SessionRow:
        session = SessionId(bytes(key[1]))  # type: ignore[arg-type]
        try:
            of = read_row(key, value) or await load_summary(self._library.store, session)
        except MalformedError:  # `verify` reports damaged records
            of = Summary(session, Millis(int(key[0])), None, ())
        filed = await self._library.store.get(DOSSIERS, (session,))
        deletion = await self._library.store.get(DELETIONS, (session,))
        dossier = None if filed is None else unpack(Placement, filed).chunk
        wanted = self._copies_wanted()
        row = session_replication(of, dossier, self._copies, self._library.chunks.has, wanted)
        return adjust_for_deletion(row, None if deletion is None else read_deletion(deletion))


async def load_summary(store: Store, session: SessionId) -> Summary:
    """Compute the summary of a stored session from all its records. Raises MalformedError."""
    kept = await load_one(store, session)
    assert kept is not None
    return kept.summary()
