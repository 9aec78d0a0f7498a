"""Rectangles of a screen, and the stripes that cover them in a picture."""

from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Any, Final, NamedTuple

STRIPE: Final = 8
_GREYS: Final = (0x58, 0x70)
_GRID: Final = 32


class Rect(NamedTuple):
    """A rectangle from one corner to the other, which lies outside."""

    left: int
    top: int
    right: int
    bottom: int

    def within(self, other: "Rect") -> "Rect":
        """What both have; empty where it ends before it begins."""
        return Rect(*map(max, self[:2], other[:2]), *map(min, self[2:], other[2:]))

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing in it."""
        return self.left >= self.right or self.top >= self.bottom

    def without(self, other: "Rect") -> "Iterator[Rect]":
        """What is left of it, in up to four parts."""
        cut = self.within(other)
        if cut.is_empty:
            yield self
            return
        parts = (
            Rect(self.left, self.top, self.right, cut.top),
            Rect(self.left, cut.bottom, self.right, self.bottom),
            Rect(self.left, cut.top, cut.left, cut.bottom),
            Rect(cut.right, cut.top, self.right, cut.bottom),
        )
        yield from (part for part in parts if not part.is_empty)

    @property
    def size(self) -> tuple[int, int]:
        """Width and height."""
        return self.right - self.left, self.bottom - self.top

    def rounded(self) -> "Rect":
        """One around it on a coarse grid: what moves has few of them."""
        left, top = self.left // _GRID * _GRID, self.top // _GRID * _GRID
        return Rect(left, top, -(-self.right // _GRID) * _GRID, -(-self.bottom // _GRID) * _GRID)

    def moved(self, x: int, y: int) -> "Rect":
        """The same elsewhere."""
        return Rect(self.left + x, self.top + y, self.right + x, self.bottom + y)


SCREEN: Final = Rect(0, 0, 1 << 15, 1 << 15)
"""More than any has."""


def paint(picture: Any, places: Iterable[Rect]) -> None:
    """Stripes in the picture's own pixels, so that nothing of what was there is left."""
    plane = picture.planes[0]
    pixel = picture.format.padded_bits_per_pixel // 8
    whole, line = Rect(0, 0, picture.width, picture.height), plane.line_size
    pixels = memoryview(plane).cast("B")
    dark, light = (bytes((grey,)) * pixel * STRIPE for grey in _GREYS)
    stripes = (dark + light) * (picture.width // (2 * STRIPE) + 2)
    cuts = {cut for one in places if not (cut := one.within(whole)).is_empty}
    for top, bottom in pairwise(sorted({edge for one in cuts for edge in (one.top, one.bottom)})):
        painted = 0  # each pixel once, however many places have it
        for left, right in sorted((one.left, one.right) for one in cuts if one.top <= top and bottom <= one.bottom):
            begin, length = max(left, painted), (right - max(left, painted)) * pixel
            for row in range(top, bottom) if length > 0 else ():
                start, shift = row * line + begin * pixel, (begin + row) % (2 * STRIPE) * pixel
                pixels[start : start + length] = stripes[shift : shift + length]
            painted = max(painted, right)
