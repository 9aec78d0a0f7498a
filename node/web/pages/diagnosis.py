"""The checks of `doctor` for the home page, which refreshes too often to run them every time.

They start programs and walk the data directory, so their result is reused until one of the files changes through which
an action can fix a problem, or for a minute at most.
"""

import os
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.alerts.findings import Finding
from node.alerts.rules import RULES
from node.alerts.state import load_health_state
from node.backup_destinations.registry import DIRECTORY as RECEIPTS
from node.exits import CommandError
from node.health.doctor import machine_checks, run_checks
from node.health.status import StoredStatus, stored_status
from node.home.data_directory import Home
from node.home.settings import Config

REUSE_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The state of the machine and the data directory, without that of the daemon."""

    stored: StoredStatus
    findings: tuple[tuple[str, Finding], ...]
    """Each finding with the name of its check."""
    alerts: tuple[tuple[frozenset[str], Finding], ...]
    """Each firing alert, after the codes of the findings that would report the same problem."""


class HomeWithDefaults(Home):
    """A data directory whose status can be shown beside the finding that its settings are invalid. Only for reading."""

    def config(self) -> Config:
        """Return the settings, or the defaults if they cannot be used."""
        try:
            return super().config()
        except CommandError:
            return Config()


class Diagnoses:
    """The most recent diagnosis of one data directory."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._watched = home.path, home.settings, home.redo, home.backups, home.backups / RECEIPTS, home.alerts
        self._lock = threading.Lock()
        self._last: tuple[list[int], float, Diagnosis] | None = None

    def current(self, *, is_forced: bool = False) -> Diagnosis:
        """Return the diagnosis, after running the checks if it may be out of date. Blocks; raises CommandError."""
        with self._lock:
            changed, now = [*map(_changed_at, self._watched)], time.monotonic()
            if is_forced or self._last is None or self._last[0] != changed or now >= self._last[1]:
                diagnosis = _diagnose(self._home)
                changed[0] = _changed_at(self._home.path)  # one check creates and removes a socket there
                self._last = changed, now + REUSE_S, diagnosis
            return self._last[2]


def _changed_at(path: Path) -> int:
    try:
        return os.stat(path).st_ctime_ns
    except OSError:
        return 0


def _diagnose(home: Home) -> Diagnosis:
    home.check()
    checks = {name: check for name, check in machine_checks().items() if name != "daemon"}
    firing = load_health_state(home).firing
    return Diagnosis(
        stored_status(HomeWithDefaults(home.path)),
        tuple((name, finding) for name, findings in run_checks(home, checks) for finding in findings),
        tuple(
            (frozenset(rule.codes), Finding(rule.codes[0], firing[rule.alert].says))
            for rule in RULES
            if rule.alert in firing
        ),
    )
