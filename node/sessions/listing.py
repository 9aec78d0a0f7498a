"""Session listings: the selection of sessions, their replication status, and their annotations."""

import heapq
import unicodedata
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import Any, Final, NamedTuple

from consensus.ids import Millis, SessionId
from node.layout import Journals
from node.sessions.calls import SessionAnchors, SessionAnnotations
from node.sessions.deletions.queries import adjust_for_deletion, deletion_of
from node.sessions.index import entry_view
from node.sessions.journal_lock import is_recording
from node.sessions.local import LocalSessions
from node.sessions.records import HOLDS, newest
from node.sessions.replicas.placement import stored_replication
from node.sessions.summaries import Summary
from node.store.files import ChunkFiles
from node.store.reading import Reader
from pipeline.clock import wall_ms
from pipeline.proofs.deletion import deletion_to_json

_UNANNOTATED: Final = SessionAnnotations(
    session="", started=None, label="", notes=[], holds=[], released_holds=[], legal_hold=False, deleted=False
)
_COUNTS: Final = ("chunks", "here", "missing", "replicated", "copies", "copies_wanted", "owed")
_ABSENT: Final = (
    "ended",
    "bytes_in",
    "bytes_out",
    "root",
    "gaps",
    "codec",
    "complete",
    "filed",
    "deletion",
    *_COUNTS,
)
STATES: Final = ("open", "sealed", "incomplete", "replicated", "deleted", "elsewhere")
LOOKUP_MAX: Final = 500
"""A page of up to this many sessions looks up their entries by ID; a longer list reads the whole index."""

Lookup = Callable[[Sequence[str] | None], Mapping[str, SessionAnnotations] | None]
"""A function that returns the annotations of the given sessions (None: all) by ID, or None if they are unreadable."""


class SessionList(NamedTuple):
    """The sessions that a list shows, the newest last."""

    rows: list[dict[str, Any]]
    more: bool
    """Whether older ones match as well."""
    annotated: bool
    """Whether their labels and notes could be read."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The filter of a listing. A field that is None or empty matches every session."""

    begin: int
    end: int | None
    """The session must have been running at some time from `begin` until before `end`. The end of a session on
    another device is unknown, so it must have started in that range.
    """
    longer_s: float | None
    shorter_s: float | None
    label: str
    """Text that the label must contain, normalised for comparison."""
    search: str
    states: frozenset[str]
    held: bool
    last: int | None
    before: tuple[int, str] | None = None
    """The start time and ID of the session that ended the previous page."""
    is_local: bool = False
    """Whether to omit the sessions whose records are only on other devices."""

    @property
    def started_before(self) -> int | None:
        """The time before which every matching session started, if there is one."""
        after_page = None if self.before is None else self.before[0] + 1
        return min((time for time in (self.end, after_page) if time is not None), default=None)

    @property
    def needs_annotations(self) -> bool:
        """Whether the filter depends on labels or notes."""
        return bool(self.label or self.search)

    def matches_summary(self, of: Summary, now: Millis) -> bool:
        """Return whether a local session matches the time and duration filters."""
        length_s = ((of.ended or now) - of.started) / 1000
        return (
            (of.ended or now) >= self.begin
            and (self.end is None or of.started < self.end)
            and (self.longer_s is None or length_s > self.longer_s)
            and (self.shorter_s is None or length_s < self.shorter_s)
        )

    def matches_annotations(self, session: str, entry: SessionAnnotations, held: bool) -> bool:
        """Return whether a session matches the search, label and legal hold filters."""
        if self.held and not (held or entry["holds"]):
            return False
        words = [
            entry["label"],
            *(note["text"] for note in entry["notes"]),
            *(hold["reason"] for hold in entry["holds"]),
        ]
        is_found = session.startswith(self.search) or any(self.search in fold_text(text) for text in words)
        return is_found and self.label in fold_text(entry["label"])

    def matches_row(self, row: Mapping[str, Any]) -> bool:
        """Return whether a row matches the state filter and, for a session on another device, the time filter."""
        return (
            (self.end is None or (row["started"] or 0) < self.end)
            and (row["chunks"] is not None or self.longer_s is self.shorter_s is None)
            and (not self.states or row["state"] in self.states)
        )


def list_sessions(
    local: LocalSessions,
    reader: Reader | None,
    lookup: Lookup,
    wanted: Selection,
    on_chain: Callable[[Sequence[dict[str, Any]]], Mapping[str, SessionAnchors]],
) -> SessionList:
    """Return the matching sessions. `reader` is None if there is no store; `on_chain` returns their anchors."""
    files = local.open_chunks()
    now = wall_ms()
    held = set() if reader is None else {bytes(key[0]).hex() for key, _ in reader.scan(HOLDS)}  # type: ignore[arg-type]
    is_page = wanted.last is not None and wanted.last <= LOOKUP_MAX and not (wanted.needs_annotations or wanted.held)
    # A page that does not depend on labels is chosen by the index's view, and only its own entries are opened.
    by_view = reader is not None and is_page and entry_view.is_fresh(reader)
    annotations_by_session = None if by_view else lookup(None)

    def fits(session: str) -> bool:
        return not (wanted.needs_annotations or wanted.held) or wanted.matches_annotations(
            session, (annotations_by_session or {}).get(session, _UNANNOTATED), session in held
        )

    rows = list[dict[str, Any]]()
    in_index = (
        _from_view(reader, wanted.started_before)
        if reader is not None and by_view
        else _from_annotations(annotations_by_session or {}, fits)
    )
    in_range = takewhile(lambda entry: entry[0] >= wanted.begin and not wanted.is_local, in_index)
    # A session can last any time, so one that started long before the range may still reach into it.
    for started, session, of in _candidates(reader, in_range, wanted.started_before, fits):
        if wanted.before is not None and (started, session) >= wanted.before:
            continue
        if reader is not None and of is not None:
            if not wanted.matches_summary(of, now):
                continue
            row = _row(reader, of, files)
        else:
            is_deleted = (
                annotations_by_session[session]["deleted"]
                if annotations_by_session
                else reader is not None and entry_view.is_deleted(reader, _id(session))
            )
            row = _remote_row(session, started, is_deleted=is_deleted)
        if wanted.matches_row(row):
            rows.append(row)
            if len(rows) - 1 == wanted.last:
                break
    shown = rows[: wanted.last][::-1]
    annotations_by_session = lookup([row["session"] for row in shown]) if by_view else annotations_by_session
    anchors = on_chain(shown)
    for row in shown:
        if annotations_by_session is None:
            row.update(label=None, notes=None, holds=None, released_holds=None)
        else:
            entry = annotations_by_session.get(row["session"], _UNANNOTATED)
            row.update(label=entry["label"], notes=entry["notes"], holds=entry["holds"])
            row["released_holds"] = entry.get("released_holds", [])  # the daemon may be of an earlier release
        row["legal_hold"] = row["session"] in held or bool(row["holds"])
        row["chain"] = anchors.get(row["session"])
        row["recorder"] = recorder_of(local.journals, row["session"]) if row["state"] == "open" else None
    return SessionList(shown, len(rows) > len(shown), annotations_by_session is not None)


def _id(session: str) -> SessionId:
    return SessionId(bytes.fromhex(session))


def _from_view(reader: Reader, end: int | None) -> Iterator[tuple[int, str]]:
    return ((started, session.hex()) for started, session in entry_view.newest_first(reader, end))


def _from_annotations(
    annotations_by_session: Mapping[str, SessionAnnotations], fits: Callable[[str], bool]
) -> Iterator[tuple[int, str]]:
    return iter(
        sorted(
            ((entry["started"] or 0, session) for session, entry in annotations_by_session.items() if fits(session)),
            reverse=True,
        )
    )


def _candidates(
    reader: Reader | None, in_index: Iterator[tuple[int, str]], end: int | None, fits: Callable[[str], bool]
) -> Iterator[tuple[int, str, Summary | None]]:
    """Yield the matching sessions that started before `end`, newest first.

    Each item is the start time, the ID, and the summary if the session is stored locally.
    """
    found = () if reader is None else newest(reader, end, lambda session: fits(session.hex()))
    here = ((summary.started, summary.session.hex(), summary) for summary in found)
    indexed = ((started, session, None) for started, session in in_index)
    for started, session, of in heapq.merge(here, indexed, key=lambda candidate: candidate[:2], reverse=True):
        if of is not None or reader is None or reader.get("sessions", (_id(session),)) is None:
            yield started, session, of


def recorder_of(journals: Journals, session: str) -> str | None:
    """Return "recording" or "paused" for an open session, or None if it has no recorder or that reports no state."""
    from node.sessions.pause_control import recorder_state

    folder = journals.of(SessionId(bytes.fromhex(session)))
    return (is_recording(folder) and recorder_state(folder)) or None


def _row(reader: Reader, of: Summary, files: ChunkFiles) -> dict[str, Any]:
    deletion = deletion_of(reader, of.session)
    return {
        **adjust_for_deletion(stored_replication(reader.get, of, files.has), deletion),
        "deletion": None if deletion is None else deletion_to_json(deletion),
        "ended": of.ended,
        "bytes_in": of.bytes_in,
        "bytes_out": of.bytes_out,
        "root": None if of.root is None else of.root.hex(),
        "gaps": of.gaps,
        "codec": of.codec,
    }


def _remote_row(session: str, started: int, *, is_deleted: bool) -> dict[str, Any]:
    """Return the row for a session whose records are not stored locally."""
    state = "deleted" if is_deleted else "elsewhere"
    return {**dict.fromkeys(_ABSENT), "session": session, "started": started or None, "state": state}


def fold_text(text: str) -> str:
    """Normalise text for comparison: ignore case, accents and repeated whitespace."""
    plain = unicodedata.normalize("NFKD", text.casefold())
    if plain.isascii():  # it has no accents, and looking at each letter is slow
        return " ".join(plain.split())
    return " ".join("".join([letter for letter in plain if not unicodedata.combining(letter)]).split())
