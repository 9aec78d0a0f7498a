"""Whether the owner is looking at Live now, which then asks a guest's question in place of the desktop."""

from collections.abc import Callable
from typing import Final

import trio

LASTS_S: Final = 5.0
"""The page reports its focus every two seconds. A closed or frozen page must not keep a question from the desktop."""


class PageAttention:
    """The page's claim to the owner's attention, which lapses unless it is renewed."""

    def __init__(self) -> None:
        self._lease = trio.CancelScope()
        self._renewed = trio.Event()

    def renew(self) -> None:
        """Note that the page has the focus."""
        self._lease.deadline = trio.current_time() + LASTS_S
        self._renewed.set()

    async def follow(self, on_change: Callable[[bool], None]) -> None:
        """Report when the claim begins and lapses, until cancelled."""
        while True:
            await self._renewed.wait()
            on_change(True)
            with self._lease:
                await trio.sleep_forever()
            self._lease, self._renewed = trio.CancelScope(), trio.Event()
            on_change(False)
