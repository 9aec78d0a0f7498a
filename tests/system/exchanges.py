"""Releases built from this checkout, and daemons switched between them as `lucid-node update` does.

A release is the program under another version number, in its own directory, using the packages of the test environment.
All nodes share the installed versions, but each has its own links and update state, like a separate machine.
"""

import sysconfig
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final
from zipfile import ZipFile

import trio

from consensus.ids import Millis
from node.appliance.installed_versions import UpdateState, Versions
from node.control.client import ask
from node.health.calls import STATUS
from node.testbed.drill import copy_as_version
from node.updates.build import own_wheel, version_of
from node.updates.health_check import ServedNode, watch_service
from node.updates.rollback import ProgramCheck, switch
from tests.system.promises import PATIENCE_S

ROOT: Final = Path(__file__).parents[2]
WELL_S: Final = 3
"""How long a release must stay healthy here; a real node waits a minute."""


class CheckedDaemon(ServedNode):
    """A daemon started by the test, with the same health check as one run by systemd."""

    def __init__(
        self, home: Path, versions: Versions, begin: Callable[[], Awaitable[None]], runs: Callable[[], bool]
    ) -> None:
        super().__init__(lambda: ask(home, STATUS), versions)
        self._begin, self._runs = begin, runs

    def restart(self) -> None:
        trio.from_thread.run(self._begin)

    def check_health(self, version: str) -> str:
        def state() -> dict[str, str]:
            return {"ActiveState": "active" if self._runs() else "failed"}

        why = ProgramCheck.check_health(self, version) or watch_service(
            state, self._answer, WELL_S, PATIENCE_S, time.monotonic, time.sleep
        )
        # our bad releases exit; they never keep running unhealthily
        assert not (why and self._runs()), f"{why}: {self._answer()}"
        return why


class Releases:
    """The releases in a directory."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._wheels = folder, folder / "wheels"
        self._wheels.mkdir(parents=True)
        (folder / "versions").mkdir()
        self._own = own_wheel(ROOT, self._wheels)
        self._packages = self._wheels / "packages-1-py3-none-any.whl"
        with ZipFile(self._packages, "w") as archive:
            archive.writestr("packages.pth", sysconfig.get_path("purelib"))
        self._major, self._minor = map(int, version_of(ROOT).split(".")[:2])
        self.first = self._installed(self.of(0))

    def of(self, number: int) -> Versions:
        """Return a node's installed versions."""
        folder = self._folder / str(number)
        versions = Versions(folder)
        if not folder.exists():
            folder.mkdir()
            (folder / "versions").symlink_to(self._folder / "versions")
        return versions

    def begin(self, number: int) -> Sequence[str]:
        """Put a node on the first release, and return a command that always runs its current version."""
        versions = self.of(number)
        versions.point(versions.current, self.first)
        versions.store_state(UpdateState(proven=(self.first,)))
        return [str(versions.current / "bin" / "lucid-node")]

    def exchange(self, number: int, judged: CheckedDaemon, *, bad: bool) -> str:
        """Switch a node to a newer release. Return an error message if it ends up on the wrong version, else an empty
        string.
        """
        versions = self.of(number)
        before, wanted = versions.running, self._installed(versions, bad=bad)
        switch(versions, judged, wanted, self._minor, Millis(time.time_ns() // 1_000_000))
        if versions.running == (before if bad else wanted):
            return ""
        return f"node {number} runs {versions.running} after {before} and {wanted}: {versions.state().history[0].why}"

    def _installed(self, versions: Versions, *, bad: bool = False) -> str:
        self._minor += 1
        version = f"{self._major}.{self._minor}"
        versions.install(version, [copy_as_version(self._own, version, crashes=bad), self._packages])
        return version
