"""How it stands with a machine's updates, for people and programs; quick to load, since every look at a node asks for it."""

import time
from collections.abc import Iterator
from typing import Any, Final

from node.alerts.findings import Finding
from node.appliance.installed_versions import Versions
from node.appliance.release_info import HOUR_MS
from node.config import Home
from node.updates.preferences import wished

TOLD_MS: Final = 14 * 24 * HOUR_MS
"""So long the owner is told of a release that did not do well."""


def told(home: Home, versions: Versions) -> dict[str, Any]:
    """How it stands with the updates, for people and programs."""
    state, wish = versions.state(), wished(home)
    running = versions.running
    return {
        "follows": state.source or None,
        "running": running or None,
        "newest": state.newest or None,
        "is_newest": bool(running) and running == state.newest,
        "turn": state.turn,
        "looked": state.looked or None,
        "trouble": state.trouble or None,
        "waits": state.waits or None,
        "pinned": wish.pinned or None,
        "asked": wish.now > state.asked,
        "under_way": None if state.trial is None else state.trial.wanted,
        "bad": list(state.bad),
        "history": [
            {"at": one.at, "before": one.before, "after": one.after, "failed": list(one.failed), "why": one.why}
            for one in state.history
        ],
    }


def updates(home: Home) -> Iterator[Finding]:
    """What the owner should know: a release that waits, one that did not do well, or releases that cannot be looked at."""
    facts = told(home, Versions.ours())
    last = next(iter(facts["history"]), None)
    if last is not None and last["why"] and time.time() * 1_000 - last["at"] < TOLD_MS:
        failed = ", ".join(last["failed"]) or "a release"
        yield Finding("update.failed", f"{failed} did not do well, and {last['after']} runs again: {last['why']}")
    if facts["trouble"]:
        yield Finding("update.unseen", facts["trouble"])
    if facts["waits"]:
        yield Finding("update.waits", f"{facts['newest']} waits: {facts['waits']}")
