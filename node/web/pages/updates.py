"""The updates page: the running release and the owner's update preferences."""

import time
from dataclasses import replace
from typing import Any

from consensus.ids import Millis
from node.appliance.installed_versions import HISTORY_MAX, Versions
from node.config import Home
from node.exits import UsageError
from node.updates.preferences import load_preferences, store_preferences
from node.updates.status import update_status


def updates(home: Home) -> dict[str, Any]:
    """Return the data of `lucid-node update status`."""
    return {**update_status(home, Versions.ours()), "history_max": HISTORY_MAX}


def set_preference(home: Home, what: str) -> None:
    """Store the owner's preference for the updater, which runs as root. Raises UsageError or UnavailableError."""
    known = load_preferences(home.updates)
    running = Versions.ours().running
    now = Millis(time.time_ns() // 1_000_000)
    ways = {
        "now": replace(known, now=now),
        "pin": replace(known, pinned=running, now=now),
        "unpin": replace(known, pinned=""),
    }
    if what not in ways or not running:
        raise UsageError(f"the field `do` must be one of {', '.join(ways)}, and automatic updates must be on")
    store_preferences(home.updates, ways[what])
