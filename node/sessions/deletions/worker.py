"""The daemon's deletion tasks.

They finish interrupted deletions, release replicas, and apply other devices' deletions and the retention policy.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import trio

from consensus.ids import Digest
from node.log import EventLog
from node.overlay.replica_protocol.host_messages import WithdrawChunk
from node.sessions.deletions.cleanup import has_released_deletions
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import LEAVING, needs_cleanup
from node.sessions.deletions.retention import Retention
from node.store import Delete

if TYPE_CHECKING:  # a standalone node applies retention without them
    from node.net.host import Host
    from node.sessions.replicas.replication import Replication

POLL_S: Final = 60.0
RETENTION_S: Final = 3600.0


class DeletionWorker:
    """The background worker that carries out the deletions of one data directory."""

    def __init__(
        self, host: "Host", deletions: SessionDeleter, replication: "Replication", retention: Retention, log: EventLog
    ) -> None:
        self._host = host
        self._deletions = deletions
        self._replication = replication
        self._retention = retention
        self._log = log
        self._stirred = trio.Event()
        self._read = -1

    def wake(self) -> None:
        """Wake the worker after a session has been deleted."""
        self._stirred.set()

    async def run(self) -> None:
        """Run until cancelled. The host must be running already."""
        await self._deletions.finish()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._release)
            nursery.start_soon(finish_deletions, self._deletions)
            nursery.start_soon(enforce_retention, self._retention, self._log, self.wake)

    async def _release(self) -> None:
        while True:
            self._stirred = trio.Event()
            if self._read != (read := self._deletions.annotations.changes):
                for session in await self._deletions.apply_remote_deletions():
                    self._log.info("session.deleted", session=session, cause="another device")
                self._read = read
            await self.release()
            with trio.move_on_after(POLL_S):
                await self._stirred.wait()

    async def release(self) -> int:
        """Ask storage nodes to drop the replicas of deleted files, and return the number of files."""
        store = self._deletions.library.store
        if has_released_deletions(self._deletions.library):
            await self._deletions.finish()
        is_withheld = self._deletions.library.withholds_deletions()
        count = 0
        async for key, _ in store.scan(LEAVING):
            file = Digest(bytes(key[0]))  # type: ignore[arg-type]
            self._replication.forget(file)
            if is_withheld:
                continue
            await self._host.request(WithdrawChunk(file))
            await store.commit([Delete(LEAVING, key)])
            count += 1
        return count


async def finish_deletions(deletions: SessionDeleter) -> None:
    """Erase what was postponed or has arrived from another device, once a minute until cancelled."""
    while True:
        await trio.sleep(POLL_S)
        if needs_cleanup(deletions.library.store):
            await deletions.finish()


async def enforce_retention(retention: Retention, log: EventLog, on_deleted: Callable[[], None] = lambda: None) -> None:
    """Apply the retention policy once an hour, until cancelled."""
    while True:
        deleted, coming = await retention.apply()
        for session in deleted:
            log.info("session.deleted", session=session, cause="retention")
            on_deleted()
        if coming:
            log.warning("retention.due", sessions=len(coming), mend="`lucid-node hold SESSION` keeps a session")
        await trio.sleep(RETENTION_S)
