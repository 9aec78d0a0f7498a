"""The limits on a session's temporary onion addresses.

Tor Browser uses one circuit for each address, and a daemon one connection for each peer, so their guests need further
addresses for further circuits. Each costs the Tor network introduction circuits and descriptor uploads.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.ids import NodeId
from node.exits import CommandError
from node.sharing.circuits.choice import CANDIDATES, REPLACE_LAST_SPARE_MS

PUBLISH_S: Final = 120.0
"""How long a guest waits for an address."""
LIFETIME_S: Final = 150.0
"""How long an address stays published at most. tor tries for two minutes to reach one."""
AT_ONCE: Final = 8
"""The addresses of all guests together. About twenty publications at once stall tor."""
BURST: Final = 2 * CANDIDATES
"""The addresses that one guest gets without a pause: enough to reload the page once."""

Announce = Callable[[str], None]


class TemporaryAddresses:
    """`host` keeps a new address published until it is cancelled, and announces its host name once it is reachable."""

    def __init__(self, host: Callable[[Announce], Awaitable[None]]) -> None:
        self._host = host
        self._room = trio.CapacityLimiter(AT_ONCE)
        self._paid_until = dict[NodeId, float]()

    async def publish(self, guest: NodeId, announce: Announce) -> None:
        """Publish an address until its time is over. Do nothing if the guest asks too often or tor cannot be used."""
        now, cost_s = trio.current_time(), REPLACE_LAST_SPARE_MS / 1000
        paid_until = max(now, self._paid_until.get(guest, now)) + cost_s
        if paid_until > now + BURST * cost_s:
            return
        self._paid_until[guest] = paid_until

        def on_reachable(host: str) -> None:
            scope.deadline = trio.current_time() + LIFETIME_S
            announce(host)

        with trio.move_on_after(PUBLISH_S) as scope, suppress(CommandError, OSError):
            async with self._room:
                await self._host(on_reachable)
