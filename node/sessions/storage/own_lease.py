"""The lease of this node's own replicas. It comes from the store, so it is also known while the node is stopped."""

from itertools import islice
from typing import Annotated, Final, NotRequired, TypedDict

from consensus.ids import Millis
from consensus.time_units import DAY_MS
from node.control.declaration import Hex
from node.network_spec.network_file import NetworkTerms
from node.network_spec.storage_terms import describe_lease, lease_ms
from node.network_spec.timeline import calendar_of
from node.overlay.replicas.custody import TABLE
from node.overlay.replicas.leases import LATE_RETURN, OWN_RENEWAL, read_own_renewal
from node.sessions import summaries
from node.sessions.records import RowSource
from node.sessions.replicas.placement import STANDING, stored_replication
from node.text.console import format_count, format_time

OVERDUE_MS: Final = 7 * DAY_MS
"""The time without a confirmed renewal after which the owner is warned, unless half the lease is shorter."""
_CHECKING_MS: Final = 2 * DAY_MS
"""The time after a late return in which challenges find out which replicas are gone."""
_REPORTED_MS: Final = 30 * DAY_MS
"""The time for which a late return is reported. `ReplicasOwed` keeps reporting the sessions that lack copies."""
_EXAMINED: Final = 200
"""The under-replicated sessions that are read to find those without a copy."""
_NAMED: Final = 3
_BACKUP: Final = "`lucid-node backup --chunks --to DIR`"


class LeaseLapse(TypedDict):
    """A node's recent return after its lease had run out, and the state of the sessions from before it."""

    returned: int
    checking: Annotated[bool, "Whether the counts may still grow, because storage nodes are being challenged."]
    sessions_short: Annotated[int, "Sessions that have fewer copies than wanted."]
    sessions_uncopied: Annotated[list[Hex], "Those of the oldest 200 that have a chunk without any copy."]


class OwnLease(TypedDict):
    """The lease that covers all of this node's replicas on other nodes. Times are in milliseconds since 1970."""

    term: Annotated[str, "Its length in words."]
    term_ms: int
    renewed: Annotated[int | None, "When a storage node last confirmed a renewal; null if none has."]
    until: Annotated[int | None, "The earliest time at which it can lapse after that renewal."]
    overdue: bool
    lapse: NotRequired[LeaseLapse]


def read_own_lease(terms: NetworkTerms, reader: RowSource | None, now: Millis) -> OwnLease | None:
    """Return the state of the lease, or None if the network has none. `reader` is None if there is no store."""
    term, term_ms = describe_lease(terms), lease_ms(terms)
    if term is None or term_ms is None:
        return None
    lease = OwnLease(term=term, term_ms=term_ms, renewed=None, until=None, overdue=False)
    if reader is None:
        return lease
    calendar = calendar_of(terms)
    epoch = read_own_renewal(reader.get(TABLE, OWN_RENEWAL))
    if epoch is not None and epoch <= calendar.epoch(now) + 1:  # a clock that was ahead must not promise a later end
        lease["renewed"] = renewed = calendar.starts(epoch)
        lease["until"] = calendar.starts(terms.storage_terms.lease_end(epoch) or epoch)
        lease["overdue"] = now - renewed > min(OVERDUE_MS, term_ms // 2)
    returned = read_own_renewal(reader.get(TABLE, LATE_RETURN))
    if returned is not None and 0 <= now - calendar.starts(returned) < _REPORTED_MS:
        lease["lapse"] = _read_lapse(reader, calendar.starts(returned), now)
    return lease


def _read_lapse(reader: RowSource, returned: Millis, now: Millis) -> LeaseLapse:
    short = [key[1:] for key, _ in reader.scan(STANDING, ("owed",)) if int(key[1]) < returned]
    examined = (summaries.read_row(key, reader.get(summaries.TABLE, key) or b"") for key in islice(short, _EXAMINED))
    rows = (stored_replication(reader.get, summary, lambda _chunk: True) for summary in filter(None, examined))
    uncopied = [row["session"] for row in rows if not row["copies"]]
    is_checking = now - returned < _CHECKING_MS
    return LeaseLapse(returned=returned, checking=is_checking, sessions_short=len(short), sessions_uncopied=uncopied)


def has_open_lapse(lease: OwnLease) -> bool:
    """Return whether the lease has run out lately, and copies are or may be missing."""
    return "lapse" in lease and (lease["lapse"]["checking"] or lease["lapse"]["sessions_short"] > 0)


def describe_own_lease(lease: OwnLease) -> str:
    """Return the lease's line for `status`, which is a warning with its remedy if the renewal is overdue."""
    if has_open_lapse(lease) or ("lapse" in lease and not lease["overdue"]):
        return _describe_lapse(lease["term"], lease["lapse"])
    if lease["renewed"] is None or lease["until"] is None:
        return f"{lease['term']}, renewed while this node runs"
    until = format_time(lease["until"])
    if not lease["overdue"]:
        return f"{lease['term']}, renewed while this node runs; valid until at least {until}"
    return (
        f"no storage node has confirmed your lease of {lease['term']} since {format_time(lease['renewed'])}, "
        f"so your replicas may be removed from {until}: keep the node running and connected for a day, "
        f"or run {_BACKUP}"
    )


def _describe_lapse(term: str, lapse: LeaseLapse) -> str:
    cause = f"your lease of {term} had run out when this node returned on {format_time(lapse['returned'])}"
    if not lapse["sessions_short"]:
        if lapse["checking"]:
            return f"{cause}, so members may have removed replicas: keep it running while it checks and replaces them"
        return f"{cause}; the earlier sessions have all their copies"
    state = f"{format_count(lapse['sessions_short'], 'session has', 'sessions have')} too few copies"
    if uncopied := lapse["sessions_uncopied"]:
        more = " and others" if len(uncopied) > _NAMED or lapse["sessions_short"] > _EXAMINED else ""
        state += f", and parts of {', '.join(session[:12] for session in uncopied[:_NAMED])}{more} have none"
    return (
        f"{cause}; {state}: keep the node running, and it copies again what is on this disk; "
        "`lucid-node sessions` shows each session's copies, and `lucid-node restore --all` fetches what is left"
    )


def describe_absence(terms: NetworkTerms) -> str:
    """Return the sentence that says what becomes of this node's replicas once it no longer runs in a network."""
    name, term = terms.genesis.name, describe_lease(terms)
    if term is None:
        kept = f"Your replicas stay on the members of {name}, unless its voters introduce a lease"
    else:
        kept = f"The members of {name} may remove your replicas {term} after this node was last online there"
    return f"{kept}: back up your recordings with {_BACKUP} before you give up this disk."
