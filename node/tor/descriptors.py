"""Fetching onion service descriptors from the HSDirs. A dial alone uses tor's cache, which may be hours old.

tor picks one of the six HSDirs (onion service directories) responsible for a descriptor. It does not pick the same one
again for fifteen minutes unless the service has been reached since. When none is left, HSFETCH succeeds without sending
a request. An explicitly named HSDir is always queried, so this module remembers which ones tor picked.

Source: control-spec, HSFETCH and HS_DESC; tor, hs_pick_hsdir and hs_client_launch_v3_desc_fetch.
"""

import math
from collections import OrderedDict
from typing import Final

import trio

from node.tor.control import TorClosedError, TorCommandError, TorControl
from node.tor.onion import Onion
from node.tor.wire import TorEvent

_CHOSEN_S: Final = 1.0
"""How long to wait for tor to name the HSDir it picked. It does so immediately, or it sends no request."""
_FETCHING: Final = "NO_AUTH"
"""Identifies the events of a fetch. Upload events have UNKNOWN in this position."""


class DescriptorSearch:
    """Fetches descriptors and remembers the HSDirs queried for up to `most` onion services."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._chosen: OrderedDict[Onion, list[str]] = OrderedDict()

    async def fetch(self, control: TorControl, onion: Onion, deadline_s: float) -> bool | None:
        """Refresh a descriptor. Return True if it was found, False if no HSDir has it, and None if unknown in time."""
        with trio.move_on_after(deadline_s):
            return await self._fetch(control, onion)
        return None

    async def _fetch(self, control: TorControl, onion: Onion) -> bool | None:
        asked = set[str]()
        without = set[str]()
        reasons = set[str]()
        async with control.events("HS_DESC") as events:
            await control.fetch_descriptor(onion)
            while True:
                event = None
                with trio.move_on_after(math.inf if asked else _CHOSEN_S):
                    event = await _next(events, onion)
                if event is None:
                    if not await self._ask_again(control, onion, without):
                        break
                    continue
                kind = event.words[0]
                directory = event.words[3].partition("~")[0]
                if kind == "RECEIVED":
                    return True
                if kind == "FAILED":
                    asked.discard(directory)
                    without.add(directory)
                    reasons.add(event.pairs.get("REASON", ""))
                    if not asked:
                        await control.fetch_descriptor(onion)
                elif directory not in without:
                    asked.add(directory)
                    self._remember(onion, directory)
                elif not asked:  # tor is starting over with HSDirs that already failed
                    break
        # An HSDir that failed for another reason, such as load, may still have the descriptor.
        return False if reasons == {"NOT_FOUND"} else None

    async def _ask_again(self, control: TorControl, onion: Onion, without: set[str]) -> bool:
        """Query a remembered HSDir that tor would not pick now. Return whether there was one."""
        chosen = self._chosen.get(onion, [])
        while rest := [directory for directory in chosen if directory not in without]:
            try:
                await control.fetch_descriptor(onion, rest[0])
            except TorCommandError:  # the HSDir has left the network
                chosen.remove(rest[0])
            else:
                return True
        return False

    def _remember(self, onion: Onion, directory: str) -> None:
        """Record an HSDir as the last one to query again."""
        chosen = self._chosen.setdefault(onion, [])
        if directory in chosen:
            chosen.remove(directory)
        chosen.append(directory)
        self._chosen.move_to_end(onion)
        if len(self._chosen) > self._most:
            self._chosen.popitem(last=False)


async def _next(events: trio.MemoryReceiveChannel[TorEvent], onion: Onion) -> TorEvent:
    """Wait for the next event about fetching this service's descriptor."""
    async for event in events:
        kind, *about = event.words[:4]
        if kind in {"REQUESTED", "RECEIVED", "FAILED"} and about[:2] == [onion, _FETCHING] and len(about) == 3:
            return event
    raise TorClosedError("tor closed the control connection")
