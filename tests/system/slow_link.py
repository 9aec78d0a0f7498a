"""A proxy that gives each connection the delay of a Tor circuit, and can stall them all or break a single one."""

import random
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

import trio

ROUND_TRIP_S: Final = (0.3, 1.5)
BYTES_PER_SECOND: Final = 250_000
PART_BYTES, QUEUED_PARTS = 4096, 128
"""A Tor circuit buffers about 500 kB before the sender has to wait."""
DIRECTIONS: Final = ("from the dialler", "to the dialler")
RECENT_S: Final = 2.0
STEADY_S: Final = 4

Dial = Callable[[], Awaitable[trio.SocketStream]]


@dataclass(eq=False)
class SlowCircuit:
    """One connection. Cancelling `scope` closes it."""

    round_trip_s: float
    scope: trio.CancelScope
    is_frozen: bool = False
    deliveries: deque[tuple[float, int]] = field(default_factory=lambda: deque(maxlen=64))
    """The time and size of the latest parts that reached the dialler."""
    sent_at: deque[float] = field(default_factory=lambda: deque(maxlen=1024))
    """When the dialler sent its latest parts."""

    def answers_pings(self) -> bool:
        """A guest pings steadily, even in a stall. The daemons' connection uses the same proxy, but only in bursts."""
        seconds_ago = {int(trio.current_time() - at) for at in self.sent_at}
        return seconds_ago.issuperset(range(STEADY_S)) and len(self.recent()) >= 4 and not self.is_frozen

    def recent(self) -> list[int]:
        return [size for at, size in self.deliveries if at > trio.current_time() - RECENT_S]


class SlowLink:
    """Forwards the connections to `port` to the target of `dial`."""

    def __init__(self, draw: random.Random, dial: Dial, port: int, round_trip_s: tuple[float, float]) -> None:
        self.port, self.circuits = port, list[SlowCircuit]()
        self._draw, self._dial, self._round_trip_s = draw, dial, round_trip_s
        self._stalled_until = dict.fromkeys(DIRECTIONS, 0.0)

    def stall(self, seconds: float, directions: tuple[str, ...] = DIRECTIONS) -> None:
        """Deliver nothing on any circuit for some time."""
        self._stalled_until |= dict.fromkeys(directions, trio.current_time() + seconds)

    def desktop_circuits(self) -> list[SlowCircuit]:
        """Return the circuits that answer a guest's pings, starting with the one that carries the picture."""
        pinged = (circuit for circuit in self.circuits if circuit.answers_pings())
        return sorted(pinged, key=lambda circuit: -sum(circuit.recent()))

    async def vary_delay(self) -> None:
        while True:
            await trio.sleep(self._draw.uniform(1, 10))
            for circuit in self._draw.sample(self.circuits, min(1, len(self.circuits))):
                circuit.round_trip_s = self._draw.uniform(*self._round_trip_s)

    async def serve(self, near: trio.SocketStream) -> None:
        with suppress(OSError, trio.BrokenResourceError):
            async with near, await self._dial() as far, trio.open_nursery() as nursery:
                circuit = SlowCircuit(self._draw.uniform(*self._round_trip_s), nursery.cancel_scope)
                self.circuits.append(circuit)
                for direction, ends in zip(DIRECTIONS, ((near, far), (far, near)), strict=True):
                    nursery.start_soon(self._carry, circuit, direction, *ends)
                try:
                    await trio.sleep_forever()
                finally:
                    self.circuits.remove(circuit)

    async def _carry(
        self, circuit: SlowCircuit, direction: str, source: trio.SocketStream, sink: trio.SocketStream
    ) -> None:
        send, receive = trio.open_memory_channel[tuple[float, bytes]](QUEUED_PARTS)

        async def read() -> None:
            with send, suppress(trio.BrokenResourceError):
                while data := await source.receive_some(PART_BYTES):
                    if direction == DIRECTIONS[0]:
                        circuit.sent_at.append(trio.current_time())
                    await send.send((trio.current_time() + circuit.round_trip_s / 2, bytes(data)))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            with suppress(trio.BrokenResourceError):
                async for due, data in receive:
                    await trio.sleep_until(due)
                    while trio.current_time() < self._stalled_until[direction]:
                        await trio.sleep_until(self._stalled_until[direction])
                    if circuit.is_frozen:
                        break
                    await sink.send_all(data)
                    if direction == DIRECTIONS[1]:
                        circuit.deliveries.append((trio.current_time(), len(data)))
                    await trio.sleep(len(data) / BYTES_PER_SECOND)
            if circuit.is_frozen:  # not even its end is passed on
                await trio.sleep_forever()
            circuit.scope.cancel()


@asynccontextmanager
async def slow_link(
    draw: random.Random, dial: Dial, round_trip_s: tuple[float, float] = ROUND_TRIP_S
) -> AsyncIterator[SlowLink]:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    link = SlowLink(draw, dial, listener.socket.getsockname()[1], round_trip_s)
    async with trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, link.serve, [listener])
        nursery.start_soon(link.vary_delay)
        yield link
        nursery.cancel_scope.cancel()
