"""Masks over a frame's grid of 16×16 pixel cells, which are H.264's macroblocks."""

from collections.abc import Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray

from pipeline.sources.rectangles import Rect
from pipeline.video.tile_layer import Pixels

CELL: Final = 16

Cells = NDArray[np.bool_]
"""One flag for each cell, by row and column."""


def count(pixels: int) -> int:
    """Return how many cells cover a length."""
    return -(-pixels // CELL)


def enclosing(rect: Rect) -> Rect:
    """Return the cells that a rectangle of pixels touches."""
    return Rect(rect.left // CELL, rect.top // CELL, count(rect.right), count(rect.bottom))


def in_pixels(cells: Rect) -> Rect:
    """Convert a rectangle of cells to pixels."""
    return Rect(*(CELL * edge for edge in cells))


def differing(new: Pixels, old: Pixels) -> Cells:
    """Compare two pictures of the same size, and return the cells in which they differ."""
    height, width = new.shape[:2]
    rows, columns = count(height), count(width)
    word = np.uint32 if width % 2 else np.uint64  # two pixels at a time are a seventh faster
    new_words, old_words = (pixels.reshape(height, 4 * width).view(word) for pixels in (new, old))
    flags = np.zeros((rows * CELL, columns * CELL * 4 // new_words.itemsize), np.bool_)
    np.not_equal(new_words, old_words, out=flags[:height, : new_words.shape[1]])
    # Eight flags at a time: reducing booleans along a short axis is ten times slower.
    groups = np.bitwise_or.reduce(flags.view(np.uint64).reshape(rows, CELL, -1), axis=1)
    cells: Cells = (groups[:, ::2] | groups[:, 1::2] if width % 2 else groups) != 0
    return cells


def bands(cells: Cells) -> Iterator[Rect]:
    """Yield the bounding box of each run of rows that contain a flag."""
    for top, bottom in runs(np.logical_or.reduce(cells, axis=1)):
        columns = np.logical_or.reduce(cells[top:bottom]).tobytes()
        yield Rect(columns.find(1), top, columns.rfind(1) + 1, bottom)


def rectangles(cells: Cells) -> Iterator[Rect]:
    """Yield disjoint rectangles that cover exactly the flagged cells."""
    for band in bands(cells):
        tops = dict[tuple[int, int], int]()
        for row in range(band.top, band.bottom + 1):
            spans = [*runs(cells[row])] if row < band.bottom else []
            yield from (
                Rect(left, top, right, row) for (left, right), top in tops.items() if (left, right) not in spans
            )
            tops = {span: tops.get(span, row) for span in spans}


def runs(flags: Cells) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each run of set flags in one dimension."""
    data = flags.tobytes() + b"\0"
    end = 0
    while (start := data.find(1, end)) >= 0:
        end = data.find(0, start)
        yield start, end
