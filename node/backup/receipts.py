"""Keeping a destination's receipt (node/backup_destinations/receipts) in step with what is stored there."""

import shutil
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path

from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.backup.last_run import save_check
from node.backup.source import BackupPaths
from node.backup_destinations.destination import cache_folder
from node.backup_destinations.receipts import BackupReceipt, load_receipt, remove_receipt, save_receipt
from node.home import disks
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.sessions.deletions.queries import DELETIONS
from node.sessions.records import Row, sessions_in, sessions_missing_records
from node.store.reading import Reader


def shares_disk(paths: BackupPaths, store: ObjectStore) -> bool:
    """Return whether a destination is on the disk of the data directory or of its recordings."""
    return isinstance(store, DirectoryObjectStore) and any(
        disks.is_same_disk(store.root, path) for path in (paths.root, paths.chunks)
    )


def write_receipt(paths: BackupPaths, store: ObjectStore, receipt: BackupReceipt) -> None:
    """Save a receipt, with whether its destination shares a disk with the data."""
    save_receipt(paths.state, replace(receipt, same_disk=shares_disk(paths, store)))


def limit_receipt(state: Path, key: str, restorable: Iterable[bytes]) -> None:
    """Withdraw every session that is not among `restorable`."""
    if (receipt := load_receipt(state, key)) is not None:
        save_receipt(state, replace(receipt, complete=receipt.complete.intersection(restorable)))


def drop_results(state: Path, key: str) -> None:
    """Remove the receipt, the cache and the failed check of a destination that leaves the list."""
    remove_receipt(state, key)
    save_check(state, key, None)
    shutil.rmtree(cache_folder(state, key), ignore_errors=True)


def complete_sessions(reader: Reader, is_intact: Callable[[Digest, int], bool]) -> frozenset[SessionId]:
    """Return the closed sessions whose chunks all pass `is_intact`, which receives a chunk's digest and size."""
    chunks = ((key[0], unpack(Row, value).chunk) for key, value in reader.scan("chunks"))
    lacking = {session for session, chunk in chunks if not is_intact(chunk.file, chunk.size)}
    lacking.update(sessions_missing_records(reader))
    return frozenset(sessions_in(reader, "manifests")).difference(sessions_in(reader, DELETIONS), lacking)
