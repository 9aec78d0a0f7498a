"""Switches versions, and rolls back automatically if the new one fails its health check.

Each step is recorded before it is taken. After a crash or power failure the next run resumes the switch and ends at a
working version: the wanted one, else the last healthy one, else an earlier one.
"""

import subprocess
from dataclasses import replace
from typing import Final, Protocol

from consensus.errors import LucidError
from consensus.ids import Millis
from node.appliance.installed_versions import HISTORY_MAX, KEPT, Switch, Trial, Versions
from node.appliance.release_info import NEVER
from pipeline import durable

WHY_MAX = 400
OFFLINE_TRIES: Final = 3


class NodeOfflineError(LucidError):
    """The node runs but does not reach its network, which may be the connection's fault and not the version's."""


class CheckedNode(Protocol):
    """The local node as the updater sees it: something to restart and to check after a version switch."""

    def restart(self) -> None:
        """Restart the node with the current version."""

    def check_health(self, version: str) -> str:
        """Wait for the health check; return an empty string if it passed, else the reason. Raises NodeOfflineError."""


def switch(versions: Versions, node: CheckedNode, wanted: str, number: int, now: Millis) -> bool:
    """Switch to an installed version, and return whether the node runs it afterwards."""
    state = versions.state()
    before = versions.running
    versions.store_state(replace(state, trial=Trial(now, before, wanted, number, (), ""), waits="", waits_since=NEVER))
    settle(versions, node, now)
    return versions.running == wanted


def settle(versions: Versions, node: CheckedNode, now: Millis) -> None:
    """Complete an unfinished version switch, if there is one, and roll back if the new version is unhealthy.

    Each round reads the stored trial, tries one version, and stores the outcome, so a crash between two rounds loses
    nothing. A failed version is added to the trial and never tried again in it, so the loop ends.

    A version that failed is marked as bad, so that later updates pass it over. A node that was offline does not show
    that the version is at fault, so that counts only after OFFLINE_TRIES attempts.
    """
    while True:
        state = versions.state()
        trial = state.trial
        if trial is None:
            return
        known = [trial.wanted, *(version for version in state.proven if version != trial.wanted)]
        left = [version for version in known if version not in trial.failed and versions.has(version)]
        if not left:
            _give_up(versions, node, trial, now)
            return
        trouble = _try_version(versions, node, left[0], is_first=not trial.failed)
        if trouble:
            failed = (*trial.failed, left[0])
            versions.store_state(
                replace(state, trial=replace(trial, failed=failed, why=trial.why or trouble[:WHY_MAX]))
            )
            continue
        versions.point(versions.proven, left[0])
        tries = 1 + sum(trial.wanted in switch.failed for switch in state.history)
        blamed = () if versions.offline.exists() and tries < OFFLINE_TRIES else trial.failed
        proven = (left[0], *(version for version in state.proven if version != left[0] and version not in blamed))
        done = Switch(now, trial.before, left[0], trial.failed, trial.why)
        number = trial.number if left[0] == trial.wanted else state.number
        bad = dict.fromkeys([*(version for version in state.bad if version != left[0]), *blamed])
        versions.store_state(
            replace(
                state,
                trial=None,
                proven=proven[:KEPT],
                number=number,
                bad=tuple(bad)[-1000:],
                history=(done, *state.history)[:HISTORY_MAX],
            )
        )


def _try_version(versions: Versions, node: CheckedNode, version: str, *, is_first: bool) -> str:
    """Run the node with a version; return an empty string if it is healthy, else the reason."""
    if is_first:
        durable.remove(versions.offline)
    versions.point(versions.current, version)
    try:
        node.restart()
        return node.check_health(version)
    except NodeOfflineError as error:
        if is_first:
            durable.replace(versions.offline, b"", 0o644)
        return str(error)


def _give_up(versions: Versions, node: CheckedNode, trial: Trial, now: Millis) -> None:
    """Return to the previous version unchecked. If all versions fail, the machine or its network is at fault."""
    state = versions.state()
    back = next(
        (version for version in (trial.before, *state.proven) if version and versions.has(version)), trial.wanted
    )
    versions.point(versions.current, back)
    node.restart()
    done = Switch(
        now, trial.before, back, (), f"no version passes the health check on this machine: {trial.why}"[:WHY_MAX]
    )
    versions.store_state(replace(state, trial=None, history=(done, *state.history)[:HISTORY_MAX]))


class ProgramCheck:
    """The health check for a machine without a service: a version is healthy if its program starts."""

    def __init__(self, versions: Versions) -> None:
        self._versions = versions

    def restart(self) -> None:
        """Do nothing: there is no service to restart."""

    def check_health(self, version: str) -> str:
        """Check that the version starts and can manage updates."""
        command = [str(self._versions.program(version)), "update", "status", "--json"]
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        except (OSError, subprocess.TimeoutExpired) as error:
            return f"the program does not start: {error}"
        last = (done.stderr or done.stdout).strip().splitlines()[-1:]
        return f"the program exited with code {done.returncode}: {''.join(last)}" if done.returncode else ""
