"""The call by which an owner has his home backed up now, or a backup tried, without waiting for the next day."""

from collections.abc import Mapping
from typing import Any

from node.backup.scheduler import BackupWork, DailyBackup
from node.control.server import Control, Request
from node.exits import UsageError


class BackupCalls:
    """Answers of a node that has a place for its backups."""

    def __init__(self, daily: DailyBackup) -> None:
        self._daily = daily

    def offer(self, control: Control) -> None:
        """Add the call to the table."""
        control.add("backups", self._backups)

    async def _backups(self, request: Request) -> Mapping[str, Any]:
        """With `do` have that done next; in any case tell what is being done."""
        if wanted := request.args.get("do"):
            try:
                self._daily.want(BackupWork(wanted))
            except ValueError:
                raise UsageError(f"the argument do is one of {', '.join(BackupWork)}") from None
        return {"doing": self._daily.doing}
