"""A link with Tor-like delay and stalls between the daemons of a loopback network.

`python -m tests.system.slow_link PORT ARGUMENTS` is lucid-node, except that it makes every connection to another node
through the SlowLink that listens on PORT.
"""

import random
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from node.cli import main
from node.net.loopback import Loopback, address

ROUND_TRIP_S: Final = (0.3, 1.5)
BYTES_PER_SECOND: Final = 250_000
PART_BYTES, QUEUED_PARTS = 4096, 128
"""A Tor circuit buffers about 500 kB before the sender has to wait."""
DIRECTIONS: Final = ("from the dialler", "to the dialler")


class SlowLink:
    """A proxy that keeps bytes in order. A client first sends the port that it wants to reach."""

    def __init__(self, draw: random.Random) -> None:
        self.port, self.carried, self.connections = 0, 0, 0
        self._draw, self._round_trip = draw, draw.uniform(*ROUND_TRIP_S)
        self._stalled_until = dict.fromkeys(DIRECTIONS, 0.0)

    def daemon(self) -> list[str]:
        """Return the command to run instead of lucid-node."""
        return [sys.executable, "-P", "-m", __name__, str(self.port)]

    def stall(self, seconds: float, directions: tuple[str, ...] = DIRECTIONS) -> None:
        """Deliver nothing for some time."""
        self._stalled_until |= dict.fromkeys(directions, trio.current_time() + seconds)

    async def vary_delay(self) -> None:
        while True:
            await trio.sleep(self._draw.uniform(1, 10))
            self._round_trip = self._draw.uniform(*ROUND_TRIP_S)

    async def serve(self, near: trio.SocketStream) -> None:
        with suppress(OSError, trio.BrokenResourceError):
            async with near:
                port = int.from_bytes(await near.receive_some(1) + await near.receive_some(1), "big")
                async with await trio.open_tcp_stream("127.0.0.1", port) as far, trio.open_nursery() as nursery:
                    self.connections += 1
                    for direction, ends in zip(DIRECTIONS, ((near, far), (far, near)), strict=True):
                        nursery.start_soon(self._carry, direction, *ends, nursery.cancel_scope)

    async def _carry(
        self, direction: str, source: trio.SocketStream, sink: trio.SocketStream, connection: trio.CancelScope
    ) -> None:
        send, receive = trio.open_memory_channel[tuple[float, bytes]](QUEUED_PARTS)

        async def read() -> None:
            with send, suppress(trio.BrokenResourceError):
                while data := await source.receive_some(PART_BYTES):
                    await send.send((trio.current_time() + self._round_trip / 2, bytes(data)))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            with suppress(trio.BrokenResourceError):
                async for due, data in receive:
                    await trio.sleep_until(due)
                    while trio.current_time() < self._stalled_until[direction]:
                        await trio.sleep_until(self._stalled_until[direction])
                    await sink.send_all(data)
                    self.carried += len(data)
                    await trio.sleep(len(data) / BYTES_PER_SECOND)
            connection.cancel()


@asynccontextmanager
async def slow_link(draw: random.Random) -> AsyncIterator[SlowLink]:
    link = SlowLink(draw)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    link.port = listener.socket.getsockname()[1]
    async with trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, link.serve, [listener])
        nursery.start_soon(link.vary_delay)
        yield link
        nursery.cancel_scope.cancel()


def _dial_through(port: int) -> None:
    dial = Loopback.dial

    async def detour(self: Loopback, target: bytes, isolation: bytes) -> trio.abc.Stream:
        stream = await dial(self, address(port), isolation)
        await stream.send_all(target[-2:])
        return stream

    Loopback.dial = detour  # type: ignore[assignment]


if __name__ == "__main__":
    _dial_through(int(sys.argv[1]))
    sys.exit(main(sys.argv[2:]))
