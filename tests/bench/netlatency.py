"""A transport that delays and rate-limits received data, so that results depend on the network instead of the CPU."""

import math
from collections import deque
from collections.abc import Awaitable, Callable

import trio

from node.net.swarm import Transport


class DelayedStream(trio.abc.Stream):
    """A stream that delays all received data. `pump` must be running."""

    def __init__(self, inner: trio.abc.Stream, seconds: float, rate: float = math.inf) -> None:
        self._inner, self._seconds, self._rate = inner, seconds, rate
        self._free = 0.0
        """The time at which the link finishes transmitting the data received so far."""
        self._held: deque[tuple[float, bytes]] = deque()
        self._came = trio.Event()

    async def pump(self) -> None:
        """Read data as it arrives and queue it, until EOF."""
        data = b"to begin with"
        while data:
            try:
                data = bytes(await self._inner.receive_some(1 << 16))
            except (trio.BrokenResourceError, trio.ClosedResourceError):
                data = b""
            self._free = max(self._free, trio.current_time()) + len(data) / self._rate
            self._held.append((self._free + self._seconds, data))
            self._came.set()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        del max_bytes
        while not self._held:
            self._came = trio.Event()
            await self._came.wait()
        await trio.sleep_until(self._held[0][0])
        return self._held.popleft()[1] if self._held[0][1] else b""

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._inner.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._inner.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self._inner.aclose()


class Latency:
    """A Transport wrapper. Its pump tasks run in a nursery that must outlive it."""

    def __init__(
        self, inner: Transport, seconds: float, pumps: Callable[[], trio.Nursery], rate: float = math.inf
    ) -> None:
        self._inner, self._seconds, self._pumps, self._rate = inner, seconds, pumps, rate
        self.handles = inner.handles

    def _late(self, stream: trio.abc.Stream) -> DelayedStream:
        late = DelayedStream(stream, self._seconds, self._rate)
        self._pumps().start_soon(late.pump)
        return late

    async def dial(self, address: bytes, isolation: bytes) -> trio.abc.Stream:
        """Dial through the inner transport, and delay the stream."""
        return self._late(await self._inner.dial(address, isolation))

    async def listen(
        self,
        accept: Callable[[trio.abc.Stream], Awaitable[None]],
        *,
        task_status: "trio.TaskStatus[tuple[bytes, ...]]",
    ) -> None:
        """Listen on the inner transport, and delay the accepted streams."""

        async def taken(stream: trio.abc.Stream) -> None:
            await accept(self._late(stream))

        await self._inner.listen(taken, task_status=task_status)
