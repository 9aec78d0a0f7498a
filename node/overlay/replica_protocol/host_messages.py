"""The commands and events that pass between the replication state machine and its host.

The host stores the bytes. The state machine sends it requests as `Noted` events (Fetch, Serve, ReadSegments, Discard)
and receives the results as commands (Fetched, SegmentsRead, Discarded), which need no `Finished`. A replica is
identified by its root.

Source: docs/internals/protocol.md §4, docs/internals/architecture.md.
"""

from collections.abc import Mapping
from typing import NamedTuple

from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas import deposits
from node.overlay.replica_protocol.replica_frames import OfferAnswer, SignedReceipt


class Place(NamedTuple):
    """Owner's command: store all replicas of a chunk on other nodes, retrying indefinitely. The result is `Placed`.

    If the chunk has to wait its turn on disk, the result is None, and it is still placed. For a known chunk only a
    later slot and seed have any effect, and only while no node holds or is fetching it.
    """

    chunk: Digest
    size: int
    roots: tuple[Digest, ...]
    opened: int
    seed: Digest

    def deposit(self, network: Network, me: NodeId) -> deposits.Deposit:
        """Return the deposit for this command: the owner's storage request, with the Merkle root of each replica."""
        return deposits.Deposit(network, self.chunk, self.size, me, self.opened, self.seed, self.roots)


class WithdrawChunk(NamedTuple):
    """Owner's command: have all holders delete the chunk. It finishes once the request is stored."""

    chunk: Digest


class RejectReplica(NamedTuple):
    """A member's command: replace a holder that served corrupt data or none."""

    chunk: Digest
    holder: NodeId
    is_corrupt: bool = True
    """Whether wrong bytes arrived. Only then does an owner instruct the holder to delete the replica."""


class SignedCustody(NamedTuple):
    """A holder's report to an owner about one replica: the owner's signed deposit and the holder's receipt."""

    deposit: bytes
    signature: bytes
    receipt: SignedReceipt


class AdoptReplicas(NamedTuple):
    """Owner's command: track the replicas that a holder has listed. The result is the number of new ones, or None."""

    holder: NodeId
    replicas: tuple[SignedCustody, ...]


class KeepAtMost(NamedTuple):
    """Holder's command: store at most `size` bytes for others. The excess is handed over, which takes several epochs.

    `at_once` means that the disk is full, so the remaining holders of a chunk must suffice.
    """

    size: int
    at_once: bool = False


class StoragePolicy(NamedTuple):
    """The host's command that says which nodes may store whose replicas."""

    excluded: frozenset[NodeId] = frozenset()
    """The nodes that the voters have excluded from storage."""
    admitted: frozenset[NodeId] = frozenset()
    restricted: frozenset[NodeId] = frozenset()
    """The owners whose replicas only admitted nodes may store."""
    listed: frozenset[NodeId] = frozenset()
    """The nodes in the peer directory. Any other owner keeps the restriction that it last published."""
    leaving: frozenset[NodeId] = frozenset()
    is_current: bool = False
    """Whether it follows a recent final checkpoint. Existing replicas are moved only then."""
    contributors: frozenset[NodeId] | None = None
    """The nodes that witnesses have seen storing replicas. None without a chain, where all nodes count as such."""
    owner_limits: Mapping[NodeId, int] = {}
    """The most bytes that this node's volunteer stores for certain owners."""
    told_reasons: frozenset[NodeId] = frozenset()
    """The nodes that can decode all of SPACE_REFUSALS."""
    keeps_time: bool = False
    """Whether the chain is becoming final and the members agree with our clock. Leases run only then."""
    always_on: frozenset[NodeId] = frozenset()
    """The nodes of which one should hold each chunk (node/overlay/replicas/always_on)."""

    def is_established(self, node: NodeId) -> bool:
        """Return whether a node is admitted or contributing, and not excluded."""
        is_contributing = self.contributors is None or node in self.contributors
        return node not in self.excluded and (is_contributing or node in self.admitted)

    def shares_allowance(self, owner: NodeId) -> bool:
        """Return whether an owner has no space of its own on this node."""
        return not self.is_established(owner) and owner not in self.owner_limits

    def permits(self, owner: NodeId, holder: NodeId) -> bool:
        """Return whether a node may store an owner's replicas."""
        return holder not in self.excluded and (owner not in self.restricted or holder in self.admitted)


class Placed(NamedTuple):
    """The storage nodes of a chunk in replica order, each with its signed receipt."""

    chunk: Digest
    holders: tuple[NodeId, ...]
    receipts: tuple[SignedReceipt, ...]


class Fetch(NamedTuple):
    """Request to the host: fetch a replica by `until`, hash it from disk, and respond with Fetched."""

    ref: int
    peer: NodeId
    chunk: Digest
    j: int
    root: Digest
    size: int
    until: Millis


class Fetched(NamedTuple):
    """The Merkle root and size of a fetched replica on the host's disk. The root is None if nothing arrived."""

    ref: int
    root: Digest | None
    size: int


class Serve(NamedTuple):
    """Request to the host: let the peer fetch this replica until `until`. An owner encodes it on demand."""

    peer: NodeId
    chunk: Digest
    j: int
    root: Digest
    size: int
    until: Millis


class Want(NamedTuple):
    """The segments to read from one replica."""

    chunk: Digest
    root: Digest
    indexes: tuple[int, ...]


class ReadSegments(NamedTuple):
    """Request to the host: read at most 512 KiB of segments with their proofs, and respond with SegmentsRead."""

    ref: int
    wants: tuple[Want, ...]


class SegmentsRead(NamedTuple):
    """The replica segments that the host has read for each request, or None if that replica is damaged."""

    ref: int
    segments: tuple[tuple[deposits.Segment, ...] | None, ...]


class Discard(NamedTuple):
    """Request to the host: delete this replica, and respond with Discarded once it is gone."""

    chunk: Digest
    root: Digest


class Discarded(NamedTuple):
    """The host's report that a replica is no longer on its disk."""

    chunk: Digest
    root: Digest


class ReplicaMissing(NamedTuple):
    """The host's report that its disk works, but has no intact file for a recorded replica."""

    root: Digest


class ReplicaFound(NamedTuple):
    """The host's report of a replica file without a record. The result is whether the file is now accounted for."""

    root: Digest
    deposit_file: bytes
    is_intact: bool


class Stored(NamedTuple):
    """Event on a holder: it has signed a receipt for a replica."""

    chunk: Digest
    j: int
    holder: NodeId


class Challenged(NamedTuple):
    """Event: a holder has passed or failed one of our challenges."""

    chunk: Digest
    j: int
    holder: NodeId
    passed: bool


class RepairStarted(NamedTuple):
    """Event: we are looking for a replacement holder. It repeats in each epoch until one is found."""

    chunk: Digest
    j: int
    old: NodeId | None


class Repaired(NamedTuple):
    """Event: a replacement storage node has signed for replica `j`, a duplicate of another if the owner was offline."""

    chunk: Digest
    j: int
    old: NodeId | None
    new: NodeId


class Unplaced(NamedTuple):
    """Event: no node in the placement order accepted the replica. It is retried later."""

    chunk: Digest
    j: int


class DepositRefused(NamedTuple):
    """Event: a node refused a replica over the seed that selected it, because its clock or chain differs from ours."""

    chunk: Digest
    j: int
    candidate: NodeId
    answer: OfferAnswer


class Untimely(NamedTuple):
    """Event on the owner: no node stores the chunk, and any node with our clock would reject its placement seed.

    The host should place it again with a current slot and seed if it has the chunk. Until then the old deposit is
    retried in each epoch.
    """

    chunk: Digest


class Uncounted(NamedTuple):
    """Event: a storage receipt was ignored without blaming its sender, whose list of nodes may differ from ours."""

    chunk: Digest
    holder: NodeId
    sender: NodeId
    reason: str


class Lost(NamedTuple):
    """Event on the owner: no holder of the chunk passes challenges any more."""

    chunk: Digest


class ReplicaDamaged(NamedTuple):
    """Event on a holder: the host could not read a replica, so it has been released."""

    chunk: Digest
    j: int
