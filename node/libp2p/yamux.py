"""The yamux stream multiplexer, without I/O or tasks.

    bytes ──→ receive ──→ the stream's listener: data, ended, broken        write, finish, reset ──→ take ──→ bytes

The peer is untrusted. A stream buffers at most its window of unread bytes. The window starts at 256 KiB and doubles
whenever the reader consumes half of it within two round trips, because a fast, high-latency link carries one window per
round trip. All growth comes out of one shared Allowance. The peer may open at most `streams_max` streams, and the
session ends if control frames pile up because the peer is not reading. Outgoing data stays in the stream queues until
the connection can take it, so it can still be dropped, and streams are served round-robin.

py-libp2p's muxer was evaluated and is unsuitable: it buffers data beyond the window, abandons a write after 5 s without
window, waits by polling, and stops reading while ten streams are waiting to be accepted.

Source: hashicorp/yamux spec.md; libp2p/specs yamux/README.md.
"""

import struct
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from consensus.encoding import MalformedError
from node.net.link_history import ProtocolTraffic, merge_traffic

DATA, WINDOW, PING, GO_AWAY = range(4)
SYN = 1
ACK = 2
FIN = 4
RST = 8
HEAD_BYTES: Final = 12
WINDOW_BYTES: Final = 256 * 1024
"""The initial window, as set by the specification."""
WINDOW_BYTES_MAX: Final = 4 << 20
"""The maximum window, which carries 6.7 MB/s at a round trip of 600 ms."""
TURN_BYTES: Final = 16 * 1024
"""The bytes that a stream may send before the next stream's turn."""
CONTROL_BYTES_MAX: Final = 64 * 1024
"""The limit for unsent control frames, such as replies to pings and opens. It holds over 5,000."""
_HEAD: Final = struct.Struct("!BBHII")


class Listener(Protocol):
    """Synchronous callbacks for one stream. They may write to, finish or reset this stream or others."""

    def data(self, data: bytes) -> None:
        """Handle incoming data. It counts against the window until `YamuxStream.consumed` is called."""

    def ended(self) -> None:
        """Handle the end of the peer's data."""

    def broken(self) -> None:
        """Handle a reset by the peer or the loss of the connection. Never called after our own reset."""

    def writable(self) -> None:
        """Handle the send queue becoming empty."""

    def late(self, now: float) -> None:
        """Check timeouts. Called periodically with the trio time."""

    def stuck(self) -> None:
        """Handle a peer that has accepted no data for too long. The stream is still open."""


class Allowance:
    """A node's total budget for window growth, in bytes. Each increase takes at most half of what is left."""

    def __init__(self, most: int = 0) -> None:
        self.left = most


class YamuxStream:
    """One stream. Its owner must set `listener` before any further data is received."""

    __slots__ = (
        "_begun",
        "_fin_sent",
        "_finished",
        "_owed",
        "_queue",
        "_received",
        "_room",
        "_session",
        "_theirs",
        "_window",
        "bytes_in",
        "bytes_out",
        "ended",
        "granted_at",
        "grants",
        "listener",
        "number",
        "open",
        "protocol",
        "queued",
    )

    def __init__(self, session: "Yamux", number: int, *, theirs: bool) -> None:
        self._session = session
        self.number = number
        self._theirs = theirs
        self.listener: Listener
        self.open = True
        self.ended = False
        self.protocol = ""
        """The protocol for which the stream's bytes count, once it is known."""
        self.bytes_in = self.bytes_out = 0
        self.queued = 0
        self.grants = 0
        """The number of window updates from the peer."""
        self._queue: deque[bytes] = deque()
        self._begun = 0  # bytes already sent from the first queue entry
        self._window = WINDOW_BYTES
        self._received = WINDOW_BYTES  # remaining receive window
        self._owed = 0  # bytes consumed but not yet granted back
        self._room = WINDOW_BYTES  # full size of the receive window
        self.granted_at = session.clock()
        self._finished = False
        self._fin_sent = False

    @property
    def waiting(self) -> int:
        """The number of queued writes. The first may be partly sent."""
        return len(self._queue)

    @property
    def stalled(self) -> bool:
        """Whether data is queued but the send window is exhausted."""
        return self.queued > 0 and self._window == 0

    @property
    def writable(self) -> bool:
        """Whether the stream is still open for writing."""
        return self.open and not self._finished

    def write(self, data: bytes) -> None:
        """Queue data. Does nothing if the stream is closed or finished."""
        if data and self.writable:
            self._queue.append(data)
            self.queued += len(data)
            self._session.ready(self)

    def give_up_oldest(self) -> bool:
        """Drop the oldest write that has not started. Return False if there is none."""
        index = 1 if self._begun else 0
        if index >= len(self._queue):
            return False
        self.queued -= len(self._queue[index])
        del self._queue[index]
        return True

    def finish(self) -> None:
        """Close the sending side once the queue has drained."""
        if self.writable:
            self._finished = True
            self._session.ready(self)

    def reset(self) -> None:
        """Abort the stream in both directions."""
        if self.open:
            self._session.forget(self)
            self._session.control(WINDOW, RST, self.number, 0)

    def consumed(self, count: int) -> None:
        """Return `count` consumed bytes to the receive window."""
        self._owed += count
        if self._owed >= self._room // 2 and self.open and not self.ended:
            more = self._session.grow_window(self, self._room)
            self._room += more
            self._received += self._owed + more
            self._session.control(WINDOW, 0, self.number, self._owed + more)
            self._owed = 0

    # ---- used only by the session ----

    @property
    def traffic(self) -> ProtocolTraffic:
        """The data received and sent."""
        return {self.protocol: (self.bytes_in, self.bytes_out)} if self.protocol else {}

    @property
    def widened(self) -> int:
        """The number of bytes by which the window has grown."""
        return self._room - WINDOW_BYTES

    def accept(self, count: int) -> None:
        """Charge received bytes to the window. Raises MalformedError if they exceed it."""
        self._received -= count
        self.bytes_in += count
        if self._received < 0:
            raise MalformedError("the peer sent more than the stream's window")

    def add_send_window(self, count: int) -> None:
        """Apply a window update from the peer. Raises MalformedError if the window overflows."""
        self._window += count
        self.grants += 1
        if self._window >= 1 << 32:
            raise MalformedError("the peer increased a stream's flow-control window to over 32 bits")
        if self.queued:
            self._session.ready(self)

    @property
    def sendable(self) -> bool:
        """Whether the stream has data or a FIN that it may send now."""
        return (self._window > 0) if self._queue else self._finished and not self._fin_sent

    def turn(self) -> bytes:
        """Return the stream's next frames, with at most TURN_BYTES of data."""
        room = min(self._window, TURN_BYTES)
        parts: list[bytes] = []
        queue = self._queue
        while queue and room:
            part = queue[0]
            if self._begun or len(part) > room:
                piece = part[self._begun : self._begun + room]
                self._begun += len(piece)
                if self._begun == len(part):
                    queue.popleft()
                    self._begun = 0
                part = piece
            else:
                queue.popleft()
            parts.append(part)
            room -= len(part)
        body = b"".join(parts)
        self.queued -= len(body)
        self.bytes_out += len(body)
        self._window -= len(body)
        out = _HEAD.pack(0, DATA, 0, self.number, len(body)) + body if body else b""
        if self._finished and not queue and not self._fin_sent:
            self._fin_sent = True
            out += _HEAD.pack(0, WINDOW, FIN, self.number, 0)
            if self.ended:
                self._session.forget(self)
        return out

    @property
    def done(self) -> bool:
        """Whether both sides have finished and our FIN has been sent."""
        return self.ended and self._fin_sent

    @property
    def theirs(self) -> bool:
        """Whether the peer opened the stream."""
        return self._theirs


class Yamux:
    """The streams of one connection. `wake` is called whenever there is output to `take`."""

    def __init__(
        self,
        *,
        client: bool,
        streams_max: int,
        opened: Callable[[YamuxStream], None],
        wake: Callable[[], None],
        clock: Callable[[], float] = lambda: 0.0,
        allowance: Allowance | None = None,
    ) -> None:
        self._streams: dict[int, YamuxStream] = {}
        self._next = 1 if client else 2
        self._streams_max = streams_max
        self._theirs = 0
        self._opened = opened
        self._wake = wake
        self.clock = clock
        self._allowance = allowance or Allowance()
        self._pinged: float | None = None
        self.round_trip = 0.0
        """The shortest ping time in seconds, or 0 before the first reply."""
        self._control = bytearray()
        self._ready: dict[YamuxStream, None] = {}
        self._head = bytearray()
        self._body: YamuxStream | None = None
        self._body_left = 0
        self._body_flags = 0
        self._ended_traffic: ProtocolTraffic = {}
        self.gone_away = False
        self.closed = False

    @property
    def streams(self) -> tuple[YamuxStream, ...]:
        """The open streams."""
        return tuple(self._streams.values())

    @property
    def pending(self) -> bool:
        """Whether there is output to take."""
        return bool(self._control or self._ready)

    def traffic(self) -> ProtocolTraffic:
        """Return the data of all streams so far."""
        return merge_traffic(self._ended_traffic, *(stream.traffic for stream in self._streams.values()))

    def open(self, first: bytes, listener: Listener, protocol: str = "") -> YamuxStream:
        """Open a stream. `first` is at most a few hundred bytes and is sent ahead of all queued data."""
        stream = YamuxStream(self, self._next, theirs=False)
        stream.listener = listener
        stream.protocol = protocol
        stream.bytes_out = len(first)
        self._next += 2
        if self.closed:
            stream.open = False
            return stream
        self._streams[stream.number] = stream
        stream.add_send_window(-len(first))
        self._control += _HEAD.pack(0, DATA, SYN, stream.number, len(first)) + first
        self._wake()
        return stream

    def ping(self) -> None:
        """Send a ping."""
        if self._pinged is None:
            self._pinged = self.clock()
        self.control(PING, SYN, 0, 0)

    def grow_window(self, stream: YamuxStream, room: int) -> int:
        """Decide how much to grow a stream's window, now that half of it has been consumed."""
        now = self.clock()
        before = stream.granted_at
        stream.granted_at = now
        if not self.round_trip:
            if self._pinged is None:
                self.ping()
            return 0
        if now - before >= 2 * self.round_trip:
            return 0
        more = min(room, WINDOW_BYTES_MAX - room, self._allowance.left // 2)
        self._allowance.left -= more
        return more

    def close(self) -> None:
        """Reset all streams, because the connection has closed."""
        self.closed = True
        self._ready.clear()
        while self._streams:
            _, stream = self._streams.popitem()
            self._ended_traffic = merge_traffic(self._ended_traffic, stream.traffic)
            self._allowance.left += stream.widened
            stream.open = False
            stream.listener.broken()

    # ------------------------------------------------------------------ out

    def control(self, kind: int, flags: int, number: int, value: int) -> None:
        """Queue a control frame, which is sent ahead of all data."""
        if not self.closed:
            self._control += _HEAD.pack(0, kind, flags, number, value)
            self._wake()

    def ready(self, stream: YamuxStream) -> None:
        """Schedule a stream that has something to send."""
        if not self.closed and stream.sendable and stream not in self._ready:
            self._ready[stream] = None
            self._wake()

    def forget(self, stream: YamuxStream) -> None:
        """Remove a stream that has been reset or has finished in both directions."""
        stream.open = False
        self._ready.pop(stream, None)
        if self._streams.pop(stream.number, None) is not None:
            self._allowance.left += stream.widened
            self._theirs -= stream.theirs
            self._ended_traffic = merge_traffic(self._ended_traffic, stream.traffic)

    def take(self, most: int) -> bytes:
        """Return about `most` bytes of output, and at least one frame if any is ready."""
        parts = [bytes(self._control)]
        size = len(self._control)
        self._control.clear()
        ready = self._ready
        while ready and size + HEAD_BYTES + TURN_BYTES + HEAD_BYTES <= most:
            stream = next(iter(ready))
            del ready[stream]
            part = stream.turn()
            size += len(part)
            parts.append(part)
            if stream.open:
                if stream.queued and stream.sendable:
                    ready[stream] = None
                elif not stream.queued:
                    stream.listener.writable()
        return b"".join(parts)

    # ------------------------------------------------------------------ in

    def receive(self, data: bytes) -> None:
        """Process incoming bytes. Raises MalformedError, after which the session must be closed."""
        at = 0
        end = len(data)
        while at < end and not self.closed:  # a listener may close the session
            if self._body_left:
                piece = data[at : at + self._body_left] if at or end > self._body_left else data
                at += len(piece)
                self._body_left -= len(piece)
                stream = self._body
                if stream is not None and stream.open:
                    stream.accept(len(piece))
                    stream.listener.data(piece)
                if not self._body_left:
                    self._apply_flags(stream, self._body_flags)
                continue
            if self._head or end - at < HEAD_BYTES:
                missing = HEAD_BYTES - len(self._head)
                self._head += data[at : at + missing]
                at += missing
                if len(self._head) < HEAD_BYTES:
                    return
                head = _HEAD.unpack(self._head)
                self._head.clear()
            else:
                head = _HEAD.unpack_from(data, at)
                at += HEAD_BYTES
            self._frame(*head)
            if len(self._control) > CONTROL_BYTES_MAX:
                raise MalformedError("the peer sends requests but does not read the replies")

    def _frame(self, version: int, kind: int, flags: int, number: int, value: int) -> None:
        if version:
            raise MalformedError(f"unsupported yamux version {version}")
        if kind == PING:
            if flags & SYN:
                self.control(PING, ACK, 0, value)
            elif self._pinged is not None:
                took = self.clock() - self._pinged
                self._pinged = None
                self.round_trip = min(took, self.round_trip or took)
            return
        if kind == GO_AWAY:
            self.gone_away = True
            return
        if kind > GO_AWAY:
            raise MalformedError(f"unknown yamux frame type {kind}")
        if flags & SYN:
            self._syn(number)
        stream = self._streams.get(number)
        if kind == DATA and value:
            self._body = stream
            self._body_left = value
            self._body_flags = flags
            return
        if stream is not None:
            if kind == WINDOW and value and not flags & RST:  # go-libp2p puts an error code there
                stream.add_send_window(value)
            self._apply_flags(stream, flags)

    def _syn(self, number: int) -> None:
        if not number or number % 2 == self._next % 2 or number in self._streams:
            raise MalformedError("the peer opened a stream with an invalid ID")
        if self._theirs >= self._streams_max:
            self.control(WINDOW, RST, number, 0)
            return
        stream = YamuxStream(self, number, theirs=True)
        self._streams[number] = stream
        self._theirs += 1
        self.control(WINDOW, ACK, number, 0)
        self._opened(stream)

    def _apply_flags(self, stream: YamuxStream | None, flags: int) -> None:
        if stream is None or not stream.open:
            return
        if flags & RST:
            self.forget(stream)
            stream.listener.broken()
        elif flags & FIN and not stream.ended:
            stream.ended = True
            stream.listener.ended()
            if stream.done:
                self.forget(stream)
