"""The owner's update preferences. They are stored in the data directory, where the updater, running as root, reads
them.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.appliance.release_info import NEVER
from node.config import Home
from node.exits import UnavailableError, reason
from node.input_files import contents
from node.ownership import in_name_of
from pipeline import durable


@dataclass(frozen=True, slots=True)
class UpdateWish:
    """The preferences set with `lucid-node update` or in the web UI."""

    VERSION: ClassVar = 1
    pinned: Annotated[str, Most(40)] = ""
    """The version to stay at; empty for none."""
    now: Millis = NEVER
    """When the owner last requested an immediate update."""


def wished(home: Home) -> UpdateWish:
    """Load the preferences; the defaults if they are missing or unreadable."""
    try:
        return unpack(UpdateWish, contents(home.updates, 1000, "wish"))
    except (UnavailableError, MalformedError):
        return UpdateWish()


def wish(home: Home, wanted: UpdateWish) -> None:
    """Store the preferences. Raises UnavailableError."""
    try:
        with in_name_of(home.path):
            durable.replace(home.updates, pack(wanted), 0o644)
    except OSError as error:
        raise UnavailableError(f"cannot write {home.updates}: {reason(error)}") from error
