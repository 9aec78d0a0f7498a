"""Leaving a network: the running node hands over the replicas that it stores for others."""

import time
from collections.abc import Callable
from typing import Final

from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.home.data_directory import Home
from node.network_spec.calls import LEAVE, LeaveArguments, LeaveResult

POLL_INTERVAL_S: Final = 2.0
ABSENT_S: Final = 180.0
"""How long to wait for a daemon that has stopped responding."""
STUCK_S: Final = 60.0
"""How long to wait after every eligible node has refused the remaining replicas. The daemon retries each epoch."""


def set_leaving(home: Home, *, is_leaving: bool) -> LeaveResult:
    """Start or cancel the departure. Raises CommandError."""
    home.check()
    return ask(home.path, LEAVE, LeaveArguments(for_good=is_leaving))


def wait_for_handover(home: Home, result: LeaveResult, on_progress: Callable[[LeaveResult], None]) -> LeaveResult:
    """Wait until all replicas are handed over or no node accepts the rest, and return the final state."""
    moved = heard = time.monotonic()
    while not result["done"]:
        on_progress(result)
        time.sleep(POLL_INTERVAL_S)
        try:
            result = ask(home.path, LEAVE)
        except (NoDaemonError, DaemonUnresponsiveError, DaemonStartingError):
            if time.monotonic() - heard > ABSENT_S:
                raise
            continue  # the daemon may be restarting, as after an update, and then resumes leaving
        heard = time.monotonic()
        if not result["replicas"] or result["untaken"] < result["replicas"]:
            moved = heard
        if not result["leaving"] or heard - moved > STUCK_S:
            break
    return result
