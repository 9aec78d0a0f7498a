"""Counting what a check downloads, to keep a bucket within its budget."""

import threading
from typing import Final

from node.objectstore.backends import ObjectStore

_LISTING_ENTRY: Final = 400
"""The approximate size in bytes of one object in an S3 listing."""


class MeteredStore:
    """An object store that counts the bytes received from another."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._mutex = threading.Lock()
        self.title = store.title
        self.received = 0

    def names(self, prefix: str) -> dict[str, int]:
        names = self._store.names(prefix)
        with self._mutex:
            self.received += len(names) * _LISTING_ENTRY
        return names

    def get(self, name: str) -> bytes:
        data = self._store.get(name)
        with self._mutex:
            self.received += len(data)
        return data

    def put(self, name: str, data: bytes) -> None:
        self._store.put(name, data)

    def remove(self, name: str) -> None:
        self._store.remove(name)

    def close(self) -> None:
        self._store.close()
