"""The health check after an update: the node must stay up, respond, and reconnect to the Tor network.

A node that cannot reconnect could never download the release that fixes it, so that counts as a crash.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.appliance import access_units, service
from node.appliance.installed_versions import Versions
from node.appliance.unit import NAME
from node.exits import CommandError, UnavailableError
from node.updates.rollback import NodeOfflineError, ProgramCheck

if TYPE_CHECKING:
    from node.health.calls import DaemonStatus

POLL_S: Final = 2.0
HEALTHY_S: Final = 60.0
"""The time for which the node must stay healthy without interruption."""
TOR_S: Final = 1200.0
"""The timeout for reconnecting to the Tor network."""


class ServedAccess(ProgramCheck):
    """A machine without a node's service, which may still have that of unattended access."""

    def restart(self) -> None:
        """Restart the listener, if there is one."""
        access_units.restart_listener()


class ServedNode(ProgramCheck):
    """A node that runs as a systemd service. `status` requests the status from its daemon."""

    def __init__(self, status: Callable[[], "DaemonStatus"], versions: Versions, well_s: float = HEALTHY_S) -> None:
        super().__init__(versions)
        self._status = status
        self._well_s = well_s

    def restart(self) -> None:
        """Restart the service without waiting: re-executing the chain can take hours, and systemd tracks that."""
        service.run("systemctl", "stop", NAME)
        with suppress(UnavailableError):  # fails if systemd has unloaded the unit
            service.run("systemctl", "reset-failed", NAME)  # do not count the previous version's crashes
        service.run("systemctl", "--no-block", "start", NAME)
        access_units.restart_listener()

    def check_health(self, version: str) -> str:
        """Check that the new version starts, then watch the running node. Return the problem, or an empty string."""
        return super().check_health(version) or watch_service(
            service.state, self._answer, self._well_s, TOR_S, time.monotonic, time.sleep
        )

    def _answer(self) -> "DaemonStatus | None":
        try:
            return self._status()
        except (CommandError, OSError):
            return None


def watch_service(
    state: Callable[[], dict[str, str]],
    answer: Callable[[], "DaemonStatus | None"],
    well_s: float,
    tor_s: float,
    now: Callable[[], float],
    sleep: Callable[[float], None],
) -> str:
    """Watch the service. Return its problem, or an empty string once it has been healthy for `well_s` seconds.

    Raises NodeOfflineError after `tor_s` seconds without a network.
    """
    up = well = None
    while True:
        sleep(POLL_S)
        properties = state()
        # with a queued job, the unit is only waiting to start
        is_down = properties.get("ActiveState") in {"failed", "inactive"} and not properties.get("Job")
        if is_down or int(properties.get("NRestarts") or 0):
            result = properties.get("Result", "success")  # a restarted unit has no result yet
            return "the node exited unexpectedly" + (f": {result}" if result != "success" else "")
        if properties.get("ActiveState") != "active":
            up = well = None  # still starting; systemd enforces the timeout
            continue
        up = up or now()
        response = answer()
        tor = None if response is None else response.get("tor")
        if response is None or (tor is not None and tor["state"] != "up"):
            well = None
            if now() - up > tor_s:
                state_of_tor = "it does not respond" if tor is None else f"its tor is {tor['state']}"
                raise NodeOfflineError(
                    f"the node did not come back into its network within {tor_s / 60:g} minutes: {state_of_tor}"
                )
            continue
        well = well or now()
        if now() - well >= well_s:
            return ""
