"""The daemon's care of the replica disk: watching it, retrying deletions, moving, and comparing files with records."""

import errno
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import islice
from typing import Final

import trio

from consensus.backoff import RetryDelays
from consensus.ids import Digest
from node.exits import CommandError, reason
from node.files.failures import clear_failure, load_failures, report_failure
from node.home.hanging import DiskHangsError
from node.home.replica_location import ReplicaLocation, directory_of, load_location
from node.net.host import Host
from node.overlay.replica_protocol.host_messages import ReplicaDamaged, ReplicaFound, ReplicaMissing
from node.overlay.replicas.custody_index import HeldReplica
from node.overlay.replicas.inventory import Inventory
from node.runtime.calendar_waits import Countdown
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.sessions.replicas.custodian import Custodian
from node.sessions.storage.replica_disk import CLAIM, DISK_FAILURE, MOVE_FAILURE, ReplicaDisk
from node.sessions.storage.replica_move import move_replicas
from node.store.chunks.fanout import folders

COMPARISON_INTERVAL_S: Final = 86_400.0
COMPARED_PER_S: Final = 50
VERIFIED_BYTES_PER_S: Final = 8_000_000
"""The rate at which files without a record are read."""
SAMPLE: Final = 16
"""The number of recorded replicas by which a directory without a marker is recognised."""


class DiskUpkeep:
    """The background work on one node's replica disk. `interval_s` is the time between two checks."""

    def __init__(
        self,
        disk: ReplicaDisk,
        host: Host,
        inventory: Inventory,
        custodian: Custodian,
        log: EventLog,
        interval_s: float,
    ) -> None:
        self._disk = disk
        self._files = disk.files
        self._home = disk.home
        self._host = host
        self._inventory = inventory
        self._custodian = custodian
        self._log = log
        self._interval_s = interval_s
        # A pause outlasts a restart. Its cause is left empty, so that this daemon logs it too.
        self._problem = "" if DISK_FAILURE in load_failures(disk.home.path) else None
        self._next_comparison: Countdown | None = None
        self._move_due = 0.0
        self._move_delays = RetryDelays(interval_s, COMPARISON_INTERVAL_S)
        self._configured: str | None = None
        self.has_verdict = trio.Event()
        """Set once the first check has ended, or has found the disk hanging."""
        self.on_resumed: Callable[[], None] = lambda: None
        host.on_fact(
            ReplicaDamaged,
            lambda event: log.warning("replica.damaged", chunk=event.chunk.hex(), reason="its file is lost or damaged"),
        )

    async def watch(self) -> None:
        """Check the disk until cancelled."""
        async with bare_nursery() as nursery:
            nursery.start_soon(self._report_stalls)
            while True:
                try:
                    await self.check()
                finally:
                    self.has_verdict.set()
                await trio.sleep(self._interval_s)

    async def _report_stalls(self) -> None:
        """Report a disk that hangs. The check cannot, because it may be waiting for that disk too."""
        while True:
            await trio.sleep(self._interval_s)
            if self._files.is_stalled:
                self._files.is_usable = False  # until a check has passed
                await self._report(self._describe_stall())
                self.has_verdict.set()

    def _describe_stall(self) -> str:
        return self._disk.describe(DiskHangsError(self._files.folder))

    async def _report(self, problem: str) -> None:
        await trio.to_thread.run_sync(report_failure, self._home.path, DISK_FAILURE, problem)
        if problem != self._problem:
            self._log.error("replicas.paused", reason=problem)
        self._problem = problem

    async def maintain(self) -> None:
        """Move the replicas and compare them with the records whenever that is due, until cancelled."""
        while True:
            await self.move()
            if not self._files.is_paused and (self._next_comparison is None or not self._next_comparison.left_s()):
                self._next_comparison = Countdown(COMPARISON_INTERVAL_S)
                await self.compare()
            await trio.sleep(self._interval_s)

    async def check(self) -> None:
        """Check the disk, carry out the pending deletions, and report a problem or its end."""
        expected = [replica.root for replica in self._inventory.held_replicas(SAMPLE)]
        expected = expected or [order.root for order in islice(self._inventory.removals(), SAMPLE)]
        was_paused, folder = self._files.is_paused, self._files.folder
        problem = await trio.to_thread.run_sync(self._disk.check, expected, trio.current_time())
        if self._host.running and not await self._retry_deletions():
            problem = problem or self._disk.describe_fault()
        if self._files.is_stalled:
            problem = self._describe_stall()
        if problem is not None:
            await self._report(problem)
        else:
            clear_failure(self._home.path, DISK_FAILURE)
            if self._problem is not None:
                self._log.info("replicas.resumed", directory=str(self._files.folder))
                self._move_due = 0.0
            if was_paused or self._problem is not None or folder != self._files.folder:
                self._resume()
        self._problem = problem

    def _resume(self) -> None:
        self._next_comparison = None
        self.on_resumed()

    async def _retry_deletions(self) -> bool:
        """Return whether all succeeded. One bad file must not hold up the others, nor a bad disk be asked for each."""
        failures = 0
        for order in self._inventory.removals():
            failures += not await self._custodian.discard(order)
            if failures == SAMPLE:
                break
        return not failures

    # Moving

    async def move(self) -> None:
        """Move the replicas if they are not where the settings say."""
        try:
            configured = self._home.config().replicas_at
            location = load_location(self._home)
        except CommandError:  # the health check reports invalid settings
            return
        if location == ReplicaLocation(configured):
            self._configured = None
            clear_failure(self._home.path, MOVE_FAILURE)
            return
        target = directory_of(self._home, configured)
        is_new, self._configured = configured != self._configured, configured
        if is_new:
            self._log.info("replicas.moving", to=str(target))
        elif trio.current_time() < self._move_due:
            return
        steps = move_replicas(self._disk, configured)
        has_read = False
        try:
            while await trio.to_thread.run_sync(next, steps, None):
                has_read = True
        except (OSError, CommandError) as error:
            # Another attempt reads the same files again, which wears a failing disk.
            self._move_due = trio.current_time() + self._move_delays.next(restart=is_new or not has_read)
            message = f"moving the replicas to {target} is unfinished: {_describe_move_error(error)}"
            await trio.to_thread.run_sync(report_failure, self._home.path, MOVE_FAILURE, message)
        else:
            clear_failure(self._home.path, MOVE_FAILURE)
            self._log.info("replicas.moved", to=str(target))
            self._resume()

    # Comparing

    async def compare(self) -> None:
        """Compare files and records in both directions. After a fault of the disk, the comparison is due again."""
        outcomes = Counter[str]()
        try:
            # Records come first, so that no file is deleted in favour of a recorded replica that is missing.
            for first_byte in range(256):
                await trio.lowlevel.checkpoint()
                for replica in self._inventory.held_under(first_byte):
                    async with self._turn():
                        await self._compare_record(replica)
            await self._retry_deletions()
            for folder in await trio.to_thread.run_sync(folders, self._files.folder):
                first_byte = int(folder.name, 16)
                for root, kinds in sorted((await trio.to_thread.run_sync(self._files.listing, first_byte)).items()):
                    async with self._turn():
                        if self._is_unrecorded(root):
                            outcomes[await self._compare_file(root, kinds)] += 1
        except OSError:
            self._next_comparison = None
        if outcomes["rebuilt"] or outcomes["unknown"]:
            self._log.warning("replicas.unrecorded", rebuilt=outcomes["rebuilt"], unknown=outcomes["unknown"])

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        """Wait until the next replica may be compared. Raises OSError once the disk is paused."""
        await trio.sleep(1 / COMPARED_PER_S)
        if self._files.is_paused:
            raise OSError(errno.EBUSY, "the replica disk is paused")
        with suppress(OSError, KeyError):  # a fault pauses the disk, and a file may have been deleted meanwhile
            yield

    def _is_unrecorded(self, root: Digest) -> bool:
        return root not in self._inventory.roots() and self._inventory.get_evidence(root) is None

    async def _compare_record(self, replica: HeldReplica) -> None:
        deposit_file = self._inventory.deposit_file(replica.chunk)

        def is_present() -> bool:
            if deposit_file is not None:
                self._files.write_deposit(*deposit_file)
            with suppress(KeyError, OSError):
                if self._files.size(replica.root) == replica.size:
                    return True
            return self._files.verify(replica.root)

        if not await trio.to_thread.run_sync(is_present):
            self._host.submit(ReplicaMissing(replica.root))

    async def _compare_file(self, root: Digest, kinds: set[str]) -> str:
        """Deal with files that have no record, and return the outcome: "rebuilt", "deleted" or "unknown"."""
        if "replica" not in kinds:
            await trio.to_thread.run_sync(self._files.discard_remains, root)
            return "deleted"
        if (deposit_file := await trio.to_thread.run_sync(self._files.read_deposit, root)) is None:
            return "unknown"
        await trio.sleep(await trio.to_thread.run_sync(self._files.size, root) / VERIFIED_BYTES_PER_S)
        is_intact = await trio.to_thread.run_sync(self._files.verify, root)
        if not await self._host.request(ReplicaFound(root, deposit_file, is_intact)):
            return "unknown"
        return "deleted" if self._is_unrecorded(root) else "rebuilt"


def _describe_move_error(error: OSError | CommandError) -> str:
    if not isinstance(error, OSError):
        return str(error)
    cause = reason(error)
    if error.errno == errno.EROFS:
        cause = "one of the disks is read-only. For a service, run `lucid-node service install` again"
    return f"{cause}. To give up what is left on the old disk, run {CLAIM}"
