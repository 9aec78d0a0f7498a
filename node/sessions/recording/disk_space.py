"""Warnings before a recording fills the disk or the quota."""

from collections import deque
from collections.abc import Callable
from typing import Final

import trio

from consensus.time_units import DAY_S
from node.exits import UnavailableError
from node.store.chunks.files import ChunkFiles
from node.text.console import clock, size, span

TYPICAL_RATE: Final = 100_000
"""Bytes per second for a 1080p desktop in typical use, with its audit trail. Video playback needs five times that."""
NEAR_S: Final = DAY_S
WARNED_S: Final = (3600, 600, 120)
"""The remaining times at which the warning is repeated."""
POLL_S: Final = 10.0
SAMPLES_MIN: Final = 6
SAMPLE_WINDOW: Final = 30
"""The number of samples over which the rate is averaged. A chunk is written at once, so a short window misleads."""
FIXES: Final = {
    "disk": "free some space on this disk, or remove unneeded sessions with `lucid-node delete`",
    "quota": "raise store.quota_gb in config.toml, or remove unneeded sessions with `lucid-node delete`",
}


class NoRecordingSpaceError(UnavailableError):
    """A recording cannot start, because the disk or the quota is full."""


def check_space(chunks: ChunkFiles, total: int | None = None) -> str | None:
    """Return a warning if space is low for a recording of `total` bytes (None if unknown).

    Raises NoRecordingSpaceError if no space is left.
    """
    room, why = chunks.available_space()
    if room <= 0:
        raise NoRecordingSpaceError(f"nothing can be recorded, the {why} is full: {FIXES[why]}")
    if total is not None:
        small = f"The input is {size(total)}, but the {why} has only {size(room)} free: {FIXES[why]}."
        return small if total > room else None
    if room / TYPICAL_RATE > NEAR_S:
        return None
    return (
        f"The {why} has {size(room)} free, enough for about {clock(room / TYPICAL_RATE)} of typical desktop use: "
        f"{FIXES[why]}."
    )


async def watch_space(chunks: ChunkFiles, warn: Callable[[str], None]) -> None:
    """Warn one hour, ten minutes and two minutes before space runs out at the recent rate. Runs until cancelled."""
    looks = deque[tuple[float, int]](maxlen=SAMPLE_WINDOW)
    last_warned_s = float("inf")
    while True:
        room, why = chunks.available_space()
        looks.append((trio.current_time(), room))
        (began, before), (now, _) = looks[0], looks[-1]
        used = before - room
        left = room * (now - began) / used if used > 0 and len(looks) > SAMPLES_MIN else float("inf")
        passed = [mark for mark in WARNED_S if left <= mark < last_warned_s]
        if passed:
            last_warned_s = min(passed)
            warn(f"the {why} will be full in about {span(1000 * left)}, which will end the recording: {FIXES[why]}")
        await trio.sleep(POLL_S)
