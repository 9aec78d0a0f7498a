"""The owner's control of automatic updates: enabling them, and checking for or installing a release."""

import os
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from node.appliance import access_units, service
from node.appliance.installed_versions import UpdateState, Versions
from node.appliance.unit import EMPTIED, unit
from node.exits import CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.net.endpoints import Endpoint
from node.transport.setup import onion_socks_endpoint
from node.updates import systemd_units
from node.updates.health_check import HEALTHY_S, ServedAccess, ServedNode
from node.updates.preferences import request_update
from node.updates.rollback import ProgramCheck
from node.updates.status import UpdateStatus, update_status
from pipeline import durable
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.health.calls import DaemonStatus
    from node.updates.updater import NodeUpdater

POLL_INTERVAL_S: Final = 1.0
START_TIMEOUT_S: Final = 30.0
"""How long systemd may take to start acting on the owner's request."""

WheelProgress = Callable[[int, int], None]


def installed_versions() -> Versions:
    """Return the versions that automatic updates have installed. Raises UsageError if they are not enabled."""
    versions = Versions.ours()
    if not versions.running:
        raise UsageError(
            "automatic updates are not enabled: run `sudo lucid-node update follow SOURCE --root FILE`, "
            "or update through apt or the checkout that you installed from"
        )
    return versions


def check_source(text: str) -> str:
    """Return the location of a release repository that the service can read. Raises UsageError."""
    from node.updates.tuf_client import parse_source

    source = parse_source(text)
    if service.BOOTED.exists() and any(Path(source).is_relative_to(folder) for folder in EMPTIED):
        raise UsageError(
            f"{source} is a temporary directory, which is cleaned periodically and is not visible to the service: "
            "choose another directory"
        )
    return source


def can_manage_units() -> bool:
    """Return whether this process is root on a machine that runs systemd."""
    return service.BOOTED.exists() and os.geteuid() == 0


class UpdateControl:
    """The updates of one node. `daemon_status` queries its daemon. All methods block, and raise CommandError."""

    def __init__(self, home: Home, versions: Versions, daemon_status: Callable[[], "DaemonStatus"]) -> None:
        self._home = home
        self._versions = versions
        self._daemon_status = daemon_status

    def check(self) -> UpdateStatus:
        """Refresh the list of releases without installing one."""
        if not os.access(self._versions.path, os.W_OK):
            raise UnavailableError(
                "only root can check for releases: run the command with sudo, or use `lucid-node update status`"
            )
        with self._versions.lock():
            self._updater(self._health_check(HEALTHY_S)).check(wall_ms())
        return update_status(self._home, self._versions)

    def run(self, progress: WheelProgress, healthy_s: float = HEALTHY_S) -> UpdateStatus:
        """Install a release that is due, or roll back."""
        with self._versions.lock():
            try:
                self._updater(self._health_check(healthy_s)).run(wall_ms(), progress)
            finally:  # also if no release can be fetched
                if can_manage_units():
                    systemd_units.refresh_node_units(self._versions, self._home)
        return update_status(self._home, self._versions)

    def request(self, version: str | None, progress: WheelProgress, on_wait: Callable[[], None]) -> UpdateStatus:
        """Update now, and pin `version` if there is one. Without permission, wait for root's update service."""
        versions = self._versions
        requested = request_update(self._home.updates, version)
        if os.access(versions.path, os.W_OK):
            return self.run(progress)
        if not (systemd_units.UNITS / f"{systemd_units.NAME}.path").exists():
            raise UnavailableError("only root can switch versions here: run the command with sudo")
        on_wait()
        end = time.monotonic() + START_TIMEOUT_S
        while (state := versions.state()).looked < requested:
            if time.monotonic() > end:
                raise UnavailableError("lucid-update.service did not start: see `systemctl status lucid-update.path`")
            time.sleep(POLL_INTERVAL_S)
        while state.trial is not None or not (state.asked >= requested or state.waits or state.trouble):
            time.sleep(POLL_INTERVAL_S)
            state = versions.state()
        return update_status(self._home, versions)

    def follow(self, source: str, root: bytes, progress: WheelProgress, healthy_s: float = HEALTHY_S) -> bool:
        """Install a repository's newest release and enable automatic updates. Return whether a service runs it."""
        home, versions = self._home, self._versions
        before = versions.running
        with versions.lock():
            durable.replace(versions.root, root, 0o644)
            # the installed version's Python may have been removed
            known = versions.state() if versions.has(versions.running) else UpdateState()
            versions.store_state(replace(known, source=source))
            self._updater(ProgramCheck(versions)).run(wall_ms(), progress)
        if not can_manage_units():
            return False
        systemd_units.install(systemd_units.units(versions, home, self._socks(), healthy_s))
        access_units.follow_versions(home, versions)
        if not service.UNIT.exists():
            return False
        wanted = service.describe_service(home, None, closed=service.SEALED.exists(), versions=versions)
        if versions.running != before or service.UNIT.read_text(encoding="utf-8") != unit(
            wanted
        ):  # this restarts the node
            service.install(wanted, None)
        return True

    def _health_check(self, healthy_s: float) -> ProgramCheck:
        if can_manage_units() and service.state().get("UnitFileState") == "enabled":
            return ServedNode(self._daemon_status, self._versions, healthy_s)
        return ServedAccess(self._versions) if can_manage_units() else ProgramCheck(self._versions)

    def _updater(self, health_check: ProgramCheck) -> "NodeUpdater":
        from node.updates.updater import NodeUpdater

        updater = NodeUpdater(self._home, self._versions, health_check, self._socks(), self._node_id)
        return replace(updater, run_at_boot=systemd_units.run_at_boot) if can_manage_units() else updater

    def _socks(self) -> Endpoint | None:
        is_local = self._versions.state().source.startswith("/")
        return None if is_local else onion_socks_endpoint(self._home, self._home.config())

    def _node_id(self) -> bytes:
        try:
            return bytes.fromhex(self._daemon_status()["node"])
        except (CommandError, OSError):
            return b""
