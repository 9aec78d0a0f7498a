"""Applying this node's deletions at all of its backup destinations, without waiting for the next backup."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Final

from consensus.ids import SessionId
from node.backup.calls import ErasureRow
from node.backup.deletions.eraser import DestinationEraser
from node.backup.destinations.cache import DestinationCache, check_access, location_of, used_locations
from node.backup.destinations.destination import DestinationKey, identify
from node.backup.destinations.listing import list_chunks
from node.backup.destinations.locks import DestinationLocks
from node.backup.destinations.repository import SnapshotSeries
from node.backup.known_destinations import known_destinations, open_known
from node.backup.last_run import load_backup_status
from node.backup.local_lock import BackupRunningError, erasure_lock
from node.backup.paths import BackupPaths
from node.console import format_count
from node.exits import CommandError, UnavailableError
from node.home.data_directory import Home
from node.objectstore.backends import ObjectStore, warnings_of
from node.objectstore.errors import DeleteRefusedError
from node.sessions.backup_receipts import load_receipt, withdraw_sessions
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import open_for_reading
from node.sessions.records import sessions_in
from node.store.reading import Reader, has_store
from node.wallet.vault import Secrets

_UNTIL_ALLOWED: Final = "you run `lucid-node backup --no-append-only` there with permission to delete"


@dataclass(frozen=True, slots=True)
class DestinationErasure:
    """What remains of the deleted sessions at one destination, apart from their signed records."""

    title: str
    remaining: frozenset[SessionId] = frozenset()
    reason: str = ""
    until: str = ""
    """The event that removes the rest, as a clause that follows "until"."""
    is_temporary: bool = False
    """Whether trying again may help."""

    @property
    def message(self) -> str:
        """The result as one sentence."""
        if not self.remaining:
            return f"The backup at {self.title} keeps only the signed records."
        count = format_count(len(self.remaining), "deleted session")
        return f"The backup at {self.title} may hold {count} until {self.until} ({self.reason})."

    def row(self) -> ErasureRow:
        """Return the result as JSON fields."""
        remaining = sorted(session.hex() for session in self.remaining)
        return {"place": self.title, "remaining": remaining, "reason": self.reason, "until": self.until}


def has_destinations(home: Home) -> bool:
    """Return whether this node has, or is set to make, any backup. This needs no keys."""
    return bool(known_destinations(home))


@contextmanager
def erasing_afterwards(home: Home, secrets: Secrets, warn: Callable[[str], None]) -> Iterator[None]:
    """Apply the deletions that are made during a block, which cannot reach the backups while it has the backup lock."""
    before = _count_deletions(home)
    yield
    if _count_deletions(home) > before:
        for result in erase_from_backups(home, secrets):
            if result.remaining:
                warn(result.message)


def _count_deletions(home: Home) -> int:
    with suppress(CommandError), open_for_reading(home.records) as reader:
        return reader.count(DELETIONS)
    return 0


def erase_from_backups(home: Home, secrets: Secrets) -> list[DestinationErasure]:
    """Apply all deletions at every known destination. This blocks, and this process must not have the store open.

    A destination's failure is part of the result. Raises CommandError if the data directory cannot be read.
    """
    destinations = known_destinations(home)
    if not destinations or not has_store(home.store):
        return []
    paths = BackupPaths.of(home)
    results = []
    with open_for_reading(home.records) as reader:
        for config in destinations if reader.count(DELETIONS) else ():
            result = DestinationErasure(config.backup_to, _possibly_stored(paths, config.backup_to, reader))
            try:
                check_access(paths.state)
                with open_known(home, config) as store, erasure_lock(paths):
                    result = _erase(paths, secrets, reader, store, result, append_only=config.backup_append_only)
            except BackupRunningError:
                result = replace(result, reason="a backup is running", until="that backup ends", is_temporary=True)
            except DeleteRefusedError as error:
                result = replace(result, reason=str(error), until=_UNTIL_ALLOWED)
            except (CommandError, OSError) as error:
                until = "the next backup there, or until a running node reaches it"
                result = replace(result, reason=str(error), until=until, is_temporary=True)
            results.append(result if result.remaining else DestinationErasure(result.title))
    return results


def _possibly_stored(paths: BackupPaths, title: str, reader: Reader) -> frozenset[SessionId]:
    """Return the deleted sessions that a destination may hold, as far as this node knows without asking it."""
    deleted = frozenset(sessions_in(reader, DELETIONS))
    if (receipt := load_receipt(paths.state, title)) is not None:
        return deleted & receipt.present
    is_used = location_of(title) in used_locations(paths.state) or load_backup_status(paths.state).place == title
    return deleted if is_used else frozenset()


def _erase(
    paths: BackupPaths,
    secrets: Secrets,
    reader: Reader,
    store: ObjectStore,
    before: DestinationErasure,
    *,
    append_only: bool,
) -> DestinationErasure:
    """Apply the deletions at one destination. `before` names the sessions that may be there."""
    key = DestinationKey.of(secrets)
    all_series = SnapshotSeries.all_of(secrets)
    if key.marker_id(store) is None and not any(series.list_snapshots(store) for series in all_series):
        raise UnavailableError("it has none of this node's snapshots: its disk may not be mounted")
    known = DestinationCache(paths, store)
    is_other_disk = bool(identify(paths.state, secrets, store, known))
    locks = DestinationLocks(store, key, known, append_only=append_only)
    with locks.writing():
        eraser = DestinationEraser(store, secrets, reader, known, locks)
        eraser.announce(append_only=append_only)
        if not append_only:
            if eraser.is_pending:
                known.take_listing()
            eraser.erase({series: list_chunks(series, store) for series in all_series if eraser.is_pending})
    withdraw_sessions(paths.state, store.title, eraser.deleted())
    withdraw_sessions(paths.state, store.title, eraser.erased, erased=True)
    if eraser.held:
        remaining = (before.remaining - eraser.erased) | eraser.held
        until = "that machine backs up without the hold, or you remove its snapshots"
        return replace(before, remaining=remaining, reason="another machine has a legal hold", until=until)
    if append_only:
        return replace(before, reason="it is append-only; a restore applies the deletion", until=_UNTIL_ALLOWED)
    if eraser.obstacle:
        until = f"you run {eraser.obstacle} and back up there"
        return replace(before, reason="damaged or unknown data there cannot be rewritten", until=until)
    if is_other_disk:
        return replace(before, reason="another disk was there before", until="the next backup to that disk")
    if warnings_of(store):
        return replace(before, reason="the bucket has versioning", until="its noncurrent versions expire")
    return DestinationErasure(before.title)
