"""The I/O of the replication state machine: fetching, serving, proving and discarding replicas.

    state machine ── Fetch, Serve, ReadSegments, Discard ──→ custodian ── results ──→ state machine

A replica is served to a peer that the state machine has authorised (`Serve`, until it expires), and at any time to the
chunk's owner, who may have lost everything else, and to its other holders, who audit it. An index page is served to any
node that knows its root, as the owner's other devices do.

See docs/internals/protocol.md §4 and node/overlay/replicas/custody.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final

import trio

from consensus.backoff import RetryDelays
from consensus.ids import Digest, NodeId
from consensus.replicas.deposits import Segment
from node.net.host import Host
from node.net.swarm import PeerRejectedError, PeerStream, Swarm
from node.net.transfer import JOINED_BYTES, PROTOCOL, STREAMS_A_PEER, Readable, Replica, fetch, serve
from node.overlay.replica_protocol.host_messages import (
    Discard,
    Discarded,
    Fetch,
    Fetched,
    ReadSegments,
    SegmentsRead,
    Serve,
    Stored,
)
from node.overlay.replica_protocol.index_pages import is_page
from node.overlay.replicas.inventory import Inventory
from node.sessions.replicas import survey
from node.store.chunks.replicas import ReplicaFiles
from pipeline.stores import NoSpaceError

GRANTS_MAX: Final = 4096
IDLE_TIMEOUT_S: Final = 300.0
"""The idle timeout of a fetch. A transfer occupies one of few slots, and may last two hours."""
REFUSED_RETRIES: Final = 4
REFUSED_PAUSE_S: Final = (0.5, 4.0)
"""The delays after a refused fetch. A sender of an earlier release allows it only after a write to its disk."""
REREAD_S: Final = 0.2
INLINE_BYTES: Final = 16 << 10
"""A replica up to this size is read without a thread. That takes one disk access, like looking up its size."""
PACE: Final = 1024
"""The rate in bytes per second that avoids the timeout: half that of the slowest onion service worth waiting for."""

Encoded = Callable[[Digest, int], Readable | None]
"""A function that returns replica j of one of our chunks, encoded on the fly, or None if the chunk is not here."""
OwnPage = Callable[[Digest, Digest], Readable | None]
"""A function that returns the replica with a given root of one of our index pages."""
BYTES_PER_MBIT: Final = 125_000
SLICE_S: Final = 0.05
"""The length of a transfer's turn. Short turns keep the queues in tor and in the router short."""


class BandwidthLimit:
    """The rate that all transfers in one direction share. 0 means no limit.

    A transfer waits before it hands data to its stream, or before it reads on. Nothing is held back in the connection,
    so the votes, challenges and live sessions that share it never wait for the limit.
    """

    def __init__(self, mbit_per_s: int) -> None:
        self._bytes_per_s = mbit_per_s * BYTES_PER_MBIT
        self._slice_bytes = JOINED_BYTES * max(1, int(self._bytes_per_s * SLICE_S) // JOINED_BYTES)
        self._turn = trio.StrictFIFOLock()
        self._free_at = -float("inf")
        self._serials = count()
        self._waiting = set[int]()

    async def wait(self, size: int) -> None:
        """Wait until `size` more bytes are within the limit. A cancelled wait uses none of it."""
        if self._bytes_per_s:
            async with self._turn:
                due = max(self._free_at, trio.current_time() - SLICE_S) + size / self._bytes_per_s
                await trio.sleep_until(due)
                self._free_at = due

    def pace(self, source: Readable) -> Readable:
        """Return a source that yields the same bytes in slices, within the limit."""
        if not self._bytes_per_s:
            return source
        serial = next(self._serials)
        unsent, unsent_offset = b"", 0  # a read can be costly, as that of an offloaded chunk is

        async def read(offset: int, most: int) -> bytes:
            nonlocal unsent, unsent_offset
            self._waiting.add(serial)
            try:
                if not unsent or offset != unsent_offset:
                    unsent = await source.read(offset, most)
                # With equal shares, many large transfers could all miss their deadline. The oldest gets about a fifth.
                slices = 1 + len(self._waiting) // 4 if serial == min(self._waiting) else 1
                data = unsent[: min(most, slices * self._slice_bytes)]
                unsent, unsent_offset = unsent[len(data) :], offset + len(data)
                await self.wait(len(data))
                return data
            finally:
                self._waiting.remove(serial)

        return Readable(source.size, read)


class Custodian:
    """The executor of one replication state machine's I/O on a replica directory. `encoded` supplies our own chunks."""

    def __init__(
        self,
        host: Host,
        inventory: Inventory,
        swarm: Swarm,
        files: ReplicaFiles,
        encoded: Encoded,
        own_page: OwnPage = lambda _name, _root: None,
        mbit_per_s: int = 0,
    ) -> None:
        self._sending = BandwidthLimit(mbit_per_s)
        self._receiving = BandwidthLimit(mbit_per_s)
        self._own_page = own_page
        self._host = host
        self._inventory = inventory
        self._swarm = swarm
        self._files = files
        self._encoded = encoded
        self._grants: dict[tuple[NodeId, Digest], Serve] = {}
        self._nursery: trio.Nursery | None = None
        self._writing = trio.CapacityLimiter(1)
        self._reading = trio.CapacityLimiter(2)
        self.before_discard: Callable[[Discard], Awaitable[None]] | None = None
        """Called while the replica is still there. If it raises NoSpaceError or OSError, the deletion waits."""
        host.on_fact(Fetch, self._fetch)
        host.on_fact(Serve, self._grant)
        host.on_fact(ReadSegments, lambda order: self._start(self._read, order))
        host.on_fact(Discard, lambda order: self._start(self.discard, order))
        host.on_fact(Stored, lambda event: self._start(self._describe, event))
        swarm.serve_streams(PROTOCOL, self._serve, STREAMS_A_PEER)
        swarm.serve_streams(survey.PROTOCOL, partial(survey.serve_holdings, inventory), 1)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Start this before the host."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                task_status.started()
                await trio.sleep_forever()
            finally:
                self._nursery = None  # the host's last commit may still release orders to us

    async def sweep(self) -> int:
        """Discard partial downloads that are not expected any more, and return their number."""
        known = self._inventory.roots()
        names = await trio.to_thread.run_sync(self._files.unfinished)
        given_up = [name for name in names if name not in known]
        for name in given_up:
            await self._discard_download(name)
        return len(given_up)

    def _start(self, work: Callable[[Any], Awaitable[object]], order: object) -> None:
        if self._nursery is not None:
            self._nursery.start_soon(work, order)

    # Fetching

    def _fetch(self, order: Fetch) -> None:
        self._start(self._download, order)

    async def _download(self, order: Fetch) -> None:
        """Download a replica before its deadline, and report the result to the state machine."""
        fetched: tuple[Digest, int] | None = None
        what = Replica(order.chunk, order.root, order.size)
        within = max(0, order.until - self._host.clock.now()) / 1000
        with trio.move_on_after(within), trio.move_on_after(IDLE_TIMEOUT_S) as patience:
            try:
                if await trio.to_thread.run_sync(self._files.partial_size, order.root) > order.size:
                    await self._discard_download(order.root)

                async def put(at: int, data: bytes) -> None:
                    await trio.to_thread.run_sync(self._files.append, order.root, at, data)
                    earned = patience.deadline + len(data) / PACE
                    patience.deadline = min(earned, trio.current_time() + IDLE_TIMEOUT_S)
                    await self._receiving.wait(len(data))

                await self._fetch_despite_refusals(order.peer, what, put)
                fetched = await trio.to_thread.run_sync(self._files.finish, order.root)
            except NoSpaceError:
                # the partial file would use space that others need
                await self._discard_download(order.root)
            except (PeerRejectedError, OSError):
                pass  # the next candidate is tried, and `files` has noted a fault of the disk
        root, size = fetched if fetched is not None else (None, 0)
        self._host.submit(Fetched(order.ref, root, size))

    async def _fetch_despite_refusals(
        self, peer: NodeId, what: Replica, put: Callable[[int, bytes], Awaitable[None]]
    ) -> None:
        delays = RetryDelays(*REFUSED_PAUSE_S)
        for retries in count():
            have = await trio.to_thread.run_sync(self._files.partial_size, what.root)
            try:
                await fetch(self._swarm, peer, what, have, put)
            except PeerRejectedError:
                if retries == REFUSED_RETRIES:
                    raise
                await trio.sleep(delays.next())
            else:
                return

    async def _discard_download(self, root: Digest) -> None:
        with suppress(OSError):  # the comparison of files and records tries again
            await trio.to_thread.run_sync(self._files.discard_remains, root, limiter=self._writing)

    async def _describe(self, event: Stored) -> None:
        if (deposit_file := self._inventory.deposit_file(event.chunk)) is not None:
            with suppress(OSError):  # the comparison of files and records tries again
                await trio.to_thread.run_sync(self._files.write_deposit, *deposit_file, limiter=self._writing)

    # Serving

    def _grant(self, order: Serve) -> None:
        if len(self._grants) >= GRANTS_MAX:
            now = self._host.clock.now()
            self._grants = {key: grant for key, grant in self._grants.items() if grant.until > now}
            while len(self._grants) >= GRANTS_MAX:
                del self._grants[next(iter(self._grants))]
        self._grants[order.peer, order.root] = order

    async def _serve(self, stream: PeerStream) -> None:
        await serve(stream, self._find_paced)

    def _find_paced(self, peer: NodeId, chunk: Digest, root: Digest) -> Readable | None:
        source = self._find(peer, chunk, root)
        return None if source is None else self._sending.pace(source)

    def _find(self, peer: NodeId, chunk: Digest, root: Digest) -> Readable | None:
        grant = self._grants.get((peer, root))
        if grant is not None and grant.chunk == chunk and grant.until > self._host.clock.now():
            return self._encoded(chunk, grant.j) or self._open_stored(root)
        deposit = self._inventory.deposit(chunk)
        if deposit is None or root not in deposit.roots:
            return None
        if is_page(deposit.owner, chunk):
            return self._own_page(chunk, root) or self._open_stored(root)
        is_member = deposit.owner == peer or self._inventory.replica_of(chunk, peer) is not None
        return self._open_stored(root) if is_member else None

    def _open_stored(self, root: Digest) -> Readable | None:
        try:
            size = self._files.size(root)
        except (KeyError, OSError):
            return None

        async def read(offset: int, most: int) -> bytes:
            if size > INLINE_BYTES:
                return await trio.to_thread.run_sync(self._files.read, root, offset, most)
            await trio.lowlevel.checkpoint()
            return self._files.read(root, offset, most)

        return Readable(size, read)

    # Proving and discarding

    async def _read(self, order: ReadSegments) -> None:
        def look() -> tuple[tuple[Segment, ...] | None, ...]:
            return tuple(self._files.segments(want.root, want.indexes) for want in order.wants)

        def look_closely() -> tuple[tuple[Segment, ...] | None, ...] | None:
            failed = {want.root for want, segments in zip(order.wants, look(), strict=True) if segments is None}
            try:
                damaged = {root for root in failed if not self._files.is_paused and not self._files.verify(root)}
            except OSError:
                return None
            results = look()
            failed = {want.root for want, segments in zip(order.wants, results, strict=True) if segments is None}
            return None if failed - damaged else results

        stored = await trio.to_thread.run_sync(look, limiter=self._reading)
        if None in stored:  # the state machine deletes a replica that is reported as damaged, so that needs proof
            await trio.sleep(REREAD_S)
            if (proved := await trio.to_thread.run_sync(look_closely, limiter=self._reading)) is None:
                return
            stored = proved
        self._host.submit(SegmentsRead(order.ref, stored))

    async def discard(self, order: Discard) -> bool:
        """Delete a replica and tell the state machine. Return False if the deletion has to be tried again."""
        async with self._writing:
            # A failed transfer may have had the root of a replica that we have signed for.
            if self._inventory.get_evidence(order.root) is None:
                try:
                    if self.before_discard is not None:
                        await self.before_discard(order)
                    await trio.to_thread.run_sync(self._files.discard, order.root)
                except (NoSpaceError, OSError):
                    return False
        self._host.submit(Discarded(*order))
        return True
