"""The handler that starts a backup, a restore test or an erasure ahead of the schedule."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from node.backup import calls
from node.backup.upkeep import BACKUP, DRILL, ERASURE, FULL_DRILL, READ_BACK
from node.control.server import ControlServer, Request
from node.exits import UnavailableError, UsageError

if TYPE_CHECKING:
    from node.backup_destinations.paths import BackupPaths
    from node.upkeep.scheduler import UpkeepScheduler

_TESTS: Final = (DRILL, FULL_DRILL)
_JOBS: Final = {job.name: job for job in (BACKUP, *_TESTS)}


class BackupApi:
    """The handler of `backups`. `is_enabled` returns whether a destination is in use."""

    def __init__(self, paths: "BackupPaths", upkeep: "UpkeepScheduler", is_enabled: Callable[[], bool]) -> None:
        self._paths = paths
        self._upkeep = upkeep
        self._is_enabled = is_enabled

    def register(self, control: ControlServer) -> None:
        control.register(calls.BACKUPS, self._backups)

    async def _backups(self, request: Request[calls.BackupsArguments]) -> calls.BackupsResult:
        """Queue the job named by `do`, if any, and return the job that is running or queued."""
        wanted = request.args.get("do")
        if wanted == ERASURE.name:
            erasures = await self._erase()
            return {**self._activity(), "erasures": erasures}
        if not self._is_enabled():
            raise UsageError("no backup destination is in use: set backup.to, and restart the node if the web UI asks")
        if wanted:
            if (job := _JOBS.get(wanted)) is None:
                raise UsageError(f"the argument do must be one of {', '.join(_JOBS)}")
            for test in _TESTS:
                self._upkeep.outcomes.pop(test, None)
            if job is BACKUP or job not in self._upkeep.running:  # a running backup may miss a new disk
                self._upkeep.request(job)
        return self._activity()

    async def _erase(self) -> list[calls.ErasureRow]:
        if not self._paths.state.exists():  # this node has never made a backup
            return []
        outcome = await self._upkeep.run_now(ERASURE)
        if outcome.problem:
            raise UnavailableError(f"deleted sessions were not removed from the backups: {outcome.problem}")
        return list(outcome.result)

    def _activity(self) -> calls.BackupsResult:
        upkeep = self._upkeep
        doing = next((job for job in (*upkeep.running, *upkeep.requested) if job.name in _JOBS), None)
        result: calls.BackupsResult = {"doing": doing.name if doing else None}
        if doing is not None and (run := upkeep.running.get(doing)) and run.progress[1]:
            result["progress"] = list(run.progress)
        if READ_BACK in upkeep.running:
            result["is_reading_back"] = True
        for test in _TESTS:
            if (outcome := upkeep.outcomes.get(test)) and outcome.obstacle:
                result["test_error"] = outcome.obstacle
        return result
