"""Space that is set aside on a backup disk, because erasing a session writes new records before it removes the old."""

import os
from contextlib import suppress
from typing import Final

from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.objectstore.errors import DestinationFullError

RESERVE: Final = ".lucid-reserve"
_SMALLEST: Final = 128 << 10
_LARGEST: Final = 32 << 20


def keep_reserve(store: ObjectStore, record_bytes: int) -> None:
    """Set aside enough space to rewrite a snapshot's records, if the disk has it."""
    size = min(_LARGEST, max(_SMALLEST, 1 << record_bytes.bit_length()))
    if isinstance(store, DirectoryObjectStore) and store.names(RESERVE).get(RESERVE, 0) < size:
        with suppress(DestinationFullError):  # an erasure then starts with the session's chunks
            store.put(RESERVE, os.urandom(size))  # zeros take no space on a file system that compresses


def release_reserve(store: ObjectStore) -> None:
    """Give the space back to the disk, until the next backup."""
    store.remove(RESERVE)
