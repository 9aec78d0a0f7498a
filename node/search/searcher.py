"""Finds the hits of a query. The Bloom filters stay in memory, so only the parts that may match are read."""

from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.exits import reason
from node.search.calls import CONTENT_KINDS, IndexingFailure, SearchHit, SearchIndexStatus, SessionHits
from node.search.index_files import IndexedSession, SearchEntry, SearchIndexFiles
from node.search.languages import OcrState
from node.search.matching import FOLDING, SearchQuery
from node.search.session_list import AnnotationText, SearchableSession

HITS_SHOWN: Final = 3
"""The hits that a search of all sessions lists for each one."""

_Hit = AnnotationText | SearchEntry


class Searcher:
    """The searcher of one index. Its methods block, and call `checkpoint` often so that it can cancel them.

    `on_damage` is called after a damaged index of a session has been removed.
    """

    def __init__(self, files: SearchIndexFiles, checkpoint: Callable[[], None], on_damage: Callable[[], None]) -> None:
        self._files = files
        self._checkpoint = checkpoint
        self._on_damage = on_damage
        self._summaries = dict[SessionId, IndexedSession]()
        self._stamps = dict[SessionId, object]()
        self._revision: bytes | None = None
        self._unreadable_summaries = dict[SessionId, str]()
        self.skipped = dict[SessionId, str]()
        """Why a search left out some of a session's index. Clear it before each search."""

    def refresh(self) -> None:
        """Read the summaries that have changed. Raises OSError if the index cannot be listed."""
        revision = self._files.revision()
        sessions = set(self._unreadable_summaries)
        if revision is None or revision != self._revision:
            sessions |= self._stamps.keys() | self._files.directory.sessions()
        for session in sessions:
            try:
                self._refresh_summary(session)
            except OSError as error:
                self._unreadable_summaries[session] = self._describe(session, error)
            else:
                self._unreadable_summaries.pop(session, None)
        self._revision = revision

    def _refresh_summary(self, session: SessionId) -> None:
        if self._stamps.get(session) != (stamp := self._files.stamp(session)):
            self._checkpoint()
            self._summaries.pop(session, None)
            if (summary := self._files.summary(session)) is not None:
                self._summaries[session] = summary
            self._stamps[session] = stamp

    def _describe(self, session: SessionId, error: OSError) -> str:
        return (
            f"{error.filename or self._files.directory.of(session)} cannot be read ({reason(error)}): "
            "check its owner and permissions, or run `lucid-node search --rebuild`"
        )

    def search_all(
        self, sessions: Sequence[SearchableSession], query: SearchQuery, kinds: Collection[str], limit: int
    ) -> tuple[list[SessionHits], bool]:
        """Return the first hits of up to `limit` sessions, and whether more sessions match."""
        results = list[SessionHits]()
        for session in sessions:
            if hits := [*islice(self._find(session, query, kinds), HITS_SHOWN + 1)]:
                if len(results) == limit:
                    return results, True
                results.append(self._format(session, query, hits, HITS_SHOWN))
        return results, False

    def search_one(
        self, session: SearchableSession, query: SearchQuery, kinds: Collection[str], first: int, limit: int
    ) -> list[SessionHits]:
        """Return up to `limit` hits of one session, from hit number `first` on."""
        hits = [*islice(self._find(session, query, kinds), first, first + limit + 1)]
        return [self._format(session, query, hits, limit)] if hits else []

    def has_hit(self, session: SearchableSession, query: SearchQuery, kinds: Collection[str]) -> bool:
        """Return whether a search lists a session."""
        return next(self._find(session, query, kinds), None) is not None

    def covers(self, session: SessionId) -> bool:
        """Return whether the last search had all of a session's index."""
        summary = self._summaries.get(session)
        return summary is not None and summary.is_finished and session not in self.skipped

    def _find(self, session: SearchableSession, query: SearchQuery, kinds: Collection[str]) -> Iterator[_Hit]:
        for annotation in session.annotations:
            if annotation.kind in kinds and query.matches(annotation.folded):
                yield annotation
        summary = self._summaries.get(session.session)
        if session.guests and (summary is None or not summary.has_events):
            yield from (AnnotationText("guest", None, "", "", guest=guest) for guest in session.guests)
        if any(kind in kinds for kind in CONTENT_KINDS):
            yield from (entry for entry in self._find_in_index(session.session, query) if entry.kind in kinds)

    def _find_in_index(self, session: SessionId, query: SearchQuery) -> Iterator[SearchEntry]:
        if problem := self._unreadable_summaries.get(session):
            self.skipped[session] = problem
        if (summary := self._summaries.get(session)) is None:
            return
        if summary.folding != FOLDING:
            query = query.for_old_index
        for number, bits in enumerate(summary.filters):
            if query.may_match(bits):
                self._checkpoint()
                try:
                    yield from self._files.find_in_part(session, number, query)
                except OSError as error:
                    self.skipped[session] = self._describe(session, error)
                except MalformedError:
                    self._files.directory.remove(session)
                    self._on_damage()
                    return

    def _format(self, session: SearchableSession, query: SearchQuery, hits: list[_Hit], limit: int) -> SessionHits:
        result: SessionHits = {
            "session": session.session.hex(),
            "started": session.started or None,
            "label": session.label,
            "hits": [self._format_hit(session.session, query, each) for each in hits[:limit]],
            "more": len(hits) > limit,
        }
        if session.device:
            result["device"] = session.device
        return result

    def _format_hit(self, session: SessionId, query: SearchQuery, hit: _Hit) -> SearchHit:
        second: float | None
        if isinstance(hit, AnnotationText):
            at, guest, guest_name = hit.at, hit.guest, ""
            second = None if hit.ms is None else hit.ms / 1000
        else:
            at, guest, guest_name = self._summaries[session].zero + hit.ms, hit.guest, hit.guest_name
            second = (hit.ms // 10 + 1) / 100  # times are rounded, so the exact one could show the previous frame
        return {
            "kind": hit.kind,
            "snippet": query.snippet(hit.text),
            "at": at,
            "second": second,
            "guest": guest or None,
            "guest_name": guest_name,
            "url": f"/sessions/{session.hex()}" if second is None else f"/play/{session.hex()}?t={second}",
        }

    def status(self, sessions: Sequence[SearchableSession], *, enabled: bool, ocr: OcrState) -> SearchIndexStatus:
        """Count the indexed sessions and the others."""
        indexed = unclosed = waiting = 0
        unreadable = self._unreadable_summaries | self.skipped
        failures = dict[str, IndexingFailure]()
        for session in sessions:
            summary = self._summaries.get(session.session)
            if session.is_closed is None:
                continue
            if not session.is_closed:
                unclosed += 1
            elif problem := unreadable.get(session.session, "" if summary is None else summary.problem):
                first = IndexingFailure(reason=problem, sessions=0, newest=session.session.hex())
                failures.setdefault(problem, first)["sessions"] += 1
            elif summary is not None and summary.is_finished and not summary.lacks(ocr.languages):
                indexed += 1
            else:
                waiting += 1
        return {
            "enabled": enabled,
            "indexed": indexed,
            "unindexed": unclosed + waiting + sum(failure["sessions"] for failure in failures.values()),
            "open": unclosed,
            "waiting": waiting,
            "failures": [*failures.values()],
            "ocr_problem": ocr.problem,
            "languages": ocr.languages,
            "missing_languages": ocr.missing,
        }
