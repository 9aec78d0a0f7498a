"""A node of the durability simulation: only the daemon's replication and a disk.

To simulate a chunk-year in seconds, it omits gossip, lookups and logs (commands deliver the registry and seeds), and
real signatures unless they are requested. A replica of 8 to 16 MB is represented by one 32-byte segment. Challenges use
real frames and are verified against a real root, while traffic and transfer times are calculated from the full size.

The disk survives a restart and is lost only when the node departs. It can go missing while the node runs, or suffer bit
rot. As with a full-size replica, a challenge detects a damaged segment only if it requests that segment.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import count
from random import Random
from typing import Any, Final, NamedTuple

from blake3 import blake3

from consensus.ids import NO_NETWORK, Digest, Millis, Network, NodeId
from consensus.merkle import segment_root
from consensus.replicas.deposits import CHALLENGED, Segment, prove_segments
from consensus.replicas.placement import Registrant
from consensus.signing import domain
from node.overlay import machine
from node.overlay.replica_protocol.host_messages import (
    Challenged,
    Discard,
    Discarded,
    Fetched,
    ReadSegments,
    SegmentsRead,
)
from node.overlay.replicas.custody import ReplicateLimits, Signs
from node.overlay.replicas.download_schedule import AuditDownload, DownloadOutcome, DownloadSchedule
from node.overlay.replicas.replicate import Replicator

NEIGHBOUR: Final = NodeId(b"the rest of the overlay".ljust(32))
"""A peer that is always connected. A node without peers assumes that it is offline and suspects no other node."""


def corrupt(data: bytes) -> bytes:
    """Return the data with one bit of the last byte flipped."""
    return data[:-1] + bytes((data[-1] ^ 1,))


class Disk(dict[Digest, bytes]):
    """An honest node's replicas, by root. netsim.replicas.adversaries has dishonest variants."""

    def __init__(self) -> None:
        super().__init__()
        self.is_missing = False
        self.rotten: dict[Digest, int] = {}
        """The replicas with one damaged segment, each with the number of segments that it represents."""

    def keep(self, now: Millis, root: Digest, data: bytes) -> None:
        """Store a transferred replica."""
        del now
        self[root] = data
        self.rotten.pop(root, None)

    def shown(self, now: Millis, root: Digest) -> bytes | None:
        """Return a challenge response's data, or None if the disk is missing or the damaged segment is requested."""
        if self.is_missing:
            return None
        if (segments := self.rotten.get(root)) is not None:
            lot = int.from_bytes(blake3(root + now.to_bytes(8, "big")).digest(8))
            if lot % segments < CHALLENGED:
                return None
        return self.get(root)

    def served(self, root: Digest) -> bytes | None:
        """Return the data for a download, which the host does not verify first."""
        data = None if self.is_missing else self.get(root)
        return data if data is None or root not in self.rotten else corrupt(data)


class Enter(NamedTuple):
    """Command: a new era has started, with this list of registered storage nodes."""

    era: int
    registry: tuple[Registrant, ...]


class Strike(NamedTuple):
    """Command: an epoch has started."""

    epoch: int
    seed: Digest


class Arrive(NamedTuple):
    """Command: a transfer has finished. `data` is None if the source was unavailable."""

    ref: int
    data: bytes | None


class FakeKey:
    """A fake key whose signatures are plain hashes. They can be forged, but no simulated node tries to."""

    def __init__(self, public: NodeId) -> None:
        self.public = public

    def sign(self, name: str, network: Network, message: bytes) -> bytes:
        """Return the hash that stands in for a signature."""
        return blake3(self.public + domain(name, network) + message).digest(length=64)


def verify_fake_signature(public: bytes, signature: bytes, message: bytes) -> bool:
    """Verify a fake signature. This function is a machine.Verify."""
    return signature == blake3(public + message).digest(length=64)


def replica(chunk: Digest, j: int) -> bytes:
    """Return the 32 bytes that represent replica j."""
    return blake3(b"replica" + chunk + bytes((j,))).digest()


def _download(disk: Disk | None, root: Digest) -> DownloadOutcome:
    if disk is None:
        return DownloadOutcome.TIMED_OUT
    if (data := disk.served(root)) is None:
        return DownloadOutcome.REFUSED
    return DownloadOutcome.INTACT if segment_root(data) == root else DownloadOutcome.CORRUPT


class SimulatedStorageNode:
    """The replication state machine together with its simulated host."""

    def __init__(
        self,
        pen: Signs,
        me: NodeId,
        rng: Random,
        limits: ReplicateLimits,
        verify: machine.Verify,
        seed_at: Callable[[int], Digest | None],
        disk: Disk,
        records: Mapping[tuple[str, tuple[int | str | bytes, ...]], bytes],
        disk_of: Callable[[NodeId], Disk | None] | None = None,
        chunk_bytes: int = 0,
        is_here: Callable[[Digest], bool] = lambda _chunk: True,
    ) -> None:
        """`disk_of` returns another node's disk if it is reachable, and enables download audits of `chunk_bytes`.

        `is_here` returns whether an owner still has its chunk.
        """
        self._disk_of = disk_of
        kept = [(key, value) for (_, key), value in records.items()]
        self.disk = disk
        self.part = Replicator(
            me, NO_NETWORK, rng, limits, pen, verify, seed_at, count(1).__next__, kept, is_here, self._has_room
        )
        self._audits = DownloadSchedule(me, self.part.inventory, lambda _deposit: chunk_bytes)

    def _has_room(self, _size: int) -> bool:
        return not self.disk.is_missing

    def start(self, now: Millis) -> Sequence[machine.Action]:
        """Resume from the persisted records."""
        actions = [*self.part.start(now), *self.part.on_peer_up(now, NEIGHBOUR, True)]
        return self._hosted(now, actions)

    def handle(self, now: Millis, event: machine.Event) -> Sequence[machine.Action]:
        """Forward an event to the state machine and immediately serve its requests to the host."""
        part = self.part
        match event:
            case machine.Received(peer, _, frame, exchange):
                actions = part.on_frame(now, peer, frame, exchange)
            case machine.TimerFired(key):
                actions = part.on_timer(now, key)
            case machine.Command(call, order):
                actions = self._ordered(now, call, order)
            case machine.Failed(peer, _, exchange):
                actions = part.on_failed(now, peer, exchange)
            case machine.PeerUp(peer, dialled):
                actions = part.on_peer_up(now, peer, dialled)
            case machine.PeerLost(peer):
                actions = part.on_peer_lost(now, peer)
            case _:
                return []
        return self._hosted(now, actions) if actions else actions

    def _ordered(self, now: Millis, call: int, order: Any) -> list[machine.Action]:
        match order:
            case Strike(epoch, seed):
                return self.part.on_seed(now, epoch, seed) + self._audit_downloads(now)
            case Enter(era, registry):
                return self.part.on_registry(now, era, registry)
            case Arrive(ref, data) if data is None or self.disk.is_missing:
                return self.part.on_command(now, call, Fetched(ref, None, 0))
            case Arrive(ref, bytes(data)):
                root = segment_root(data)
                self.disk.keep(now, root, data)
                return self.part.on_command(now, call, Fetched(ref, root, len(data)))
            case _:
                return self.part.on_command(now, call, order)

    def _audit_downloads(self, now: Millis) -> list[machine.Action]:
        """Make an epoch's download audits, which take no time here."""
        if self._disk_of is None:
            return []
        actions: list[machine.Action] = []
        for step in self._audits.run_epoch():
            if isinstance(step, AuditDownload):
                self._audits.report(_download(self._disk_of(step.holder), step.root))
            else:
                actions += self.part.on_command(now, 0, step)
        return actions

    def _hosted(self, now: Millis, actions: list[machine.Action]) -> list[machine.Action]:
        """Serve the disk reads and discards among the actions, and return the remaining actions."""
        left: list[machine.Action] = []
        for action in actions:
            if type(action) is machine.Noted:
                fact = action.fact
                if type(fact) is ReadSegments:
                    left += self._hosted(now, self.part.on_command(now, 0, self._read(now, fact)))
                    continue
                if type(fact) is Challenged and self._disk_of is not None:
                    self._audits.on_challenged(fact)
                if type(fact) is Discard:
                    self.disk.pop(fact.root, None)
                    left += self.part.on_command(now, 0, Discarded(*fact))
            left.append(action)
        return left

    def _read(self, now: Millis, asked: ReadSegments) -> SegmentsRead:
        segments: list[tuple[Segment, ...] | None] = []
        for want in asked.wants:
            data = self.disk.shown(now, want.root)
            segments.append(None if data is None else prove_segments(data, want.indexes))
        return SegmentsRead(asked.ref, tuple(segments))
