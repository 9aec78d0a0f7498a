"""The entries of the session index as sealed rows of its view (entry_view.py) and as JSON, without loading pycrdt."""

from collections.abc import Callable, Sequence
from typing import Final

from consensus.encoding import MalformedError, Value, decode, encode
from consensus.ids import Millis, SessionId
from node.sessions.calls import SessionAnnotations, SessionLocation
from node.sessions.index.entry_view import STAMP, VIEW, is_fresh, newest_first
from node.sessions.records import RowSource, has_recording
from node.store import Delete, Key, Put
from node.store.index_entry import Bookmark, IndexEntry, ReleasedHold, Remark, Whereabouts, key_id
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey

LABEL: Final = b"lucid/index-view/v1"


class EntryRows:
    """The encryption of the index's per-session database rows, under the newest of the given master keys."""

    def __init__(self, masters: Sequence[bytes]) -> None:
        self.key_id = key_id(masters[-1])
        self._key = RecordKey.derive(LABEL, masters[-1], LABEL)

    def open(self, session: SessionId, row: bytes | None) -> IndexEntry | None:
        """Return the entry in a row, or None without a row; raises MalformedError."""
        if row is None:
            return None
        try:
            fields = decode(self._key.open(row, LABEL + session))
        except ChunkAuthenticationError:
            raise MalformedError("a row of the session index is damaged") from None
        match fields:
            case [
                str(label),
                int() | None as started,
                bytes() | None as dossier,
                notes,
                holds,
                bytes() | None as deletion,
                *others,
            ]:
                released = tuple(filter(None, map(ReleasedHold.read, others)))
                bookmarks = [other for other in others if ReleasedHold.read(other) is None]
                at = None if started is None else Millis(started)
                marks = tuple(map(_bookmark, bookmarks))
                return IndexEntry(
                    session, label, at, dossier, _remarks(notes), _remarks(holds), deletion, marks, released
                )
            case _:
                raise MalformedError("a row of the session index was written by a newer version")

    def changes(self, old: IndexEntry | None, new: IndexEntry | None) -> list[Put | Delete]:
        """Return the changes that replace one entry with another."""
        rows = self._rows(new)
        gone = [Delete(VIEW, key) for key in self._rows(old).keys() - rows.keys()]
        return [*gone, *(Put(VIEW, key, value) for key, value in rows.items())]

    def _rows(self, entry: IndexEntry | None) -> dict[tuple[int | str | bytes, ...], bytes]:
        if entry is None:
            return {}
        notes, holds = ([[remark.at, remark.text] for remark in remarks] for remarks in (entry.notes, entry.holds))
        bookmarks = [[mark.position, mark.at, mark.id, mark.author, mark.text] for mark in entry.bookmarks]
        others = [*bookmarks, *map(list, entry.released_holds)]  # told apart by the types of their fields
        plain = encode([entry.label, entry.started, entry.dossier, notes, holds, entry.deletion, *others])  # type: ignore[list-item]
        rows: dict[tuple[int | str | bytes, ...], bytes] = {
            ("entry", entry.session): self._key.seal(plain, LABEL + entry.session),
            ("order", max(0, entry.started or 0), entry.session): b"",
        }
        if entry.deletion is not None:
            rows["deleted", entry.session] = b""
        return rows


def read_entries(
    reader: RowSource, masters: Sequence[bytes], sessions: Sequence[SessionId] | None
) -> list[IndexEntry] | None:
    """Return the entries of some sessions or of all; None if the view is stale, or was written under another key."""
    view = EntryRows(masters)
    if not is_fresh(reader) or not (reader.get(VIEW, STAMP) or b"").startswith(view.key_id):
        return None
    if sessions is None:
        sessions = [session for _, session in newest_first(reader, None)]
    entries = [view.open(session, reader.get(VIEW, ("entry", session))) for session in sessions]
    return [entry for entry in entries if entry is not None]


def entry_json(entry: IndexEntry, get: Callable[[str, Key], bytes | None]) -> SessionAnnotations:
    """Return a session's annotations for --json. `get` reads a row of the store."""
    where = entry.whereabouts
    return {
        "session": entry.session.hex(),
        "started": entry.started,
        "label": entry.label,
        "notes": [{"at": note.at, "text": note.text} for note in entry.notes],
        "holds": [{"at": hold.at, "reason": hold.text} for hold in entry.holds],
        "released_holds": [
            {
                "at": hold.at,
                "reason": hold.reason,
                "released_at": hold.released_at,
                "released_by": hold.released_by,
                "release_reason": hold.release_reason,
            }
            for hold in entry.released_holds
        ],
        "legal_hold": entry.legal_hold,
        "hold_state": entry.hold_state(has_recording=has_recording(get, entry.session)),
        "deleted": entry.deletion is not None,
        "stored_on": None if where is None else _location(where),
    }


def _location(where: Whereabouts) -> SessionLocation:
    location = SessionLocation(node=where.node.hex(), name=where.name, length_ms=where.length_ms)
    if where.recorder:
        location["recorder"], location["recorder_name"] = where.recorder.hex(), where.recorder_name
    return location


def _bookmark(value: Value) -> Bookmark:
    match value:
        case [int(position), int(at), bytes(name), str(author), str(text)]:
            return Bookmark(position, Millis(at), name, author, text)
        case _:
            raise MalformedError("a row of the session index was written by a newer version")


def _remarks(value: Value) -> tuple[Remark, ...]:
    remarks = []
    for item in value if isinstance(value, list) else ():
        match item:
            case [int(at), str(text)]:
                remarks.append(Remark(Millis(at), text))
            case _:
                raise MalformedError("a row of the session index was written by a newer version")
    return tuple(remarks)
