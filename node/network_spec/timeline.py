"""The timeline of a network: when its slots, epochs and eras start."""

from consensus.calendar import Timeline
from consensus.ids import Millis
from consensus.replicas.terms import ORIGINAL_TERMS, StorageTerms
from node.network_spec.network_file import NetworkTerms
from node.overlay.replica_protocol.limits import ReplicateLimits


def calendar_of(terms: NetworkTerms) -> Timeline:
    """Return the timeline that a network's genesis defines."""
    timing = terms.genesis.timing
    return Timeline(Millis(terms.genesis.created), timing.slot_s * 1000, timing.hour_slots, timing.era_hours)


def era_start(terms: NetworkTerms, era: int) -> Millis:
    """Return the time at which an era of a network begins."""
    calendar = calendar_of(terms)
    return calendar.starts(era * calendar.era_hours)


def replication_limits(calendar: Timeline, capacity: int, storage: StorageTerms = ORIGINAL_TERMS) -> ReplicateLimits:
    """Return the intervals and limits of replication on a timeline, for a node that offers `capacity` bytes."""
    epoch_ms = calendar.epoch_ms
    return ReplicateLimits(
        epoch_ms=epoch_ms,
        hour_slots=calendar.hour_slots,
        era_hours=calendar.era_hours,
        overlap_hours=min(24, calendar.era_hours),
        repair_ms=24 * epoch_ms,
        answer_ms=min(ReplicateLimits().answer_ms, epoch_ms // 2),
        jitter_ms=epoch_ms // 3,
        quota_bytes=capacity,
        initial_terms=storage,
    )
