"""The status of automatic updates. This module is quick to import, because every health check uses it."""

from collections.abc import Iterator
from typing import Final, TypedDict

from consensus.time_units import HOUR_MS
from node.alerts.findings import Finding
from node.appliance.installed_versions import Versions
from node.files.state_file import DamagedFileError
from node.home.data_directory import Home
from node.updates.preferences import UpdatePreferences, load_preferences
from pipeline.clock import wall_ms

REPORTED_MS: Final = 14 * 24 * HOUR_MS
"""How long a failed update is reported."""


class VersionChange(TypedDict):
    """A past update. `why` is the reason for a rollback, or empty."""

    at: int
    before: str
    after: str
    failed: list[str]
    why: str


class UpdateStatus(TypedDict):
    """The state of automatic updates."""

    follows: str | None
    running: str | None
    newest: str | None
    is_newest: bool
    turn: int | None
    looked: int | None
    trouble: str | None
    waits: str | None
    pinned: str | None
    asked: bool
    under_way: str | None
    bad: list[str]
    history: list[VersionChange]


def update_status(home: Home, versions: Versions) -> UpdateStatus:
    """Return the update status, as `update status --json` prints it."""
    state = versions.state()
    try:
        wish, trouble = load_preferences(home.updates), state.trouble
    except DamagedFileError as error:
        wish, trouble = UpdatePreferences(), str(error)
    running = versions.running
    return {
        "follows": state.source or None,
        "running": running or None,
        "newest": state.newest or None,
        "is_newest": bool(running) and running == state.newest,
        "turn": None if state.newest in state.bad else state.turn,
        "looked": state.looked or None,
        "trouble": trouble or None,
        "waits": state.waits or None,
        "pinned": wish.pinned or None,
        "asked": wish.now > state.asked,
        "under_way": None if state.trial is None else state.trial.wanted,
        "bad": list(state.bad),
        "history": [
            {
                "at": switch.at,
                "before": switch.before,
                "after": switch.after,
                "failed": list(switch.failed),
                "why": switch.why,
            }
            for switch in state.history
        ],
    }


def updates(home: Home) -> Iterator[Finding]:
    """Report a failed update, a failed check for updates, and an update that is waiting."""
    status = update_status(home, Versions.ours())
    last = next(iter(status["history"]), None)
    if last is not None and last["why"] and wall_ms() - last["at"] < REPORTED_MS:
        failed = ", ".join(last["failed"]) or "a release"
        yield Finding(
            "update.failed", f"{failed} failed its health check and was rolled back to {last['after']}: {last['why']}"
        )
    if status["trouble"]:
        yield Finding("update.unseen", status["trouble"])
    if status["waits"]:
        yield Finding("update.waits", f"the update to {status['newest']} is waiting: {status['waits']}")
