"""Asking the directories what they have of an onion: whoever dials is told what tor remembers, which may be of hours ago.

tor chooses one of the six directories that should have a descriptor, and none again within fifteen minutes unless the onion
was reached meanwhile: then the command succeeds, and nothing is asked. One that is named is asked all the same, so whom tor
chose is remembered.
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
"""tor tells whom it asks right after it has taken the command, or asks nobody."""
_FETCHING: Final = "NO_AUTH"
"""Marks events of a fetch; those of an upload have UNKNOWN in its place."""


class DescriptorSearch:
    """Which directories were asked for the descriptors of so many onions, and what they have."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._chosen: OrderedDict[Onion, list[str]] = OrderedDict()

    async def fetch(self, control: TorControl, onion: Onion, deadline_s: float) -> bool | None:
        """Has tor renew an onion's descriptor; False when no directory has one, None when that cannot be said in time."""
        with trio.move_on_after(deadline_s):
            return await self._fetch(control, onion)
        return None

    async def _fetch(self, control: TorControl, onion: Onion) -> bool | None:
        asked, without = set[str](), set[str]()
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
                kind, directory = event.words[0], event.words[3].partition("~")[0]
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
                elif not asked:  # tor begins anew with those that had none
                    break
        # One that failed otherwise, as a busy one does, may have a descriptor.
        return False if reasons == {"NOT_FOUND"} else None

    async def _ask_again(self, control: TorControl, onion: Onion, without: set[str]) -> bool:
        """Has tor ask a directory that it would not choose now; whether there is one."""
        chosen = self._chosen.get(onion, [])
        while rest := [directory for directory in chosen if directory not in without]:
            try:
                await control.fetch_descriptor(onion, rest[0])
            except TorCommandError:  # it has left the network
                chosen.remove(rest[0])
            else:
                return True
        return False

    def _remember(self, onion: Onion, directory: str) -> None:
        """As the last to be asked again."""
        chosen = self._chosen.setdefault(onion, [])
        if directory in chosen:
            chosen.remove(directory)
        chosen.append(directory)
        self._chosen.move_to_end(onion)
        if len(self._chosen) > self._most:
            self._chosen.popitem(last=False)


async def _next(events: trio.MemoryReceiveChannel[TorEvent], onion: Onion) -> TorEvent:
    """What tor tells next of fetching the onion's descriptor."""
    async for event in events:
        kind, *about = event.words[:4]
        if kind in {"REQUESTED", "RECEIVED", "FAILED"} and about[:2] == [onion, _FETCHING] and len(about) == 3:
            return event
    raise TorClosedError("tor closed the control connection")
