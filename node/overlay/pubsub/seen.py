"""The cache of seen message IDs, and the cache of recent messages for retransmission.

Up to `seen_max` IDs are kept for `seen_ms`. Evicting one raises its author's floor (scoring.Authors), so the message is
not mistaken for a new one. Messages are kept for `history` heartbeats. Each dict has a queue in arrival order beside
it, because finding a dict's first key is slow after many deletions. A heartbeat on which nothing expires then costs one
comparison.

Source: gossipsub-v1.0.md, "Message Cache"; libp2p/specs pubsub, "Message Identification".
"""

from collections import deque
from collections.abc import Iterable

from consensus.ids import Millis, NodeId
from node.overlay.pubsub.scoring import Authors
from node.overlay.pubsub.topics import GossipLimits
from node.overlay.wire import SEQNO_BYTES, Message, peer_id

_KEY_AT = len(peer_id(NodeId(b"")))


def author_of(message_id: bytes) -> NodeId:
    """Return the author contained in a message ID."""
    return NodeId(message_id[_KEY_AT:-SEQNO_BYTES])


class SeenCache:
    """The IDs of messages that have already been processed."""

    def __init__(self, limits: GossipLimits, authors: Authors) -> None:
        self._limits = limits
        self._authors = authors
        self._ends: deque[tuple[Millis, bytes]] = deque()
        self.ids: dict[bytes, None] = {}

    def add(self, now: Millis, message_id: bytes) -> None:
        """Add an ID that is not yet in `ids`."""
        if len(self.ids) >= self._limits.seen_max:
            self._forget()
        self.ids[message_id] = None
        self._ends.append((Millis(now + self._limits.seen_ms), message_id))

    def sweep(self, now: Millis) -> None:
        """Delete expired IDs."""
        while self._ends and self._ends[0][0] <= now:
            self._forget()

    def _forget(self) -> None:
        end, message_id = self._ends.popleft()
        del self.ids[message_id]
        seqno = message_id[-SEQNO_BYTES:]
        # A sequence number is a time in ns. One from the future would mute its author after it has set its clock back.
        if int.from_bytes(seqno, "big") <= end * 1_000_000:
            self._authors.raise_floor(author_of(message_id), seqno)


class Cache:
    """The messages of the last few heartbeats."""

    def __init__(self, limits: GossipLimits) -> None:
        self._limits = limits
        self._messages: dict[bytes, Message] = {}
        self._holders: dict[bytes, list[NodeId]] = {}
        self._order: deque[tuple[int, bytes]] = deque()
        self._bytes = 0
        self._beat = 0

    def __len__(self) -> int:
        return len(self._messages)

    def put(self, message: Message) -> None:
        """Add a new message, evicting the oldest if the cache is full."""
        limits = self._limits
        self._bytes += len(message.raw)
        self._messages[message.id] = message
        self._holders[message.id] = [message.author]
        self._order.append((self._beat, message.id))
        while len(self._messages) > limits.cache_messages_max or self._bytes > limits.cache_bytes_max:
            self._drop()

    def get(self, message_id: bytes) -> Message | None:
        """Return the message with this ID, or None."""
        return self._messages.get(message_id)

    def add_holder(self, message_id: bytes, peer: NodeId) -> None:
        """Record that a peer has sent us a message, if that is still cached."""
        holders = self._holders.get(message_id)
        if holders is not None and len(holders) <= self._limits.degree_high and peer not in holders:
            holders.append(peer)

    def possibly_missed(self, peer: NodeId, ids: Iterable[bytes]) -> tuple[bytes, ...]:
        """Return the IDs of those cached messages that a peer has neither written nor sent to us."""
        return tuple([message_id for message_id in ids if peer not in self._holders[message_id]])

    def ids_of_last(self, beats: int) -> dict[str, list[bytes]]:
        """Return the IDs that were added in the last heartbeats, by topic, newest first."""
        oldest = self._beat - beats
        topics: dict[str, list[bytes]] = {}
        for beat, message_id in reversed(self._order):
            if beat <= oldest:
                break
            topics.setdefault(self._messages[message_id].topic, []).append(message_id)
        return topics

    def shift(self) -> None:
        """Advance by one heartbeat, dropping expired messages."""
        self._beat += 1
        oldest = self._beat - self._limits.history
        while self._order and self._order[0][0] <= oldest:
            self._drop()

    def _drop(self) -> None:
        _, message_id = self._order.popleft()
        del self._holders[message_id]
        self._bytes -= len(self._messages.pop(message_id).raw)
