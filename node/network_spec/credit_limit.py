"""The amount of storage at which a volunteer's earnings stop growing, because a claim lists only so many replicas."""

from collections.abc import Iterator
from typing import Final

from node.overlay.consensus.witness_frames import ENTRIES_MAX
from node.overlay.expected_traffic import CHUNK_BYTES
from node.text.console import size

_SAMPLE_REPLICAS: Final = 100
"""The number of replicas from which their mean size is a better guide than that of office work."""
CREDIT_LIMIT: Final = (
    f"only {ENTRIES_MAX:,} replicas earn credit, about {ENTRIES_MAX * CHUNK_BYTES // 10**9} GB of office recordings"
)


def credit_limit_bytes(held: int = 0, held_bytes: int = 0) -> int:
    """Estimate the stored bytes at which earning stops, for a node that holds these replicas."""
    return ENTRIES_MAX * held_bytes // held if held >= _SAMPLE_REPLICAS else ENTRIES_MAX * CHUNK_BYTES


def is_unexpected_donation(held: float, offered_bytes: int) -> bool:
    """Return whether replicas earn nothing although the volunteer was not told so when making the offer."""
    return held > ENTRIES_MAX and offered_bytes <= credit_limit_bytes()


def describe_uncredited(offered_bytes: int, held: int = 0, held_bytes: int = 0) -> Iterator[str]:
    """Yield a line about the limit if an offer of disk space is likely to exceed it."""
    if offered_bytes > (limit := credit_limit_bytes(held, held_bytes)):
        yield f"earning stops at {ENTRIES_MAX:,} replicas, about {size(limit)} of the {size(offered_bytes)} offered"


def explain_offer(offered_gb: int | None) -> list[str]:
    """Return the sentence, if any, that a volunteer should read before making an offer."""
    lines = describe_uncredited((offered_gb or 0) * 10**9)
    return [f"With office recordings, {line}. The rest is a donation." for line in lines]
