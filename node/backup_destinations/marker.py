"""The marker that identifies a destination, so that an empty mount point or emptied bucket is not mistaken for it."""

import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.destination import Destination, is_bucket, new_destination, with_destination
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.presence import has_tag, is_other_volume, replacement_advice, tag_digest
from node.backup_destinations.registry import all_destinations, limit_receipt, merge_results, save_destinations
from node.backup_destinations.repository import ObjectChangedError, SnapshotSeries, read_sealed
from node.exits import UnavailableError
from node.files.failures import reporting_failure
from node.files.state_file import DamagedFileError
from node.home import disks
from node.home.hanging import call_disk
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.objectstore.errors import DeleteRefusedError, ObjectNotFoundError
from node.text.console import shell_word
from node.wallet.vault import Secrets
from pipeline.sealing.seal import RecordKey, expand, extract

_SALT: Final = b"lucid/backup"


@dataclass(frozen=True, slots=True)
class DestinationKey:
    """The key that names and encrypts a destination's locks and the marker object that identifies it.

    It depends only on the identity, so it survives `keys rotate`.
    """

    owner: str
    key: RecordKey = field(repr=False)

    @classmethod
    def of(cls, secrets: Secrets) -> "DestinationKey":
        """Derive the key from a node's secrets."""
        owner = expand(extract(_SALT, secrets.identity_seed), b"lucid/backup owner/v1", 16).hex()
        return cls(owner, RecordKey.derive(_SALT, secrets.identity_seed, b"lucid/backup destination/v1"))

    @property
    def marker(self) -> str:
        """The name of the marker object."""
        return f"destination-{self.owner}"

    def put(self, store: ObjectStore, name: str, plain: bytes) -> None:
        """Encrypt and store an object."""
        store.put(name, self.key.seal(plain, name.encode()))

    def get(self, store: ObjectStore, name: str) -> bytes:
        """Fetch and decrypt an object. Raises ObjectNotFoundError, ObjectChangedError, UnavailableError."""
        return read_sealed(store, name, lambda sealed: self.key.open(sealed, name.encode()))

    def marker_id(self, store: ObjectStore) -> str | None:
        """Return the ID in a destination's marker, or None if the marker is missing or damaged."""
        try:
            return self.get(store, self.marker).hex()
        except (ObjectNotFoundError, ObjectChangedError):
            return None


def recognize(paths: BackupPaths, secrets: Secrets, store: ObjectStore) -> DestinationCache:
    """Return the cache of the destination that is at a location now. Writes nothing; raises UnavailableError."""
    known = DestinationCache(paths, store)
    _Sighting(known, secrets).bind()
    return known


def register(known: DestinationCache, secrets: Secrets, stored: Iterable[Destination] = ()) -> None:
    """Add a destination that has backups to the list, without writing to it. Raises UnavailableError.

    An unlisted one keeps the name and use that it has in `stored`, the list in its own snapshot.
    """
    sighting = _Sighting(known, secrets)
    sighting.bind()
    own = next((each for each in stored if each.marker and each.marker == sighting.marker), None)
    is_listed = any(each.key == known.key or each.marker == sighting.marker for each in sighting.destinations)
    if own is not None and not is_listed:
        is_taken = any(each.name.casefold() == own.name.casefold() for each in sighting.destinations)
        known.destination = replace(
            known.destination,
            name=known.destination.name if is_taken else own.name,
            is_added=own.is_added and not own.is_retired,
            append_only=own.append_only,
        )
    sighting.save()


def identify(known: DestinationCache, secrets: Secrets, *, init: bool = False) -> list[str]:
    """Check that a destination is one of this node's, mark a new one, and point `known` at it. Return warnings.

    Raises UnavailableError, before anything is written, if this node's backups have vanished from the location, unless
    `init` is set.
    """
    store = known.store
    sighting = _Sighting(known, secrets)
    was_marked = any(each.marker and each.key == known.key for each in sighting.destinations)
    earlier = set() if was_marked else known.cached_snapshots()  # releases without markers kept only this cache
    sighting.bind()
    is_unexpected = bool(sighting.marker and sighting.seen_here) and known.destination not in sighting.destinations
    warnings = []
    if sighting.has_vanished():
        previous = [] if sighting.is_certain else sighting.possibly_wiped()
        names = " or ".join(each.name for each in previous)
        replace_it = replacement_advice(previous[0], store.title) if previous else ""
        if len(previous) > 1:  # a complete command could be run for the disk that is intact
            replace_it = "retire that one with --destroyed, and add this disk under its name"
        if not (init or (sighting.is_certain and known.destination.may_be_empty)):
            limit_receipt(known.state, known.key, ())
            advice = "To start a new backup there on purpose, add --init to `lucid-node backup`"
            raise UnavailableError(
                f"{store.title} has none of the snapshots that this node stored there, so nothing was written: mount "
                "its disk or check its name. "
                + (f"If {names} was wiped or replaced, {replace_it}" if previous else advice)
            )
        sighting.start_over()
        if previous:
            append_only = any(each.append_only for each in previous)
            known.destination = replace(known.destination, is_added=True, append_only=append_only)
            warnings.append(
                f"the new backup is listed as {known.destination.name}, and is automatic like {names}. "
                f"If it replaces that disk, {replace_it}"
            )
    else:
        known.claim(sorted(earlier))
    sighting.mark()
    sighting.save()
    sighting.remove_first_tags()
    if (twin := sighting.twin) is not None:
        warning = (
            f"{store.title} looks like {twin.name}, but lacks what was last written there, so one is a clone of the "
            f"other: this disk is now listed as {known.destination.name}. If there is only one disk, run "
            f"`lucid-node backup retire {shell_word(twin.name)} --destroyed`"
        )
        return [warning]
    if is_unexpected:
        return [f"{store.title} holds a different backup of this node than last time: it is listed as {known.label}"]
    return warnings


def _time_in(snapshot: str) -> str:
    return snapshot.rpartition("/")[2]


class _Sighting:
    """What is at a location, compared with the list of destinations."""

    def __init__(self, known: DestinationCache, secrets: Secrets) -> None:
        self._state = known.state
        self._secrets = secrets
        self._store = store = known.store
        self._known = known
        self._key = DestinationKey.of(secrets)
        self.marker = self._key.marker_id(store) or ""
        self.destinations = all_destinations(known.state)
        self.seen_here = [each for each in self.destinations if each.was_at(store.title)]
        self._added = [
            each
            for each in self.destinations
            if each.is_new and (each.is_at(store.title) if each.is_bucket else has_tag(each, store.title))
        ]
        self.is_certain = bool(self.marker or self._added) or is_bucket(store.title)
        """False for an unmarked directory, which may be an empty mount point or any disk."""
        self.twin: Destination | None = None
        """The listed destination of which this unlisted one is a clone, or the original."""

    def bind(self) -> None:
        """Point the cache at the destination that is here, which may be one that is not listed yet."""
        matches = self._by_marker() if self.marker else self._without_marker()
        own = matches[0] if matches else new_destination(self.destinations, self._store.title, self.marker)
        if self.twin is not None:
            is_added = self.twin.is_added and not self.twin.is_retired
            own = replace(own, is_added=is_added or own.is_added, append_only=self.twin.append_only or own.append_only)
        self._known.destination = own

    def _by_marker(self) -> list[Destination]:
        same = [
            each
            for each in self.destinations
            if each.marker == self.marker and not is_other_volume(each, self._store.title)
        ]
        candidates = [each for each in same if each.is_at(self._store.title)] or [*filter(self._has_moved_here, same)]
        if matches := [each for each in candidates if not self._has_diverged(each)]:
            return matches
        self.twin = next(iter(candidates), None)
        return self._added or [each for each in self.seen_here if not each.marker and not each.is_new]

    def _has_diverged(self, other: Destination) -> bool:
        """Return whether this directory has missed the last backup or erasure at a destination with the same marker.

        One lost file does not show that, and neither do the removals of a machine that has backed up since.
        """
        known, store = self._known, self._store
        known.destination = other
        cached, written = known.cached_snapshots(), known.written_snapshots()
        if other.is_bucket or not cached & written or not (stored := self._snapshots()):
            return False
        last = max(cached & written, key=_time_in)
        all_series = SnapshotSeries.all_of(self._secrets)
        series = next((each for each in all_series if last.startswith(each.name)), None)
        if series is None or any(_time_in(name) > _time_in(last) for name in stored - written):
            return False
        if last in stored:
            noted = {name for name in known.read_note("tombstones") if name.startswith(series.name)}
            if not noted or noted <= series.objects(store, "deletions").keys():
                return False
        elif (stored & written) - cached:  # it still has a snapshot that was removed
            return True
        try:
            copy = known.read(series, last)
            if last in stored:
                return series.read(store, last) != copy  # it was rewritten only on the other disk
        except (ObjectChangedError, UnavailableError):
            return False
        return not all(store.names(series.object_of(piece)) for piece in copy.pieces)

    def possibly_wiped(self) -> list[Destination]:
        """Return the automatic disks that an empty directory here may have been."""
        added = [each for each in self.seen_here if each.is_added and not each.is_retired]
        volume = disks.volume_id(Path(self._store.title))
        return [each for each in added if volume and each.volume == volume] or added

    def _has_moved_here(self, other: Destination) -> bool:
        """Return whether an entry with the same marker is this disk, and not a copy that exists beside it."""
        if other.is_bucket or is_bucket(self._store.title):
            return False
        try:
            if call_disk(other.location, lambda: os.path.samefile(other.location, self._store.title)):
                return True
            return self._key.marker_id(DirectoryObjectStore(Path(other.location))) != self.marker
        except (OSError, UnavailableError):
            return True

    def _without_marker(self) -> list[Destination]:
        """Recognise a destination by its snapshots. An empty location stands for the only one that was ever there."""
        if not self.seen_here:
            return self._added
        used = [each for each in self.seen_here if not each.is_new]
        if not (stored := self._snapshots()) or is_bucket(self._store.title):
            is_only = len(self.seen_here) == 1 and self.seen_here[0].is_at(self._store.title)
            return self._added or (used if is_only else [])
        uncached = []
        for each in used:
            self._known.destination = each
            if not (cached := self._known.cached_snapshots()):
                uncached.append(each)
            elif cached & stored:
                return [each]
        return self._added or (uncached if len(used) == 1 else [])

    def _snapshots(self) -> set[str]:
        return {name for series in SnapshotSeries.all_of(self._secrets) for name in series.list_snapshots(self._store)}

    def has_vanished(self) -> bool:
        """Return whether snapshots are expected here, and there is none."""
        is_expected = self._known.cached_snapshots() or (self.seen_here and not self.marker)
        return bool(is_expected) and not self._snapshots()

    def start_over(self) -> None:
        """Begin a new backup. An unmarked directory may be another disk, so the previous one stays in the list."""
        if self.is_certain:
            limit_receipt(self._state, self._known.key, ())
            self._known.clear()
        else:
            self._known.destination = new_destination(self.destinations, self._store.title, os.urandom(16).hex())

    def mark(self) -> None:
        """Write the marker if it is missing. A copy of another directory gets its own, to tell the two apart."""
        own = self._known.destination
        is_copy = any(each.marker == self.marker for each in self.destinations if each != own)
        if not self.marker:
            self._write_marker(own.marker or os.urandom(16).hex())
        elif is_copy and not own.is_bucket and (own.is_new or own not in self.destinations):
            with suppress(UnavailableError):  # on a full disk, its location has to identify it
                self._write_marker(os.urandom(16).hex())

    def remove_first_tags(self) -> None:
        """Remove what `backup add` has left. Until the marker is saved, nothing else identifies the disk."""
        for each in self._added:
            if each.tag not in {"", self._key.marker}:
                with suppress(DeleteRefusedError):
                    self._store.remove(each.tag)

    def _write_marker(self, marker: str) -> None:
        self._key.put(self._store, self._key.marker, bytes.fromhex(marker))
        self.marker = marker

    def save(self) -> None:
        """Record the destination and its location. A failed write is only reported, as for the cache."""
        own = replace(self._known.destination, is_new=False, may_be_empty=False)
        if not own.is_bucket:
            own = replace(own, volume=disks.volume_id(Path(self._store.title)) or own.volume)
        listed = list(self.destinations)
        if self.marker:
            sealed = self._key.key.seal(bytes.fromhex(self.marker), self._key.marker.encode())
            own = replace(own, marker=self.marker, tag=self._key.marker, tag_digest=tag_digest(sealed))
            # Releases up to 0.4.0 listed a disk once for each of its mount points.
            former = [each for each in listed if each.marker == self.marker and not each.tag and not each.is_new]
            for duplicate in (*filter(self._has_moved_here, former), *self._added):
                if duplicate.key != own.key:
                    own = self._merge(own, duplicate)
                    listed.remove(duplicate)
        is_shared = any(each.key != own.key and each in listed for each in self.seen_here)
        self._known.destination = replace(own.seen_at(self._store.title), shares_location=is_shared)
        what = f"the destination {self._store.title} cannot be remembered"
        # `doctor` names a damaged list.
        with reporting_failure(self._state.parent, "backup-destinations", what), suppress(DamagedFileError):
            save_destinations(self._state, with_destination(listed, self._known.destination))

    def _merge(self, own: Destination, duplicate: Destination) -> Destination:
        merge_results(self._state, own.key, duplicate.key)
        if duplicate.is_added:
            own = replace(own, name=duplicate.name, is_added=True, is_retired=False, append_only=duplicate.append_only)
        return replace(own, locations=[*own.locations, *duplicate.locations])
