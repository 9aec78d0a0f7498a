"""Withdrawing chunks: the owner notifies the holders until each has confirmed the deletion.

    owner ── released ──→ holder, which frees the space ── released ──→ owner and the other members

A holder sends the same frame when it releases a replica. From the owner, it ends the chunk. An unconfirmed notice is
repeated with backoff, when the holder connects, sends its receipt or requests a repair, and otherwise once a day.
Withdrawn chunks are remembered permanently, because one copy returning from an old disk would start to spread again. A
node of an earlier release ignores the frame and keeps its copy.

A holder sends the frame only when its host has reported that the file is gone.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator
from typing import Final

from consensus.encoding import Value, encode
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas.deposits import read_receipt
from node.overlay.machine import Action, Channel, Noted, Send
from node.overlay.replica_protocol.host_messages import Discard, Discarded
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replica_protocol.replica_frames import OfferAnswer, SignedReceipt, encode_released, reply
from node.overlay.replicas.custody import TABLE, Custody
from node.overlay.replicas.custody_index import HOLDINGS, read_fields
from node.overlay.replicas.retries import RetrySchedule
from node.overlay.rows import RowAccess, RowCursor, walk

REMINDED: Final = 1024
"""Chunks per round of reminders. The next round continues after them."""
REPEATED_MAX: Final = 4096
"""The notices that are repeated to one node in an epoch: a quarter of the frames that it accepts."""


class Withdrawals:
    """One owner's chunk deletions. The row ("out", chunk) lists unconfirmed holders; ("gone", chunk) has none left."""

    def __init__(self, me: NodeId, network: Network, limits: ReplicateLimits, rows: RowAccess) -> None:
        self._me = me
        self._network = network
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
        known = dict.fromkeys((*self._pending(chunk), *nodes, *barred))
        for node in known:
            self._retries.add(now, node)
        return [*self._save(chunk, known), *(self._notice(node, chunk) for node in known)]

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

    def on_missing(self, peer: NodeId, chunk: Digest, exchange: int) -> list[Action]:
        """Accept a repair request for a deleted chunk, so that no other node repairs it, and notify the sender."""
        return [Send(peer, Channel.REPLICAS, reply(OfferAnswer.YES), exchange), self._notice(peer, chunk)]

    def on_receipts(self, receipts: Iterable[SignedReceipt]) -> list[Action]:
        """Notify any holders of withdrawn chunks that these well-formed receipts reveal."""
        actions: list[Action] = []
        for signed in receipts:
            receipt = read_receipt(signed.packed, self._network)
            if receipt.owner == self._me and receipt.chunk in self:
                known = dict.fromkeys((*self._pending(receipt.chunk), receipt.holder))
                actions += [*self._save(receipt.chunk, known), self._notice(receipt.holder, receipt.chunk)]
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
    """

    def __init__(self, rows: RowAccess) -> None:
        self._rows = rows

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
        return [*self._rows.put(TABLE, ("drop", order.chunk), None), *([] if is_held else sends)]

    def on_reminder(self, peer: NodeId, chunk: Digest) -> list[Action]:
        """Handle a deletion request for a chunk without a record. The owner may have missed our confirmation."""
        if fields := self._pending(chunk):
            return self.set_erased(chunk, peer) if fields[1:2] == [peer] else []
        if self.is_erased(chunk, peer) and self._rows.get(TABLE, ("in", chunk)) is None:
            return [Send(peer, Channel.REPLICAS, encode_released(chunk))]
        return []

    def is_erased(self, chunk: Digest, owner: NodeId) -> bool:
        """Return whether this owner has asked us to delete the chunk."""
        return self._rows.get(TABLE, ("erased", chunk)) == owner

    def set_erased(self, chunk: Digest, owner: NodeId | None) -> list[Action]:
        """Record an owner's deletion of a chunk, or with None that the chunk is stored again."""
        if self._rows.get(TABLE, ("erased", chunk)) == owner:
            return []
        return [*self._rows.put(TABLE, ("erased", chunk), owner)]

    def _pending(self, chunk: Digest) -> list[bytes]:
        return [field for field in read_fields(self._rows.get(TABLE, ("drop", chunk))) if isinstance(field, bytes)]
