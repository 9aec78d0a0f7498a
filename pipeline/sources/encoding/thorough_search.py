"""Decides when the encoder spends CPU time to save bytes on a guest's link.

Text repeats its letters. If the encoder may split a macroblock in four and look far, it finds many of the quarters
elsewhere in the previous frame. A scrolled line or a new page then takes about 40 % fewer bytes at the same quality.
The search costs about 20 µs for each new cell, so it has a budget, which a playing video cannot exceed.
"""

from typing import Final

from pipeline.sources.encoding.encoders import Search
from pipeline.sources.encoding.frame_buffer import Changes

CELLS_AT_ONCE: Final = 9_000
"""A new page at 1920×1080."""
CELLS_PER_MS: Final = 6
"""Enough for scrolling by 40 lines a second at 1920 pixels, and about an eighth of a core."""


class ThoroughSearch:
    """A token bucket of cells. Times are in milliseconds."""

    def __init__(self, at: int) -> None:
        self._cells = CELLS_AT_ONCE
        self._at = at

    def choose(self, changes: Changes, at: int) -> Search:
        """Return the search for a frame, and charge it to the budget."""
        self._cells = min(CELLS_AT_ONCE, self._cells + CELLS_PER_MS * (at - self._at))
        self._at = at
        if changes.search is Search.NARROW or changes.new_cells > self._cells:
            return changes.search
        self._cells -= changes.new_cells
        return Search.THOROUGH
