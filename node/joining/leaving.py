"""Leaving a network: the running node hands over its vote and the replicas that it stores for others."""

import time
from collections.abc import Callable
from typing import Final

from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.home.data_directory import Home
from node.network_spec.calls import LEAVE, DepartureWait, LeaveArguments, LeaveResult, VoteHandover

POLL_INTERVAL_S: Final = 2.0
ABSENT_S: Final = 180.0
"""How long to wait for a daemon that has stopped responding."""
STUCK_S: Final = 60.0
"""How long to wait for an obstacle to pass. The daemon keeps trying after that."""
_PROGRESSING: Final = frozenset({"free", "behind", "joining", "resigning", "handing_over"})


def is_refused(vote: VoteHandover | None) -> bool:
    """Return whether the vote cannot be handed over until somebody acts."""
    return vote is not None and vote["state"] not in _PROGRESSING


def set_leaving(home: Home, *, is_leaving: bool) -> LeaveResult:
    """Start or cancel the departure. Raises CommandError."""
    home.check()
    return ask(home.path, LEAVE, LeaveArguments(for_good=is_leaving))


def wait_for_handover(
    home: Home,
    result: LeaveResult,
    on_progress: Callable[[LeaveResult], None],
    waits_of: Callable[[LeaveResult], list[DepartureWait]],
) -> LeaveResult:
    """Wait until the vote and all replicas are handed over or that cannot continue, and return the final state."""
    moved = heard = time.monotonic()
    while not result["done"] and not is_refused(result.get("vote")):
        on_progress(result)
        time.sleep(POLL_INTERVAL_S)
        try:
            result = ask(home.path, LEAVE)
        except (NoDaemonError, DaemonUnresponsiveError, DaemonStartingError):
            if time.monotonic() - heard > ABSENT_S:
                raise
            continue  # the daemon may be restarting, as after an update, and then resumes leaving
        heard = time.monotonic()
        if not any(wait["needs_action"] for wait in waits_of(result)):
            moved = heard
        if not result["leaving"] or heard - moved > STUCK_S:
            break
    return result
