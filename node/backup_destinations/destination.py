"""The identity of a backup destination: its name, its marker and where it was seen.

A destination is recognised by its marker (node/backup_destinations/marker), because disks share and change mount
points. Its receipt, cache and results are stored under its key, which never changes.
"""

import os
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Final, TypedDict

from blake3 import blake3

from node.control.schema import json_as
from node.files.state_file import OnDamage, StateFile
from node.home.hanging import ask_disk
from pipeline import durable

_URL: Final = re.compile(r"(?i)(https?://[^/]*)(.*)")
_KEY_SUFFIX: Final = re.compile(r"#[0-9a-f]{16}$")
_DEFAULT_NAME: Final = re.compile(r"(Disk|Bucket) \d+")


@dataclass(frozen=True, slots=True)
class Destination:
    """One backup directory or bucket."""

    key: str
    """Its first location, with a suffix if another destination was there before."""
    name: str
    locations: list[str]
    """Where it has been seen, the most recent first."""
    marker: str = ""
    """The ID in its marker, if that is known."""
    tag: str = ""
    """The name of the object by which it is recognised without keys: the marker, once it has one."""
    tag_digest: str = ""
    volume: str = ""
    """The UUID of its file system, if known, which tells it from a copy on another disk."""
    is_added: bool = False
    """Whether the owner has added it to the automatic backups."""
    is_new: bool = False
    """Whether it was unknown when it was added, and has not been used since."""
    may_be_empty: bool = False
    """Whether the next backup may start over, because the owner has just added it."""
    is_retired: bool = False
    append_only: bool = False
    """Whether it was added as append-only."""
    shares_location: bool = False
    """Whether another destination has been at its location."""

    @property
    def location(self) -> str:
        """The path or URL at which it was last seen."""
        return self.locations[0]

    @property
    def is_bucket(self) -> bool:
        """Whether it is on a server."""
        return is_bucket(self.location)

    @property
    def label(self) -> str:
        """Its description in messages. A default name is left out if the location is unambiguous."""
        if _DEFAULT_NAME.fullmatch(self.name) and not self.shares_location:
            return self.location
        return f"{self.name} ({self.location})"

    def was_at(self, title: str) -> bool:
        """Return whether it has ever been seen at a path or URL."""
        return bool(title) and (title in self.locations or location_of(title) in map(location_of, self.locations))

    def is_at(self, title: str) -> bool:
        """Return whether it was last seen at a path or URL."""
        return title == self.location or location_of(title) == location_of(self.location)

    def seen_at(self, title: str) -> "Destination":
        """Return it with a new current location."""
        return replace(self, locations=list(dict.fromkeys([title, *self.locations])))

    def is_automatic(self, configured: str) -> bool:
        """Return whether it gets automatic backups. `configured` is the setting backup.to."""
        return bool(configured) and not self.is_retired and (self.is_added or self.was_at(configured))


class _Entry(TypedDict):
    key: str
    name: str
    locations: list[str]
    marker: str
    tag: str
    tag_digest: str
    volume: str
    is_added: bool
    is_new: bool
    may_be_empty: bool
    is_retired: bool
    append_only: bool
    shares_location: bool


def parse_destinations(data: bytes) -> list[Destination]:
    """Parse the stored list. Raises ValueError."""
    entries = json_as(list[_Entry])(data)
    if not all(entry["locations"] for entry in entries):
        raise ValueError("a destination has no location")
    return [Destination(**entry) for entry in entries]


def with_destination(destinations: Iterable[Destination], changed: Destination) -> list[Destination]:
    """Return the list with one destination replaced or appended."""
    return list({each.key: each for each in (*destinations, changed)}.values())


def new_destination(others: Collection[Destination], title: str, marker: str = "") -> Destination:
    """Return a destination at a location, with an unused key and name."""
    key = title
    while any(location_of(other.key) == location_of(key) for other in others):
        key = f"{title}#{blake3(os.fsencode(key + marker)).hexdigest(length=8)}"
    return unlisted_destination(others, key, marker).seen_at(title)


def unlisted_destination(others: Collection[Destination], key: str, marker: str = "") -> Destination:
    """Return what a key alone says about its destination, with an unused name."""
    taken = {other.name.casefold() for other in others}
    names = (f"{'Bucket' if is_bucket(key) else 'Disk'} {number}" for number in count(1))
    name = next(name for name in names if name.casefold() not in taken)
    return Destination(key, name, [_KEY_SUFFIX.sub("", key)], marker)


DESTINATION_NOTE: Final = StateFile(
    "backups/copies/*/*.json",
    json_as(list[str]),
    OnDamage.IGNORE,
    "the results of earlier backups and checks at one destination are unknown",
    "run `rm {file}`, and check each backup again",
)


def make_folder(path: Path) -> None:
    """Create a private directory durably, but not its parent, whose disk may be unmounted. Raises OSError."""
    if not path.is_dir():
        path.mkdir(mode=0o700, exist_ok=True)
        durable.sync_name(path)


def cache_folder(state: Path, key: str) -> Path:
    """Return the directory of a destination's cache and results."""
    return state / "copies" / blake3(os.fsencode(key)).hexdigest(length=8)


def is_bucket(title: str) -> bool:
    """Return whether a location is a URL."""
    return _URL.fullmatch(title) is not None


def location_of(title: str) -> str:
    """Normalise a path or URL, so that equivalent forms compare equal."""
    if url := _URL.fullmatch(title):
        return url[1].lower() + url[2].rstrip("/")
    return ask_disk(title, lambda: os.path.realpath(title), default=os.path.abspath(title))
