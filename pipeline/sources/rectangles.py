"""Screen rectangles, and the stripes that cover them in a frame."""

from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Any, Final, NamedTuple

STRIPE: Final = 8
_GREYS: Final = (0x58, 0x70)
_GRID: Final = 32


class Rect(NamedTuple):
    """A rectangle. `right` and `bottom` are exclusive."""

    left: int
    top: int
    right: int
    bottom: int

    def within(self, other: "Rect") -> "Rect":
        """Return the intersection with another rectangle, which may be empty."""
        return Rect(*map(max, self[:2], other[:2]), *map(min, self[2:], other[2:]))

    @property
    def is_empty(self) -> bool:
        """Whether the rectangle has no area."""
        return self.left >= self.right or self.top >= self.bottom

    def without(self, other: "Rect") -> "Iterator[Rect]":
        """Yield the parts outside `other`, as up to four rectangles."""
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

    @property
    def slices(self) -> tuple[slice, slice]:
        """The rows and columns, as an index into an array. The rectangle must have no negative edge."""
        return slice(self.top, self.bottom), slice(self.left, self.right)

    def rounded(self) -> "Rect":
        """Return the enclosing rectangle on a coarse grid, so that a moving window produces few distinct ones."""
        left = self.left // _GRID * _GRID
        top = self.top // _GRID * _GRID
        return Rect(left, top, -(-self.right // _GRID) * _GRID, -(-self.bottom // _GRID) * _GRID)

    def moved(self, x: int, y: int) -> "Rect":
        """Return the rectangle translated by x and y."""
        return Rect(self.left + x, self.top + y, self.right + x, self.bottom + y)


SCREEN: Final = Rect(0, 0, 1 << 15, 1 << 15)
"""A rectangle larger than any screen."""


def paint(picture: Any, rects: Iterable[Rect]) -> None:
    """Overwrite areas of an array of pixels with stripes, in place, so that none of the original pixels remain.

    The areas' upper and lower edges cut the picture into bands, within which every row is covered alike. A band's areas
    are painted from left to right, each from where the previous one ended. The stripes are diagonal because each row
    starts one pixel further into the pattern. That depends only on the pixel's place in the picture, so the stripes
    stand still when an area moves, and cost the encoder nothing.
    """
    height, width, pixel = picture.shape
    whole = Rect(0, 0, width, height)
    dark, light = (bytes((grey,)) * pixel * STRIPE for grey in _GREYS)
    stripes = (dark + light) * (width // (2 * STRIPE) + 2)
    cuts = {cut for rect in rects if not (cut := rect.within(whole)).is_empty}
    for top, bottom in pairwise(sorted({edge for cut in cuts for edge in (cut.top, cut.bottom)})):
        painted = 0  # paint each pixel once, even if areas overlap
        for left, right in sorted((cut.left, cut.right) for cut in cuts if cut.top <= top and bottom <= cut.bottom):
            begin = max(left, painted)
            if right <= begin:
                continue
            length = (right - begin) * pixel
            for row in range(top, bottom):
                shift = (begin + row) % (2 * STRIPE) * pixel
                picture[row, begin:right].data.cast("B")[:] = stripes[shift : shift + length]
            painted = right
