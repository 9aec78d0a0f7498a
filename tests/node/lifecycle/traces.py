"""What someone with the keys can find in a data directory and at a backup destination."""

from node.backup.storage.contents import FILE, RECORD, rows_in
from node.backup_destinations.repository import SnapshotSeries
from node.sessions import parts
from node.store.index import KIND
from node.store.index_entry import LABEL, derive_key
from node.store.reading import has_store, read_only
from node.store.rows import decode

PATHS = [
    *(path for part in parts.PARTS for path in part.paths),
    *(*parts.TABLE_PATHS, *parts.MACHINE_PATHS, *parts.NODE_PATHS),
]
TABLES = [*(table for part in parts.PARTS for table in part.tables), *parts.NODE_TABLES]


def decrypted(value, secrets):
    """Return the plaintext of an update of the session index, or any other value unchanged."""
    for key_id, key in map(derive_key, secrets.masters):
        if value.startswith(head := KIND + key_id):
            return key.open(value[len(head) :], LABEL + head)
    return value


def rows_of(home):
    if not has_store(home.store):
        return []
    with read_only(home.store) as reader:
        return list(reader.snapshot_rows(sorted(TABLES)))


def in_home(home):
    """Yield the name and content of each file and row. The store's file includes its free pages."""
    for file in home.path.rglob("*"):
        if file.is_file() and file != home.ballast:  # large, and never written
            yield file.relative_to(home.path).as_posix(), file.read_bytes()
    yield from ((f"table {decode(key)[0]}", value) for key, value in rows_of(home))


def at_destination(store, secrets):
    """Yield the name and content of each file and row in any piece, also if no snapshot refers to it."""
    for series in SnapshotSeries.all_of(secrets):
        for name in series.objects(store, "pieces"):
            for key, value in rows_in(series.get(store, name)):
                if key.startswith(FILE):
                    yield key[1:].decode(), value
                elif key.startswith(RECORD):
                    yield f"table {decode(key[1:])[0]}", value


def chunk_objects(store, secrets, digests):
    """Return the names of the objects that hold these chunks, under any key."""
    names = [series.chunk(digest) for series in SnapshotSeries.all_of(secrets) for digest in digests]
    return [name for name in names if name in store.names(name)]
