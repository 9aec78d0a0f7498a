"""The log in which an owner shares index messages ("bodies"). After a disk loss it is fetched before any append.

The first byte of a body gives its kind:

    01   a pointer to a metadata archive (node/sessions/index/pointer)
    02   an update of the session index (node/store/index)
    03   a snapshot: CBOR [body, …] of everything before it, with the index updates joined into one
    04   a page pointer (node/sessions/index/catalog_format)
    07   a paired device's beacon (node/sessions/devices/beacon)

A log of a new generation replaces the old one on every node. A node with no local copy of its log (a new data
directory, or imported keys) therefore writes nothing until it has reconciled with some peers, and then starts with a
snapshot of the bodies they returned. Entries expire, so a log whose oldest entry is halfway to expiry is rewritten as a
snapshot.

Every node enforces a limit of 1 MiB per log. The complete index is the catalog; a snapshot keeps the pointers to its
pages and the newest other bodies. See docs/internals/architecture.md and node/overlay/feeds/logs.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import trio

from consensus.encoding import MalformedError, decode, encode
from consensus.errors import LucidError
from consensus.ids import Millis, NodeId
from consensus.time_units import DAY_MS
from node.net.host import Host
from node.overlay.feeds.entries import BODY_MAX, PARTS_MAX, LogBodies, LogName
from node.overlay.feeds.logs import ReadLog, SnapshotDue
from node.overlay.feeds.own_log import Append, AppendRefused
from node.overlay.feeds.reconcile import ReconcileLimits
from node.overlay.peer import Peer
from node.sessions.index.catalog_format import PAGE_POINTER

SNAPSHOT: Final = b"\x03"
LIFE_MS: Final = 390 * DAY_MS
"""The lifetime of an entry, below the protocol's limit of 400 days."""
COMPARED_MIN: Final = ReconcileLimits().compared
"""The number of peers to reconcile with before writing a log that has no local copy, if the network has that many."""
SNAPSHOT_BYTES: Final = PARTS_MAX * BODY_MAX - 16
RELAXED_BYTES: Final = SNAPSHOT_BYTES // 2
"""The size of a snapshot when the catalog has everything: it leaves space for the entries that follow."""
APPENDED: Final = 16
"""More bodies than this at once are written as a snapshot."""
POLL_S: Final = 1


class IndexLogWriteError(LucidError):
    """The index log rejected an entry; the message gives the reason."""


class IndexLog:
    """The index log of one owner's node."""

    def __init__(self, host: Host, peer: Peer) -> None:
        self._host = host
        self._peer = peer
        self.fold: Callable[[Sequence[bytes]], Sequence[bytes]] = lambda bodies: bodies
        """A hook that compacts bodies into fewer equivalent ones."""
        self.is_cataloged: Callable[[], bool] = lambda: False
        """A hook that returns whether storage nodes have every body in the catalog."""
        self.before_snapshot: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        """A hook that stores the bodies read back from peers, because the snapshot may drop them."""
        self._due = False
        self._lock = trio.Lock()
        host.on_fact(SnapshotDue, self._on_snapshot_due)

    @property
    def ready(self) -> bool:
        """Whether this node has a local copy of its log, or has read it back from peers."""
        if self._peer.logs.index.chain(self._peer.me):
            return True
        others = max(1, len(self._peer.logs.directory.authors) - 1)
        return len(self._peer.reconcile.compared) >= min(COMPARED_MIN, others)

    def _on_snapshot_due(self, fact: SnapshotDue) -> None:
        self._due = self._due or fact.log is LogName.INDEX

    async def bodies(self, author: NodeId | None = None) -> list[bytes]:
        """Return the messages in a node's index log (default: this node's), oldest first, with snapshots unpacked."""
        held: LogBodies = await self._host.request(ReadLog(author or self._peer.me, LogName.INDEX))
        return [expanded for body in held.bodies for expanded in expand_snapshot(body)]

    async def append(self, *bodies: bytes) -> None:
        """Wait until the log is `ready` and the clock is trusted, then append bodies durably and start sending them.

        Raises IndexLogWriteError.
        """
        while not (self.ready and self._is_clock_trusted()):  # noqa: ASYNC110 - it depends on what many exchanges bring
            await trio.sleep(POLL_S)
        async with self._lock:
            for at, body in enumerate(bodies):
                is_due = len(bodies) > APPENDED or self._needs_snapshot()
                if is_due or isinstance(
                    await self._host.request(Append(LogName.INDEX, body, self._expiry())), AppendRefused
                ):
                    await self._write_snapshot(bodies[at:])
                    return

    async def renew(self) -> None:
        """Rewrite the log if its entries are half-way to their expiry, so that it outlives any pause in recording."""
        async with self._lock:
            if self._is_half_expired() and self._is_clock_trusted():
                await self._write_snapshot(())

    async def rewrite(self, change: Callable[[Sequence[bytes], bool], Awaitable[Sequence[bytes] | None]]) -> bool:
        """Replace the messages with `change(messages, is_cataloged)`. Return False if that or the log is not ready."""
        async with self._lock:
            if not (self.ready and self._is_clock_trusted()):
                return False
            await self.before_snapshot()
            bodies = await change(await self.bodies(), self.is_cataloged())
            if bodies is not None:
                await self._replace(bodies)
            return bodies is not None

    async def _write_snapshot(self, added: Sequence[bytes]) -> None:
        await self.before_snapshot()
        await self._replace([*await self.bodies(), *added])

    async def _replace(self, messages: Sequence[bytes]) -> None:
        bodies = self.fold(messages)
        kept = newest_that_fit(bodies, RELAXED_BYTES if self.is_cataloged() else SNAPSHOT_BYTES)
        done = await self._host.request(
            Append(LogName.INDEX, SNAPSHOT + encode([*kept]), self._expiry(), snapshot=True)
        )
        if isinstance(done, AppendRefused):
            raise IndexLogWriteError(f"the index log cannot be written: {done.reason}")
        self._due = False

    def _is_half_expired(self) -> bool:
        chain = self._peer.logs.index.chain(self._peer.me)
        return bool(chain) and min(item.expiry for item in chain) < self._host.clock.now() + LIFE_MS // 2

    def _needs_snapshot(self) -> bool:
        chain = self._peer.logs.index.chain(self._peer.me)
        if not chain:
            return False
        return self._due or self._is_half_expired() or chain[0].epoch != self._peer.logs.next_epoch(LogName.INDEX)

    def _expiry(self) -> Millis:
        return self._peer.logs.expiry_after(self._host.clock.now(), LogName.INDEX, LIFE_MS)

    def _is_clock_trusted(self) -> bool:
        """Return whether entries may be dated. An expiry that is years ahead would block the log until then."""
        return self._peer.agreement is None or self._peer.agreement.participant.is_on_time


def newest_that_fit(bodies: Sequence[bytes], size: int) -> list[bytes]:
    """Return the bodies that a snapshot of this size keeps, in order: the page pointers, then the newest."""
    kept = set[bytes]()
    newest = bodies[::-1]
    for body in [*(body for body in newest if body.startswith(PAGE_POINTER)), *newest]:
        if body not in kept and len(body) + 5 <= size:  # 5 bytes is the longest CBOR head
            kept.add(body)
            size -= len(body) + 5
    return [body for body in dict.fromkeys(bodies) if body in kept]


def expand_snapshot(body: bytes) -> list[bytes]:
    """Return the messages packed in a log snapshot (none if it is damaged), or any other message unchanged."""
    if not body.startswith(SNAPSHOT):
        return [body]
    try:
        inner = decode(body[len(SNAPSHOT) :])
    except MalformedError:
        return []
    return [item for item in inner if isinstance(item, bytes)] if isinstance(inner, list) else []
