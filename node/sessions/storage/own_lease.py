"""The lease of this node's own replicas. It comes from the store, so it is also known while the node is stopped."""

from typing import Annotated, Final, TypedDict

from consensus.ids import Millis
from node.network_spec.network_file import NetworkTerms
from node.network_spec.storage_terms import describe_lease, lease_ms
from node.network_spec.timeline import calendar_of
from node.overlay.replicas.custody import TABLE
from node.overlay.replicas.leases import OWN_RENEWAL, read_own_renewal
from node.sessions.records import RowSource
from node.text.console import format_time

OVERDUE_MS: Final = 7 * 86_400_000
"""The time without a confirmed renewal after which the owner is warned, unless half the lease is shorter."""


class OwnLease(TypedDict):
    """The lease that covers all of this node's replicas on other nodes. Times are in milliseconds since 1970."""

    term: Annotated[str, "Its length in words."]
    term_ms: int
    renewed: Annotated[int | None, "When a storage node last confirmed a renewal; null if none has."]
    until: Annotated[int | None, "The earliest time at which it can lapse after that renewal."]
    overdue: bool


def read_own_lease(terms: NetworkTerms, reader: RowSource | None, now: Millis) -> OwnLease | None:
    """Return the state of the lease, or None if the network has none. `reader` is None if there is no store."""
    term, term_ms = describe_lease(terms), lease_ms(terms)
    if term is None or term_ms is None:
        return None
    epoch = None if reader is None else read_own_renewal(reader.get(TABLE, OWN_RENEWAL))
    calendar = calendar_of(terms)
    if epoch is None or epoch > calendar.epoch(now) + 1:  # a clock that was ahead must not promise a later end
        return OwnLease(term=term, term_ms=term_ms, renewed=None, until=None, overdue=False)
    renewed = calendar.starts(epoch)
    until = calendar.starts(terms.storage_terms.lease_end(epoch) or epoch)
    is_overdue = now - renewed > min(OVERDUE_MS, term_ms // 2)
    return OwnLease(term=term, term_ms=term_ms, renewed=renewed, until=until, overdue=is_overdue)


def describe_own_lease(lease: OwnLease) -> str:
    """Return the lease's line for `status`, which is a warning with its remedy if the renewal is overdue."""
    if lease["renewed"] is None or lease["until"] is None:
        return f"{lease['term']}, renewed while this node runs"
    until = format_time(lease["until"])
    if not lease["overdue"]:
        return f"{lease['term']}, renewed while this node runs; valid until at least {until}"
    return (
        f"no storage node has confirmed your lease of {lease['term']} since {format_time(lease['renewed'])}, "
        f"so your replicas may be removed from {until}: keep the node running and connected for a day, "
        "or run `lucid-node backup --chunks --to DIR`"
    )
