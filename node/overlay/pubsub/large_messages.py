"""Staggered sending of very long messages: to a few peers at a time, skipping those that already have them.

    peers ── random order ──→ a few are served now       the others wait ── IDONTWANT or timeout ──→ the next is served
                                                         queue empty, all done ──→ the cache, advertised by IHAVE

If a whole mesh shares one uplink, all copies arrive late and together, when they are no longer needed. Copies are
therefore sent in sequence, with several in parallel while the message is new. A peer that has the message sends
IDONTWANT, even to its sender. That ends its turn, or removes it from the queue if it got the message elsewhere. Once
two thirds of the peers have it, the rest get it from them or request it. Gossipsub 1.1 peers send no IDONTWANT, so they
are allowed the time that a slow link needs.

Source: gossipsub-v1.2.md, "IDONTWANT Message".
"""

from collections.abc import Sequence
from typing import NamedTuple

from consensus.ids import Millis, NodeId
from node.overlay.pubsub.seen import Cache
from node.overlay.pubsub.topics import GossipLimits
from node.overlay.wire import Message, encode_publish


class Turn(NamedTuple):
    """An encoded large gossip message, and the peers to send it to now."""

    frame: bytes
    peers: Sequence[NodeId]


class _Queue(NamedTuple):
    """One message's waiting peers, its current recipients with their deadlines, and the total number of peers."""

    message: Message
    waiting: list[NodeId]
    sending: dict[NodeId, Millis]
    peers: int


class StaggeredSender:
    """The very long messages that still have to be sent to some peers. Methods return the frames to send."""

    def __init__(self, limits: GossipLimits, cache: Cache) -> None:
        self._limits = limits
        self._cache = cache
        self._queues: dict[bytes, _Queue] = {}

    def begin(self, now: Millis, message: Message, peers: Sequence[NodeId], having: int) -> list[Turn]:
        """Start sending a message to `peers` in order. `having` further peers already have it."""
        if len(self._queues) >= self._limits.turns_messages_max:
            self._end(next(iter(self._queues.values())))
        queue = self._queues[message.id] = _Queue(message, list(peers), {}, len(peers) + having)
        return self._next(now, queue)

    def has(self, now: Millis, peer: NodeId, message_id: bytes) -> list[Turn]:
        """Record that a peer has a message or no longer needs it."""
        queue = self._queues.get(message_id)
        if queue is None:
            return []
        if peer in queue.waiting:
            queue.waiting.remove(peer)
        queue.sending.pop(peer, None)
        return self._next(now, queue)

    def lose(self, now: Millis, peer: NodeId) -> list[Turn]:
        """Remove a disconnected peer from all queues."""
        return [turn for message_id in list(self._queues) for turn in self.has(now, peer, message_id)]

    def due(self) -> Millis | None:
        """Return when the next transfer to a peer times out, or None if nothing is being sent."""
        if not self._queues:  # as after almost every frame
            return None
        return min((until for queue in self._queues.values() for until in queue.sending.values()), default=None)

    def late(self, now: Millis) -> list[Turn]:
        """End the transfers that have timed out, so that the next peers are served."""
        out = []
        for queue in list(self._queues.values()):
            for peer in [peer for peer, until in queue.sending.items() if until <= now]:
                del queue.sending[peer]
            out.extend(self._next(now, queue))
        return out

    def _next(self, now: Millis, queue: _Queue) -> list[Turn]:
        limits = self._limits
        message = queue.message
        sending = queue.sending
        having = queue.peers - len(queue.waiting) - len(sending)
        if 3 * having >= 2 * queue.peers:
            queue.waiting.clear()
        chosen = queue.waiting[: max(0, max(1, limits.turns - having) - len(sending))]
        del queue.waiting[: len(chosen)]
        until = Millis(now + limits.turn_ms + len(message.raw) // limits.turn_bytes_ms)
        sending.update(dict.fromkeys(chosen, until))
        if not sending:
            self._end(queue)
        return [Turn(encode_publish((message,)), chosen)] if chosen else []

    def _end(self, queue: _Queue) -> None:
        del self._queues[queue.message.id]
        self._cache.put(queue.message)
