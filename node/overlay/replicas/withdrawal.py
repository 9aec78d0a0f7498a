"""Withdrawing chunks: the owner notifies the holders until each has confirmed the deletion.

    owner ── released ──→ holder, which frees the space ── released ──→ owner

A holder sends the same frame when it releases a replica. From the owner, it ends the chunk. An unconfirmed notice is
repeated with backoff, when the holder connects, sends its receipt or requests a repair, and otherwise once a day.
Withdrawn chunks are remembered permanently, because one copy returning from an old disk would start to spread again. A
node of an earlier release ignores the frame and keeps its copy.

A holder sends the frame only when its host has reported that the file is gone. If it has copied its replica to other
nodes (its heirs), the owner may not know them. It first names each in a missing-holder request, which the owner answers
once it has listed that node as unconfirmed.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Final

from consensus.encoding import Value, encode
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas.deposits import read_receipt
from node.overlay.machine import Action, Channel, Noted, Send
from node.overlay.replica_protocol.host_messages import Discard, Discarded
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replica_protocol.replica_frames import (
    OfferAnswer,
    SignedReceipt,
    encode_holder_missing,
    encode_released,
    reply,
)
from node.overlay.replicas.custody import TABLE, Custody
from node.overlay.replicas.custody_index import HOLDINGS, read_fields
from node.overlay.replicas.retries import RetrySchedule
from node.overlay.rows import RowAccess, RowCursor, RowKey, walk

REMINDED: Final = 1024
"""Chunks per round of reminders. The next round continues after them."""
REPEATED_MAX: Final = 4096
"""The notices that are repeated to one node in an epoch: a quarter of the frames that it accepts."""


class Withdrawals:
    """One owner's chunk deletions. The row ("out", chunk) lists unconfirmed holders; ("gone", chunk) has none left."""

    def __init__(self, me: NodeId, network: Network, limits: ReplicateLimits, rows: RowAccess) -> None:
        self._me = me
        self._network = network
        self._limits = limits
        self._rows = rows
        self._next = RowCursor(rows, TABLE, ("out",))
        self._retries = RetrySchedule[NodeId](limits)
        self._repeated = Counter[NodeId]()
        self.deadline = self._retries.deadline

    def __contains__(self, chunk: Digest) -> bool:
        return any(self._rows.get(TABLE, (kind, chunk)) is not None for kind in ("out", "gone"))

    def begin(self, now: Millis, chunk: Digest, custody: Custody | None, barred: Iterable[NodeId]) -> list[Action]:
        """Ask every node that is known to hold the chunk, or to be fetching it, to delete its replica."""
        nodes = () if custody is None or not custody.owned else (*custody.holders, *custody.copying.values())
        return self._notify(now, chunk, *self._pending(chunk), *nodes, *barred)

    def _notify(self, now: Millis, chunk: Digest, *nodes: NodeId) -> list[Action]:
        for node in nodes:
            self._retries.add(now, node)
        saved = self._save(chunk, dict.fromkeys((*self._pending(chunk), *nodes)))
        return [*saved, *(self._notice(node, chunk) for node in dict.fromkeys(nodes))]

    def revoke(self, chunk: Digest) -> list[Action]:
        """Cancel the deletion of a chunk that the owner is replicating again."""
        if chunk not in self:
            return []
        return [*self._save(chunk, ()), *self._rows.put(TABLE, ("gone", chunk), None)]

    def remind(self) -> list[Action]:
        """Repeat the deletion request to storage nodes that have not confirmed it."""
        actions: list[Action] = []
        for chunk in self._next_chunks():
            actions += [self._notice(node, chunk) for node in self._pending(chunk)] or self._save(chunk, ())
        return actions

    def _next_chunks(self) -> list[Digest]:
        return [Digest(key[1]) for key, _ in self._next.take(REMINDED) if isinstance(key[1], bytes)]

    def retry(self, now: Millis, connected: Container[NodeId]) -> list[Action]:
        """Repeat the notices to the nodes whose retry is due. One notice is enough to dial a disconnected node."""
        if not (due := self._retries.take_due(now)):
            return []
        if sees_all := self.waiting() <= REMINDED:
            self._next.after = None
        pending = [(node, chunk) for chunk in self._next_chunks() for node in self._pending(chunk)]
        actions: list[Action] = []
        for node in due:
            unconfirmed = [chunk for holder, chunk in pending if holder == node]
            repeated = unconfirmed[: REPEATED_MAX - self._repeated[node]][: REMINDED if node in connected else 1]
            self._repeated[node] += len(repeated)
            actions += [self._notice(node, chunk) for chunk in repeated]
            if unconfirmed or not sees_all:
                self._retries.add(now, node)
            else:
                self._retries.forget(node)
        return actions

    def new_epoch(self) -> None:
        """Start an epoch, in which the peers count frames from zero."""
        self._repeated.clear()
        self._retries.new_epoch()

    def on_heard(self, now: Millis, peer: NodeId) -> None:
        """Restart the backoff of a node that has connected or confirmed a deletion."""
        self._retries.forget(peer)
        if self.waiting():
            self._retries.add(now, peer)

    def on_released(self, now: Millis, peer: NodeId, chunk: Digest) -> list[Action]:
        """Record a storage node's confirmation that it has deleted its replica, or has failed to fetch it."""
        if peer not in (nodes := self._pending(chunk)):
            return []
        actions = self._save(chunk, [node for node in nodes if node != peer])
        self.on_heard(now, peer)
        return actions

    def on_missing(self, now: Millis, peer: NodeId, chunk: Digest, named: NodeId, exchange: int) -> list[Action]:
        """Accept a repair request for a deleted chunk, and notify the sender and the node that a known holder names."""
        pending = self._pending(chunk)
        is_trusted = peer in pending and named != self._me and len(pending) < self._limits.ranks_max
        notices = self._notify(now, chunk, peer, named if is_trusted else peer)
        return [*notices, Send(peer, Channel.REPLICAS, reply(OfferAnswer.YES), exchange)]

    def on_receipts(self, now: Millis, receipts: Iterable[SignedReceipt]) -> list[Action]:
        """Notify any holders of withdrawn chunks that these well-formed receipts reveal."""
        actions: list[Action] = []
        for signed in receipts:
            receipt = read_receipt(signed.packed, self._network)
            if receipt.owner == self._me and receipt.chunk in self:
                actions += self._notify(now, receipt.chunk, receipt.holder)
        return actions

    def waiting(self) -> int:
        """Return the number of replicas whose deletion is not yet confirmed."""
        match read_fields(self._rows.get(HOLDINGS, ("withdrawals",))):
            case [int(count)]:
                return count
            case _:
                return 0

    def _pending(self, chunk: Digest) -> list[NodeId]:
        listed = read_fields(self._rows.get(TABLE, ("out", chunk)))
        return [NodeId(node) for node in listed if isinstance(node, bytes)]

    def _save(self, chunk: Digest, nodes: Iterable[NodeId]) -> list[Action]:
        listed: list[Value] = [*nodes]
        waiting = max(0, self.waiting() + len(listed) - len(self._pending(chunk)))
        return [
            *self._rows.put(TABLE, ("out", chunk), encode([1, *listed]) if listed else None),
            *self._rows.put(TABLE, ("gone", chunk), None if listed else b""),
            *self._rows.put(HOLDINGS, ("withdrawals",), encode([waiting])),
        ]

    def _notice(self, node: NodeId, chunk: Digest) -> Send:
        return Send(node, Channel.REPLICAS, encode_released(chunk))


class Removals:
    """One holder's deletions of replica files.

    The row ("drop", chunk) has the root and the members to notify, owner first, until the file is gone. The row
    ("erased", chunk) names the owner that asked for the deletion. It stays, as an old disk may bring the file back.
    ("heir", chunk, node) marks a node that accepted a copy from us, and ("unfetched", chunk) names the owner of a
    replica whose transfer failed.
    """

    def __init__(self, rows: RowAccess) -> None:
        self._rows = rows
        self.referrals: dict[int, tuple[NodeId, Digest, NodeId]] = {}
        """The owner, chunk and heir of each unanswered request, by exchange."""

    def __contains__(self, chunk: Digest) -> bool:
        return bool(self._pending(chunk))

    def __iter__(self) -> Iterator[Discard]:
        for key, row in walk(self._rows, TABLE, ("drop",)):
            match key, read_fields(row):
                case (_, bytes(chunk)), [1, bytes(root), *_]:
                    yield Discard(Digest(chunk), Digest(root))
                case _:
                    pass

    def begin(self, chunk: Digest, root: Digest, members: Iterable[NodeId]) -> list[Action]:
        """Ask the host to delete a replica."""
        return [*self._rows.put(TABLE, ("drop", chunk), encode([1, root, *members])), Noted(Discard(chunk, root))]

    def on_discarded(self, order: Discarded) -> list[Action]:
        """Notify the chunk's members that the replica is gone."""
        fields = self._pending(order.chunk)
        if fields[:1] != [order.root]:
            return []
        is_held = self._rows.get(HOLDINGS, ("held", order.root)) is not None  # an earlier release accepted it again
        sends = [Send(NodeId(node), Channel.REPLICAS, encode_released(order.chunk)) for node in fields[1:]]
        is_confirmed = not is_held and not self.heirs(order.chunk)
        return [*self._rows.put(TABLE, ("drop", order.chunk), None), *(sends if is_confirmed else [])]

    def on_reminder(self, peer: NodeId, chunk: Digest) -> list[Action]:
        """Handle a deletion request for a chunk without a record. The owner may have missed our confirmation."""
        if fields := self._pending(chunk):
            return self.set_erased(chunk, peer) if fields[1:2] == [peer] else []
        is_owner = self.is_erased(chunk, peer) or self._rows.get(TABLE, ("unfetched", chunk)) == peer
        if is_owner and self._rows.get(TABLE, ("in", chunk)) is None and not self.heirs(chunk):
            return [*self.set_erased(chunk, peer), Send(peer, Channel.REPLICAS, encode_released(chunk))]
        return []

    def heirs(self, chunk: Digest) -> list[NodeId]:
        """Return the nodes that may have a copy from us, unknown to the chunk's owner."""
        return [NodeId(key[2]) for key, _ in walk(self._rows, TABLE, ("heir", chunk)) if isinstance(key[2], bytes)]

    def set_heir(self, chunk: Digest, node: NodeId, *, is_heir: bool) -> list[Action]:
        """Record whether a node is one of a chunk's `heirs`."""
        return self._update(("heir", chunk, node), b"" if is_heir else None)

    def refer(self, peer: NodeId, chunk: Digest, next_exchange: Callable[[], int]) -> list[Action]:
        """Name one heir to the owner of a deleted chunk. The owner repeats its notice, which prompts the next."""
        if not self.is_erased(chunk, peer) or not (heirs := self.heirs(chunk)):
            return []
        exchange = next_exchange()
        self.referrals[exchange] = peer, chunk, heirs[0]
        return [Send(peer, Channel.REPLICAS, encode_holder_missing(chunk, heirs[0]), exchange)]

    def on_referred(self, exchange: int) -> list[Action]:
        """Handle the owner's answer to `refer`, and confirm the deletion if that was the last heir."""
        owner, chunk, heir = self.referrals.pop(exchange)
        forgotten = self.set_heir(chunk, heir, is_heir=False)
        return forgotten + self.on_reminder(owner, chunk) if forgotten and self.is_erased(chunk, owner) else forgotten

    def is_erased(self, chunk: Digest, owner: NodeId) -> bool:
        """Return whether this owner has asked us to delete the chunk."""
        return self._rows.get(TABLE, ("erased", chunk)) == owner

    def set_erased(self, chunk: Digest, owner: NodeId | None) -> list[Action]:
        """Record an owner's deletion of a chunk, or with None that the chunk is stored again."""
        return self._update(("erased", chunk), owner) + self._update(("unfetched", chunk), None)

    def _update(self, key: RowKey, row: bytes | None) -> list[Action]:
        return [] if self._rows.get(TABLE, key) == row else [*self._rows.put(TABLE, key, row)]

    def _pending(self, chunk: Digest) -> list[bytes]:
        return [field for field in read_fields(self._rows.get(TABLE, ("drop", chunk))) if isinstance(field, bytes)]
