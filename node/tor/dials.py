"""Dials to onions of peers that may have restarted, moved or slept: what tor remembers of them may lead nowhere, and tor waits there.

A peer has one connection, so whoever dials it again has lost that. tor would attach the new stream to the circuit of the old
one, which stays open when a machine is gone without a word: each dial has circuits of its own. A descriptor names introduction
points, and a tor that is started again has new ones, while whoever holds the old descriptor hangs for up to two minutes: it is
renewed before a peer is dialled again, and whenever that is slow, for another attempt beside the first. Renewing asks one
directory; forgetting everything (NEWNYM) would hit all who share that tor.
"""

import itertools
import secrets
from collections import OrderedDict
from collections.abc import Awaitable, Callable

import trio

from node.net.endpoints import Endpoint
from node.net.nursery import bare_nursery
from node.tor.interface import TorLimits
from node.tor.onion import Onion
from node.tor.socks import DialFailedError, dial_onion


class OnionDials:
    """Dials through one SOCKS port; `renew` has its tor renew an onion's descriptor, ends in time, and raises nothing."""

    def __init__(self, socks: Endpoint, limits: TorLimits, renew: Callable[[Onion], Awaitable[object]]) -> None:
        self._socks, self._limits, self._renew = socks, limits, renew
        self._label = secrets.token_hex(4)
        self._number = itertools.count()
        self._dialled: OrderedDict[Onion, None] = OrderedDict()

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.SocketStream:
        """See node.tor.interface."""
        began = trio.current_time()
        if onion in self._dialled:
            await self._renew(onion)
        self._dialled[onion] = None
        self._dialled.move_to_end(onion)
        if len(self._dialled) > self._limits.dialled_most:
            self._dialled.popitem(last=False)
        return await self._raced(onion, port, isolation, began + self._limits.dial_s)

    async def dial_once(self, onion: Onion, port: int, isolation: str) -> trio.SocketStream:
        """One attempt, and nothing is renewed."""
        return await self._once(onion, port, isolation, trio.current_time() + self._limits.dial_s)

    async def _raced(self, onion: Onion, port: int, isolation: str, deadline: float) -> trio.SocketStream:
        """The first stream of a dial and, as long as that is slow, of others with the peer's descriptor renewed.

        tor may be waiting at introduction points of before the peer's tor restarted, and goes on doing so when it learns of
        newer ones, or when the peer is back at the old: only another attempt reaches it there.
        """
        won: list[trio.SocketStream] = []
        failed: list[DialFailedError] = []
        begun = 0

        async def attempt() -> None:
            try:
                won.append(await self._once(onion, port, isolation, deadline))
            except DialFailedError as error:
                failed.append(error)
            if won or len(failed) == begun:
                nursery.cancel_scope.cancel()

        try:
            async with bare_nursery() as nursery:
                while True:
                    begun += 1
                    nursery.start_soon(attempt)
                    await trio.sleep(self._limits.slow_s)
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
