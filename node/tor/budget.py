"""The circuits that one tor may still open through its guards, and the pacing of temporary onion services.

A guard allows an IP address 60 circuits at once and two more each second. If the address has several connections, as
behind a shared router, using that up gets it banned for an hour or more. Publishing an onion service takes about 30
circuits within seconds, and tor cannot be told to slow down. A temporary service therefore waits until the allowance
is nearly whole. The count comes from tor's events, so it includes every session and every other user of that tor.

Source: tor, dos.c; the consensus parameters in node/testbed/tor_network.py.
"""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from node.tor.control import TorControl
from node.tor.wire import TorEvent

OWED_MAX: Final = 4
"""How much of a guard's allowance may be in use when a publication starts. A third then remains even with one guard."""
_QUIET: Final = 6
"""The pause after any service's introduction circuits, which its uploads follow, in the time that a circuit costs."""
_ALLOWANCE: Final = 60


class CircuitBudget:
    """Tracks the allowance at each guard, which recovers by `circuits_per_s`."""

    def __init__(self, circuits_per_s: float) -> None:
        self._cost_s = 1 / circuits_per_s
        self._whole_at = dict[str, float]()
        """When each guard's allowance will have recovered."""
        self._quiet_at = 0.0
        self._turn = trio.StrictFIFOLock()

    async def count(self, control: TorControl) -> None:
        """Count tor's circuits until the control connection closes."""
        async with control.events("CIRC") as events:
            async for event in events:
                self.note(event)

    def note(self, event: TorEvent) -> None:
        """Account for a CIRC event."""
        now = trio.current_time()
        match event.words:
            case [_, "EXTENDED", guard, *_] if "," not in guard:
                self._whole_at = {other: at for other, at in self._whole_at.items() if at > now}
                whole_at = self._whole_at.get(guard, now) + self._cost_s
                self._whole_at[guard] = min(whole_at, now + _ALLOWANCE * self._cost_s)
            case [_, "LAUNCHED" | "BUILT", *details] if "PURPOSE=HS_SERVICE_INTRO" in details:
                self._quiet_at = now + _QUIET * self._cost_s
            case _:
                pass

    @asynccontextmanager
    async def publication(self) -> AsyncIterator[None]:
        """Wait until one more service can be published, and keep the next one waiting during the block."""
        async with self._turn:
            while (wait_s := self._ready_at() - trio.current_time()) > 0:
                # Processes that share a system tor see the same events, and must not all start at the same moment.
                jitter_s = random.uniform(0, _QUIET * self._cost_s)  # noqa: S311 - not a secret
                await trio.sleep(wait_s + jitter_s)
            yield

    def _ready_at(self) -> float:
        return max(self._quiet_at, max(self._whole_at.values(), default=0) - OWED_MAX * self._cost_s)
