"""The JSON form of an entry in the session index."""

from node.sessions.calls import SessionAnnotations
from node.store.index_entry import IndexEntry


def entry_json(entry: IndexEntry) -> SessionAnnotations:
    """Return a session's annotations for --json."""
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
        "deleted": entry.deletion is not None,
    }
