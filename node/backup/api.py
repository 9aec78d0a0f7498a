"""The handler that starts a backup or a restore test ahead of the daily schedule."""

from node.backup import calls
from node.backup.scheduler import ERASE, BackupJob, BackupScheduler
from node.control.server import ControlServer, Request
from node.exits import UsageError


class BackupApi:
    """The handler of `backups`."""

    def __init__(self, daily: BackupScheduler) -> None:
        self._daily = daily

    def register(self, control: ControlServer) -> None:
        control.register(calls.BACKUPS, self._backups)

    async def _backups(self, request: Request[calls.BackupsArguments]) -> calls.BackupsResult:
        """Queue the job named by `do`, if any, and return the job that is running."""
        if request.args.get("do") == ERASE:
            erasures, _ = await self._daily.erase()
            return {"doing": self._daily.doing, "erasures": erasures}
        if not self._daily.is_enabled():
            raise UsageError("no backup destination is in use: set backup.to, and restart the node if the web UI asks")
        if wanted := request.args.get("do"):
            try:
                self._daily.request(BackupJob(wanted))
            except ValueError:
                raise UsageError(f"the argument do must be one of {', '.join(BackupJob)}") from None
        return {"doing": self._daily.doing}
