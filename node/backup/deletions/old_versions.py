"""The erased sessions of which a bucket still has noncurrent versions.

Any piece that is noncurrent after an erasure may hold a label, note or journal of the session. Those that later backups
replace do not, and there are always some. A note therefore lists, for each erasure, the names that were noncurrent and
then the sessions. A session is gone when all names before it are. If the note is lost, it is reported for longer.
"""

from collections.abc import Iterable
from itertools import dropwhile
from typing import Final

from consensus.ids import SessionId
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.repository import SnapshotSeries
from node.objectstore.backends import ObjectStore
from node.objectstore.versions import VERSIONING_NOTE, VersionedStore, has_versioning, may_keep_versions

_NOTE: Final = "old-versions"


def note_versioning(store: ObjectStore, known: DestinationCache) -> None:
    """Record that a bucket has versioning, for those who cannot ask it. Versioning can never be turned off."""
    if has_versioning(store):
        known.save_note(VERSIONING_NOTE, [store.title])


def find_in_old_versions(
    store: ObjectStore, series: Iterable[SnapshotSeries], known: DestinationCache, erased: frozenset[SessionId]
) -> frozenset[SessionId]:
    """Return those of some erased sessions that may remain. Raises DeleteRefusedError, UnavailableError."""
    if not erased:
        return frozenset()
    note_versioning(store, known)
    if not may_keep_versions(store):
        return frozenset()
    entries = known.read_note(_NOTE)
    new = {session.hex() for session in erased}.difference(entries)
    if not new and store.old_versions(entries[0]):  # one request instead of a listing of the whole bucket
        return erased
    if (names := _list_content(store, series)) is None:
        return erased
    entries = [entry for entry in entries if _is_session(entry) or entry in names]
    if new:
        entries += [*sorted(names.difference(entries)), *sorted(new)]
    entries = list(dropwhile(_is_session, entries))
    known.save_note(_NOTE, entries)
    waiting = set(entries)
    return frozenset(session for session in erased if session.hex() in waiting)


def _list_content(store: VersionedStore, series: Iterable[SnapshotSeries]) -> set[str] | None:
    """Return the chunks and pieces that have noncurrent versions, or None if the bucket does not say."""
    names = set[str]()
    for prefix in (key_series.prefix(kind) for key_series in series for kind in ("chunks", "pieces")):
        if (listed := store.old_versions(prefix)) is None:
            return None
        names |= listed
    return names


def _is_session(entry: str) -> bool:
    return "/" not in entry
