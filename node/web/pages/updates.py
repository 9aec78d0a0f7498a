"""The updates page: the running release and the owner's update preferences."""

from node.appliance.installed_versions import HISTORY_MAX, Versions
from node.exits import UsageError
from node.home.data_directory import Home
from node.updates.preferences import request_update, unpin_version
from node.updates.status import update_status


def updates(home: Home) -> dict[str, object]:
    """Return the data of `lucid-node update status`."""
    return {**update_status(home, Versions.ours()), "history_max": HISTORY_MAX}


def set_preference(home: Home, what: str) -> None:
    """Store the owner's preference for the updater, which runs as root. Raises UsageError or UnavailableError."""
    running = Versions.ours().running
    if what not in {"now", "pin", "unpin"} or not running:
        raise UsageError("the field `do` must be one of now, pin, unpin, and automatic updates must be on")
    if what == "unpin":
        unpin_version(home.updates)
    else:
        request_update(home.updates, running if what == "pin" else None)
