"""Logs refused requests, and only counts them when they come too fast, so that nobody can fill the disk with them."""

from collections import Counter
from typing import Final

import trio

from node.admin_log.entries import REFUSED, AdminEvent
from node.admin_log.writer import AdminLog
from node.web.auth import RateLimitError, RequestRateLimiter

BURST: Final = 30
"""The refusals of one actor that get an entry each. One more is allowed per interval."""
INTERVAL_S: Final = 60
KINDS_LISTED: Final = 20
"""The combinations of action and name that a summary counts separately."""
SUMMARY_ACTION: Final = "many requests"


class RefusalLog:
    """The writer of the entries that anyone can cause."""

    def __init__(self, log: AdminLog) -> None:
        self._log = log
        self._pace = RequestRateLimiter(BURST, 1 / INTERVAL_S)
        self._counts = dict[str, Counter[str]]()

    async def add(self, event: AdminEvent) -> None:
        """Log an event, or count it for its actor's next summary."""
        try:
            self._pace.take(event.actor)
        except RateLimitError:
            self._count(event)
        else:
            await trio.to_thread.run_sync(self._log.try_append, event)

    def _count(self, event: AdminEvent) -> None:
        if event.actor not in self._counts:
            self._counts[event.actor] = Counter()
            # The summary outlives the request, and the application has no nursery of its own.
            trio.lowlevel.spawn_system_task(self._summarise, event.actor, event.via)
        counts = self._counts[event.actor]
        name = event.details.get("name", "")
        kind = f"{event.action} as {name}" if name.isascii() and 0 < len(name) <= 32 else event.action
        counts[kind if kind in counts or len(counts) < KINDS_LISTED else "others"] += 1

    async def _summarise(self, actor: str, via: str) -> None:
        await trio.sleep(INTERVAL_S)
        counts = self._counts.pop(actor)
        details = {
            "count": str(counts.total()),
            "requests": ", ".join(f"{kind} ({count})" for kind, count in counts.most_common()),
        }
        await trio.to_thread.run_sync(self._log.try_append, AdminEvent(actor, via, SUMMARY_ACTION, REFUSED, details))
