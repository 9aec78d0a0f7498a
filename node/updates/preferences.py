"""The owner's update preferences. The updater, which runs as root, reads them from the data directory."""

from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.appliance.release_info import NEVER
from node.exits import explain_os_errors
from node.files.state_file import OnDamage, StateFile
from node.runtime.ownership import as_owner
from pipeline import durable
from pipeline.clock import wall_ms


@dataclass(frozen=True, slots=True)
class UpdatePreferences:
    """The preferences set with `lucid-node update` or in the web UI."""

    VERSION: ClassVar = 1
    pinned: Annotated[str, Most(40)] = ""
    """The version to stay at; empty for none."""
    now: Millis = NEVER
    """When the owner last requested an immediate update."""


UPDATE_PREFERENCES: Final = StateFile(
    "updates",
    partial(unpack, UpdatePreferences),
    OnDamage.REFUSE,
    "no update is installed",
    "run `rm {file}`, or `lucid-node update pin VERSION` to stay at a version",
    bytes_max=1000,
)


def load_preferences(file: Path) -> UpdatePreferences:
    """Load the preferences; the defaults if there are none. Raises DamagedFileError, because a pin may be lost."""
    return UPDATE_PREFERENCES.read(file) or UpdatePreferences()


def store_preferences(file: Path, wanted: UpdatePreferences) -> None:
    """Store the preferences. Raises UnavailableError."""
    with explain_os_errors(f"cannot write {file}"), as_owner(file.parent):
        durable.replace(file, pack(wanted), 0o644)


def request_update(file: Path, pinned: str | None = None) -> Millis:
    """Ask the updater to run now, and to stay at `pinned` if it is given. Return the time of the request."""
    now = wall_ms()
    store_preferences(file, UpdatePreferences(pinned or load_preferences(file).pinned, now))
    return now


def unpin_version(file: Path) -> None:
    """Let the updater install the next release when it is due."""
    store_preferences(file, replace(load_preferences(file), pinned=""))
