"""A node's records of the chunks that it owns or holds (custodies): on disk, with a bounded number in memory.

A *watched* custody is in memory together with its challenge state. All are watched while there are at most
`watched_max`, and beyond that they are rotated (sweep.py). Any other custody is loaded on demand and dropped after the
step.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, Millis, Network, NodeId
from node.overlay.machine import Action, Noted, Unreadable
from node.overlay.replicas.custody import TABLE, Custody, ReplicateLimits, holder_replicas
from node.overlay.replicas.custody_index import (
    HOLDINGS,
    TOTALS,
    Footprint,
    Totals,
    footprint,
    load_custody,
    read_owner_bytes,
    read_totals,
    rebuild,
    stored_footprint,
)
from node.overlay.replicas.withdrawal import Removals
from node.overlay.rows import RowAccess, walk

CACHED: Final = 256
"""Unwatched custodies that may stay in memory between steps."""
_HAS_FILE: Final = b"\x01"


class CopiesChanged(NamedTuple):
    """Event on the owner: the number of live holders of a chunk has changed."""

    chunk: Digest


class CustodyTable(Mapping[Digest, Custody]):
    """A node's replication records, by chunk. Every change to a record must be followed by `save`."""

    def __init__(self, me: NodeId, network: Network, limits: ReplicateLimits, rows: RowAccess) -> None:
        self._me = me
        self._network = network
        self._limits = limits
        self.rows = rows
        self.copies = limits.initial_terms.copies
        """The network's number of copies. A chunk with fewer is indexed as short."""
        self.removals = Removals(rows)
        self.watched: dict[Digest, Custody] = {}
        self._cached: dict[Digest, Custody] = {}
        self._footprints: dict[Digest, Footprint] = {}
        """Each in-memory custody's current contribution to the derived rows."""
        self.totals = Totals()
        self.owner_bytes: dict[NodeId, int] = {}
        """Bytes held for each owner."""
        self.now = Millis(0)
        """The time used when loading unwatched custodies. It is accurate to an epoch."""

    def start(self, now: Millis) -> list[Action]:
        """Read the totals, and keep all chunk records in memory for challenges if they fit."""
        self.now = now
        actions: list[Action] = []
        if read_totals(self.rows.get(HOLDINGS, TOTALS)) is None:
            actions += [write for writes in rebuild(self.rows, self._me, self._network) for write in writes]
        self.totals = read_totals(self.rows.get(HOLDINGS, TOTALS)) or Totals()
        self.owner_bytes |= read_owner_bytes(walk(self.rows, HOLDINGS, ("owner",)))
        if self.totals.chunks <= self._limits.watched_max:
            for _, row in walk(self.rows, TABLE, ("at",)):
                if (custody := load_custody(row, self._me, self._network, now)) is None:
                    actions.append(Noted(Unreadable(1)))
                else:
                    self.watched[custody.deposit.chunk] = custody
                    self._footprints[custody.deposit.chunk] = stored_footprint(self.rows, custody)
                    actions += self.reindex(custody)
        return actions

    # Reading

    def __getitem__(self, chunk: Digest) -> Custody:
        custody = self.watched.get(chunk) or self._cached.get(chunk)
        if custody is None:
            custody = self.peek(chunk)
            if custody is None:
                raise KeyError(chunk)
            custody.copying.clear()  # an active transfer would have kept it in memory
            custody.vacant = [node for node, holding in custody.holders.items() if not holding.live]
            self._cached[chunk], self._footprints[chunk] = custody, stored_footprint(self.rows, custody)
        return custody

    def __iter__(self) -> Iterator[Digest]:
        return (Digest(bytes(key[1])) for key, _ in walk(self.rows, TABLE, ("at",)))  # type: ignore[arg-type]

    def __len__(self) -> int:
        return self.totals.chunks

    def peek(self, chunk: Digest, *, with_others: bool = True) -> Custody | None:
        """Return a chunk's record for reading only, without keeping it in memory.

        Without `with_others` it may lack the other holders, whose receipts are half of the decoding.
        """
        custody = self.watched.get(chunk) or self._cached.get(chunk)
        return custody or load_custody(
            self.rows.get(TABLE, ("at", chunk)), self._me, self._network, self.now, with_others=with_others
        )

    def holder_replicas(self, chunk: Digest) -> list[tuple[NodeId, int, bool]]:
        """Return each other holder of a chunk, its replica and whether it is live, more cheaply than `peek`."""
        if (custody := self.watched.get(chunk) or self._cached.get(chunk)) is not None:
            return [(node, holding.j, holding.live) for node, holding in custody.holders.items()]
        try:
            return holder_replicas(self.rows.get(TABLE, ("at", chunk)) or b"", self._network)
        except MalformedError:
            return []

    @property
    def is_partial(self) -> bool:
        """Whether some chunk records are only on disk, so that their storage nodes are not being challenged."""
        return self.totals.chunks > len(self.watched)

    def is_barred(self, chunk: Digest, node: NodeId) -> bool:
        """Return whether a node has served corrupt data for this chunk."""
        return self.rows.get(TABLE, ("barred", chunk, node)) is not None

    def barred(self, chunk: Digest) -> list[NodeId]:
        """Return the nodes that have served corrupt data for this chunk."""
        return [NodeId(bytes(key[2])) for key, _ in walk(self.rows, TABLE, ("barred", chunk))]  # type: ignore[arg-type]

    def barred_with_file(self, chunk: Digest) -> list[NodeId]:
        """Return the barred nodes that have not released their replica, so that a deletion must still reach them."""
        return [node for node in self.barred(chunk) if self.rows.get(TABLE, ("barred", chunk, node)) == _HAS_FILE]

    def may_be_deleted(self, custody: Custody) -> bool:
        """Return whether a record was rebuilt from a file, and no other member has shown that it still wants the chunk.

        The lost records may have included its deletion, so the replica is served but not copied to other nodes.
        """
        if len(custody.ring) > 1 or custody.deposit.owner in custody.asked:
            return False
        return self.rows.get(TABLE, ("rebuilt", custody.deposit.chunk)) is not None

    # Writing

    def add(self, custody: Custody, now: Millis) -> None:
        """Add a new chunk record, and keep it in memory for challenges if there is space."""
        chunk = custody.deposit.chunk
        custody.watched_since = now
        (self.watched if len(self.watched) < self._limits.watched_max else self._cached)[chunk] = custody
        self._footprints[chunk] = Footprint()

    def save(self, custody: Custody) -> list[Action]:
        """Save a chunk record as it is now."""
        return [*self.rows.put(*custody.persist()), *self.reindex(custody)]

    def reindex(self, custody: Custody) -> list[Action]:
        """Bring a chunk's index rows into line with its record and the network's number of copies."""
        return self._index(custody, footprint(custody, self.copies))

    def remove(self, custody: Custody) -> list[Action]:
        """Delete a chunk record, in memory and on disk."""
        chunk = custody.deposit.chunk
        actions: list[Action] = [*self.rows.put(TABLE, ("at", chunk), None), *self._index(custody, Footprint())]
        for node in self.barred(chunk):
            actions += self.bar(chunk, node, barred=False)
        if self.rows.get(TABLE, ("rebuilt", chunk)) is not None:
            actions += self.rows.put(TABLE, ("rebuilt", chunk), None)
        self.watched.pop(chunk, None)
        self._cached.pop(chunk, None)
        del self._footprints[chunk]
        return actions

    def bar(self, chunk: Digest, node: NodeId, *, barred: bool = True) -> list[Action]:
        """Record that a node's receipts for a chunk are not to be trusted, or that they are again."""
        if self.is_barred(chunk, node) is barred:
            return []
        return [*self.rows.put(TABLE, ("barred", chunk, node), b"" if barred else None)]

    def note_barred_file(self, chunk: Digest, node: NodeId, *, has_file: bool) -> list[Action]:
        """Record whether a barred node may still have its replica. Other nodes are ignored."""
        key, row = ("barred", chunk, node), _HAS_FILE if has_file else b""
        return [] if self.rows.get(TABLE, key) in {None, row} else [*self.rows.put(TABLE, key, row)]

    def _index(self, custody: Custody, new: Footprint) -> list[Action]:
        """Update the totals and index rows for a changed chunk record."""
        chunk = custody.deposit.chunk
        owner = custody.deposit.owner
        old = self._footprints[chunk]
        self._footprints[chunk] = new
        if old == new:
            return []
        actions: list[Action] = []
        before = dict(old.rows)
        after = dict(new.rows)
        for key in before | after:
            if before.get(key) != after.get(key):
                actions += self.rows.put(HOLDINGS, key, after.get(key))
        if grown := new.totals.held_bytes - old.totals.held_bytes:
            size = self.owner_bytes.pop(owner, 0) + grown
            if size > 0:
                self.owner_bytes[owner] = size
            actions += self.rows.put(HOLDINGS, ("owner", owner), encode([size]) if size > 0 else None)
        if old.totals != new.totals:
            self.totals = self.totals.replacing(old.totals, new.totals)
            actions += self.rows.put(HOLDINGS, TOTALS, encode(self.totals))
        if custody.owned and old.copies != new.copies:
            actions.append(Noted(CopiesChanged(chunk)))
        return actions

    # The in-memory set

    def watch(self, custody: Custody, now: Millis) -> bool:
        """Keep a chunk record in memory, with its storage nodes due for a challenge; return False without space."""
        chunk = custody.deposit.chunk
        if chunk in self.watched:
            return True
        if len(self.watched) >= self._limits.watched_max:
            return False
        self.watched[chunk] = self._cached.pop(chunk)
        custody.watched_since = now
        for holding in custody.holders.values():
            holding.watched = now
            if not holding.misses:
                holding.passed = Millis(now - self._limits.repair_ms // 2 - 1)
                holding.silent = None
        return True

    def unwatch(self, custody: Custody) -> None:
        """Stop keeping a chunk record in memory for challenges."""
        self._cached[custody.deposit.chunk] = self.watched.pop(custody.deposit.chunk)

    def trim(self, in_use: Callable[[], set[Digest]]) -> list[Digest]:
        """Unload and return the chunk records that are neither being challenged nor in use. Call it between steps."""
        if len(self._cached) <= CACHED:
            return []
        needed = in_use()
        dropped = [chunk for chunk in self._cached if chunk not in needed]
        for chunk in dropped:
            del self._cached[chunk], self._footprints[chunk]
        return dropped
