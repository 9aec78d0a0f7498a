"""The traffic that a node can expect, calculated from the protocol's own frames and budgets.

`status`, `network join` and the simulator's forecast all use these functions. A node sends the bytes that they return,
and on average receives as many. Tor's own overhead is not included.

Source: docs/internals/protocol.md §4.
"""

from functools import lru_cache
from typing import Final, NamedTuple

from consensus.encoding import encode
from consensus.ids import Digest
from consensus.merkle import SEGMENT
from consensus.params import MAINNET, WITNESSES
from consensus.replicas.deposits import DEPOSIT_BYTES_MAX, RECEIPT_BYTES_MAX, Segment, segment_count
from consensus.time_units import YEAR_MS
from node.overlay.consensus import witness_frames as witness
from node.overlay.pubsub.topics import GossipLimits
from node.overlay.replica_protocol import replica_frames
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replicas import sampling

CHUNK_BYTES: Final = 2_600_000
"""A typical sealed chunk: an hour of office work takes 65 MB (docs/internals/measurements.md) in 25 chunks."""
MONTH_MS: Final = YEAR_MS // 12
TURNOVER: Final = 0.56
"""The share of its stored data that a node receives each month as new and repaired replicas.

This is the result for the default network of `lucid-netsim what-if`; see docs/internals/measurements/simulations.md.
"""
PEER_BYTES: Final = 28_000_000
"""A month of blocks, votes and keep-alives for each peer in a small network (`./lucid bench club`)."""
RELAYED_BYTES: Final = 2_000_000
"""An estimate of what each other member's votes and reports add to PEER_BYTES."""
EPOCH_WEIGHT: Final = 3.5
"""An epoch's votes and reports, in blocks. The figures above are for mainnet's timing, and grow with faster ones."""
NODES_MIN: Final = 2
"""The smallest network to estimate for, since a node that is alone receives no replicas."""
_DIGEST: Final = Digest(bytes(32))


class AuditTraffic(NamedTuple):
    """The bytes that a node sends per epoch to check storage and to have it checked."""

    challenges: float
    """The samples that each member of a chunk requests from its holders."""
    first_challenges: float
    """One segment of each new replica, for each other member."""
    downloads: float
    witnesses: float


def _segment(size: int) -> Segment:
    count = segment_count(size)
    return Segment(count - 1, bytes(min(SEGMENT, size)), (_DIGEST,) * (count - 1).bit_length())


@lru_cache(maxsize=8)
def challenge_bytes(size: int) -> int:
    """Return the bytes of a request and its response for one segment of a replica of this size."""
    segment = _segment(size)
    request = replica_frames.SampleRequest(0, ((_DIGEST, _DIGEST, (segment.number,)),))
    return len(
        replica_frames.encode_sample_request(request) + replica_frames.encode_segments(0, [(_DIGEST, (segment,))])
    )


@lru_cache(maxsize=8)
def _witness_parts(size: int) -> tuple[int, int, int]:
    """Return the bytes of an empty claim, and those that a replica of this size adds to a claim and to a sample."""
    empty = len(witness.write_witness(witness.Claim(b"", ())))
    entry = len(_DIGEST) + len(encode(size))
    segments = (witness.ShownSegment(*_segment(size)),) * min(witness.SEGMENTS, segment_count(size))
    shown = witness.ShownReplica(bytes(RECEIPT_BYTES_MAX), bytes(64), bytes(DEPOSIT_BYTES_MAX), bytes(64), segments)
    return empty, entry, len(witness.write_witness(witness.WitnessSample((shown,))))


def _witness_bytes(replicas: int, size: int) -> float:
    """Return the bytes of a node's claim and storage proofs for one witness."""
    claimed = min(replicas, witness.ENTRIES_MAX)
    if not claimed:
        return 0
    empty, entry, proof = _witness_parts(size)
    distinct = claimed * (1 - (1 - 1 / claimed) ** witness.SAMPLED)
    return empty + claimed * entry + distinct * proof


def audit_traffic(
    limits: ReplicateLimits, nodes: int, replicas: int, arriving: float, size: int = CHUNK_BYTES
) -> AuditTraffic:
    """Return the audit traffic of each of `nodes` alike nodes that hold `replicas` and receive `arriving` per epoch."""
    others = max(0, nodes - 1)
    copies = limits.initial_terms.copies
    peers = min(others, copies * replicas)
    share = sampling.segments_per_holder(limits, peers)
    turns = min(peers / limits.challenge_hours, sampling.holders_per_epoch(limits, peers))
    return AuditTraffic(
        turns * share * challenge_bytes(size),
        arriving * min(others, copies) * challenge_bytes(size),
        limits.download_bytes if peers else 0,
        min(WITNESSES, others) * _witness_bytes(replicas, size),
    )


def forwarded_copies(nodes: int) -> int:
    """Return how often a node sends each gossiped message. A mesh drifts between its bounds, as peers graft too."""
    gossip = GossipLimits()
    return max(0, min(nodes - 1, (gossip.degree_low + gossip.degree_high) // 2))


def idle_bytes(limits: ReplicateLimits, nodes: int) -> float:
    """Return the bytes of blocks, votes, reports and keep-alives that a node sends in a month."""
    mainnet_epoch_ms = MAINNET.slot_ms * MAINNET.hour_slots
    pace = mainnet_epoch_ms / limits.epoch_ms * (limits.hour_slots + EPOCH_WEIGHT) / (MAINNET.hour_slots + EPOCH_WEIGHT)
    return pace * forwarded_copies(nodes) * (PEER_BYTES + (nodes - 1) * RELAYED_BYTES)


def monthly_bytes(
    limits: ReplicateLimits, nodes: int, stored: int, owned: int = 0, size: int = CHUNK_BYTES
) -> tuple[int, int]:
    """Return the bytes that a node which stores `stored` bytes sends and receives in a month, both directions together.

    The first number is the total, and the second the part that remains if the node accepts no further replicas.
    `owned` is the number of its own chunks, whose holders it checks too.
    """
    epochs = MONTH_MS / limits.epoch_ms
    replicas = -(-stored // size)
    other = idle_bytes(limits, nodes)
    held, checked = (audit_traffic(limits, nodes, count, 0, size) for count in (replicas, replicas + owned))
    # The responses about its own chunks are only received, so they count half.
    other += (checked.challenges + checked.downloads - held.challenges - held.downloads) * epochs / 2
    steady = sum(held) * epochs + other
    audits = sum(audit_traffic(limits, nodes, replicas, TURNOVER * replicas / epochs, size)) * epochs
    return round(2 * (audits + other + TURNOVER * stored)), round(2 * steady)
