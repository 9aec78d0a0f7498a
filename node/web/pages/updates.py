"""Which release this node runs, and what its owner wants of the next ones."""

import time
from dataclasses import replace
from typing import Any

from consensus.ids import Millis
from node.appliance.installed_versions import Versions
from node.config import Home
from node.exits import UsageError
from node.updates.preferences import wish, wished
from node.updates.status import told


def updates(home: Home) -> dict[str, Any]:
    """What `lucid-node update status` says."""
    return told(home, Versions.ours())


def want(home: Home, what: str) -> None:
    """Keep what the owner wants, for root's service; raises Usage, Unavailable."""
    known, running = wished(home), Versions.ours().running
    now = Millis(time.time_ns() // 1_000_000)
    ways = {
        "now": replace(known, now=now),
        "pin": replace(known, pinned=running, now=now),
        "unpin": replace(known, pinned=""),
    }
    if what not in ways or not running:
        raise UsageError(f"the field do is one of {', '.join(ways)}, where this machine follows releases")
    wish(home, ways[what])
