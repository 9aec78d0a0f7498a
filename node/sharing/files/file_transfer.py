"""File transfer between a guest's node and a desktop, on a separate stream for each file.

    sender ── data, data, …, BLAKE3 ──→ receiver        sender ←── bytes received, …, the same BLAKE3 ── receiver

A transfer yields to input, video and sound on the same connection: its send window shrinks as soon as queueing delay
builds up. Source: RFC 6817 (LEDBAT); Wei, Jin, Low, Hegde: FAST TCP, 2006.
"""

import json
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, Protocol

import trio

from consensus.errors import LucidError
from node.runtime.nursery import bare_nursery
from node.sharing.protocol import PIECE_BYTES, BadMessageError, SharingMessage, SharingMessageKind, SharingMessageReader

IN_FLIGHT_MAX: Final = 4 << 20
"""The maximum send window, enough for 6 MB/s with a round trip of 700 ms."""
QUEUE_S: Final = 0.2
"""The target queueing delay above the best round trip."""
JITTER_S: Final = 0.6
"""Delays that last less than this are treated as jitter, which is constant over Tor."""
PROBE_S: Final = 30.0
"""Interval at which the window is briefly reduced in order to measure the base round trip."""
START_GROWTH: Final = 1.5
"""The window's growth in a round trip until a queue first shows. The delay shows it a round trip late, and doubling
as TCP does would by then have queued twice as much ahead of the video.
"""
GROWTH_MAX: Final = 1.2
"""The most that the window grows in a round trip afterwards, so that one lucky sample cannot build a long queue."""
QUIET_S: Final = 60.0
"""A stream that is idle for this long counts as broken, because Tor does not report dead connections."""
GOODBYE_S: Final = 2.0
"""Time allowed for the peer to receive the reason why a transfer ends."""
CANCELLED: Final = "cancelled by the guest"
LOST: Final = "the connection was lost"


class FileRefusedError(LucidError):
    """A transfer was refused or cancelled. The message gives the reason."""


class PeerRefusedError(FileRefusedError):
    """The other side has ended a transfer. The message is that side's own text."""


class ConnectionLostError(LucidError):
    """The connection broke before the transfer was complete. It can be retried."""


class TransferSource(Protocol):
    """The data to send. It is read sequentially, and a part is read again after a reconnect."""

    async def read(self, at: int) -> bytes:
        """Return some bytes from offset `at`, or none at the end."""

    def taken(self, end: int) -> None:
        """Note that the peer has received everything before `end`."""

    def digest(self) -> str:
        """Return the BLAKE3 hash of all file data read so far, in hex."""


class SendWindow:
    """A delay-based send window: enough bytes in flight to fill the connection, but few enough to keep queues short.

    A full link delivers the window once in each round trip, so the window and the round trip grow in proportion.
    Multiplying the window by (base + QUEUE_S) / (base + queue) therefore leads to a queue of QUEUE_S, at any rate. Each
    acknowledgement applies its bytes' share of that factor, so the whole factor takes one round trip.

    The window stays between two pieces, so that the link is busy while one is acknowledged, and IN_FLIGHT_MAX.
    """

    def __init__(self, at: int) -> None:
        self.room = 2.0 * PIECE_BYTES
        self._at = at
        self._is_starting = True
        self._sent = deque[tuple[int, float]]()
        """The end and the time of each piece in flight."""
        self._last = deque[float](maxlen=4)
        """The newest round trips. One slow piece among them does not end the start."""
        self._recent = deque[tuple[float, float]]()
        """Times and round trips of the last JITTER_S. Both ascend, so the first entry has the least round trip."""
        self._base_before = self._base_now = 9e9
        """The least round trips of the previous probe interval, and of this one."""
        self._probed_at = trio.current_time()

    @property
    def in_flight(self) -> int:
        """The number of bytes sent but not yet acknowledged."""
        return self._sent[-1][0] - self._at if self._sent else 0

    def record_sent(self, end: int) -> None:
        """Record that data up to offset `end` has been sent."""
        self._sent.append((end, trio.current_time()))

    def acknowledge(self, end: int) -> None:
        """Record an acknowledgement up to offset `end`. Raises BadMessageError if that much was not sent."""
        if not self._sent or not self._at <= end <= self._sent[-1][0]:
            raise BadMessageError("the peer acknowledged data that was not sent")
        now = trio.current_time()
        is_full = self.in_flight + PIECE_BYTES > self.room
        acknowledged = end - self._at
        self._at = end
        round_trip = 0.0
        while self._sent and self._sent[0][0] <= end:
            round_trip = now - self._sent.popleft()[1]
        self._note_round_trip(now, round_trip)

        base = min(self._base_before, self._base_now)
        queue_s = self._recent[0][1] - base
        self._is_starting &= min(self._last) - base < QUEUE_S / 4
        towards_target = (base + QUEUE_S) / (base + queue_s)
        growth = START_GROWTH if self._is_starting else min(GROWTH_MAX, towards_target)
        if is_full or growth < 1:  # a window that the sender does not fill has not shown that it is too small
            self.room = max(2.0 * PIECE_BYTES, min(self.room + (growth - 1) * acknowledged, float(IN_FLIGHT_MAX)))

    def _note_round_trip(self, now: float, round_trip: float) -> None:
        self._last.append(round_trip)
        while self._recent and self._recent[-1][1] >= round_trip:  # these can never be the minimum again
            self._recent.pop()
        self._recent.append((now, round_trip))
        while self._recent[0][0] < now - JITTER_S:
            self._recent.popleft()
        if now - self._probed_at > PROBE_S:  # our own queue hides the base round trip, so half of it must drain
            self._base_before, self._base_now = self._base_now, round_trip
            self._probed_at = now
            self.room /= 2
        self._base_now = min(self._base_now, round_trip)


def parse_fields(message: SharingMessage, **kinds: type) -> dict[str, Any]:
    """Parse a JSON message that must have at least these fields with these types. Raises BadMessageError."""
    try:
        fields = json.loads(message.content)
    except (ValueError, RecursionError):
        fields = None
    if not isinstance(fields, dict) or any(type(fields.get(name)) is not kind for name, kind in kinds.items()):
        raise BadMessageError(f"the {message.kind.name.lower()} message must contain {', '.join(kinds)}")
    return fields


class TransferStream:
    """The connection that carries one file transfer. Either side can end it at any time, with a reason."""

    def __init__(self, stream: trio.abc.Stream, reader: SharingMessageReader) -> None:
        self._stream = stream
        self._reader = reader
        self._sending = trio.Lock()

    async def send(self, kind: SharingMessageKind, content: bytes) -> None:
        """Send a message. Raises ConnectionLostError."""
        try:
            with trio.fail_after(QUIET_S):
                async with self._sending:
                    await self._stream.send_all(SharingMessage(kind, content).pack())
        except (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError) as error:
            raise ConnectionLostError(LOST) from error

    async def send_json(self, kind: SharingMessageKind, fields: Any) -> None:
        """Send a JSON message. Raises ConnectionLostError."""
        await self.send(kind, json.dumps(fields).encode())

    async def next(self) -> SharingMessage:
        """Receive the next message. Raises FileRefusedError, ConnectionLostError or BadMessageError."""
        try:
            with trio.fail_after(QUIET_S):
                message = await self._reader.next()
        except (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError) as error:
            raise ConnectionLostError(LOST) from error
        if message.kind is not SharingMessageKind.NO:
            return message
        if not message.content:
            raise ConnectionLostError(LOST)
        try:
            raise PeerRefusedError(str(json.loads(message.content)))
        except ValueError as error:
            raise BadMessageError("the reason for the refusal is not valid JSON") from error

    async def receive_json(self, kind: SharingMessageKind, **kinds: type) -> dict[str, Any]:
        """Receive a JSON message of the given type and return its fields. Raises the same errors as `next`."""
        message = await self.next()
        if message.kind is not kind:
            raise BadMessageError(f"expected a {kind.name.lower()} message")
        return parse_fields(message, **kinds)

    async def refuse(self, why: str) -> None:
        """End the transfer with a reason, and wait briefly for the peer to receive it."""
        with (
            trio.move_on_after(GOODBYE_S) as waiting,
            suppress(ConnectionLostError, FileRefusedError, BadMessageError),
        ):
            waiting.shield = True
            await self.send_json(SharingMessageKind.NO, why)
            while True:
                await self.next()


async def send_file(
    line: TransferStream, what: TransferSource, at: int, before_send: Callable[[int], None] = lambda _count: None
) -> dict[str, object]:
    """Send a file's content from offset `at` to its end, and return the receiver's final message.

    `before_send` is called with the size of each piece, and with 0 before the checksum. It may refuse them.
    Raises FileRefusedError, ConnectionLostError or BadMessageError.
    """
    pace = SendWindow(at)
    moved = trio.Event()
    answer = dict[str, object]()

    async def send() -> None:
        nonlocal moved
        end = at
        while piece := await what.read(end):
            while pace.in_flight >= pace.room:
                moved = trio.Event()
                await moved.wait()
            before_send(len(piece))
            end += len(piece)
            pace.record_sent(end)
            await line.send(SharingMessageKind.DATA, piece)
        before_send(0)
        await line.send_json(SharingMessageKind.WHOLE, {"digest": what.digest()})

    async with bare_nursery() as nursery:
        nursery.start_soon(send)
        while not answer:
            message = await line.next()
            match message.kind:
                case SharingMessageKind.TOOK:
                    come = int.from_bytes(message.content, "big")
                    pace.acknowledge(come)
                    what.taken(come)
                    moved.set()
                case SharingMessageKind.WHOLE:
                    answer = parse_fields(message, digest=str)
                case _:
                    raise BadMessageError("unexpected message during a file transfer")
        nursery.cancel_scope.cancel()
    return answer


async def receive_file(line: TransferStream, put: Callable[[bytes], Awaitable[None]], at: int) -> str:
    """Pass each received block of a file to `put` in order, and return the BLAKE3 hash that the sender states.

    Raises FileRefusedError, ConnectionLostError or BadMessageError.
    """
    while (message := await line.next()).kind is SharingMessageKind.DATA:
        await put(message.content)
        at += len(message.content)
        await line.send(SharingMessageKind.TOOK, at.to_bytes(8, "big"))
    if message.kind is not SharingMessageKind.WHOLE:
        raise BadMessageError("unexpected message during a file transfer")
    return str(parse_fields(message, digest=str)["digest"])
