"""The jobs of upkeep that write to the store, as the daemon runs them: it is the only process that can."""

from collections.abc import Callable
from dataclasses import dataclass

from node.runtime.log import EventLog
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import needs_cleanup
from node.sessions.deletions.retention import Retention
from node.sessions.deletions.worker import log_retention
from node.sessions.recording.open_sessions import OpenSessions
from node.upkeep.declaration import UpkeepOutcome


@dataclass(frozen=True, slots=True)
class StoreJobs:
    """The jobs, with the components of one daemon."""

    sessions: OpenSessions
    deletions: SessionDeleter
    retention: Retention
    log: EventLog
    on_deleted: Callable[[], None] = lambda: None

    async def recover(self) -> UpkeepOutcome:
        """Close abandoned sessions, and erase what was postponed or has arrived from another device."""
        await self.sessions.check()
        if needs_cleanup(self.deletions.library.store):
            await self.deletions.finish()
        return UpkeepOutcome()

    async def expire(self) -> UpkeepOutcome:
        """Apply the retention policy."""
        deleted, coming = await self.retention.apply()
        log_retention(self.log, deleted, coming)
        if deleted:
            self.on_deleted()
        return UpkeepOutcome()
