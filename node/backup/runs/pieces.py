"""Uploading the pieces of a new snapshot that the destination lacks."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from tempfile import TemporaryFile
from typing import BinaryIO, Final

from consensus.ids import Digest
from node.backup.storage.contents import PieceWriter
from node.backup.storage.workers import as_finished
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.repository import OVERHEAD, SnapshotSeries
from node.exits import UnavailableError
from node.objectstore.backends import ObjectStore
from pipeline.stores import free_bytes

SPOOL_FREE_BYTES: Final = 256 << 20


class PieceUploader:
    """The uploader of a snapshot's pieces (batches of rows). `stored` lists the intact ones at the destination.

    New pieces wait in a temporary file, because the store grows for as long as its read transaction is open. If the
    data directory's disk is full or read-only they are uploaded at once: they contain keys, so they go to no other
    disk.
    """

    def __init__(
        self, paths: BackupPaths, series: SnapshotSeries, store: ObjectStore, stored: dict[str, int], stack: ExitStack
    ) -> None:
        self._root = paths.root
        self._series = series
        self._store = store
        self.stored = stored
        self._spool: BinaryIO | None = None
        with suppress(OSError):
            self._spool = stack.enter_context(TemporaryFile(buffering=0, dir=paths.state))  # noqa: SIM115 - the stack closes it
        self._waiting = dict[str, tuple[int, int]]()
        """The offset and length of each spooled piece."""
        self.uploaded = dict[str, int]()
        self.digests = list[Digest]()
        self.size = 0

    def add(self, piece: bytes) -> None:
        """Add a batch of rows to the snapshot, and queue it for upload unless the destination has it."""
        self.digests.append(digest := self._series.piece(piece))
        self.size += len(piece)
        name = self._series.object_of(digest)
        if self.stored.get(name) == len(piece) + OVERHEAD or name in self._waiting or name in self.uploaded:
            return
        with suppress(OSError):
            if self._spool is not None and free_bytes(self._root) >= SPOOL_FREE_BYTES + len(piece):
                offset = self._spool.tell()
                if self._spool.write(piece) == len(piece):
                    self._waiting[name] = offset, len(piece)
                    return
        self.uploaded[name] = self._series.put(self._store, name, piece)

    def reuse(self, pieces: dict[str, int]) -> bool:
        """Add pieces by their hexadecimal digests and sizes, and return True, if the destination has them all."""
        sizes = {Digest(bytes.fromhex(digest)): size for digest, size in pieces.items()}
        if any(self.stored.get(self._series.object_of(digest)) != size + OVERHEAD for digest, size in sizes.items()):
            return False
        self.digests += sizes
        self.size += sum(sizes.values())
        return True

    def listing_writer(self, listed: dict[str, int]) -> PieceWriter:
        """Return a writer that also lists its pieces for `reuse`."""

        def add(piece: bytes) -> None:
            self.add(piece)
            listed[self.digests[-1].hex()] = len(piece)

        return PieceWriter(add)

    @property
    def pending_bytes(self) -> int:
        """The bytes that `upload` will send."""
        return sum(length + OVERHEAD for _, length in self._waiting.values())

    def upload(self) -> Iterator[int]:
        """Upload the spooled pieces and yield their sizes. Then check that the destination lists all new pieces."""
        for name, size in as_finished(self._upload, self._waiting):
            self.uploaded[name] = size
            yield size
        if self.uploaded:
            self.stored = self._series.objects(self._store, "pieces")
            if any(self.stored.get(name) != size for name, size in self.uploaded.items()):
                raise UnavailableError(f"{self._store.title} does not list the records that were just stored there")

    def _upload(self, name: str) -> tuple[str, int]:
        assert self._spool is not None
        offset, length = self._waiting[name]
        piece = os.pread(self._spool.fileno(), length, offset)
        if self._series.object_of(self._series.piece(piece)) != name:
            raise UnavailableError(f"the disk of {self._root} returns other data than was written: check `dmesg`")
        return name, self._series.put(self._store, name, piece)
