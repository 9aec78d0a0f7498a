"""A connection of the sharing protocol that can spread over several circuits, and lasts as long as any of them.

Until START it is its first circuit and nothing more. After that each side keeps what it has sent until the other
acknowledges it. A circuit starts at the acknowledged offset and leaves nothing out, so the receiver needs no
reordering: it drops what it already has, and gets every byte exactly once.
"""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Final

import trio

from node.runtime.nursery import bare_nursery
from node.sharing.circuits.messages import PIECE_BYTES, CircuitMessage, CircuitMessageType, read_circuit_message
from node.sharing.protocol import BadMessageError, SharingMessage, SharingMessageKind, SharingMessageReader

WINDOW_BYTES: Final = 4 << 20
"""How much may be unacknowledged before the sender waits, and unread before the receiver does."""
_PIECES_AT_ONCE: Final = 8


class Circuit:
    """One stream between a guest and a desktop."""

    def __init__(self, stream: trio.abc.Stream, reader: SharingMessageReader) -> None:
        self.stream = stream
        self.reader = reader
        self.sent = 0
        """The offset up to which it has been given data."""
        self.pinged_at = 0
        """The time in the latest PING that the owner has received on it."""
        self.notes = dict[object, CircuitMessage]()
        """The messages that go ahead of further data. A newer one replaces an unsent one of the same type and key."""
        self.has_work = trio.Event()
        self.scope = trio.CancelScope()

    def note(self, message: CircuitMessage, key: object = None) -> None:
        """Send a message without waiting."""
        self.notes[message.type, key] = message
        self.has_work.set()


class CircuitBundle(ABC):
    """The part that both sides share. Its tasks run in `nursery`, and it reads messages of up to `bytes_max`."""

    def __init__(self, first: Circuit, nursery: trio.Nursery, bytes_max: int) -> None:
        self.circuits = [first]
        self._first = first
        self._nursery = nursery
        self._messages = SharingMessageReader(self._receive_some, bytes_max)
        self._is_started = self._has_peer_started = False
        self._plain_sending = trio.Lock()
        self._unacknowledged, self._acknowledged, self._written = bytearray(), 0, 0
        self._unread, self._received = bytearray(), 0
        self._progress = trio.Event()
        """Set, and replaced, when a waiting sender or circuit may be able to continue."""
        self._arrival = trio.Event()

    async def send_all(self, data: bytes) -> None:
        """Send complete, packed messages. Raises trio.BrokenResourceError if no circuit is left."""
        if not self._is_started:
            async with self._plain_sending:
                if not self._is_started:
                    await self._first.stream.send_all(data)
                    return
        self._unacknowledged += data
        end = self._acknowledged + len(self._unacknowledged)
        for circuit in filter(self._carries, self.circuits):
            circuit.has_work.set()
        while self._written < end or end - self._acknowledged > WINDOW_BYTES:
            if not self.circuits:
                raise trio.BrokenResourceError("all circuits are closed")
            await self._progress.wait()

    def __aiter__(self) -> AsyncIterator[SharingMessage]:
        return self

    async def __anext__(self) -> SharingMessage:
        if not self._is_started:
            message = await anext(self._first.reader)
            if message.kind is not SharingMessageKind.CIRCUIT:
                return message
            self._on_early(read_circuit_message(message.content))
        return await anext(self._messages)

    def close(self) -> None:
        """Close all circuits."""
        for circuit in [*self.circuits]:
            self._drop(circuit)

    @abstractmethod
    def _carries(self, circuit: Circuit) -> bool:
        """Return whether this side sends its data on a circuit."""

    @abstractmethod
    def _handle(self, circuit: Circuit, message: CircuitMessage) -> None:
        """Handle a message other than DATA. Raises BadMessageError."""

    def _on_early(self, _message: CircuitMessage) -> None:
        """Handle a message about circuits that precedes this side's START. Raises BadMessageError."""
        raise BadMessageError("unexpected message about circuits")

    def _on_heard(self, circuit: Circuit) -> None:  # noqa: B027 - only the guest cares
        """Note that a circuit has delivered a message."""

    def _start(self, secret: bytes = b"") -> None:
        """Send START. Only the task that reads the messages may call this, between two of them."""
        self._is_started = True
        self._first.note(CircuitMessage(CircuitMessageType.START, data=secret))
        self._nursery.start_soon(self._carry, self._first)

    def _acknowledge(self, offset: int) -> None:
        if offset > self._acknowledged + len(self._unacknowledged):
            raise BadMessageError("an acknowledgement covers more than was sent")
        if offset > self._acknowledged:
            del self._unacknowledged[: offset - self._acknowledged]
            self._acknowledged, self._written = offset, max(self._written, offset)
            self._wake()

    def _wake(self) -> None:
        self._progress.set()
        self._progress = trio.Event()

    def _drop(self, circuit: Circuit) -> None:
        circuit.scope.cancel()
        if circuit in self.circuits:
            self.circuits.remove(circuit)
            self._wake()
            self._arrival.set()

    async def _carry(self, circuit: Circuit) -> None:
        """Use a circuit of `circuits` until it ends, and close it. A violation of the protocol ends all of them."""
        async with circuit.stream:
            try:
                with circuit.scope, suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                    async with bare_nursery() as nursery:
                        nursery.start_soon(self._write, circuit)
                        await self._read(circuit)
                        nursery.cancel_scope.cancel()
            except BadMessageError:
                self.close()
            finally:
                self._drop(circuit)

    async def _write(self, circuit: Circuit) -> None:
        async with self._plain_sending:
            pass  # a message from before START may still be on its way out
        with suppress(trio.BrokenResourceError):  # what has already arrived is still read
            while True:
                circuit.has_work = trio.Event()
                out, circuit.notes = [message.pack() for message in circuit.notes.values()], {}
                if out := out + (self._take_pieces(circuit) if self._carries(circuit) else []):
                    await circuit.stream.send_all(b"".join(out))
                    if circuit.sent > self._written:
                        self._written = circuit.sent
                        self._wake()
                else:
                    await circuit.has_work.wait()

    def _take_pieces(self, circuit: Circuit) -> list[bytes]:
        pieces = list[bytes]()
        at = max(0, circuit.sent - self._acknowledged)
        while at < len(self._unacknowledged) and len(pieces) < _PIECES_AT_ONCE:
            piece = bytes(self._unacknowledged[at : at + PIECE_BYTES])
            pieces.append(CircuitMessage(CircuitMessageType.DATA, (self._acknowledged + at,), piece).pack())
            at += len(piece)
            circuit.sent = self._acknowledged + at
        return pieces

    async def _read(self, circuit: Circuit) -> None:
        async for outer in circuit.reader:
            self._on_heard(circuit)
            if outer.kind is not SharingMessageKind.CIRCUIT:
                if self._has_peer_started:
                    raise BadMessageError("a message bypasses the stream")
                self._unread += outer.pack()
            elif (message := read_circuit_message(outer.content)).type is CircuitMessageType.DATA:
                self._accept(message.numbers[0], message.data)
            else:
                self._handle(circuit, message)
                continue
            self._arrival.set()
            while len(self._unread) > WINDOW_BYTES:
                await self._progress.wait()

    def _accept(self, offset: int, piece: bytes) -> None:
        if offset > self._received or not self._has_peer_started:
            raise BadMessageError("a piece of the stream is missing")
        new = piece[self._received - offset :]
        self._unread += new
        self._received += len(new)

    async def _receive_some(self, _most: int) -> bytearray:
        while self.circuits and not self._unread:
            self._arrival = trio.Event()
            await self._arrival.wait()
        data, self._unread = self._unread, bytearray()
        if len(data) > WINDOW_BYTES:
            self._wake()
        return data
