"""Whether a node that was just switched to another version does well: it stays up, answers, and comes back into the Tor network.

A node that never reached the network again could never be told of the release that mends it. So that counts like a crash.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from node.appliance import service
from node.appliance.installed_versions import Versions
from node.appliance.unit import NAME
from node.config import Home
from node.control.client import ask
from node.exits import CommandError, UnavailableError
from node.updates.rollback import OFFLINE, ProgramAlone

LOOK_S: Final = 2.0
WELL_S: Final = 60.0
"""So long it has to do well without a break."""
TOR_S: Final = 1200.0
"""So long it may take to come back into the Tor network."""


class ServedNode(ProgramAlone):
    """The node that systemd runs."""

    def __init__(self, home: Home, versions: Versions, well_s: float = WELL_S, tor_s: float = TOR_S) -> None:
        super().__init__(versions)
        self._home, self._well_s, self._tor_s = home, well_s, tor_s

    def restart(self) -> None:
        """Without waiting for it: a node that has to execute its chain anew takes hours, and systemd knows whether it does."""
        service.run("systemctl", "stop", NAME)
        with suppress(UnavailableError):  # of a unit that systemd has forgotten as a whole
            service.run("systemctl", "reset-failed", NAME)  # or it goes on counting the crashes of the version before
        service.run("systemctl", "--no-block", "start", NAME)

    def trouble(self, version: str) -> str:
        """The program by itself first, then the node."""
        return super().trouble(version) or watched(
            service.state, self._answer, self._well_s, self._tor_s, time.monotonic, time.sleep
        )

    def _answer(self) -> dict[str, Any] | None:
        try:
            return ask(self._home.path, "status")
        except (CommandError, OSError):
            return None


def watched(
    state: Callable[[], dict[str, str]],
    answer: Callable[[], dict[str, Any] | None],
    well_s: float,
    tor_s: float,
    now: Callable[[], float],
    sleep: Callable[[float], None],
) -> str:
    """What is wrong with the service, empty once it has done well for so long."""
    up = well = None
    while True:
        sleep(LOOK_S)
        facts = state()
        is_down = facts.get("ActiveState") in {"failed", "inactive"} and not facts.get("Job")  # or waits for its turn
        if is_down or int(facts.get("NRestarts") or 0):
            result = facts.get("Result", "success")  # of a start that was tried again, there is none yet
            return "the node ended by itself" + (f": {result}" if result != "success" else "")
        if facts.get("ActiveState") != "active":
            up = well = None  # it starts, which systemd gives an end
            continue
        up = up or now()
        said = answer()
        tor = None if said is None else said.get("tor")
        if said is None or (tor is not None and tor["state"] != "up"):
            well = None
            if now() - up > tor_s:
                state_of_tor = "it does not answer" if tor is None else f"its tor is {tor['state']}"
                return f"{OFFLINE} within {tor_s / 60:g} minutes: {state_of_tor}"
            continue
        well = well or now()
        if now() - well >= well_s:
            return ""
