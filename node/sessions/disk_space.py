"""How long a recording has room, told before the disk or the quota is full."""

from collections import deque
from collections.abc import Callable
from typing import Final

import trio

from node.console import clock, size
from node.exits import UnavailableError
from node.store.files import ChunkFiles

USUAL_RATE: Final = 100_000
"""Bytes a second of a desktop on which somebody works, 1080p with its audit trail; video takes five times that."""
NEAR_S: Final = 24 * 3600
WARNED_S: Final = (3600, 600, 120)
"""How long before the end it is said again."""
LOOK_S: Final = 10.0
LOOKS_LEAST: Final = 6
LOOKS: Final = 30
"""Over how many looks the rate is taken: a chunk is written at once, and says little of the next minute."""
MENDS: Final = {
    "disk": "free some space on this disk, or `lucid-node delete` sessions that are not needed",
    "quota": "raise store.quota_gb in config.toml, or `lucid-node delete` sessions that are not needed",
}


def check_room(chunks: ChunkFiles, total: int | None = None) -> str | None:
    """What is to be said of the room before a recording of so many bytes, if that is known; raises Unavailable for none."""
    room, why = chunks.room()
    if room <= 0:
        raise UnavailableError(f"nothing can be recorded, the {why} is full: {MENDS[why]}")
    if total is not None:
        small = f"The input has {size(total)}, and the {why} has room for {size(room)}: {MENDS[why]}."
        return small if total > room else None
    if room / USUAL_RATE > NEAR_S:
        return None
    return f"The {why} has room for {size(room)}, about {clock(room / USUAL_RATE)} of a usual desktop: {MENDS[why]}."


async def watch_room(chunks: ChunkFiles, warn: Callable[[str], None]) -> None:
    """Say an hour, ten minutes and two minutes before the room is used up, at the rate of the last minutes; until cancelled."""
    looks = deque[tuple[float, int]](maxlen=LOOKS)
    said = float("inf")
    while True:
        room, why = chunks.room()
        looks.append((trio.current_time(), room))
        (began, before), (now, _) = looks[0], looks[-1]
        used = before - room
        left = room * (now - began) / used if used > 0 and len(looks) > LOOKS_LEAST else float("inf")
        passed = [mark for mark in WARNED_S if left <= mark < said]
        if passed:
            said = min(passed)
            warn(f"the {why} will be full in about {clock(max(left, 0))}, and the recording ends then: {MENDS[why]}")
        await trio.sleep(LOOK_S)
