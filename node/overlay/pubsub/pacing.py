"""Send pacing: messages leave immediately under light load, and in timed batches during a burst.

The host's send queues are bounded and drop any excess, so a burst of 500 frames to each of eight peers would mostly be
lost (measured: 32 of 60 arrived). Anything beyond a few frames per `pace_ms` is queued here and batched.

Our own messages also wait until every receiver's budget for us (scoring.AuthorLimits) is sure to cover them. We use
only three quarters of it, so that network jitter cannot push us over. If our queue is full, publishing is refused, so
an accepted message is never dropped. If the forwarding queue is full, new messages are dropped but still advertised by
IHAVE.
"""

from collections import deque
from dataclasses import replace
from typing import NamedTuple

from consensus.ids import Millis, NodeId
from node.overlay.pubsub.scoring import AuthorLimits, Budget
from node.overlay.pubsub.topics import GossipLimits
from node.overlay.wire import Message


class Outgoing(NamedTuple):
    """A message to send, and its source, which is excluded from the recipients."""

    message: Message
    source: NodeId


class Pacer:
    """The queues for our own and for forwarded messages, which share one `pace_ms` window."""

    def __init__(self, me: NodeId, limits: GossipLimits, authors: AuthorLimits) -> None:
        self._me = me
        self._limits = limits
        self._allowed = replace(
            authors,
            messages_burst=max(1, authors.messages_burst * 3 // 4),
            messages_per_s=max(1, authors.messages_per_s * 3 // 4),
            bytes_burst=authors.bytes_burst * 3 // 4,
            bytes_per_s=max(1, authors.bytes_per_s * 3 // 4),
        )
        self._budget = Budget(Millis(0), self._allowed)
        self._ours: deque[Message] = deque()
        self._ours_bytes = 0
        self._relays: deque[Outgoing] = deque()
        self._relays_bytes = 0
        self._window_end = 0
        self._frames = 0
        self._bytes = 0

    def waiting(self) -> tuple[int, int]:
        """Return the number of queued messages: our own, and forwarded ones."""
        return len(self._ours), len(self._relays)

    def room(self, size: int) -> str:
        """Return why we cannot publish a message of `size` bytes now, or "" if we can."""
        if size > self._allowed.bytes_burst:
            return (
                f"a message of {size} bytes can never be sent: an author's burst limit is {self._allowed.bytes_burst}"
            )
        limits = self._limits
        if len(self._ours) >= limits.publish_queue_max or self._ours_bytes + size > limits.publish_queue_bytes_max:
            return f"{len(self._ours)} of our messages are already queued: publish more slowly"
        return ""

    def publish(self, now: Millis, message: Message) -> list[Outgoing]:
        """Return our message if it can be sent now, and otherwise queue it. Check for space first."""
        size = len(message.raw)
        if not self._ours and self._budget.covers(now, size, self._allowed) and self._opens(now, size):
            self._budget.charge(now, size, self._allowed)
            return [Outgoing(message, self._me)]
        self._ours.append(message)
        self._ours_bytes += size
        return []

    def relay(self, now: Millis, items: list[Outgoing]) -> list[Outgoing]:
        """Return all forwarded messages if they can be sent now, and otherwise queue them."""
        if not self._relays and self._opens(now, sum([len(each.message.raw) for each in items])):
            return items
        limits = self._limits
        for each in items:
            size = len(each.message.raw)
            if len(self._relays) < limits.relay_queue_max and self._relays_bytes + size <= limits.relay_queue_bytes_max:
                self._relays.append(each)
                self._relays_bytes += size
        return []

    def flush(self, now: Millis) -> list[Outgoing]:
        """Return the next batch, once the time from `due` has been reached.

        Our own messages and forwarded ones each get `pace_bytes`, so that neither can starve the other. Each queue
        leaves in order. Its first message goes even if it is larger than that, or it would block the queue for ever.
        """
        self._window_end = now + self._limits.pace_ms
        self._frames = 0
        self._bytes = 0
        most = self._limits.pace_bytes
        released: list[Outgoing] = []
        while self._ours:
            size = len(self._ours[0].raw)
            if (released and size > most) or not self._budget.covers(now, size, self._allowed):
                break
            self._budget.charge(now, size, self._allowed)
            self._ours_bytes -= size
            most -= size
            released.append(Outgoing(self._ours.popleft(), self._me))
        most = self._limits.pace_bytes
        first = True
        while self._relays:
            size = len(self._relays[0].message.raw)
            if size > most and not first:
                break
            self._relays_bytes -= size
            most -= size
            first = False
            released.append(self._relays.popleft())
        return released

    def due(self) -> Millis | None:
        """Return when to call `flush`, or None if nothing is queued."""
        if self._relays:
            return Millis(self._window_end)
        if self._ours:
            return Millis(max(self._window_end, self._budget.ready(len(self._ours[0].raw), self._allowed)))
        return None

    def _opens(self, now: Millis, size: int) -> bool:
        """Charge one frame to the current window. Return False if the window is used up."""
        if now >= self._window_end:
            self._window_end = now + self._limits.pace_ms
            self._frames = 0
            self._bytes = 0
        if self._frames >= self._limits.pace_frames or (self._frames and self._bytes + size > self._limits.pace_bytes):
            return False
        self._frames += 1
        self._bytes += size
        return True
