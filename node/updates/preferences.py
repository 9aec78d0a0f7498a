"""The owner's update preferences. They are stored in the data directory, where the updater, running as root, reads
them.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, ClassVar

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.appliance.release_info import NEVER
from node.exits import UnavailableError, reason
from node.input_files import read_input
from node.ownership import as_owner
from pipeline import durable


@dataclass(frozen=True, slots=True)
class UpdatePreferences:
    """The preferences set with `lucid-node update` or in the web UI."""

    VERSION: ClassVar = 1
    pinned: Annotated[str, Most(40)] = ""
    """The version to stay at; empty for none."""
    now: Millis = NEVER
    """When the owner last requested an immediate update."""


def load_preferences(file: Path) -> UpdatePreferences:
    """Load the preferences; the defaults if they are missing or unreadable."""
    try:
        return unpack(UpdatePreferences, read_input(file, 1000, "wish"))
    except (UnavailableError, MalformedError):
        return UpdatePreferences()


def store_preferences(file: Path, wanted: UpdatePreferences) -> None:
    """Store the preferences. Raises UnavailableError."""
    try:
        with as_owner(file.parent):
            durable.replace(file, pack(wanted), 0o644)
    except OSError as error:
        raise UnavailableError(f"cannot write {file}: {reason(error)}") from error
