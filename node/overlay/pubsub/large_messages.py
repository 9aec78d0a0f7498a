"""A very long message goes to few peers at a time, and to nobody who has it by then.

    peers ── by lot ──→ some are sent it now       the others wait ── "I have it", or time is up ──→ the next one's turn
                                                   nobody waits, all had their time ──→ the cache, from which IHAVE tells of it

An uplink that a whole mesh shares brings each peer its copy late and all at once, when nobody needs it any more. So copies leave
one after the other, several at a time while the message is new. Whoever has it says so by IDONTWANT, also to who sent it: that
ends a turn, and takes those who got it elsewhere out of the queue. Once two thirds have it, the rest get it from them, or ask.
Peers of gossipsub 1.1 say nothing; they are given the time that a slow line takes.

Source: gossipsub-v1.2.md, "IDONTWANT Message".
"""

from collections.abc import Sequence
from typing import NamedTuple

from consensus.ids import Millis, NodeId
from node.overlay.pubsub.seen import Cache
from node.overlay.pubsub.topics import GossipLimits
from node.overlay.wire import Message, encode_publish


class Turn(NamedTuple):
    """A frame, and who is sent it now."""

    frame: bytes
    peers: Sequence[NodeId]


class _Queue(NamedTuple):
    """Of one message: who comes next, who is being sent it until when, and how many peers there are with those who have it."""

    message: Message
    waiting: list[NodeId]
    sending: dict[NodeId, Millis]
    peers: int


class Turns:
    """The very long messages that some peers have yet to be sent. What each call returns is to be sent."""

    def __init__(self, limits: GossipLimits, cache: Cache) -> None:
        self._limits = limits
        self._cache = cache
        self._queues: dict[bytes, _Queue] = {}

    def begin(self, now: Millis, message: Message, peers: Sequence[NodeId], having: int) -> list[Turn]:
        """A new message, for peers in the order of their turns, beside so many who have it."""
        if len(self._queues) >= self._limits.turns_messages_max:
            self._end(next(iter(self._queues.values())))
        queue = self._queues[message.id] = _Queue(message, list(peers), {}, len(peers) + having)
        return self._next(now, queue)

    def has(self, now: Millis, peer: NodeId, message_id: bytes) -> list[Turn]:
        """A peer has a message, or is gone."""
        queue = self._queues.get(message_id)
        if queue is None:
            return []
        if peer in queue.waiting:
            queue.waiting.remove(peer)
        queue.sending.pop(peer, None)
        return self._next(now, queue)

    def lose(self, now: Millis, peer: NodeId) -> list[Turn]:
        """A peer is gone."""
        return [turn for message_id in list(self._queues) for turn in self.has(now, peer, message_id)]

    def due(self) -> Millis | None:
        """When to call `late`; None while nothing is under way."""
        return min((until for queue in self._queues.values() for until in queue.sending.values()), default=None)

    def late(self, now: Millis) -> list[Turn]:
        """Some have had their time."""
        out = []
        for queue in list(self._queues.values()):
            for peer in [peer for peer, until in queue.sending.items() if until <= now]:
                del queue.sending[peer]
            out.extend(self._next(now, queue))
        return out

    def _next(self, now: Millis, queue: _Queue) -> list[Turn]:
        limits, message, sending = self._limits, queue.message, queue.sending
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
