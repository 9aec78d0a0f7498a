"""Where a node keeps other owners' replicas.

`store.replicas_at` says where they should be, and HOME/replicas.location where they are.
"""

import json
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, Protocol

from blake3 import blake3

from node.exits import UnavailableError, UsageError
from node.files.state_file import OnDamage, StateFile
from pipeline import durable


class _Settings(Protocol):
    @property
    def replicas_at(self) -> str:
        """The value of `store.replicas_at`."""


class ReplicaHome(Protocol):
    """The parts of a data directory that locate its replicas."""

    @property
    def path(self) -> Path:
        """The data directory."""

    @property
    def replicas(self) -> Path:
        """The default replica directory."""

    @property
    def replica_location(self) -> Path:
        """The file that stores the location."""

    def config(self) -> _Settings:
        """Read the current settings. Raises CommandError."""


@dataclass(frozen=True, slots=True)
class ReplicaLocation:
    """The directories that hold replicas, written like `store.replicas_at`."""

    current: str
    other: str | None = None
    """During a move, first its target and then its source."""


def _parse(data: bytes) -> ReplicaLocation:
    fields = json.loads(data)
    location = ReplicaLocation(fields["current"], fields["other"])
    if fields["check"] != _checksum(location):
        raise ValueError("the checksum does not match")
    return location


def _checksum(location: ReplicaLocation) -> str:
    return blake3(json.dumps([location.current, location.other]).encode()).hexdigest(4)


REPLICA_LOCATION: Final = StateFile(
    "replicas.location",
    _parse,
    OnDamage.REBUILD,
    "the replica directory is recognised by its marker alone",
    bytes_max=1 << 16,
)


def load_location(home: ReplicaHome) -> ReplicaLocation:
    """Return the stored location, or else the likely one. Raises the errors of `Home.config`."""
    if (location := REPLICA_LOCATION.read(home.replica_location)) is not None:
        return location
    configured = home.config().replicas_at
    with suppress(OSError):
        if configured and not any(home.replicas.rglob("*.replica")):
            return ReplicaLocation(configured)
    return ReplicaLocation("")


def save_location(home: ReplicaHome, location: ReplicaLocation) -> None:
    """Store the location durably. Raises OSError."""
    durable.replace(home.replica_location, json.dumps({**asdict(location), "check": _checksum(location)}).encode())


def directory_of(home: ReplicaHome, setting: str) -> Path:
    """Return the directory that a value of `store.replicas_at` stands for."""
    return Path(setting) if setting else home.replicas


def replica_directory(home: ReplicaHome) -> Path:
    """Return the directory that holds the replicas now."""
    try:
        return directory_of(home, load_location(home).current)
    except (UnavailableError, UsageError):  # invalid settings, which have their own report
        return home.replicas


def replica_directories(home: ReplicaHome) -> set[Path]:
    """Return every directory in which the daemon may have to write replicas, including both ends of a move."""
    location = load_location(home)
    settings = (location.current, location.other, home.config().replicas_at)
    return {directory_of(home, setting) for setting in settings if setting is not None}
