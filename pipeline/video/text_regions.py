"""Finds the lines of text in a frame, and remembers what was read in them. Only child processes import this module.

Recognition is the expensive step, so a line is read once, however often it scrolls or its window moves or reappears.
Lines are found by cutting the frame recursively along empty rows and columns (an "XY cut"). Where that fails, as
between overlapping windows or on a wallpaper, they are the groups of edges that touch.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

Grey = NDArray[np.uint8]
Mask = NDArray[np.bool_]

_EDGE: Final = 32
"""The step in brightness that marks an edge. Compression noise stays below it."""
_DIFFERENT: Final = 64
"""The difference in one pixel that tells two pictures of a line apart."""
_RULE: Final = 32
"""The height from which a vertical edge is a border or a scroll bar, and not a letter."""
_SMALLEST: Final = 6
_LINE_HEIGHT: Final = 28
"""A taller region may contain several lines."""
_REDUCTION: Final = 3
_COLUMN_GAP: Final = 8
_WORD_GAP: Final = 20
_PICTURE_HEIGHT: Final = 200
"""A taller group of edges is a picture."""


class TextRegion(NamedTuple):
    """A rectangle of a frame that may contain text."""

    top: int
    left: int
    height: int
    width: int

    @property
    def is_line(self) -> bool:
        """Whether the region is too low for several lines."""
        return self.height <= _LINE_HEIGHT

    def crop(self, grey: Grey) -> Grey:
        """Return the region's pixels."""
        return grey[self.top : self.top + self.height, self.left : self.left + self.width]


def find_regions(grey: Grey) -> list[TextRegion]:
    """Return the regions of a frame that may contain text, in reading order."""
    edges = np.zeros(grey.shape, np.bool_)
    edges[:, 1:] = _difference(grey[:, 1:], grey[:, :-1]) > _EDGE
    rules = _rules(edges)
    edges &= ~rules
    regions = []
    waiting = [TextRegion(0, 0, *grey.shape)]
    while waiting:
        region = waiting.pop()
        pieces = [piece for piece in _cut(edges, region) if min(piece.height, piece.width) >= _SMALLEST]
        if pieces != [region]:
            waiting += reversed(pieces)
        elif region.is_line:
            regions.append(region)
        else:
            regions += _groups(edges, rules, region)
    return regions


def find_headlines(grey: Grey) -> tuple[Grey, list[TextRegion]]:
    """Return a reduced frame, and its lines with letters so tall that `find_regions` cuts them into pieces."""
    reduced = np.ascontiguousarray(grey[::_REDUCTION, ::_REDUCTION])

    def is_one_tall_line(region: TextRegion) -> bool:  # and not small lines that the reduction has merged
        full = TextRegion(*(_REDUCTION * side for side in region)).crop(grey)
        rows = (_difference(full[:, 1:], full[:, :-1]) > _EDGE).any(axis=1)
        return any(length > _LINE_HEIGHT - 2 * _REDUCTION for _, length in _runs(rows, 1))

    return reduced, [region for region in find_regions(reduced) if region.is_line and is_one_tall_line(region)]


def _difference(first: Grey, second: Grey) -> Grey:
    difference: Grey = np.maximum(first, second) - np.minimum(first, second)
    return difference


def _rules(edges: Mask) -> Mask:
    """Return the pixels of long vertical edges, which would join all the lines beside them into one region."""
    steps = [1 << power for power in range(_RULE.bit_length() - 1)]
    rules = np.pad(edges, ((0, _RULE), (0, 0)))
    for step in steps:
        rules[:-step] &= rules[step:]
    for step in steps:
        rules[step:] |= rules[:-step]
    return rules[:-_RULE]


def _cut(edges: Mask, region: TextRegion) -> list[TextRegion]:
    """Split a region at its empty rows, or else at its wide empty columns, and trim the empty margins."""
    top, left, height, width = region
    inside = edges[top : top + height, left : left + width]
    rows = _runs(inside.any(axis=1), 2 if region.is_line else 1)
    if rows != [(0, height)]:
        return [TextRegion(top + start, left, length, width) for start, length in rows]
    used = inside.any(axis=0)
    widest = int(np.diff(np.flatnonzero(used)).max(initial=1)) - 1
    gap = 2 * height if region.is_line else max(_COLUMN_GAP, widest)
    return [TextRegion(top, left + start, height, length) for start, length in _runs(used, gap)]


def _runs(used: Mask | np.bool_, gap: int) -> list[tuple[int, int]]:
    """Return the start and length of each run of used places. Runs are separated by at least `gap` unused ones."""
    indexes = np.flatnonzero(used)
    runs = np.split(indexes, np.flatnonzero(np.diff(indexes) > gap) + 1) if indexes.size else []
    return [(int(run[0]), int(run[-1] - run[0]) + 1) for run in runs]


def _groups(edges: Mask, rules: Mask, region: TextRegion) -> list[TextRegion]:
    """Return the bounding boxes of the runs of edges that overlap from row to row. A run never crosses a rule.

    This labels connected components, on runs instead of pixels, because there are far fewer. A run is the edges of one
    row that are at most _WORD_GAP apart, which joins the letters and words of a line. A union-find structure then joins
    each run with those that touch it in the row above.

    The runs are sorted by row and column. The first run that can touch the current one therefore only moves forwards,
    and the pass takes linear time.
    """
    inside = np.s_[region.top : region.top + region.height, region.left : region.left + region.width]
    rows, columns = np.nonzero(edges[inside])
    # The number of rule pixels to the left of each edge. It changes between two edges if a rule separates them.
    crossed = rules[inside].cumsum(axis=1, dtype=np.int32)[rows, columns]
    starts = np.flatnonzero(np.r_[True, (np.diff(rows) > 0) | (np.diff(columns) > _WORD_GAP) | (np.diff(crossed) > 0)])
    ends = np.r_[starts[1:], len(rows)] - 1
    runs = np.column_stack([rows[starts], columns[starts], columns[ends]]).tolist()
    parents = list(range(len(runs)))

    def root(number: int) -> int:
        while parents[number] != number:
            parents[number] = parents[parents[number]]  # halving the path keeps later searches short
            number = parents[number]
        return number

    first = 0
    for number, (row, left, right) in enumerate(runs):
        while (runs[first][0], runs[first][2]) < (row - 1, left - 1):
            first += 1
        above = first
        while runs[above][0] == row - 1 and runs[above][1] <= right + 1:
            parents[root(number)] = root(above)
            above += 1
    boxes = dict[int, tuple[int, int, int, int]]()
    for number, (row, left, right) in enumerate(runs):
        top, first_column, _, last_column = boxes.get(root(number), (row, left, row, right))
        boxes[root(number)] = top, min(first_column, left), row, max(last_column, right)
    return [
        TextRegion(region.top + top, region.left + left, bottom - top + 1, right - left + 1)
        for top, left, bottom, right in boxes.values()
        if _SMALLEST <= bottom - top + 1 <= _PICTURE_HEIGHT and right - left + 1 >= _SMALLEST
    ]


def as_dark_on_white(grey: Grey, region: TextRegion) -> Grey:
    """Return a region as dark text on white with a margin, whatever its colours."""
    around = TextRegion(max(0, region.top - 1), max(0, region.left - 2), region.height + 2, region.width + 4)
    pixels = around.crop(grey)
    ink = np.abs(pixels - np.median(pixels).astype(np.float32))
    # The words of one line can differ in colour, so the contrast is stretched locally.
    strongest = np.lib.stride_tricks.sliding_window_view(np.pad(ink.max(axis=0), 8), 17).max(axis=1)
    ink *= 255 / np.maximum(strongest, 2 * _EDGE)
    side = 0 if region.is_line else 6  # Tesseract reads punctuation into the empty ends of a line
    return np.pad((255 - ink).astype(np.uint8), ((3, 3), (side, side)), constant_values=255)


@dataclass
class _Known:
    pixels: Grey
    text: str
    seen_ms: int


class RegionMemory:
    """The text of recently seen regions, which are recognised by their pixels wherever they appear."""

    def __init__(self) -> None:
        self._by_size = defaultdict[tuple[int, int], list[_Known]](list)

    def recall(self, grey: Grey, region: TextRegion, ms: int) -> str | None:
        """Return the text of a region, or None if it has not been read."""
        for known, rect in self._candidates(region):
            pixels = rect.crop(grey)
            if pixels.shape == known.pixels.shape and _difference(pixels, known.pixels).max() < _DIFFERENT:
                known.seen_ms = ms
                return known.text
        return None

    def _candidates(self, region: TextRegion) -> Iterator[tuple[_Known, TextRegion]]:
        """Yield the known regions of nearly this size, and where they would be: noise can move each side by a pixel."""
        for taller, wider in product((0, -1, 1), repeat=2):
            size = region.height + taller, region.width + wider
            for known, up, back in product(self._by_size.get(size, ()), {0, taller}, {0, wider}):
                yield known, TextRegion(region.top - up, region.left - back, *size)

    def remember(self, grey: Grey, region: TextRegion, text: str, ms: int) -> None:
        """Store the text that was read in a region."""
        self._by_size[region.height, region.width].append(_Known(region.crop(grey).copy(), text, ms))

    def forget_before(self, ms: int) -> None:
        """Drop the regions that were last seen before a time."""
        for size, known in list(self._by_size.items()):
            known[:] = [each for each in known if each.seen_ms >= ms]
            if not known:
                del self._by_size[size]
