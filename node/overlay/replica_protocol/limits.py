"""Timing and limits for replication. Source: docs/internals/protocol.md §4."""

from dataclasses import dataclass
from enum import IntEnum

from consensus.replicas.terms import ORIGINAL_TERMS, StorageTerms
from consensus.time_units import HOUR_MS, MINUTE_MS


class Shedding(IntEnum):
    """The traffic that a node avoids because of its monthly limit. Each level includes the previous one."""

    NONE = 0
    INTAKE = 1
    """It accepts no further replicas and makes no download audits."""
    PROOFS = 2
    """It requests one segment per storage node, and proves no storage to its witnesses."""


@dataclass(frozen=True, slots=True)
class ReplicateLimits:
    """Replication intervals and limits, with times in ms. The first seven are network-wide, and the rest are local."""

    epoch_ms: int = HOUR_MS
    hour_slots: int = 30
    era_hours: int = 168
    overlap_hours: int = 24
    """A receipt outlives its era by this many epochs, so a day offline at the change of era costs nothing."""
    challenge_hours: int = 6
    """Epochs between a member's challenges of one storage node, which gives four within the repair time."""
    sync_hours: int = 24
    """Epochs between holder lists for a chunk with too few or many copies, and between challenges of failed holders."""
    repair_ms: int = 24 * HOUR_MS
    """A holder is replaced after this long without a pass. With 48 h, simulations lose 3.4e-3 chunk-years.

    It must also have been missing challenges for three quarters of this time, because its last pass may be half a day
    old and a node that is off overnight comes back.
    """
    misses_min: int = 2
    """The minimum missed challenges before replacement, so that one lost response is harmless."""
    answer_ms: int = 120_000
    """The deadline for responding to a challenge. It allows a dial of 45 s, and `asked_bytes` at 50 kB/s."""
    jitter_ms: int = 20 * MINUTE_MS
    """The maximum random delay of a round after the epoch's start, so that nodes do not all send at once."""
    accept_ms: int = 90_000
    """The timeout for a reply to an offer. A first contact over Tor takes up to 45 s."""
    transfer_ms: int = 2 * HOUR_MS
    """The timeout for a transfer, after which the next candidate is tried. It allows 16 MB at 2 KB/s."""
    ranks_max: int = 32
    """The lowest acceptable rank in the placement order. Without a limit, an owner could pick any holder."""
    quota_bytes: int = 50_000_000_000
    """The space for other owners' replicas on this disk."""
    owner_bytes: int = 10_000_000_000
    """The minimum share of one owner (node/overlay/replicas/offers)."""
    watched_max: int = 2048
    """Custodies that are in memory and challenged, about 5 kB each. Any more are rotated (sweep.py)."""
    renewed: int = 8192
    """The most unwatched custodies renewed and checked per epoch, unless a full pass would then outlast an era."""
    retry_ms: int = 5_000
    """The retry delay for a placement that may succeed soon. It doubles up to one epoch."""
    space_retry_ms: int = 4 * MINUTE_MS
    """The interval at which a member that had no space is asked again."""
    incoming_max: int = 16
    """Concurrent incoming transfers."""
    incoming_peer_max: int = 4
    jobs_max: int = 64
    """Concurrent placements and repairs. The rest are queued."""
    waiting_max: int = 1024
    """Placements queued in memory. Any more wait on disk."""
    epoch_segments: int = 192
    """Segments that a node requests per epoch from all storage nodes together, about 3 MB (sampling.py)."""
    holder_segments: int = 64
    """The most segments that a node requests from one storage node in its turn."""
    download_bytes: int = 512 << 10
    """A node's budget per epoch for download audits: one full replica a day."""
    asked_bytes: int = 2 << 20
    """Segment bytes requested but not yet received. The last challenge may exceed it by 512 KiB."""
    items_peer_max: int = 4096
    """Replicas that one peer may challenge per epoch, once each."""
    frames_peer_max: int = 16_384
    """Valid frames, other than responses, that one peer may send per epoch."""
    peers_max: int = 16_384
    """Peers whose frames are counted. The registry has at most 10,000."""
    reads_max: int = 256
    """Pending segment reads."""
    seeds_max: int = 4
    """Epochs whose seeds are kept, since a challenge may come from a peer that is behind."""
    initial_terms: StorageTerms = ORIGINAL_TERMS
    """The network's storage terms. A daemon that adopts other terms rebuilds its state machines."""

    @property
    def seen_ms(self) -> int:
        """How long after a storage node last passed a challenge we still vouch for it, in ms.

        A holder is challenged at least twice in half the repair time. Two more epochs cover a round's jitter, and one
        that we missed while offline.
        """
        return min(self.repair_ms // 2 + 2 * self.epoch_ms, self.repair_ms)
