"""Keeping a destination's receipt (node/sessions/backup_receipts) in step with what is stored there."""

from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.backup.paths import BackupPaths
from node.backup.recordings import sessions_in
from node.home import disks
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.sessions.backup_receipts import BackupReceipt, load_receipt, save_receipt
from node.sessions.deletions.queries import DELETIONS
from node.sessions.records import Row
from node.store.reading import Reader
from pipeline.proofs.manifest import Manifest, Signed


def shares_disk(paths: BackupPaths, store: ObjectStore) -> bool:
    """Return whether a destination is on the disk of the data directory or of its recordings."""
    return isinstance(store, DirectoryObjectStore) and any(
        disks.is_same_disk(store.root, path) for path in (paths.root, paths.chunks)
    )


def write_receipt(paths: BackupPaths, store: ObjectStore, receipt: BackupReceipt) -> None:
    """Save a receipt, with whether its destination shares a disk with the data."""
    save_receipt(paths.state, replace(receipt, same_disk=shares_disk(paths, store)))


def limit_receipt(state: Path, title: str, restorable: Iterable[bytes]) -> None:
    """Withdraw every session that is not among `restorable`."""
    if (receipt := load_receipt(state, title)) is not None:
        save_receipt(state, replace(receipt, complete=receipt.complete.intersection(restorable)))


def complete_sessions(reader: Reader, is_intact: Callable[[Digest, int], bool]) -> frozenset[SessionId]:
    """Return the closed sessions whose chunks all pass `is_intact`, which receives a chunk's digest and size."""
    chunks = ((key[0], unpack(Row, value).chunk) for key, value in reader.scan("chunks"))
    lacking = {session for session, chunk in chunks if not is_intact(chunk.file, chunk.size)}
    lacking.update(sessions_missing_records(reader))
    return frozenset(sessions_in(reader, "manifests")).difference(sessions_in(reader, DELETIONS), lacking)


def sessions_missing_records(reader: Reader) -> set[SessionId]:
    """Return the undeleted sessions with fewer chunk records or heads than their manifests state."""
    expected = {"chunks": Counter[object](), "heads": Counter[object]()}
    for key, value in reader.scan("manifests"):
        with suppress(MalformedError):  # such a manifest matches no earlier snapshot, which is therefore kept
            manifest = unpack(Manifest, unpack(Signed, value).body)
            expected["chunks"][key[0]], expected["heads"][key[0]] = manifest.chunk_count, manifest.heads
    lacking = set[object]()
    for table, counts in expected.items():
        if counts.total() != reader.count(table) or len(counts) != reader.count("sessions"):
            lacking.update(counts - Counter(key[0] for key, _ in reader.scan(table)))
    return (sessions_in(reader, "manifests") & lacking) - sessions_in(reader, DELETIONS) if lacking else set()
