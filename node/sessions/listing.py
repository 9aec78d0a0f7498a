"""Session listings: the selection of sessions, their replication status, and their annotations."""

import heapq
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import cache
from itertools import islice, takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, TypedDict, cast

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from node.control.client import PATIENCE_S, DaemonUnresponsiveError, NoDaemonError, ask
from node.exits import CommandError, UnavailableError
from node.home.layout import Journals
from node.home.peer_names import PeerNames
from node.sessions import calls
from node.sessions.archive.links import DeliveryState
from node.sessions.deletions.queries import adjust_for_deletion, deletion_of
from node.sessions.device_notes import device_in, device_of_open_session
from node.sessions.index import entry_view
from node.sessions.index.lookup_client import annotations_of
from node.sessions.local import LocalSessions
from node.sessions.onchain.former_rows import anchoring_networks
from node.sessions.protection import KnownBackups, Protection
from node.sessions.read_home import open_for_reading
from node.sessions.received.rows import RECEIVED, SessionOrigin, read_received
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import HOLDS, load, newest, sessions_in
from node.sessions.replicas.placement import stored_replication
from node.sessions.summaries import Summary, overlaps
from node.sessions.workstations import Workstation, recording_node, workstation_of
from node.store.chunks.files import ChunkFiles
from node.store.reading import Reader, has_store
from node.text.ordinary_text import fold_text
from pipeline.clock import wall_ms
from pipeline.proofs.deletion import DeletionJson, deletion_to_json, read_deletion
from pipeline.proofs.extent import joined_gaps, recorded_ms

if TYPE_CHECKING:
    from node.wallet.vault import Secrets

_UNANNOTATED: Final = calls.SessionAnnotations(
    session="", started=None, label="", notes=[], holds=[], released_holds=[], legal_hold=False, deleted=False
)
STATES: Final = ("open", "sealed", "incomplete", "replicated", "deleted", "elsewhere")
LOOKUP_MAX: Final = 500
"""A page of up to this many sessions looks up their entries by ID; a longer list reads the whole index."""
ASKED_MAX: Final = 500
"""The most sessions to request from the daemon by ID. For more, all sessions are requested."""

Unlock = Callable[[], "Secrets | None"]
"""A function that returns the node's keys, or None if they are locked."""
Lookup = Callable[[Sequence[str] | None], Mapping[str, calls.SessionAnnotations] | None]
"""A function that returns the annotations of the given sessions (None: all) by ID, or None if they are unreadable."""


class ReceivedSession(TypedDict):
    """The origin of a session that another node recorded."""

    recorder: str
    name: str
    """The owner's name for the recorder, if any."""
    at: int
    source_deletion: DeletionJson | None
    """The recorder's deletion of its own copy."""


def received_json(received: SessionOrigin | None, names: PeerNames) -> ReceivedSession | None:
    """Return the origin of a session for JSON and pages, or None for an own session."""
    if received is None:
        return None
    deletion = deletion_to_json(read_deletion(received.source_deletion)) if received.source_deletion else None
    recorder = received.recorder.hex()
    return {"recorder": recorder, "name": names.get(recorder), "at": received.at, "source_deletion": deletion}


class ListedSession(TypedDict):
    """A row of a listing. The fields of `SessionRow` and the sizes are None for a session on another device."""

    session: str
    started: int | None
    state: str
    complete: bool | None
    chunks: int | None
    here: int | None
    missing: int | None
    replicated: int | None
    copies: int | None
    copies_wanted: int | None
    owed: int | None
    filed: bool | None
    deletion: DeletionJson | None
    ended: int | None
    bytes_in: int | None
    bytes_out: int | None
    root: str | None
    gaps: int | None
    codec: str | None
    label: str | None
    """None, like the notes and the holds, if the annotations cannot be decrypted."""
    notes: list[calls.SessionNote] | None
    holds: list[calls.SessionHold] | None
    released_holds: list[calls.SessionHoldRelease] | None
    legal_hold: bool
    hold_state: str | None
    stored_on: calls.SessionLocation | None
    received: ReceivedSession | None
    archives: dict[str, DeliveryState] | None
    chain: calls.SessionAnchors | None
    former_networks: list[str] | None
    """The names of the networks that anchored it before the node moved, if there are any."""
    recorder: str | None
    device: str | None
    """The name that the device of an unattended visit had at the time."""
    protection: Protection | None
    """None for a deleted session too."""


_BLANK: Final = cast("ListedSession", dict.fromkeys(ListedSession.__annotations__) | {"legal_hold": False})


class SessionList(NamedTuple):
    """The sessions that a list shows, the newest last."""

    rows: list[ListedSession]
    more: bool
    """Whether older ones match as well."""
    annotated: bool
    """Whether their labels and notes could be read."""
    has_local: bool
    """Whether this node stores any session, matching or not."""
    undecided: list[str]
    """The sessions that were left out only because something that the filter asks is not known here."""


class SessionExtent(NamedTuple):
    """The length of a closed session and the number of its gaps, as the player shows them, and that of its guests."""

    length_ms: int
    gaps: int
    guests: int


@dataclass(frozen=True, slots=True)
class Selection:
    """The sessions to list, search, change or export. A field that is None or empty matches every session."""

    begin: int = 0
    end: int | None = None
    """The session must have been running at some time from `begin` until before `end`. If another device has not said
    how long its session is, that must have started in the range.
    """
    longer_s: float | None = None
    shorter_s: float | None = None
    label: str = ""
    """Text that the label must contain, normalised for comparison."""
    search: str = ""
    states: frozenset[str] = frozenset()
    held: bool = False
    last: int | None = None
    before: tuple[int, str] | None = None
    """The start time and ID of the session that ended the previous page."""
    is_local: bool = False
    """Whether to omit the sessions whose records are only on other devices."""
    recorders: frozenset[str] = frozenset()
    """The names or ID prefixes of workstations, normalised for comparison. One of them must have recorded it."""
    guest: str = ""
    """A guest's name, whole words of it, or a prefix of the guest's ID."""
    words: str = ""
    """What a search must find in the session, as a hit of `kind` if that is given."""
    kind: str = ""
    may_watch: bool = True
    """Whether `guest` and `words` may be compared with decrypted content."""
    visible: frozenset[str] | None = None
    """The node IDs of the only workstations that the reader may know about. None if the reader is not limited."""
    found: frozenset[str] | None = None
    """The sessions that match `guest` and `words`, which node/search/selecting.py fills in."""
    undecided: frozenset[str] = frozenset()
    """The sessions for which it could not tell."""

    @property
    def is_everything(self) -> bool:
        """Whether it has no filter."""
        return replace(self, may_watch=True) == Selection()

    @property
    def needs_search(self) -> bool:
        """Whether the filter depends on guests or on the search index."""
        return bool(self.guest or self.words)

    @property
    def omits_elsewhere(self) -> bool:
        """Whether only sessions on this device match. Only signed records can show a limited reader's workstation."""
        return self.is_local or self.visible is not None

    @property
    def needs_whereabouts(self) -> bool:
        """Whether the filter depends on what other devices say about their sessions."""
        return not self.omits_elsewhere and bool(self.begin or self.recorders or self.needs_search)

    @property
    def started_before(self) -> int | None:
        """The time before which every matching session started, if there is one."""
        after_page = None if self.before is None else self.before[0] + 1
        return min((time for time in (self.end, after_page) if time is not None), default=None)

    @property
    def needs_annotations(self) -> bool:
        """Whether the filter depends on labels or notes."""
        return bool(self.label or self.search)

    @property
    def is_plain_page(self) -> bool:
        """Whether it selects a short page without looking at labels, notes or holds."""
        return self.last is not None and self.last <= LOOKUP_MAX and not (self.needs_annotations or self.held)

    def matches_summary(self, of: Summary, now: Millis) -> bool:
        """Return whether a local session matches the time and duration filters."""
        length_s = ((of.ended or now) - of.started) / 1000
        return (
            overlaps(of.started, of.ended or now, self.begin, self.end)
            and (self.longer_s is None or length_s > self.longer_s)
            and (self.shorter_s is None or length_s < self.shorter_s)
        )

    def matches_annotations(self, session: str, entry: calls.SessionAnnotations, held: bool) -> bool:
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

    def matches_workstation(self, recorder: Workstation) -> bool:
        """Return whether the sessions of a workstation match the recorder filter, and are visible to the reader."""
        is_visible = self.visible is None or recorder.node in self.visible
        return is_visible and (not self.recorders or any(map(recorder.is_called, self.recorders)))

    def matches_row(self, row: ListedSession) -> bool:
        """Return whether a row matches the state filter and, for a session on another device, the time filter."""
        return (
            (self.end is None or (row["started"] or 0) < self.end)
            and (row["chunks"] is not None or self.longer_s is self.shorter_s is None)
            and (not self.states or row["state"] in self.states)
        )


def list_sessions(local: LocalSessions, wanted: Selection, unlock: Unlock | None = None) -> SessionList:
    """Return the matching sessions with their annotations and anchors. Blocks; raises CommandError.

    The daemon supplies the annotations. If none answers, they are decrypted with the keys from `unlock`, if given.
    """
    with _opened(local, wanted, unlock) as (reader, lookup):
        return _list(local, reader, lookup, wanted)


def matching_ids(local: LocalSessions, wanted: Selection, unlock: Unlock | None = None) -> frozenset[str]:
    """Return only the IDs of the sessions that `list_sessions` returns, which is faster."""
    with _opened(local, wanted, unlock) as (reader, lookup):
        has_elsewhere = reader is not None and (not entry_view.is_fresh(reader) or _has_elsewhere(reader))
        needs_index = wanted.needs_annotations or wanted.held or (has_elsewhere and not wanted.omits_elsewhere)
        rows = _Matcher(local, reader, wanted, lookup(None) if needs_index else None).rows(by_view=False)
        return frozenset(row["session"] for row in islice(rows, wanted.last and min(wanted.last, sys.maxsize)))


@contextmanager
def _opened(local: LocalSessions, wanted: Selection, unlock: Unlock | None) -> Iterator[tuple[Reader | None, Lookup]]:
    """Yield the store, or None if there is none, and the source of annotations."""
    paths = local.records
    with open_for_reading(paths) if has_store(paths.store) or paths.redo.exists() else nullcontext() as reader:

        def lookup(sessions: Sequence[str] | None) -> Mapping[str, calls.SessionAnnotations] | None:
            try:
                return annotations_of(paths.root, sessions)
            except (NoDaemonError, DaemonUnresponsiveError):
                if unlock is None:
                    raise
            annotations = decrypt_annotations(reader, unlock, sessions)
            if annotations is None and wanted.needs_annotations:
                raise UnavailableError(
                    "labels and notes are encrypted: use --passphrase-file FILE or start the node to search them"
                )
            return annotations

        yield reader, lookup


def is_changeable(row: ListedSession) -> bool:
    """Return whether a session still exists, or still has a hold to release."""
    return row["state"] != "deleted" or row["legal_hold"]


def extents_of(local: LocalSessions, rows: Sequence[ListedSession]) -> list[SessionExtent | None]:
    """Return the extent of each listed session that is closed and on this device. Blocks; raises CommandError."""
    if not any(row["ended"] for row in rows):
        return [None] * len(rows)
    with open_for_reading(local.records) as reader:
        return [_extent(reader, _id(row["session"])) for row in rows]


def _extent(reader: Reader, session: SessionId) -> SessionExtent | None:
    with suppress(MalformedError):  # `doctor` reports damaged records, and the other sessions must still be listed
        if (records := load(reader, session, with_heads=False)) and (manifest := records.manifest):
            return SessionExtent(
                recorded_ms(records.opening, records.chunks, manifest.ended),
                len(joined_gaps(manifest.gaps)),
                len({guest.key for guest in manifest.participants}),
            )
    return None


def _list(local: LocalSessions, reader: Reader | None, lookup: Lookup, wanted: Selection) -> SessionList:
    """Return the matching sessions. `reader` is None if there is no store."""
    # A page that does not depend on labels is chosen by the index's view, and only its own entries are opened.
    has_view = reader is not None and wanted.is_plain_page and entry_view.is_fresh(reader)
    by_view = has_view and not (wanted.needs_whereabouts and reader is not None and _has_elsewhere(reader))
    annotations = None if by_view else lookup(None)
    matcher = _Matcher(local, reader, wanted, annotations)
    matching = matcher.rows(by_view=has_view and annotations is None)
    rows = list(islice(matching, None if wanted.last is None else min(wanted.last + 1, sys.maxsize)))
    shown = rows[: wanted.last][::-1]
    ids = [row["session"] for row in shown]
    annotations = lookup(ids) if by_view else annotations
    anchors = _anchors(local.records.root, ids)
    former = {} if reader is None else anchoring_networks(local.former_networks, reader, ids)
    backups = KnownBackups.load(local.backups)
    for row in shown:
        if row["chunks"] is not None:
            row["protection"] = backups.protection(cast("calls.SessionRow", row))
        if annotations is not None:
            _annotate(row, annotations.get(row["session"], _UNANNOTATED))
        row["legal_hold"] = row["session"] in matcher.held or bool(row["holds"])
        row["chain"] = anchors.get(row["session"])
        row["former_networks"] = former.get(row["session"])
        row["recorder"] = recorder_of(local.journals, row["session"]) if row["state"] == "open" else None
        _add_origin(row, local, reader)
    has_local = reader is not None and reader.count("sessions") > 0
    return SessionList(shown, len(rows) > len(shown), annotations is not None, has_local, matcher.undecided)


def _add_origin(row: ListedSession, local: LocalSessions, reader: Reader | None) -> None:
    session = _id(row["session"])
    row["archives"] = local.links.states(session) if local.links.path.exists() else {}
    if reader is not None:
        row["received"] = received_json(read_received(reader.get(RECEIVED, (session,))), local.names)
    if row["state"] == "open":
        row["device"] = device_of_open_session(local.journals.of(session))
    elif reader is not None:
        row["device"] = device_in(reader.get("manifests", (session,)))


def _has_elsewhere(reader: Reader) -> bool:
    return any(reader.get("sessions", (session,)) is None for _, session in entry_view.newest_first(reader, None))


class _Matcher:
    """Finds the sessions of a selection. `reader` is None if there is no store."""

    def __init__(
        self,
        local: LocalSessions,
        reader: Reader | None,
        wanted: Selection,
        annotations: Mapping[str, calls.SessionAnnotations] | None,
    ) -> None:
        if wanted.needs_search and wanted.found is None:
            raise ValueError("only node.search.selecting can apply a selection by guest or by words")
        self._local = local
        self._reader = reader
        self._wanted = wanted
        self._annotations = annotations or {}
        self._name_of = cache(local.names.get)
        self.held = {session.hex() for session in sessions_in(reader, HOLDS)}
        self.undecided = list[str]()
        """The sessions so far that match as far as the filters can tell, which is not far enough."""

    def rows(self, *, by_view: bool) -> Iterator[ListedSession]:
        """Yield the rows of the matching sessions, newest first and without annotations."""
        wanted, reader = self._wanted, self._reader
        in_index: Iterator[tuple[int, str]] = iter(())
        if not wanted.omits_elsewhere and reader is not None and by_view:
            in_range = takewhile(lambda entry: entry[0] >= wanted.begin, _from_view(reader, wanted.started_before))
            in_index = (entry for entry in in_range if self._fits(entry[1]))
        elif not wanted.omits_elsewhere:
            in_index = _from_annotations(self._annotations, self._fits_elsewhere)
        # A session can last any time, so one that started long before the range may still reach into it.
        candidates = _candidates(reader, in_index, wanted.started_before, self._fits_here)
        for row in filter(wanted.matches_row, self._rows_of(candidates)):
            if not self._is_undecided(row):
                yield row
            elif row["state"] != "deleted":
                self.undecided.append(row["session"])

    def _fits(self, session: str) -> bool:
        wanted = self._wanted
        if wanted.found is not None and session not in wanted.found and session not in wanted.undecided:
            return False
        return not (wanted.needs_annotations or wanted.held) or wanted.matches_annotations(
            session, self._annotations.get(session, _UNANNOTATED), session in self.held
        )

    def _fits_here(self, session: str) -> bool:
        if not self._fits(session):
            return False
        if not self._wanted.recorders and self._wanted.visible is None:
            return True
        assert self._reader is not None
        node = recording_node(self._reader, _id(session))
        return node is not None and self._wanted.matches_workstation(Workstation(node, self._name_of(node)))

    def _fits_elsewhere(self, session: str) -> bool:
        entry = self._annotations[session]
        where = entry.get("stored_on")
        length_ms = 0 if where is None else where["length_ms"] or 0
        is_too_early = entry["started"] is not None and entry["started"] + length_ms < self._wanted.begin
        if is_too_early or not self._fits(session):
            return False
        if where is None or not self._wanted.recorders:
            return True
        there = workstation_of(where)
        return any(map(self._wanted.matches_workstation, (there, there._replace(name=self._name_of(there.node)))))

    def _is_undecided(self, row: ListedSession) -> bool:
        if row["session"] in self._wanted.undecided:
            return True
        if row["chunks"] is not None:
            return False
        where = self._annotations.get(row["session"], _UNANNOTATED).get("stored_on")
        return bool((self._wanted.recorders and where is None) or (self._wanted.begin and row["started"] is None))

    def _rows_of(self, candidates: Iterator[tuple[int, str, Summary | None]]) -> Iterator[ListedSession]:
        """Yield the rows of the candidates that belong on the page and match the time filters."""
        wanted, reader, annotations = self._wanted, self._reader, self._annotations
        files, now = self._local.open_chunks(), wall_ms()
        for started, session, summary in candidates:
            if wanted.before is not None and (started, session) >= wanted.before:
                continue
            if reader is None or summary is None:
                is_deleted = (
                    annotations[session]["deleted"]
                    if annotations
                    else reader is not None and entry_view.is_deleted(reader, _id(session))
                )
                state = "deleted" if is_deleted else "elsewhere"
                yield {**_BLANK, "session": session, "started": started or None, "state": state}
            elif wanted.matches_summary(summary, now):
                yield _row(reader, summary, files)


def _annotate(row: ListedSession, entry: calls.SessionAnnotations) -> None:
    row["label"] = entry["label"]
    row["notes"] = entry["notes"]
    row["holds"] = entry["holds"]
    row["released_holds"] = entry.get("released_holds", [])  # the daemon may be of an earlier release
    row["hold_state"] = entry.get("hold_state")
    row["stored_on"] = entry.get("stored_on")


def decrypt_annotations(
    reader: Reader | None, unlock: Unlock, sessions: Sequence[str] | None
) -> dict[str, calls.SessionAnnotations] | None:
    """Decrypt the annotations of the given sessions or of all, without a daemon."""
    if reader is None or not reader.count(entry_view.INDEX):
        return {}
    if (secrets := unlock()) is None:
        return None
    from node.sessions.index.entry_rows import entry_json, read_entries

    masters = secrets.masters
    named = None if sessions is None else [_id(session) for session in sessions]
    entries = read_entries(reader, masters, named)
    if entries is None:
        from node.sessions.index.annotations import read_index

        entries = [*read_index(masters, [piece for _, piece in reader.scan(entry_view.INDEX)]).entries().values()]
    return {entry.session.hex(): entry_json(entry, reader.get) for entry in entries}


def _anchors(root: Path, sessions: list[str]) -> Mapping[str, calls.SessionAnchors]:
    """Return the sessions' state on the chain from the running daemon, or nothing if it is unavailable."""
    some = calls.AnchorsArguments(sessions=sessions) if len(sessions) <= ASKED_MAX else None
    try:
        return ask(root, calls.ANCHORS, some, patience_s=PATIENCE_S / 2)["sessions"]
    except (NoDaemonError, CommandError, TimeoutError):  # includes a daemon of an earlier release
        return {}


def _id(session: str) -> SessionId:
    return SessionId(bytes.fromhex(session))


def _from_view(reader: Reader, end: int | None) -> Iterator[tuple[int, str]]:
    return ((started, session.hex()) for started, session in entry_view.newest_first(reader, end))


def _from_annotations(
    annotations_by_session: Mapping[str, calls.SessionAnnotations], fits: Callable[[str], bool]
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
    rows = () if reader is None else newest(reader, end, lambda session: fits(session.hex()))
    here = ((summary.started, summary.session.hex(), summary) for summary in rows)
    indexed = ((started, session, None) for started, session in in_index)
    for started, session, of in heapq.merge(here, indexed, key=lambda candidate: candidate[:2], reverse=True):
        if of is not None or reader is None or reader.get("sessions", (_id(session),)) is None:
            yield started, session, of


def recorder_of(journals: Journals, session: str) -> str | None:
    """Return "recording" or "paused" for an open session, or None if it has no recorder or that reports no state."""
    from node.sessions.recording.pause_control import recorder_state

    folder = journals.of(SessionId(bytes.fromhex(session)))
    return (is_recording(folder) and recorder_state(folder)) or None


def _row(reader: Reader, of: Summary, files: ChunkFiles) -> ListedSession:
    deletion = deletion_of(reader, of.session)
    return {
        **_BLANK,
        **adjust_for_deletion(stored_replication(reader.get, of, files.has), deletion),
        "deletion": None if deletion is None else deletion_to_json(deletion),
        "ended": of.ended,
        "bytes_in": of.bytes_in,
        "bytes_out": of.bytes_out,
        "root": None if of.root is None else of.root.hex(),
        "gaps": of.gaps,
        "codec": of.codec,
    }
