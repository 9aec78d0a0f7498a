"""The daemon's deletion tasks.

They finish interrupted deletions, release replicas, and apply other devices' deletions.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import trio

from consensus.ids import Digest, SessionId
from node.overlay.replica_protocol.host_messages import WithdrawChunk
from node.runtime.log import EventLog
from node.sessions.deletions.cleanup import has_released_deletions
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import LEAVING
from node.store import Delete

if TYPE_CHECKING:  # a standalone node applies retention without them
    from node.net.host import Host
    from node.sessions.replicas.replication import Replication

POLL_S: Final = 60.0


class DeletionWorker:
    """The background worker that carries out the deletions of one data directory."""

    def __init__(self, host: "Host", deletions: SessionDeleter, replication: "Replication", log: EventLog) -> None:
        self._host = host
        self._deletions = deletions
        self._replication = replication
        self._log = log
        self._stirred = trio.Event()
        self._read = -1

    def wake(self) -> None:
        """Wake the worker after a session has been deleted."""
        self._stirred.set()

    def recheck(self) -> None:
        """Look at the deletions of other devices again, because they may have been postponed."""
        self._read = -1
        self.wake()

    async def run(self) -> None:
        """Run until cancelled. The host must be running already."""
        await self._deletions.finish()
        self._read = -1
        while True:
            self._stirred = trio.Event()
            if self._read != (read := self._deletions.annotations.changes):
                self._read = read
                for session in await self._deletions.apply_remote_deletions():
                    self._log.info("session.deleted", session=session, cause="another device")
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


def log_retention(log: EventLog, deleted: Sequence[SessionId], coming: Sequence[SessionId]) -> None:
    """Log what the retention policy has deleted and announced."""
    for session in deleted:
        log.info("session.deleted", session=session, cause="retention")
    if coming:
        log.warning("retention.due", sessions=len(coming), mend="`lucid-node hold SESSION` keeps a session")
