"""The sessions to search, with their labels and notes. Only what has changed since the last search is read again."""

from typing import NamedTuple

import trio

from consensus.ids import SessionId
from node.search.matching import fold
from node.sessions import summaries
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index.annotations import Annotations
from node.sessions.index.entry_view import STAMP, VIEW
from node.store import Key, Store
from node.store.index_entry import IndexEntry


class AnnotationText(NamedTuple):
    """A label, a note, the reason for a hold, or the comment of a bookmark."""

    kind: str
    at: int | None
    text: str
    folded: str
    ms: int | None = None
    """The position of a bookmark."""


class SearchableSession(NamedTuple):
    """A session that has not been deleted. Sessions sort by their start."""

    started: int
    session: SessionId
    is_closed: bool | None
    """None if the session is on another device."""
    label: str
    annotations: tuple[AnnotationText, ...]


class _Annotated(NamedTuple):
    row: bytes
    entry: IndexEntry
    texts: tuple[AnnotationText, ...]


def session_counts(store: Store) -> tuple[int, ...]:
    """Return numbers that change whenever a session is opened, closed, restored or deleted."""
    return tuple(store.count(table) for table in (summaries.TABLE, "manifests", DELETIONS))


class SearchableSessions:
    """A cache of the list of sessions."""

    def __init__(self, store: Store, annotations: Annotations) -> None:
        self._store = store
        self._annotations = annotations
        self._annotated = dict[SessionId, _Annotated]()
        self._listed = list[SearchableSession]()
        self._state: object = None

    async def newest_first(self) -> list[SearchableSession]:
        """Return all sessions."""
        await self._annotations.prepare()
        state = session_counts(self._store), self._store.peek(VIEW, STAMP)
        if state != self._state:
            await self._read_annotations()
            self._listed = await self._list()
            self._state = state
        return self._listed

    async def _read_annotations(self) -> None:
        async for key, row in self._store.scan(VIEW, ("entry",)):
            known = self._annotated.get(session := _session_in(key))
            if (known is None or known.row != row) and (entry := self._annotations.open_row(session, row)) is not None:
                self._annotated[session] = _Annotated(row, entry, _texts(entry))

    async def _list(self) -> list[SearchableSession]:
        store = self._store
        positions: dict[SessionId, tuple[int, bool | None]] = {
            session: (known.entry.started or 0, None)
            for session, known in self._annotated.items()
            if known.entry.deletion is None
        }
        async for key, row in store.scan(summaries.TABLE):
            session = _session_in(key)
            positions[session] = int(key[0]), bool(row) or store.peek("manifests", (session,)) is not None
        async for key, _ in store.scan(DELETIONS):
            positions.pop(_session_in(key), None)
        await trio.lowlevel.checkpoint()
        listed = []
        for session, (started, is_closed) in positions.items():
            known = self._annotated.get(session)
            label, texts = ("", ()) if known is None else (known.entry.label, known.texts)
            listed.append(SearchableSession(started, session, is_closed, label, texts))
        return sorted(listed, reverse=True)


def _session_in(key: Key) -> SessionId:
    assert isinstance(key[-1], bytes)
    return SessionId(key[-1])


def _texts(entry: IndexEntry) -> tuple[AnnotationText, ...]:
    texts = [AnnotationText("label", None, entry.label, fold(entry.label))]
    texts += [AnnotationText("note", note.at, note.text, fold(note.text)) for note in entry.notes]
    texts += [AnnotationText("hold", hold.at, hold.text, fold(hold.text)) for hold in entry.holds]
    texts += [
        AnnotationText("bookmark", each.at, each.text, fold(each.text), each.position) for each in entry.bookmarks
    ]
    return tuple(each for each in texts if each.text)
