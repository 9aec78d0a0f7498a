"""Dialling peers that may have restarted, moved or been suspended, where tor's cached state would stall the dial.

There is one connection per peer, so a repeated dial means that the connection was lost. tor would attach the new stream
to the old circuit, which stays open if the remote machine vanished silently. Each dial therefore uses new circuits.

A restarted tor has new introduction points, and a client with the old descriptor hangs for up to two minutes. The
descriptor is therefore refreshed before a repeated dial. If a dial is slow, it is refreshed again and another attempt
runs in parallel. A refresh queries one HSDir, whereas NEWNYM would affect every user of that tor.
"""

import itertools
import math
import secrets
from collections import OrderedDict
from collections.abc import Awaitable, Callable

import trio

from consensus.backoff import RetryDelays
from node.net.endpoints import Endpoint
from node.runtime.nursery import bare_nursery
from node.tor.interface import TorLimits
from node.tor.onion import Onion
from node.tor.socks import DialFailedError, dial_onion


async def _skip_refresh(_onion: Onion) -> None:
    """Do nothing, because only the control port can refresh a descriptor."""


class OnionDialer:
    """Dials onion services through one SOCKS port.

    `renew` refreshes a service's descriptor. It must return in bounded time and must not raise. It needs tor's control
    port.
    """

    def __init__(
        self, socks: Endpoint, limits: TorLimits, renew: Callable[[Onion], Awaitable[object]] = _skip_refresh
    ) -> None:
        self._socks = socks
        self._limits = limits
        self._renew = renew
        self._label = secrets.token_hex(4)
        self._number = itertools.count()
        self._dialled: OrderedDict[Onion, None] = OrderedDict()

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.SocketStream:
        """Open a stream to an onion service, refreshing its descriptor if it may be stale. Raises DialFailedError."""
        began = trio.current_time()
        if onion in self._dialled:
            await self._renew(onion)
        self._dialled[onion] = None
        self._dialled.move_to_end(onion)
        if len(self._dialled) > self._limits.dialled_most:
            self._dialled.popitem(last=False)
        return await self._race(onion, port, isolation, began + self._limits.dial_s)

    async def dial_once(self, onion: Onion, port: int, isolation: str) -> trio.SocketStream:
        """Dial once, without refreshing the descriptor."""
        return await self._once(onion, port, isolation, trio.current_time() + self._limits.dial_s)

    async def _race(self, onion: Onion, port: int, isolation: str, deadline: float) -> trio.SocketStream:
        """Return the first stream to connect, adding attempts with a refreshed descriptor while the dial is slow.

        tor may be waiting on introduction points from before the peer's tor restarted. It keeps waiting even after it
        learns of newer ones, or after the peer returns to the old ones, so only a new attempt can succeed.

        Only the oldest and the newest attempt run. Each needs two circuits, and a node's eight concurrent dials must
        fit into the 32 that tor builds at a time (MaxClientCircuitsPending).
        """
        won: list[trio.SocketStream] = []
        failed: list[DialFailedError] = []
        running: list[trio.CancelScope] = []

        async def attempt(scope: trio.CancelScope) -> None:
            with scope:
                try:
                    won.append(await self._once(onion, port, isolation, deadline))
                except DialFailedError as error:
                    failed.append(error)
            running.remove(scope)
            if won or (failed and not running):
                nursery.cancel_scope.cancel()

        delays = RetryDelays(self._limits.slow_s, math.inf)
        try:
            async with bare_nursery() as nursery:
                while True:
                    for replaced in running[1:]:
                        replaced.cancel()
                    running.append(trio.CancelScope())
                    nursery.start_soon(attempt, running[-1])
                    await trio.sleep(min(delays.next(), max(0, deadline - trio.current_time())))
                    if trio.current_time() + self._limits.slow_s >= deadline:
                        break
                    await self._renew(onion)
        except BaseException:
            for stream in won:
                stream.socket.close()
            raise
        for stream in won[1:]:
            stream.socket.close()
        if not won:
            raise failed[0]
        return won[0]

    async def _once(self, onion: Onion, port: int, isolation: str, deadline: float) -> trio.SocketStream:
        circuits = f"{self._label} {isolation} {next(self._number)}"
        return await dial_onion(self._socks, onion, port, circuits, deadline_s=max(0, deadline - trio.current_time()))
