"""Simulated slow links on loopback, which delay data by half the round-trip time and limit the bit rate.

A link buffers at most QUEUE bytes, as much as a Tor circuit, and then blocks the sender. `Onions` provides real links
instead, from a tor client to an onion service on a private Tor network.
"""

import random
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from node.runtime.nursery import bare_nursery
from node.testbed.tor_network import tor_network
from node.tor.interface import ManagedTor, OnionService, Tor, TorLimits
from node.tor.onion import Onion
from node.tor.socks import DialFailedError
from node.tor.supervisor import open_tor
from tests.system.waiting import awaited

QUEUE: Final = 500_000
PART: Final = 4096
KERNEL: Final = 32_768
"""The size of the kernel's socket buffers, kept small because they add to the queue."""
Handler = Callable[[trio.SocketStream], Awaitable[None]]


class Jitter:
    """The varying extra delay of a link. It depends on the link's age alone, so every product meets the same stalls."""

    STEP_S: Final = 0.25
    MOST_S: Final = 0.1
    """Each direction's delay takes a new value up to MOST_S after every STEP_S."""
    STALL_S: Final = 1.0
    PERIOD_S: Final = 5.0
    """Nothing is delivered during the last STALL_S of each period."""

    @classmethod
    def arrival(cls, due: float) -> float:
        """Return when data arrives that a steady link would deliver `due` seconds after its first connection."""
        due += random.Random(int(due / cls.STEP_S)).uniform(0, cls.MOST_S)
        left = cls.PERIOD_S - due % cls.PERIOD_S
        return due + left if left < cls.STALL_S else due


class Line:
    """A simulated link for any number of connections."""

    def __init__(self, dial: Callable[[], Awaitable[Any]], rtt_ms: int, mbit: float, *, jitters: bool = False) -> None:
        self.port, self.down, self.opened = 0, 0, 0.0
        """The bytes sent to the guest so far, and the time of the first connection."""
        self._dial, self._delay, self._rate = dial, rtt_ms / 2000, mbit * 125_000
        self._jitters = jitters

    def change(self, rtt_ms: int, mbit: float) -> None:
        """Give the data that is sent from now on another delay and rate, as a change of circuit does."""
        self._delay, self._rate = rtt_ms / 2000, mbit * 125_000

    async def serve(self, near: trio.SocketStream) -> None:
        """Forward one connection until either end closes it."""
        self.opened = self.opened or time.monotonic()
        with suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            async with near, await self._dial() as far, bare_nursery() as nursery:
                for stream in (one for one in (near, far) if isinstance(one, trio.SocketStream)):
                    for buffer in (trio.socket.SO_RCVBUF, trio.socket.SO_SNDBUF):
                        stream.setsockopt(trio.socket.SOL_SOCKET, buffer, KERNEL)
                nursery.start_soon(self._up, near, far, nursery.cancel_scope)
                await self._carry(far, near, counts=True)
                nursery.cancel_scope.cancel()

    async def _up(self, near: trio.abc.Stream, far: trio.abc.Stream, both: trio.CancelScope) -> None:
        with suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            await self._carry(near, far, counts=False)
        both.cancel()

    async def _carry(self, source: trio.abc.Stream, sink: trio.abc.Stream, *, counts: bool) -> None:
        room = int(QUEUE + 2 * self._delay * self._rate) // PART
        send, receive = trio.open_memory_channel[tuple[float, bytes]](room)

        async def deliver() -> None:
            async for due, data in receive:
                age = due - trio.current_time() + time.monotonic() - self.opened
                await trio.sleep_until(due + Jitter.arrival(age) - age if self._jitters else due)
                await sink.send_all(data)

        busy_until = self._busy_until()
        async with bare_nursery() as nursery, send:
            nursery.start_soon(deliver)
            while data := bytes(await source.receive_some(PART)):
                self.down += len(data) * counts
                busy_until[counts] = max(busy_until[counts], trio.current_time()) + len(data) / self._rate
                await send.send((busy_until[counts] + self._delay, data))

    def _busy_until(self) -> list[float]:
        """Return the times until which a new connection's two directions are occupied."""
        return [0.0, 0.0]


class SharedLine(Line):
    """A link without delay, whose connections share one rate."""

    def __init__(self, dial: Callable[[], Awaitable[Any]]) -> None:
        super().__init__(dial, 0, LOOPBACK_MBIT)
        self._shared = [0.0, 0.0]

    def limit(self, mbit: float) -> None:
        """Set the rate."""
        self._rate = mbit * 125_000

    def _busy_until(self) -> list[float]:
        return self._shared


@asynccontextmanager
async def line(
    dial: Callable[[], Awaitable[Any]], rtt_ms: int, mbit: float, *, jitters: bool = False
) -> AsyncIterator[Line]:
    """Run a link to the target of `dial` during the block."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    one = Line(dial, rtt_ms, mbit, jitters=jitters)
    one.port = listener.socket.getsockname()[1]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, one.serve, [listener])
        yield one
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def listening_at(path: Path, serve: Handler) -> AsyncIterator[None]:
    """Serve a Unix socket during the block."""
    with trio.socket.socket(trio.socket.AF_UNIX) as listener:
        await listener.bind(str(path))
        listener.listen(64)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, serve, [trio.SocketListener(listener)])
            yield
            nursery.cancel_scope.cancel()


async def reachable_onion(tor: Tor, target: Path | tuple[str, int]) -> Onion:
    """Publish a new onion service for a listening socket, and return its address once it responds."""
    onion = await tor.serve(OnionService(secrets.token_bytes(32), {80: target}))

    async def responds() -> bool:
        with suppress(DialFailedError):
            await (await tor.dial(onion, 80, "probe")).aclose()
            return True
        return False

    await awaited("onion service", responds)
    return onion


LOOPBACK_MBIT: Final = 1e4


class Onions:
    """Two hosts on a private Tor network, one for the desktops and one for the guests."""

    def __init__(self, folder: Path, host: Tor, guest: Tor) -> None:
        self._folder, self._host, self._guest = folder, host, guest

    @asynccontextmanager
    async def line(self, dial: Callable[[], Awaitable[Any]]) -> AsyncIterator[Line]:
        """Run a link to the target of `dial` through a new onion service."""
        door = self._folder / secrets.token_hex(4)
        listening = trio.socket.socket(trio.socket.AF_UNIX)
        await listening.bind(str(door))
        listening.listen(16)
        async with trio.open_nursery() as nursery:
            behind = Line(dial, 0, LOOPBACK_MBIT)
            nursery.start_soon(trio.serve_listeners, behind.serve, [trio.SocketListener(listening)])
            onion = await self._host.serve(OnionService(secrets.token_bytes(32), {80: door}))
            async with line(partial(self._guest.dial, onion, 80, "guest"), 0, LOOPBACK_MBIT) as one:
                yield one
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def onions(folder: Path) -> AsyncIterator[Onions]:
    """Run the Tor network and both hosts in this directory."""
    async with (
        tor_network(folder / "net") as net,
        open_tor(ManagedTor(folder / "a", net.torrc), TorLimits()) as host,
        open_tor(ManagedTor(folder / "b", net.torrc), TorLimits()) as guest,
    ):
        for tor in (host, guest):
            status = tor.status()
            while status.progress != 100:
                status = await tor.changed(status)
        yield Onions(folder, host, guest)
