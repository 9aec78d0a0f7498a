"""Snapshots without their deleted sessions, of which only the signed records stay. Nothing here writes.

Snapshots share most of their pieces, so each piece is surveyed once, and one that needs no change is kept as it is.
The rows of the session index depend on each other, so they are rewritten together and move to the snapshot's end.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.backup.deletions.tombstones import Tombstone
from node.backup.storage.contents import FILE, RECORD, PieceWriter, pack_rows, record_key, rows_in, split_record_key
from node.backup.storage.inventory import ENTRY, SessionInventory
from node.backup.storage.snapshots import StoredSnapshot
from node.backup.storage.workers import in_order
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries, fetch_piece
from node.objectstore.backends import ObjectStore
from node.sessions import parts, summaries
from node.sessions.deletions.authority import is_binding
from node.sessions.deletions.queries import DELETING, DELETIONS, LEAVING
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.received.rows import RECEIVED
from node.sessions.records import HOLDS, Row, opened_at
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, Placement
from node.store import Key
from node.wallet.vault import Secrets
from pipeline.proofs.deletion import read_deletion

CACHED_BYTES: Final = 32 << 20
_MOVED_ROWS: Final = tuple(record_key(table, ()) for table in (*parts.ANNOTATIONS.tables, DELETIONS))
_EDITIONS: Final = record_key(CATALOG, ("edition",))
SESSION_FILE: Final = re.compile(rf"(?:{'|'.join(parts.SESSION_DIRECTORIES)})/(?:pending/)?([0-9a-f]{{64}})".encode())
SEALED_FILE: Final = re.compile(rb"((chunks|moved)/[0-9a-f]{2}/([0-9a-f]{64}))(?:\.sending)?")
_Rows = Iterator[tuple[bytes, bytes]]


@dataclass(frozen=True, slots=True)
class SnapshotSurvey:
    """What a piece or a snapshot holds of the deleted sessions."""

    opened: set[SessionId] = field(default_factory=set)
    closed: set[SessionId] = field(default_factory=set)
    """Those that it has with the manifest that was deleted."""
    deleted: set[SessionId] = field(default_factory=set)
    held: set[SessionId] = field(default_factory=set)
    chunks: Counter[SessionId] = field(default_factory=Counter)
    unreadable: set[str] = field(default_factory=set)
    """The names of the pieces that are damaged or missing."""
    has_moved_rows: bool = False

    @property
    def unfinished(self) -> set[SessionId]:
        """The sessions whose records the signed deletion does not match, usually because they were being recorded."""
        return self.opened - self.closed - self.deleted


class SnapshotRewriter:
    """The application of deletions to snapshots. Survey all snapshots and adjust `tombstones` before rewriting one."""

    def __init__(self, store: ObjectStore, secrets: Secrets, tombstones: Mapping[SessionId, Tombstone]) -> None:
        self._store = store
        self._secrets = secrets
        self.tombstones = dict(tombstones)
        self.files = dict[bytes, SessionId]()
        """The chunks and metadata archives of the deleted sessions."""
        self.inventory = SessionInventory()
        """All sessions of the surveyed snapshots."""
        self.received = dict[SessionId, bytes]()
        """The rows of RECEIVED of the deleted sessions."""
        self._openings = dict[SessionId, bytes]()
        self._surveys = dict[str, SnapshotSurvey]()
        self._cached = dict[str, bytes]()
        self._cached_bytes = 0
        self._rewritten = dict[tuple[str, frozenset[SessionId], bool], tuple[Digest | None, int]]()

    def _fetch(self, series: SnapshotSeries, name: str) -> bytes:
        return self._cached.get(name) or fetch_piece(series, self._store, name)

    def survey(self, snapshot: StoredSnapshot) -> SnapshotSurvey:
        """Read a snapshot, apart from the pieces that it shares with one that was surveyed before."""

        def fetch(name: str) -> bytes | None:
            with suppress(ObjectChangedError):
                return self._fetch(snapshot.series, name)
            return None

        names = sorted(snapshot.pieces() - self._surveys.keys())
        for name, piece in zip(names, in_order(fetch, names), strict=True):
            self._surveys[name] = SnapshotSurvey(unreadable={name}) if piece is None else self._survey_piece(piece)
            if piece is not None and self._cached_bytes < CACHED_BYTES:
                self._cached[name] = piece
                self._cached_bytes += len(piece)
        total = SnapshotSurvey()
        for name in snapshot.pieces():
            survey = self._surveys[name]
            total.opened.update(survey.opened)
            total.closed.update(survey.closed)
            total.deleted.update(survey.deleted)
            total.held.update(survey.held)
            total.unreadable.update(survey.unreadable)
            total.chunks.update(survey.chunks)
        return total

    def _survey_piece(self, piece: bytes) -> SnapshotSurvey:
        rows = list(rows_in(piece))
        survey = SnapshotSurvey(has_moved_rows=any(key.startswith(_MOVED_ROWS) for key, _ in rows))
        inventory = SessionInventory()
        for key, value in rows:
            if key.startswith(RECORD):
                inventory.observe(key, value)
                with suppress(MalformedError):  # a damaged record names no file
                    self._survey_row(survey, *split_record_key(key), value)
        for session in map(SessionId, inventory.sessions):
            if session in self.tombstones:
                survey.opened.add(session)
                if inventory.sessions[session] == self.tombstones[session].manifest:
                    survey.closed.add(session)
        self.inventory.merge(inventory)
        return survey

    def _survey_row(self, survey: SnapshotSurvey, table: str, key: Key, value: bytes) -> None:
        session = unpack(Placement, value).session if table == PLACEMENTS else session_of(table, key)
        if session is None or session not in self.tombstones:
            return
        if table == "sessions":
            self._openings[session] = value
        elif table == "chunks":
            survey.chunks[session] += 1
            self.files[unpack(Row, value).chunk.file] = session
        elif table in (PLACEMENTS, CATALOG) and isinstance(file := key[-1], bytes):
            self.files[file] = session
        elif table == DELETING:
            self.files.update({value[at : at + 32]: session for at in range(0, len(value), 32)})
        elif table == RECEIVED:
            self.received[session] = value
        elif table == DELETIONS and _is_same_signer(value, self.tombstones[session]):
            survey.deleted.add(session)
        elif table == HOLDS:
            survey.held.add(session)

    def not_binding(self) -> set[SessionId]:
        """Return the sessions that a surveyed snapshot has received, and whose tombstones are their recorders'."""
        tombstones = self.tombstones
        received = ((session, row) for session, row in self.received.items() if session in tombstones)
        return {session for session, row in received if not is_binding(tombstones[session].deletion, row)}

    def deleted_files(self) -> list[Digest]:
        """Return the sealed files that are to be removed."""
        return [Digest(file) for file, session in self.files.items() if session in self.tombstones]

    def rows(self, snapshot: StoredSnapshot) -> _Rows:
        """Yield the rows of a snapshot with the deletions applied. Raises ObjectChangedError if it is damaged."""
        series = snapshot.series
        survey = self.survey(snapshot)
        if survey.unreadable:
            raise ObjectChangedError(min(survey.unreadable), self._store.title, "is missing or damaged")
        unfinished = frozenset(survey.unfinished & self.tombstones.keys())
        for piece in in_order(lambda digest: self._fetch(series, series.object_of(digest)), snapshot.copy.pieces):
            yield from self._filter(piece, unfinished, is_moving=True)
        yield from self._last_rows(self._moved_rows(snapshot), survey).items()

    def rewrite(self, snapshot: StoredSnapshot, upload: Callable[[bytes], Digest]) -> HomeCopy:
        """Return a snapshot with the deletions applied, and pass its new pieces to `upload`. Damaged pieces stay."""
        series = snapshot.series
        survey = self.survey(snapshot)
        unfinished = frozenset(survey.unfinished & self.tombstones.keys())
        moved = self._moved_rows(snapshot)
        last = self._last_rows(moved, survey)
        is_moving = last != moved
        pieces = list[tuple[Digest | None, int]]()
        for digest in snapshot.copy.pieces:
            name = series.object_of(digest)
            variant = name, unfinished, is_moving and self._surveys[name].has_moved_rows
            if variant not in self._rewritten and name not in survey.unreadable:
                old = self._fetch(series, name)
                new = pack_rows(self._filter(old, unfinished, is_moving=is_moving))
                replacement = upload(new) if new and new != old else digest
                self._rewritten[variant] = replacement if new else None, len(new) - len(old)
            pieces.append(self._rewritten.get(variant, (digest, 0)))
        if is_moving:
            writer = PieceWriter(lambda piece: pieces.append((upload(piece), len(piece))))
            for key in sorted(last):
                writer.add(key, last[key])
            writer.end()
        return replace(
            self.recount(snapshot),
            size=snapshot.copy.size + sum(growth for _, growth in pieces),
            pieces=tuple(digest for digest, _ in pieces if digest is not None),
        )

    def recount(self, snapshot: StoredSnapshot) -> HomeCopy:
        """Return a snapshot with the numbers of sessions and chunks that it has once the deletions are applied."""
        survey = self.survey(snapshot)
        copy = snapshot.copy
        chunks = sum(survey.chunks[session] for session in (survey.opened - survey.deleted) & self.tombstones.keys())
        dropped = sum(not self.tombstones[session].records for session in survey.unfinished & self.tombstones.keys())
        return replace(copy, sessions=max(0, copy.sessions - dropped), chunks=max(0, copy.chunks - chunks))

    def _filter(self, piece: bytes, unfinished: frozenset[SessionId], *, is_moving: bool) -> _Rows:
        for key, value in rows_in(piece):
            if key.startswith(_MOVED_ROWS):
                if not is_moving:
                    yield key, value
            elif key.startswith(FILE):
                yield from self._filter_file(key, value)
            elif key.startswith(RECORD):
                yield from self._filter_record(key, value, unfinished)
            elif not key.startswith(ENTRY) or (session := SessionId(key[len(ENTRY) :])) not in unfinished:
                yield key, value
            elif self.tombstones[session].records:
                yield key, self.tombstones[session].manifest

    def _filter_file(self, key: bytes, value: bytes) -> _Rows:
        path = key[len(FILE) :]
        if (owned := SESSION_FILE.match(path)) and bytes.fromhex(owned[1].decode()) in self.tombstones:
            return
        sealed = SEALED_FILE.fullmatch(path)
        if sealed is None or not self._is_deleted_file(bytes.fromhex(sealed[3].decode())):
            yield key, value
        elif sealed[2] == b"moved":  # a restored node removes the offloaded object, if that is still to be done
            yield FILE + sealed[1] + b".gone", value

    def _filter_record(self, encoded: bytes, value: bytes, unfinished: frozenset[SessionId]) -> _Rows:
        table, key = split_record_key(encoded)
        session = session_of(table, key)
        if table in ("files", PLACEMENTS) and self._is_deleted_file(key[0]):
            if table == PLACEMENTS:  # and it withdraws the replicas
                yield record_key(LEAVING, key), b""
        elif table == DOSSIERS and session in self.tombstones:
            return
        elif table not in parts.RECORDS.tables or session not in unfinished:
            yield encoded, value

    def _is_deleted_file(self, file: object) -> bool:
        return isinstance(file, bytes) and self.files.get(file) in self.tombstones

    def _moved_rows(self, snapshot: StoredSnapshot) -> dict[bytes, bytes]:
        names = [name for name in sorted(snapshot.pieces()) if self._surveys[name].has_moved_rows]
        pieces = in_order(lambda name: self._fetch(snapshot.series, name), names)
        return {key: value for piece in pieces for key, value in rows_in(piece) if key.startswith(_MOVED_ROWS)}

    def _last_rows(self, moved: Mapping[bytes, bytes], survey: SnapshotSurvey) -> dict[bytes, bytes]:
        """Return the session index without the deleted sessions, their deletions, and the records that these need."""
        rows = dict(moved)
        for session in (survey.opened - survey.deleted) & self.tombstones.keys():
            tombstone = self.tombstones[session]
            if session not in survey.closed:
                if not tombstone.records:
                    continue  # only the session index lists it, as deleted
                rows.update(rows_in(tombstone.records))
                started = opened_at(self._openings.get(session, b""))
                rows[record_key(summaries.TABLE, (started, session))] = b""
            rows[record_key(DELETIONS, (session,))] = tombstone.deletion
        records = {key: value for key, value in rows.items() if not key.startswith(_MOVED_ROWS)}
        return records | self._erase_index(rows, survey)

    def _erase_index(self, rows: Mapping[bytes, bytes], survey: SnapshotSurvey) -> dict[bytes, bytes]:
        """Erase the annotations. Of the other tables, that needs only which deleted sessions are there and closed."""
        from node.sessions.deletions.snapshot_rows import erase_rows  # slow to import, and most backups do not need it

        context = {record_key("manifests", (session,)): b"" for session in survey.closed | survey.deleted}
        context |= {record_key("sessions", (session,)): self._openings.get(session, b"") for session in survey.opened}
        context |= {record_key(RECEIVED, (session,)): row for session, row in self.received.items()}
        stored = (
            (key[len(RECORD) :], value)
            for key, value in (context | dict(rows)).items()
            if not key.startswith(_EDITIONS) or session_of(*split_record_key(key)) not in self.tombstones
        )
        deletions = {session: tombstone.deletion for session, tombstone in self.tombstones.items()}
        erased = ((RECORD + key, value) for key, value in erase_rows(self._secrets.masters, deletions, stored).items())
        return {key: value for key, value in erased if key.startswith(_MOVED_ROWS)}


def _is_same_signer(signed: bytes, tombstone: Tombstone) -> bool:
    """Return False for the recorder's deletion of a session that never arrived, which the library's own replaces."""
    with suppress(MalformedError):  # a survey may use empty tombstones
        return read_deletion(signed).by == read_deletion(tombstone.deletion).by
    return True


def session_of(table: str, key: Key) -> SessionId | None:
    """Return the part of a row's key that is a session ID if the row belongs to one session."""
    if table == summaries.TABLE or (table == CATALOG and key[:1] == ("edition",)):
        key = key[1:]
    return SessionId(key[0]) if key and isinstance(key[0], bytes) else None
