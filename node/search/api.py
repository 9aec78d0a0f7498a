"""The handlers that search. They need no network, so commands run them directly when no daemon is running."""

import math
import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import trio

from consensus.ids import SessionId
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError, explain_os_errors
from node.home.peer_names import PeerNames
from node.search import calls
from node.search.given_names import given_names
from node.search.index_files import SearchIndexFiles
from node.search.languages import OcrState, ocr_state
from node.search.matching import SearchQuery
from node.search.searcher import Searcher
from node.search.session_list import SearchableSession, SearchableSessions, Verdicts
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import OpenHome
from node.sessions.received.secret import secret_of
from node.sessions.records import SessionRecords
from node.sessions.storage.tiers import chunks_of
from pipeline.stream import Stream

IDLE_S: Final = 3600.0
"""The time after the last search at which the memory that searching needs is released."""
_UNREADABLE: Final = "the search index cannot be read"
_BAD_CURSOR: Final = "`after` is not the `next` of an earlier page of this search: start again without it"


class SearchApi:
    """The handlers of `search` and `find_sessions`. A thread calls `on_damage` when a session needs a new index."""

    def __init__(
        self, opened: OpenHome, annotations: Annotations, on_damage: Callable[[], None] = lambda: None
    ) -> None:
        self._opened = opened
        self._annotations = annotations
        self._on_damage = on_damage
        self._lock = trio.Lock()
        self._caches: tuple[SearchableSessions, Searcher] | None = None
        self._used = trio.Event()
        self._ocr: tuple[str, OcrState] | None = None
        """The setting `search.languages` at the last search, and what it meant."""

    def register(self, control: ControlServer) -> None:
        control.register(calls.SEARCH, self._search)
        control.register(calls.FIND_SESSIONS, self._find_sessions)

    async def release_when_idle(self) -> None:
        """Drop the caches whenever nobody has searched for a while. Runs until cancelled."""
        while True:
            self._used = trio.Event()
            with trio.move_on_after(IDLE_S):
                await self._used.wait()
            if not self._used.is_set():
                self._caches = None

    async def _search(self, request: Request[calls.SearchArguments]) -> calls.SearchResults:
        arguments = request.args
        if not 1 <= arguments.get("limit", calls.PAGE) <= calls.PAGE_MAX:
            raise UsageError(f"the limit must be from 1 to {calls.PAGE_MAX:,}: use `after` to get further pages")
        only = await self._resolve(arguments["session"]) if arguments.get("session") else None
        async with self._lock:
            listed, searcher = self._open_caches()
            query = SearchQuery(arguments["query"], await self._names())
            sessions, in_range = await listed.newest_first(), await _in_range(listed, arguments)
            if "sessions" in arguments:
                among = set(arguments["sessions"])
                sessions = [each for each in sessions if each.session.hex() in among]
                in_range = [each for each in in_range if each.session.hex() in among]
            with explain_os_errors(_UNREADABLE):
                in_range = await self._with_guests(listed, in_range, query, _kinds(arguments))
                return await trio.to_thread.run_sync(self._run, searcher, sessions, in_range, query, arguments, only)

    async def _find_sessions(self, request: Request[calls.FindSessionsArguments]) -> calls.FoundSessions:
        arguments = request.args
        async with self._lock:
            listed, searcher = self._open_caches()
            names = await self._names()
            verdicts = list[Verdicts]()
            with explain_os_errors(_UNREADABLE):
                if arguments["guest"]:
                    read = self._given_names if arguments["content"] else None
                    verdicts.append(await listed.attended_by(arguments["guest"], names, read))
                if arguments["query"]:
                    query, kinds = SearchQuery(arguments["query"], names), _kinds(arguments)
                    sessions = await self._with_guests(listed, await listed.newest_first(), query, kinds)
                    verdicts.append(await trio.to_thread.run_sync(self._containing, searcher, sessions, query, kinds))
        possible = set.intersection(*map(set, verdicts)) if verdicts else set()
        certain = {session for session in possible if all(verdict[session] for verdict in verdicts)}
        return {
            "sessions": sorted(session.hex() for session in certain),
            "undecided": sorted(session.hex() for session in possible - certain),
        }

    def _containing(
        self, searcher: Searcher, sessions: Sequence[SearchableSession], query: SearchQuery, kinds: Sequence[str]
    ) -> Verdicts:
        """Return the sessions with a hit, and those whose index is not complete."""
        if not query.words:
            raise UsageError("the search text is empty: give one or more words")
        is_enabled = self._refresh(searcher)
        verdicts = {each.session: True for each in sessions if searcher.has_hit(each, query, kinds)}
        if is_enabled and not set(kinds).isdisjoint(calls.CONTENT_KINDS):
            return {each.session: False for each in sessions if not searcher.covers(each.session)} | verdicts
        return verdicts

    def _open_caches(self) -> tuple[SearchableSessions, Searcher]:
        self._used.set()
        if self._caches is None:
            files = SearchIndexFiles(self._opened.home.search, self._opened.secrets.masters)
            searcher = Searcher(files, trio.from_thread.check_cancelled, self._on_damage)
            self._caches = SearchableSessions(self._opened.store, self._annotations), searcher
        return self._caches

    def _refresh(self, searcher: Searcher) -> bool:
        """Prepare for a search, and return whether the index is on."""
        home = self._opened.home
        if not (is_enabled := home.config().search_index):
            home.search.remove_all()
        searcher.skipped.clear()
        searcher.refresh()
        return is_enabled

    async def _names(self) -> dict[str, str]:
        return await trio.to_thread.run_sync(PeerNames(self._opened.home.names).all)

    async def _with_guests(
        self, listed: SearchableSessions, sessions: list[SearchableSession], query: SearchQuery, kinds: Sequence[str]
    ) -> list[SearchableSession]:
        """Add what is known of the sessions' guests without the index."""
        if "guest" not in kinds:
            return sessions
        if visited := await listed.visited_by(query.guests()):
            sessions = [
                each._replace(guests=visited[each.session]) if each.session in visited else each for each in sessions
            ]
        if query.words and not self._opened.home.config().search_index:
            return await listed.with_given_names(sessions, self._given_names)
        return sessions

    def _given_names(self, records: SessionRecords) -> dict[str, str]:
        files = chunks_of(self._opened.home)
        names = given_names(records, files, partial(secret_of, self._opened.secrets, records))
        if not names and not all(files.is_local(each.file) for each in records.chunks if each.stream is Stream.AUDIT):
            raise UnavailableError("its audit trail is not on this disk")
        return names

    async def _resolve(self, prefix: str) -> SessionId:
        if not is_id_prefix(prefix):
            raise UsageError(f"{prefix} is not a session ID or ID prefix: run `lucid-node sessions` to list them")
        return resolve_prefix(prefix, await self._annotations.find_by_prefix(prefix))

    def _run(
        self,
        searcher: Searcher,
        sessions: Sequence[SearchableSession],
        in_range: Sequence[SearchableSession],
        query: SearchQuery,
        arguments: calls.SearchArguments,
        only: SessionId | None,
    ) -> calls.SearchResults:
        config = self._opened.home.config()
        kinds = _kinds(arguments)
        self._refresh(searcher)
        results, following = _page(searcher, in_range, query, kinds, arguments, only) if query.words else ([], None)
        searcher.refresh()  # the search may have removed a damaged index
        setting, before = config.search_languages, self._ocr
        if self._ocr is None or self._ocr[0] != setting or self._ocr[1].problem or self._ocr[1].missing:
            self._ocr = setting, ocr_state(setting)
        status = searcher.status(sessions, enabled=config.search_index, ocr=self._ocr[1])
        if self._ocr != before and config.search_index and status["waiting"]:
            self._on_damage()  # a language may have been installed, which the indexer's scheduler cannot see
        content = arguments["content"] and config.search_index
        return {
            "sessions": results,
            "next": following,
            "content": content,
            "incomplete": bool(searcher.skipped),
            "index": status,
        }


async def _in_range(listed: SearchableSessions, arguments: calls.SearchArguments) -> list[SearchableSession]:
    """Return the sessions that the dates select, newest first."""
    since = arguments.get("since", 0)
    if arguments.get("overlap"):
        return await listed.running_between(since, arguments.get("until"))
    sessions = await listed.newest_first()
    if "since" not in arguments and "until" not in arguments:
        return sessions
    return [each for each in sessions if each.started and since <= each.started < arguments.get("until", math.inf)]


def _kinds(arguments: calls.SearchArguments | calls.FindSessionsArguments) -> Sequence[str]:
    allowed = calls.KINDS if arguments["content"] else calls.ANNOTATION_KINDS
    kind = arguments.get("kind")
    if not kind:
        return allowed
    if kind not in calls.KINDS:
        raise UsageError(f"the kind must be one of {', '.join(calls.KINDS)}")
    if kind not in allowed:
        raise CheckFailedError(f"a search for the kind {kind} requires the scope watch, which you do not have")
    return (kind,)


def _page(
    searcher: Searcher,
    sessions: Sequence[SearchableSession],
    query: SearchQuery,
    kinds: Sequence[str],
    arguments: calls.SearchArguments,
    only: SessionId | None,
) -> tuple[list[calls.SessionHits], str | None]:
    """Return a page and the cursor of the next: the last session as STARTED-ID or, within one session, a hit number."""
    after = arguments.get("after", "")
    limit = arguments.get("limit", calls.PAGE)
    if only is not None:
        if not re.fullmatch("[0-9]{0,9}", after):
            raise UsageError(_BAD_CURSOR)
        first = int(after or 0)
        session = next((each for each in sessions if each.session == only), None)
        hits = [] if session is None else searcher.search_one(session, query, kinds, first, limit)
        return hits, str(first + limit) if hits and hits[0]["more"] else None
    if after:
        if (cursor := re.fullmatch("([0-9]{1,20})-([0-9a-f]{64})", after)) is None:
            raise UsageError(_BAD_CURSOR)
        last = int(cursor[1]), bytes.fromhex(cursor[2])
        sessions = [each for each in sessions if (each.started, each.session) < last]
    hits, has_more = searcher.search_all(sessions, query, kinds, limit)
    return hits, f"{hits[-1]['started'] or 0}-{hits[-1]['session']}" if has_more else None
