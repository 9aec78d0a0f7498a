"""The whole list, from the daemon or else from the data directory."""

import math
import os
from collections.abc import Iterable
from contextlib import suppress

from node.alerts.findings import Finding
from node.control.client import ask
from node.exits import CommandError, reason
from node.health.waiting.calls import WAITING, WaitingItem, WaitingList, describe_step
from node.home.data_directory import Home
from pipeline.clock import wall_ms


def waiting_list(home: Home, *, has_daemon: bool) -> WaitingList:
    """Return the list. `has_daemon` is whether a daemon with a network has just responded. Blocks."""
    if has_daemon:
        with suppress(CommandError):  # a daemon of an earlier release does not know the call
            return ask(home.path, WAITING)
    return with_stored_items(home, (), ())


def with_stored_items(home: Home, items: Iterable[WaitingItem], unknown: Iterable[str]) -> WaitingList:
    """Return the list of some entries and those in the data directory. Blocks."""
    listed: WaitingList = {"waiting": [*items], "waiting_unknown": [*unknown]}
    if os.path.exists(home.payrolls):
        from node.health.waiting.treasury import treasury_items, tron_problem  # slow to import

        try:
            listed["waiting"] += treasury_items(home, wall_ms())
            listed["waiting_unknown"] += filter(None, [tron_problem(home)])
        except (CommandError, OSError) as error:
            cause = reason(error) if isinstance(error, OSError) else error
            listed["waiting_unknown"].append(f"what waits in the treasury is unknown: {cause}")
    listed["waiting"].sort(key=lambda item: (item["command"] is None, item["deadline"] or math.inf))
    return listed


def finding_of(item: WaitingItem) -> Finding:
    """Return an entry as a finding, for alerts and `doctor`."""
    return Finding(
        item["code"], ": ".join(filter(None, (item["message"], describe_step(item)))), subject=item["subject"]
    )
