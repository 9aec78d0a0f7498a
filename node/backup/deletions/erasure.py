"""Applying this node's deletions at all of its backup destinations, without waiting for the next backup."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from consensus.ids import Millis, SessionId
from node.backup.calls import ErasureRow
from node.backup.deletions.eraser import DestinationEraser
from node.backup.deletions.replacement import review_replacement
from node.backup.storage.listing import list_chunks
from node.backup.storage.locks import DestinationLocks
from node.backup_destinations import registry
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.destination import Destination
from node.backup_destinations.local_lock import BackupRunningError, erasure_lock
from node.backup_destinations.marker import DestinationKey, identify
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.repository import SnapshotSeries
from node.backup_destinations.settings import KnownDestination, known_destinations, open_known
from node.exits import CommandError, UnavailableError
from node.home.data_directory import Home
from node.home.trial_restore import UNTIL_REPLACED, is_trial, kind_of_restore, refuse_in_trial
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import DeleteRefusedError
from node.objectstore.versions import UNTIL_EXPIRED
from node.sessions.deletions.authority import deleted_by_decision
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import open_for_reading
from node.sessions.records import sessions_in
from node.store.reading import Reader, has_store
from node.text.console import format_count
from node.wallet.vault import Secrets

_UNTIL_REACHED: Final = "the next backup there, or until a running node reaches it"
_UNCONFIRMED: Final = "you have not confirmed that this data directory replaces its original"
_UNTIL_ALLOWED: Final = "you run `lucid-node backup --no-append-only` there with permission to delete"


@dataclass(frozen=True, slots=True)
class DestinationErasure:
    """What remains of the deleted sessions at one destination, apart from their signed records."""

    destination: Destination
    remaining: frozenset[SessionId] = frozenset()
    reason: str = ""
    until: str = ""
    """The event that removes the rest, as a clause that follows "until"."""
    is_temporary: bool = False
    """Whether trying again may help."""
    unsearched: tuple[str, ...] = ()
    """The places on its disk that may have recovered files, and cannot be read."""

    @property
    def message(self) -> str:
        """The result as one sentence."""
        if not self.remaining:
            return f"The backup at {self.destination.label} keeps only the signed records."
        count = format_count(len(self.remaining), "deleted session")
        return f"The backup at {self.destination.label} may hold {count} until {self.until} ({self.reason})."

    def row(self) -> ErasureRow:
        """Return the result as JSON fields."""
        remaining = sorted(session.hex() for session in self.remaining)
        return {
            "place": self.destination.location,
            "label": self.destination.label,
            "remaining": remaining,
            "reason": self.reason,
            "until": self.until,
            "unsearched": list(self.unsearched),
        }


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
        return len(deleted_by_decision(reader))
    return 0


def erase_from_backups(home: Home, secrets: Secrets) -> list[DestinationErasure]:
    """Apply all deletions at every known destination. This blocks, and this process must not have the store open.

    A destination's failure is part of the result. Raises CommandError if the data directory cannot be read.
    """
    destinations = known_destinations(home)
    if not destinations or not has_store(home.store):
        return []
    with open_for_reading(home.records) as reader:
        if not reader.count(DELETIONS):
            return []
        if is_trial(home.backups):
            kept = ((each, _owed(home.backups, each, reader)) for each in registry.all_destinations(home.backups))
            cause = f"this is {kind_of_restore(home.backups)}"
            return [DestinationErasure(each, left, cause, UNTIL_REPLACED) for each, left in kept if left]
        reached = [_attempt(home, secrets, reader, known) for known in destinations if not known.is_away]
        results = {result.destination.key: result for result in reached}
        # The keys may have shown that a connected disk is another one than it seemed, so the list is read again.
        for each in registry.all_destinations(home.backups):
            if each.key not in results:
                remaining = _owed(home.backups, each, reader)
                reason = "another backup is in its place" if each.is_bucket else "its disk is not connected"
                results[each.key] = DestinationErasure(each, remaining, reason, _UNTIL_REACHED, is_temporary=True)
    return [
        result if result.remaining else DestinationErasure(result.destination, unsearched=result.unsearched)
        for result in results.values()
    ]


def _attempt(home: Home, secrets: Secrets, reader: Reader, known: KnownDestination) -> DestinationErasure:
    paths = BackupPaths.of(home)
    result = DestinationErasure(known.destination, _owed(paths.state, known.destination, reader))
    if known.destination.is_retired and not result.remaining:
        return result
    try:
        registry.check_access(paths.state)
        refuse_in_trial(paths.state)
        with open_known(home, known.config) as store, erasure_lock(paths):
            return _erase(paths, secrets, reader, store, append_only=known.config.backup_append_only)
    except BackupRunningError:
        return replace(result, reason="a backup is running", until="that backup ends", is_temporary=True)
    except DeleteRefusedError as error:
        return replace(result, reason=str(error), until=_UNTIL_ALLOWED)
    except (CommandError, OSError) as error:
        return replace(result, reason=str(error), until=_UNTIL_REACHED, is_temporary=True)


def _owed(state: Path, destination: Destination, reader: Reader) -> frozenset[SessionId]:
    return registry.pending_deletions(state, destination.key, deleted_by_decision(reader))


def _erase(
    paths: BackupPaths,
    secrets: Secrets,
    reader: Reader,
    store: ObjectStore,
    *,
    append_only: bool,
) -> DestinationErasure:
    """Apply the deletions at the destination that is at a location."""
    key = DestinationKey.of(secrets)
    all_series = SnapshotSeries.all_of(secrets)
    if key.marker_id(store) is None and not any(series.list_snapshots(store) for series in all_series):
        raise UnavailableError("it has none of this node's snapshots: its disk may not be mounted")
    known = DestinationCache(paths, store)
    identify(known, secrets)
    before = DestinationErasure(known.destination, _owed(paths.state, known.destination, reader))
    receipt = registry.load_receipt(paths.state, known.key)
    append_only |= known.destination.append_only or (receipt is not None and receipt.append_only)
    locks = DestinationLocks(store, key, known, append_only=append_only)
    with locks.writing():
        eraser = DestinationEraser(store, secrets, reader, known, locks)
        if review_replacement(secrets, known, eraser.catalog):
            return replace(before, reason=f"this is {kind_of_restore(known.state)}", until=UNTIL_REPLACED)
        eraser.announce(append_only=append_only)
        if not append_only:
            if eraser.is_pending:
                known.take_listing()
            eraser.erase({series: list_chunks(series, store) for series in all_series if eraser.is_pending})
    if receipt is None and not registry.unrecorded_backup_time(
        paths.state
    ):  # it may hold any session, except the erased ones
        made = max((snapshot.copy.at for snapshot in eraser.catalog.readable.values()), default=Millis(0))
        present = frozenset(sessions_in(reader, "sessions"))
        registry.write_receipt(paths, store, BackupReceipt(known.key, made, append_only=append_only, present=present))
    registry.withdraw_sessions(paths.state, known.key, eraser.deleted())
    registry.withdraw_sessions(paths.state, known.key, eraser.erased, erased=True)
    before = replace(before, unsearched=tuple(map(str, eraser.unsearched)))
    withheld = before.remaining & eraser.withheld()
    if eraser.held:
        remaining = (before.remaining - eraser.erased) | eraser.held
        until = "that machine backs up without the hold, or you remove its snapshots"
        return replace(before, remaining=remaining, reason="another machine has a legal hold", until=until)
    if append_only:
        reason = f"it is append-only; {_UNCONFIRMED if withheld else 'a restore applies the deletion'}"
        return replace(before, reason=reason, until=_UNTIL_ALLOWED)
    if eraser.obstacle:
        until = f"you run {eraser.obstacle} and back up there"
        return replace(before, reason="damaged or unknown data there cannot be rewritten", until=until)
    if eraser.in_old_versions:
        return replace(
            before, remaining=eraser.in_old_versions | withheld, reason="the bucket has versioning", until=UNTIL_EXPIRED
        )
    return replace(before, remaining=withheld, reason=_UNCONFIRMED, until=UNTIL_REPLACED)
