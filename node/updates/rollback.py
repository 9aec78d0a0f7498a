"""From one version to another, and back by itself where the new one does not do well.

Each step is written down before it is taken. Whoever finds a trial under way, after a kill or a power cut, takes it up where it
was, and ends at a version that runs: the wanted one, else the last that did well, else one before that.
"""

import subprocess
from dataclasses import replace
from typing import Final, Protocol

from consensus.ids import Millis
from node.appliance.installed_versions import HISTORY_MAX, KEPT, Switch, Trial, Versions
from node.appliance.release_info import NEVER

WHY_MAX = 400
OFFLINE: Final = "the node did not come back into its network"
"""So a trouble begins that may be the line's as well as the version's."""
OFFLINE_TRIES: Final = 3


class JudgedNode(Protocol):
    """The node of this machine, which runs whatever `current` leads to."""

    def restart(self) -> None:
        """Have it end, and start as the version that is current now."""

    def trouble(self, version: str) -> str:
        """Wait until it is clear how it does; empty if well, or else what is wrong."""


def switch(versions: Versions, node: JudgedNode, wanted: str, number: int, now: Millis) -> bool:
    """Switch to an installed version; whether the node runs it in the end."""
    state = versions.state()
    before = versions.running
    versions.keep(replace(state, trial=Trial(now, before, wanted, number, (), ""), waits="", waits_since=NEVER))
    settle(versions, node, now)
    return versions.running == wanted


def settle(versions: Versions, node: JudgedNode, now: Millis) -> None:
    """Bring a trial that is under way to its end; nothing where there is none."""
    while (trial := (state := versions.state()).trial) is not None:
        known = [trial.wanted, *(one for one in state.proven if one != trial.wanted)]
        left = [one for one in known if one not in trial.failed and versions.has(one)]
        if not left:
            _give_up(versions, node, trial, now)
            return
        trouble = _tried(versions, node, left[0])
        if trouble:
            failed = (*trial.failed, left[0])
            versions.keep(replace(state, trial=replace(trial, failed=failed, why=trial.why or trouble[:WHY_MAX])))
            continue
        versions.point(versions.proven, left[0])
        tries = 1 + sum(trial.wanted in one.failed for one in state.history)
        blamed = () if trial.why.startswith(OFFLINE) and tries < OFFLINE_TRIES else trial.failed
        proven = (left[0], *(one for one in state.proven if one != left[0] and one not in blamed))
        done = Switch(now, trial.before, left[0], trial.failed, trial.why)
        number = trial.number if left[0] == trial.wanted else state.number
        bad = dict.fromkeys([*(one for one in state.bad if one != left[0]), *blamed])
        versions.keep(
            replace(
                state,
                trial=None,
                proven=proven[:KEPT],
                number=number,
                bad=tuple(bad)[-1000:],
                history=(done, *state.history)[:HISTORY_MAX],
            )
        )


def _tried(versions: Versions, node: JudgedNode, version: str) -> str:
    """What is wrong with a version once the node runs it, empty if nothing is."""
    versions.point(versions.current, version)
    node.restart()
    return node.trouble(version)


def _give_up(versions: Versions, node: JudgedNode, trial: Trial, now: Millis) -> None:
    """No version does well, so none is to blame: the machine is, or its network. The one from before stays, and is not judged."""
    state = versions.state()
    back = next((one for one in (trial.before, *state.proven) if one and versions.has(one)), trial.wanted)
    versions.point(versions.current, back)
    node.restart()
    done = Switch(now, trial.before, back, (), f"no version does well on this machine now: {trial.why}"[:WHY_MAX])
    versions.keep(replace(state, trial=None, history=(done, *state.history)[:HISTORY_MAX]))


class ProgramAlone:
    """A version where no service runs a node: it does well if the program starts."""

    def __init__(self, versions: Versions) -> None:
        self._versions = versions

    def restart(self) -> None:
        """There is nothing to restart."""

    def trouble(self, version: str) -> str:
        """Whether it starts, and can look after updates itself."""
        command = [str(self._versions.program(version)), "update", "status", "--json"]
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        except (OSError, subprocess.TimeoutExpired) as error:
            return f"its program does not start: {error}"
        last = (done.stderr or done.stdout).strip().splitlines()[-1:]
        return f"its program ends with {done.returncode}: {''.join(last)}" if done.returncode else ""
