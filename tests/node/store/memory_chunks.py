"""An in-memory chunk store for tests; test_contract.py checks that it behaves like the real one."""

import threading
from collections.abc import Collection, Iterator

from consensus.ids import Digest
from node.store import LegalHoldError
from pipeline.stores import NoSpaceError


class MemoryChunks:
    """An implementation of `Chunks` in a dictionary, limited to `quota_bytes` (0: no limit)."""

    def __init__(self, *, quota_bytes: int = 0) -> None:
        self._quota_bytes = quota_bytes
        self._sealed: dict[Digest, bytes] = {}
        self._held: frozenset[Digest] = frozenset()
        self._lock = threading.Lock()

    def put(self, digest: Digest, sealed: memoryview, *, reserve: bool = False) -> None:
        with self._lock:
            kept = len(self._sealed.get(digest, b""))
            if self._quota_bytes and not reserve and self._used() - kept + sealed.nbytes > self._quota_bytes:
                raise NoSpaceError(
                    f"chunks use {self._used()} of {self._quota_bytes} bytes: raise the quota or free some space"
                )
            if digest not in self._sealed or kept != sealed.nbytes:
                self._sealed[digest] = bytes(sealed)

    def read(self, digest: Digest) -> bytes:
        return self._sealed[digest]

    def has(self, digest: Digest) -> bool:
        return digest in self._sealed

    def size(self, digest: Digest) -> int:
        return len(self._sealed[digest])

    def delete(self, digest: Digest) -> None:
        with self._lock:
            if digest in self._held:
                raise LegalHoldError(digest)
            self._sealed.pop(digest, None)

    def hold(self, digests: Collection[Digest]) -> None:
        with self._lock:
            self._held = frozenset(digests)

    def digests(self) -> Iterator[Digest]:
        return iter(sorted(self._sealed))

    def usage(self) -> int:
        with self._lock:
            return self._used()

    def _used(self) -> int:
        return sum(map(len, self._sealed.values()))
