"""Which backup disks are connected, and where. This needs no keys, writes nothing and contacts no bucket."""

import hashlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.backup.last_run import load_backup_status
from node.backup_destinations.destination import (
    Destination,
    load_destinations,
    location_of,
    new_destination,
)
from node.backup_destinations.receipts import load_receipts
from node.home import disks

_OF_A_BACKUP: Final = re.compile(r"(destination-)?[0-9a-f]{32}")
"""A marker, or the directory of a series of snapshots."""
_TAG_READ_BYTES: Final = 256


def all_destinations(state: Path) -> list[Destination]:
    """Return every destination that this node has used or added, including the retired ones."""
    destinations = load_destinations(state, (receipt.key for receipt in load_receipts(state)))
    last_used = load_backup_status(state).place  # all that a release without receipts and markers has left
    if last_used and not any(each.was_at(last_used) for each in destinations):
        destinations.append(new_destination(destinations, last_used))
    return destinations


def connected_disks(state: Path) -> dict[str, str]:
    """Return the current path of each connected disk by its key. This blocks if a network share hangs."""
    return find_disks(all_destinations(state))


def find_disks(destinations: list[Destination]) -> dict[str, str]:
    """Look for disks at all known locations, and in the same folder of each mounted disk.

    A backup at a known location that only the keys can identify gets the key that a new destination would have.
    """
    wanted = [each for each in destinations if not each.is_bucket]
    connected = {each.key: each.location for each in wanted if has_tag(each, each.location)}
    known = list(dict.fromkeys(location for each in wanted for location in each.locations))

    def is_unclaimed(location: str) -> bool:
        return location_of(location) not in map(location_of, connected.values())

    for each in wanted:
        if each.tag and each.key not in connected:
            paths = (path for path in (*known, *_on_mounted_disks(each.location)) if has_tag(each, path))
            if moved := next(filter(is_unclaimed, paths), None):
                connected[each.key] = moved
    for location in known:
        if is_unclaimed(location) and holds_backup(location):
            untagged = [each for each in wanted if not each.tag and each.is_at(location)]
            connected[(untagged[0] if len(untagged) == 1 else new_destination(destinations, location)).key] = location
    return connected


def backup_targets(state: Path, configured: str) -> dict[str, str]:
    """Return the location of each destination that an automatic backup should reach now, by its key.

    These are the connected disks and the buckets. `configured` is the setting backup.to.
    """
    if not configured:
        return {}
    destinations = all_destinations(state)
    listed = {each.key: each for each in destinations}
    automatic = [each for each in destinations if each.is_automatic(configured)]
    connected = find_disks(destinations)
    targets = {
        key: location
        for key, location in connected.items()
        if (
            listed[key].seen_at(location).is_automatic(configured)
            if key in listed
            else any(each.was_at(location) for each in automatic)
        )
    }
    targets |= {each.key: each.location for each in automatic if each.is_bucket}
    if is_unused(configured, destinations, connected):
        targets[configured] = configured
    return targets


def is_unused(title: str, destinations: list[Destination], connected: dict[str, str]) -> bool:
    """Return whether no destination is at a location, or has ever been seen there."""
    is_taken = location_of(title) in map(location_of, connected.values())
    return not is_taken and not any(each.was_at(title) for each in destinations)


def key_at(state: Path, title: str) -> str:
    """Return the key of the listed destination that is at a location now, or an empty string."""
    destinations = all_destinations(state)
    for each in destinations:
        if each.is_bucket and each.is_at(title):
            return each.key
    here = [key for key, path in find_disks(destinations).items() if location_of(path) == location_of(title)]
    return next((each.key for each in destinations if each.key in here), "")


def has_tag(destination: Destination, directory: str) -> bool:
    """Return whether a directory has the object that identifies a destination."""
    try:
        with Path(directory, destination.tag).open("rb") as file:
            stored = file.read(_TAG_READ_BYTES)
    except OSError:
        return False
    return tag_digest(stored) == destination.tag_digest and not is_other_volume(destination, directory)


def is_other_volume(destination: Destination, directory: str) -> bool:
    """Return whether a directory is known to be on another file system than a destination."""
    return bool(destination.volume) and disks.volume_id(Path(directory)) not in {"", destination.volume}


def tag_digest(stored: bytes) -> str:
    """Return the digest by which an object is recognised. Equal markers are encrypted to equal bytes."""
    return hashlib.sha256(stored).hexdigest()


def holds_backup(directory: str) -> bool:
    """Return whether a directory may hold a backup of any node. An unreadable one may, and using it reports why."""
    try:
        return any(map(_OF_A_BACKUP.fullmatch, os.listdir(directory)))
    except OSError:
        return os.path.isdir(directory)


def _on_mounted_disks(location: str) -> Iterator[str]:
    """Yield the paths that a directory would have if its disk were mounted elsewhere."""
    parts = Path(location).parts
    for mount in disks.mounted_disks():
        for start in range(2, len(parts) + 1):
            yield str(mount.joinpath(*parts[start:]))
