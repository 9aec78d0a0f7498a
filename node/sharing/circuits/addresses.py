"""The limits on a session's temporary onion addresses.

Tor Browser uses one circuit for each address, and a daemon one connection for each peer, so their guests need further
addresses for further circuits. Each costs the Tor network about 30 circuits, and node/tor/budget.py paces them. A
browser that gives up a circuit therefore keeps its address: once the owner's tor has closed that circuit, the next dial
builds another. No address is given to two guests.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.ids import NodeId
from node.exits import CommandError
from node.runtime.nursery import bare_nursery
from node.sharing.circuits.choice import CANDIDATES, REPLACE_LAST_SPARE_MS

PUBLISH_S: Final = 120.0
"""How long a guest waits for an address."""
LIFETIME_S: Final = 150.0
"""How long an address stays published after it was last announced. tor tries for two minutes to reach one."""
CLOSING_S: Final = 1.0
"""The time for the end of a circuit to reach the guest's tor."""
AT_ONCE: Final = 12
"""The addresses of all guests together. Each holds six introduction circuits open."""
BURST: Final = 2 * CANDIDATES
"""The addresses that one guest gets without a pause."""

Announce = Callable[[str], None]


class TemporaryAddresses:
    """`host` keeps a new address published until it is cancelled, and announces its host name once it is reachable.

    `close_circuits` closes the circuits to a host name. Addresses outside Tor have none.
    """

    def __init__(
        self,
        host: Callable[[Announce], Awaitable[None]],
        close_circuits: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._host = host
        self._close_circuits = close_circuits
        self._room = trio.CapacityLimiter(AT_ONCE)
        self._paid_until = dict[NodeId, float]()
        self._turns = defaultdict[NodeId, trio.StrictFIFOLock](trio.StrictFIFOLock)
        """Each guest has one publication under way, so that all get a first spare before any gets a second."""

    async def publish(self, guest: NodeId, announce: Announce, asked_again: Callable[[], Awaitable[None]]) -> None:
        """Publish an address until its time is over. Do nothing if the guest asks too often or tor cannot be used.

        Whenever `asked_again` returns, close the address's circuits and announce it again.
        """
        now, cost_s = trio.current_time(), REPLACE_LAST_SPARE_MS / 1000
        paid_until = max(now, self._paid_until.get(guest, now)) + cost_s
        if paid_until > now + BURST * cost_s:
            return
        self._paid_until[guest] = paid_until
        host, is_reachable = "", trio.Event()

        def on_reachable(name: str) -> None:
            nonlocal host
            host = name
            is_reachable.set()

        async def keep_published() -> None:
            with suppress(CommandError, OSError):
                async with self._room:
                    await self._host(on_reachable)
            nursery.cancel_scope.cancel()

        async with bare_nursery() as nursery:
            nursery.cancel_scope.deadline = now + PUBLISH_S
            async with self._turns[guest]:
                nursery.start_soon(keep_published)
                await is_reachable.wait()
            while True:
                announce(host)
                nursery.cancel_scope.deadline = trio.current_time() + LIFETIME_S
                await asked_again()
                nursery.cancel_scope.deadline = trio.current_time() + PUBLISH_S
                if self._close_circuits:
                    await self._close_circuits(host)
                await trio.sleep(CLOSING_S)
