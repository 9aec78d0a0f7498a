"""Leaving a network: the running node hands over its vote and the replicas that it stores for others."""

import time
from collections.abc import Callable
from typing import Final

from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.home.data_directory import Home
from node.network_spec.calls import LEAVE, LeaveArguments, LeaveResult
from node.overlay.replicas.excess import HandoverConditions
from node.volunteering.departure import departure_waits, is_vote_refused

POLL_INTERVAL_S: Final = 2.0
ABSENT_S: Final = 180.0
"""How long to wait for a daemon that has stopped responding."""
STUCK_S: Final = 60.0
"""How long to wait for an obstacle to pass. The daemon keeps trying after that."""


def is_refused(result: LeaveResult) -> bool:
    """Return whether the vote cannot be handed over until somebody acts."""
    return is_vote_refused(result.get("vote"))


def _with_waits(result: LeaveResult) -> LeaveResult:
    """Complete the result of a daemon from an earlier release, which may also lack the vote."""
    if not result.get("waits") and not result["done"]:
        result["waits"] = departure_waits(result, result.get("vote"), HandoverConditions(), None)
    return result


def set_leaving(home: Home, *, is_leaving: bool) -> LeaveResult:
    """Start or cancel the departure. Raises CommandError."""
    home.check()
    return _with_waits(ask(home.path, LEAVE, LeaveArguments(for_good=is_leaving)))


def wait_for_handover(home: Home, result: LeaveResult, on_progress: Callable[[LeaveResult], None]) -> LeaveResult:
    """Wait until the vote and all replicas are handed over or that cannot continue, and return the final state."""
    moved = heard = time.monotonic()
    while not result["done"] and not is_refused(result):
        on_progress(result)
        time.sleep(POLL_INTERVAL_S)
        try:
            result = _with_waits(ask(home.path, LEAVE))
        except (NoDaemonError, DaemonUnresponsiveError, DaemonStartingError):
            if time.monotonic() - heard > ABSENT_S:
                raise
            continue  # the daemon may be restarting, as after an update, and then resumes leaving
        heard = time.monotonic()
        if not any(wait["needs_action"] for wait in result.get("waits", ())):
            moved = heard
        if not result["leaving"] or heard - moved > STUCK_S:
            break
    return result
