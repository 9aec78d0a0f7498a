"""The sessions to search, with their labels and notes. Only what has changed since the last search is read again."""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import trio

from consensus.ids import SessionId
from consensus.records import pack
from node.exits import CommandError, UsageError
from node.search.matching import fold, fold_with_variants
from node.sessions import summaries
from node.sessions.deletions.queries import DELETIONS
from node.sessions.device_notes import device_in
from node.sessions.index.annotations import Annotations
from node.sessions.index.entry_view import STAMP, VIEW
from node.sessions.records import SessionRecords, load_one
from node.sessions.workstations import is_node_prefix
from node.store import Key, Store
from node.store.index_entry import IndexEntry
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Participant, Role
from pipeline.sealing.restore import DamagedChunkError

_KEY: Final = b"K" * 32
_BEFORE_KEY: Final = [re.escape(pack(Participant(role, _KEY, bytes(64))).partition(_KEY)[0]) for role in Role]
_GUEST_KEY: Final = re.compile(b"(?:%b)(?=(.{32}))" % b"|".join(_BEFORE_KEY), re.DOTALL)
"""Finds the guests in a manifest's canonical encoding, which is many times faster than decoding it."""

Verdicts = dict[SessionId, bool]
"""The sessions that a filter does not rule out, each with whether it is known to match."""


class AnnotationText(NamedTuple):
    """A label, a note, the reason for a hold, the comment of a bookmark, or a guest whom the manifest names."""

    kind: str
    at: int | None
    text: str
    folded: str
    ms: int | None = None
    """The position of a bookmark."""
    guest: str = ""


class SearchableSession(NamedTuple):
    """A session that has not been deleted. Sessions sort by their start."""

    started: int
    session: SessionId
    is_closed: bool | None
    """None if the session is on another device."""
    label: str
    annotations: tuple[AnnotationText, ...]
    guests: Sequence[str] = ()
    """The guests who match the current query."""
    device: str | None = None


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
        self._ends = dict[SessionId, int]()
        self._devices = dict[SessionId, str | None]()
        self._visited = dict[str, list[SessionId]]()
        self._visited_state: object = None
        self._names = dict[SessionId, tuple[AnnotationText, ...]]()

    async def newest_first(self) -> list[SearchableSession]:
        """Return all sessions."""
        await self._annotations.prepare()
        state = session_counts(self._store), self._store.peek(VIEW, STAMP)
        if state != self._state:
            await self._read_annotations()
            self._listed = await self._list()
            kept = self._names.keys() & (each.session for each in self._listed)
            self._names = {session: self._names[session] for session in kept}
            self._state = state
        return self._listed

    async def running_between(self, begin: int, end: int | None) -> list[SearchableSession]:
        """Return the sessions that a listing shows for this range of time, newest first."""
        running = []
        for listed in await self.newest_first():
            ended = await self._end_of(listed) if listed.started < begin else listed.started
            if summaries.overlaps(listed.started, ended, begin, end):
                running.append(listed)
        return running

    async def _end_of(self, listed: SearchableSession) -> int:
        """Return when a session ended, or the current time if it is open. Another device may not have said when."""
        if listed.is_closed is None:
            where = self._annotated[listed.session].entry.whereabouts
            return listed.started + (0 if where is None else where.length_ms or 0)
        if listed.is_closed and listed.session not in self._ends:
            key = listed.started, listed.session
            summary = summaries.read_row(key, await self._store.get(summaries.TABLE, key) or b"")
            if summary is None and (records := await load_one(self._store, listed.session, with_heads=False)):
                summary = records.summary()
            if summary is not None and summary.ended:
                self._ends[listed.session] = summary.ended
        return self._ends.get(listed.session) or wall_ms()

    async def visited_by(self, guests: Sequence[str]) -> dict[SessionId, list[str]]:
        """Return the closed sessions whose manifests name any of these guests, each with those that it names."""
        if guests:
            await self._read_visits()
        sessions = dict[SessionId, list[str]]()
        for guest in guests:
            for session in self._visited.get(guest, ()):
                sessions.setdefault(session, []).append(guest)
        return sessions

    async def with_given_names(
        self, sessions: Sequence[SearchableSession], read: Callable[[SessionRecords], Mapping[str, str]]
    ) -> list[SearchableSession]:
        """Add the names that guests gave to the sessions' texts. `read` blocks, and is called once for a session."""
        await self._read_visits()
        visited = {session for each in self._visited.values() for session in each}
        for session in visited.intersection(each.session for each in sessions) - self._names.keys():
            with suppress(CommandError, DamagedChunkError):  # its title has no name either
                if records := await load_one(self._store, session, with_heads=False):
                    self._names[session] = tuple(
                        AnnotationText("guest", None, name, fold_with_variants(name), guest=guest)
                        for guest, name in (await trio.to_thread.run_sync(read, records)).items()
                    )
        return [
            each._replace(annotations=each.annotations + names) if (names := self._names.get(each.session)) else each
            for each in sessions
        ]

    async def attended_by(
        self, guest: str, names: Mapping[str, str], read: Callable[[SessionRecords], Mapping[str, str]] | None
    ) -> Verdicts:
        """Return the sessions of the guests or devices with these whole words in their name, or with this ID prefix.

        `names` are the owner's names for guests. With `read`, the names that guests gave count too.
        """
        if not (folded := fold(guest)):
            raise UsageError("the guest's name is empty: give a name or an ID")
        pattern = re.compile(rf"(?<!\w){re.escape(folded)}(?!\w)")
        sessions = await self.newest_first()
        await self._read_visits()
        if read is not None:
            await self.with_given_names(sessions, read)
        visited = {session for each in self._visited.values() for session in each}
        verdicts = Verdicts()
        for each in sessions:
            given = [name.text for name in self._names.get(each.session, ())] if read is not None else []
            is_unread = read is not None and each.session in visited and each.session not in self._names
            if any(pattern.search(fold(name)) for name in (*given, each.device or "")):
                verdicts[each.session] = True
            elif is_unread or not each.is_closed:  # the manifest, which lists the guests, is written last
                verdicts[each.session] = False
        for node, attended in self._visited.items():
            if is_node_prefix(folded, node) or pattern.search(fold(names.get(node, ""))):
                verdicts |= dict.fromkeys(attended, True)
        return verdicts

    async def _read_visits(self) -> None:
        if (state := session_counts(self._store)) != self._visited_state:
            visited = dict[str, list[SessionId]]()
            async for key, manifest in self._store.scan("manifests"):
                for guest in _GUEST_KEY.findall(manifest):
                    visited.setdefault(guest.hex(), []).append(_session_in(key))
            self._visited, self._visited_state = visited, state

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
            if is_closed and session not in self._devices:
                self._devices[session] = device_in(store.peek("manifests", (session,)))
            if device := self._devices.get(session):
                texts += (AnnotationText("guest", None, device, fold_with_variants(device)),)
            listed.append(SearchableSession(started, session, is_closed, label, texts, device=device))
        return sorted(listed, reverse=True)


def _session_in(key: Key) -> SessionId:
    assert isinstance(key[-1], bytes)
    return SessionId(key[-1])


def _texts(entry: IndexEntry) -> tuple[AnnotationText, ...]:
    texts: list[tuple[str, int | None, str, int | None]] = [("label", None, entry.label, None)]
    texts += [("note", note.at, note.text, None) for note in entry.notes]
    texts += [("hold", hold.at, hold.text, None) for hold in entry.holds]
    texts += [("bookmark", each.at, each.text, each.position) for each in entry.bookmarks]
    return tuple(AnnotationText(kind, at, text, fold_with_variants(text), ms) for kind, at, text, ms in texts if text)
