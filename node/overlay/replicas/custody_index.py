"""Indexes over a node's per-chunk replication records (custodies), so that aggregate queries need not read them all.

    table      key                  value
    holdings   "totals"             Totals
    holdings   "owner", node        bytes held for that owner
    holdings   "held", root         [chunk, size, owner] of a replica that this node holds
    holdings   "short", chunk       [live holders, owner] of a chunk that is under-replicated
    holdings   "withdrawals"        replicas that their holders have yet to release (withdrawal.py)
    holdings   "owed"               the segments of missed challenges (challenges.py)
    holdings   "sweep"              cursors (sweep.py)

They are written in the same commit as the custody. An older release leaves them stale, and `rebuild` corrects them.
When the network changes its number of copies, the "short" rows follow one by one (`CustodyTable.reindex`).
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from node.overlay.machine import Persist
from node.overlay.replica_protocol.index_pages import is_page
from node.overlay.replicas.custody import TABLE, Custody, decode_row, read_row
from node.overlay.rows import RowAccess, RowKey, walk

HOLDINGS: Final = "holdings"
TOTALS: Final[RowKey] = ("totals",)


class Totals(NamedTuple):
    """Counts of the chunks that a node owns or stores, or one chunk's contribution to them."""

    chunks: int = 0
    owned: int = 0
    held: int = 0
    held_bytes: int = 0
    held_pages: int = 0
    """The number of held replicas that are index pages."""
    held_page_bytes: int = 0
    last_copies: int = 0
    """Replicas held here of which no other holder is known."""
    scarce_copies: int = 0
    """Replicas held here that have other holders, but fewer than R in all."""
    short: int = 0
    """Chunks, owned or held, that are under-replicated."""

    def replacing(self, old: "Totals", new: "Totals") -> "Totals":
        """Return the totals after one chunk's contribution has changed from `old` to `new`."""
        return Totals(*(max(0, total - before + after) for total, before, after in zip(self, old, new, strict=True)))

    def holding_json(self) -> dict[str, int]:
        """Return the `status` fields for data stored for others, counting recordings and session indexes separately."""
        return {
            "replicas_held": self.held - self.held_pages,
            "replica_bytes": self.held_bytes - self.held_page_bytes,
            "index_pages_held": self.held_pages,
            "index_page_bytes": self.held_page_bytes,
        }


class HeldReplica(NamedTuple):
    """A replica that this node holds for another node."""

    root: Digest
    chunk: Digest
    size: int
    owner: NodeId


class Footprint(NamedTuple):
    """One chunk's contribution to the totals and the index rows."""

    totals: Totals = Totals()
    rows: tuple[tuple[RowKey, bytes], ...] = ()
    copies: int = 0


def is_short(custody: Custody, wanted: int = REPLICAS) -> bool:
    """Return whether this node should look for another holder of the chunk."""
    if custody.owned:
        return len(custody.ring) < wanted or bool(custody.missing_replicas())
    return custody.mine >= 0 and len(custody.ring) < wanted


def footprint(custody: Custody, wanted: int = REPLICAS) -> Footprint:
    """Return a chunk record's contribution to the totals, and its index rows."""
    deposit = custody.deposit
    copies = len(custody.ring)
    short = is_short(custody, wanted)
    rows: list[tuple[RowKey, bytes]] = [(("short", deposit.chunk), encode([copies, deposit.owner]))] if short else []
    totals = Totals(1, int(custody.owned), short=int(short))
    if custody.mine >= 0:
        rows.append((("held", deposit.roots[custody.mine]), encode([deposit.chunk, deposit.size, deposit.owner])))
        pages = int(is_page(deposit.owner, deposit.chunk))
        totals = totals._replace(
            held=1,
            held_bytes=deposit.size,
            held_pages=pages,
            held_page_bytes=pages * deposit.size,
            last_copies=int(copies == 1),
            scarce_copies=int(1 < copies < REPLICAS),
        )
    return Footprint(totals, tuple(rows), copies)


def stored_footprint(rows: RowAccess, custody: Custody) -> Footprint:
    """Return a stored record's contribution as it was indexed, when the network may have wanted other copies."""
    is_listed = rows.get(HOLDINGS, ("short", custody.deposit.chunk)) is not None
    return footprint(custody, min(len(custody.ring) + 1, COPIES_MAX) if is_listed else REPLICAS)


def read_totals(row: bytes | None) -> Totals | None:
    """Parse the stored chunk and replica counts; None if the row is missing or damaged."""
    fields = read_fields(row)
    numbers = [field for field in fields if isinstance(field, int)]
    return Totals(*numbers) if len(numbers) == len(fields) == len(Totals._fields) else None


def read_held(key: RowKey, row: bytes | None) -> HeldReplica | None:
    """Parse the index row of a replica held for another node; None if it is missing or damaged."""
    match key, read_fields(row):
        case (_, bytes(root)), [bytes(chunk), int(size), bytes(owner)]:
            return HeldReplica(Digest(root), Digest(chunk), size, NodeId(owner))
        case _:
            return None


def read_owner_bytes(rows: Iterable[tuple[RowKey, bytes]]) -> dict[NodeId, int]:
    """Parse the rows with the bytes held for each owner, leaving out damaged ones."""
    owner_bytes = {}
    for key, row in rows:
        match key, read_fields(row):
            case (_, bytes(owner)), [int(size)]:
                owner_bytes[NodeId(owner)] = size
            case _:
                pass
    return owner_bytes


def read_fields(row: bytes | None) -> list[object]:
    """Parse a row that is an array; empty if it is missing or damaged."""
    try:
        value = decode_row(row) if row else None
    except MalformedError:
        return []
    return [*value] if isinstance(value, list) else []


def is_owned(row: bytes) -> bool:
    """Return whether a stored chunk record is for a chunk that this node owns."""
    return read_fields(row)[3:4] == [True]


def load_custody(
    row: bytes | None, me: NodeId, network: Network, now: Millis, *, with_others: bool = True
) -> Custody | None:
    """Parse a stored chunk record; None if it is missing or damaged, in which case other nodes repair the chunk."""
    try:
        return None if row is None else read_row(row, network, with_others=with_others).restore(me, now)
    except MalformedError:
        return None


def rebuild(rows: RowAccess, me: NodeId, network: Network) -> Iterator[list[Persist]]:
    """Rebuild the indexes from the chunk records, yielding one row's writes at a time. The totals mark completion."""

    def correct(key: RowKey, value: bytes | None) -> list[Persist]:
        return [] if rows.get(HOLDINGS, key) == value else rows.put(HOLDINGS, key, value)

    yield correct(TOTALS, None)
    totals = Totals()
    owners = Counter[NodeId]()
    for _, row in walk(rows, TABLE, ("at",)):
        if (custody := load_custody(row, me, network, Millis(0))) is not None:
            share = stored_footprint(rows, custody)
            totals = totals.replacing(Totals(), share.totals)
            owners[custody.deposit.owner] += share.totals.held_bytes
            yield [write for key, value in share.rows for write in correct(key, value)]
    for kind, expected in (("held", totals.held), ("short", totals.short)):
        if sum(1 for _ in walk(rows, HOLDINGS, (kind,))) > expected:
            yield from (correct(key, None) for key in _orphans(rows, kind, me, network))
    for key, _ in walk(rows, HOLDINGS, ("owner",)):
        if not owners.get(NodeId(bytes(key[1]))):  # type: ignore[arg-type]
            yield correct(key, None)
    yield from (correct(("owner", owner), encode([size])) for owner, size in owners.items() if size)
    pending = sum(len(read_fields(row)[1:]) for _, row in walk(rows, TABLE, ("out",)))
    yield correct(("withdrawals",), encode([pending])) + correct(TOTALS, encode(totals))


def _orphans(rows: RowAccess, kind: str, me: NodeId, network: Network) -> Iterator[RowKey]:
    """Find the index rows of a kind that no chunk record accounts for."""
    for key, row in walk(rows, HOLDINGS, (kind,)):
        held = read_held(key, row)
        stored = rows.get(TABLE, ("at", key[1] if held is None else held.chunk))
        custody = load_custody(stored, me, network, Millis(0))
        if custody is None or key not in dict(stored_footprint(rows, custody).rows):
            yield key
