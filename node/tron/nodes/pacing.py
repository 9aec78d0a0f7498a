"""Spaces the requests to one TRON node, and waits out its bans.

A provider counts requests per second and bans a client that exceeds its limit, typically for 5 to 30 seconds. A ban
costs far more than a slower pace, so the rate drops at once and recovers slowly.
"""

import math
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

import trio

from consensus.errors import LucidError

IN_FLIGHT_MAX: Final = 8
"""The concurrent queries to one node. Broadcasts have as many places again, so they do not queue behind a scan."""
BAN_S_MAX: Final = 180.0
"""How long a node may refuse every request before the callers are told."""
GUESSED_BANS_S: Final = (2.0, 31.0)
"""The pauses after a first refusal and after further ones, if the node does not say how long to wait."""
MARGIN: Final = 1.1
"""Stretches the interval, because requests that leave evenly do not arrive evenly."""
SLOWEST: Final = 0.5
"""The rate, in requests per second, below which bans do not push the pace."""
ARRIVAL_S: Final = 2.0
"""The time after which a request that is still unanswered is taken to have reached the node."""
RECOVERY_S: Final = 300.0
"""The time without a ban after which the rate rises by a quarter."""
STATED_RECOVERY_S: Final = 30.0
"""The same if the node has stated its limit. Returning to that risks no ban, unless others use the same key."""


class StillBannedError(LucidError):
    """A node refuses requests for longer than a caller can wait. The message is the node's."""


@dataclass(slots=True)
class _PacedRequest:
    started: float
    arrived_by: float


class RequestPacer:
    """The limiter that all requests to one node share. `rate` is in requests per second and may be infinite."""

    def __init__(self, rate: float) -> None:
        self.rate = rate
        self._ceiling = rate
        self._recovery_s = RECOVERY_S
        self._slots = {is_urgent: trio.Semaphore(IN_FLIGHT_MAX) for is_urgent in (False, True)}
        self._gate = trio.Lock()
        self._latest = deque[_PacedRequest](maxlen=64)
        self._changed = -math.inf
        """When the rate last changed."""
        self._banned_until = -math.inf
        self._refusing_since: float | None = None
        self._said = ""

    @asynccontextmanager
    async def turn(self, *, is_urgent: bool = False) -> AsyncIterator[float]:
        """Wait until a request may start, and yield that time. Raises StillBannedError."""
        async with self._slots[is_urgent]:
            async with self._gate:
                while True:
                    start = self._next_start()  # again after each sleep, during which a ban may begin
                    if start <= trio.current_time():
                        break
                    await trio.sleep_until(min(start, trio.current_time() + 1))  # an answer may advance it
                request = _PacedRequest(trio.current_time(), trio.current_time() + ARRIVAL_S)
                self._latest.append(request)
            try:
                yield request.started
            finally:
                request.arrived_by = min(request.arrived_by, trio.current_time())

    def _next_start(self) -> float:
        since = self._refusing_since
        if since is not None and self._banned_until > max(trio.current_time(), since + BAN_S_MAX):
            raise StillBannedError(self._said)
        start = max(self._banned_until, self._latest[-1].started + MARGIN / self.rate if self._latest else -math.inf)
        # Tor delays requests unevenly. Only an answer shows that a request has left the node's current second.
        if 1 <= self.rate < len(self._latest) + 1:
            start = max(start, self._latest[-int(self.rate)].arrived_by + 1)
        return start

    def note_answer(self, started: float) -> None:
        """Record that the node has served the request that began at `started`."""
        if started >= self._banned_until:
            self._refusing_since = None
            if self.rate < self._ceiling and started > max(self._changed, self._banned_until) + self._recovery_s:
                self.rate = min(self._ceiling, 1.25 * self.rate)
                self._changed = started

    def note_ban(self, started: float, said: str, wait_s: float | None, allowed: float | None) -> None:
        """Record a refusal, with the duration of the ban and the allowed rate if the node has stated them."""
        now = trio.current_time()
        self._said = said
        if started > self._changed:  # the requests that were already under way say nothing about the new rate
            is_first = self._refusing_since is None or now > self._banned_until + BAN_S_MAX
            if is_first:
                self._refusing_since = now
                self._slow_down(started, allowed)
            self._changed = now
            wait_s = GUESSED_BANS_S[0 if is_first else 1] if wait_s is None else wait_s
        if wait_s is not None:
            self._banned_until = max(self._banned_until, now + wait_s + 0.5)

    def _slow_down(self, started: float, allowed: float | None) -> None:
        if allowed is not None:
            self._ceiling = min(self._ceiling, allowed)
            self._recovery_s = STATED_RECOVERY_S
            slower = allowed if allowed < self.rate else 0.8 * self.rate
        else:
            slower = min(self.rate, max(2, sum(started - 1 < one.started <= started for one in self._latest))) * 0.7
        self.rate = min(self.rate, max(SLOWEST, slower))
