"""The search for backup disks, and what the owner can do about one that is not found. It needs no keys."""

import hashlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from node.backup_destinations.destination import Destination, location_of, new_destination
from node.home import disks
from node.home.hanging import DiskHangsError, ask_disk, call_disk, is_hanging, read_file
from node.text.console import shell_word

_OF_A_BACKUP: Final = re.compile(r"(destination-)?[0-9a-f]{32}")
"""A marker, or the directory of a series of snapshots."""
_TAG_READ_BYTES: Final = 256


class AbsentDisk(NamedTuple):
    """A disk whose backup is not found."""

    destination: Destination
    is_wiped: bool
    """Whether its file system is mounted, so that it cannot merely be away."""

    @property
    def message(self) -> str:
        """The cause and the fix."""
        label, advice = self.destination.label, replacement_advice(self.destination)
        if self.is_wiped:
            return f"{label} is mounted, but its backup is gone and protects nothing. To start over, {advice}"
        return f"{label} is not connected: connect its disk. If it was wiped or replaced, {advice}"


def replacement_advice(destination: Destination, location: str = "") -> str:
    """Return the commands that give a destination's name and automatic backups to an empty disk."""
    name = shell_word(destination.name)
    return (
        f"run `lucid-node backup retire {name} --destroyed`, "
        f"then `lucid-node backup add {shell_word(location or destination.location)} --name {name}`"
    )


def find_disks(destinations: list[Destination]) -> dict[str, str]:
    """Look for disks at all known locations, and in the same folder of each mounted disk.

    A backup at a known location that only the keys can identify gets the key that a new destination would have.
    A location that hangs counts as connected, so that using it reports the failure.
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
            unfound = [each for each in wanted if each.key not in connected]
            connected[(_only_candidate(unfound, location) or new_destination(destinations, location)).key] = location
    return connected


def _only_candidate(unfound: list[Destination], location: str) -> Destination | None:
    """Return the only disk that can be at a location which shows no known tag."""
    here = [each for each in unfound if each.is_at(location) and (not each.tag or is_hanging(location))]
    return here[0] if len(here) == 1 else None


def is_unused(title: str, destinations: list[Destination], connected: dict[str, str]) -> bool:
    """Return whether no destination is at a location, or has ever been seen there."""
    is_taken = location_of(title) in map(location_of, connected.values())
    return not is_taken and not any(each.was_at(title) for each in destinations)


def is_mounted(destination: Destination, state: Path) -> bool:
    """Return whether a disk's file system is at its location.

    The data directory's own file system proves nothing, because an empty mount point is on it too.
    """
    if not destination.volume or destination.volume == disks.volume_id(state):
        return False

    def volume_at_location() -> str:
        folder = Path(destination.location)
        while not os.path.lexists(folder):
            folder = folder.parent
        os.listdir(folder)  # a directory that cannot be read may hold the backup
        return disks.volume_id(folder)

    return ask_disk(destination.location, volume_at_location, default="") == destination.volume


def has_tag(destination: Destination, directory: str) -> bool:
    """Return whether a directory has the object that identifies a destination."""
    stored = ask_disk(directory, lambda: read_file(Path(directory, destination.tag), _TAG_READ_BYTES), default=b"")
    return tag_digest(stored) == destination.tag_digest and not is_other_volume(destination, directory)


def is_other_volume(destination: Destination, directory: str) -> bool:
    """Return whether a directory is known to be on another file system than a destination."""
    volume = destination.volume and ask_disk(directory, lambda: disks.volume_id(Path(directory)), default="")
    return volume not in {"", destination.volume}


def tag_digest(stored: bytes) -> str:
    """Return the digest by which an object is recognised. Equal markers are encrypted to equal bytes."""
    return hashlib.sha256(stored).hexdigest()


def holds_backup(directory: str) -> bool:
    """Return whether a directory may hold a backup of any node. An unreadable one may, and using it reports why."""
    try:
        return any(map(_OF_A_BACKUP.fullmatch, call_disk(directory, lambda: os.listdir(directory))))
    except DiskHangsError:
        return True
    except FileNotFoundError:
        return False
    except OSError:
        return ask_disk(directory, lambda: os.path.isdir(directory), default=True)


def _on_mounted_disks(location: str) -> Iterator[str]:
    """Yield the paths that a directory would have if its disk were mounted elsewhere."""
    parts = Path(location).parts
    for mount in disks.mounted_disks():
        for start in range(2, len(parts) + 1):
            yield str(mount.joinpath(*parts[start:]))
