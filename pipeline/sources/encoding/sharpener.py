"""Decides which cells get lossless tiles (pipeline.video.tiles), and when, without I/O.

    changed ── still for SETTLE_MS ──→ settled ─┬─ the decoder has these pixels, here or scrolled: copy them
       ↑                                        ├─ fine coloured detail: pending ──→ sent as an image
       └──────── hidden at once ────────────────┴─ otherwise the video is good enough

After a keyframe, all tiles are sent again for decoders that start there. Other decoders keep theirs meanwhile.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np

from pipeline.sources.encoding import cells
from pipeline.sources.rectangles import Rect
from pipeline.video.tile_layer import Pixels, encode_image
from pipeline.video.tiles import Region, TileCopy, TileImage, TileUpdate

SETTLE_MS: Final = 250
"""How long a cell must be unchanged. Scrolling and video then get no tiles, which would be obsolete at once."""
_ROUND_MS: Final = 200
"""Cells settle in rounds, because examining a few of them costs almost as much as examining many."""
DETAIL_MIN: Final = 150
"""The mean squared step in colour between neighbouring pixels above which subsampling alone costs about 37 dB."""
NOISE_BYTES: Final = 2 * cells.CELL * cells.CELL
"""The compressed size of a cell above which it is noise, not text, and is left to the video."""
_TEXT_BYTES: Final = 48
"""The usual compressed size of a cell of text."""
_BATCH: Final = 256
"""The number of cells that are examined together, which fit into the CPU's cache."""
_WITH_BORDER: Final = np.arange(-1, cells.CELL + 1)
_SAMPLES: Final = 16
_SHIFTS: Final = 3
"""How many cells are searched for in the stored picture, and how many scrolling distances are then tried."""


class TileBudget(NamedTuple):
    """The limits for the images of one frame. The rest follows with the next frames."""

    cells: int
    size: int


LIVE: Final = TileBudget(cells=1_000, size=16_000)
"""A frame of this size delays the echo of a key by 32 ms at 4 Mbit/s."""
RECORDED: Final = TileBudget(cells=4_000, size=400_000)


class Sharpener:
    """Produces the tile updates of one segment."""

    def __init__(self, pixels: Pixels, size: tuple[int, int], budget: TileBudget) -> None:
        """`pixels` is the frame buffer, which the caller keeps current, and `size` is that of the video."""
        self._pixels = pixels
        self._frame = Rect(0, 0, *size)
        self.budget = budget
        self._cell_bytes = float(_TEXT_BYTES)
        grid = pixels.shape[0] // cells.CELL, pixels.shape[1] // cells.CELL
        self._changed_at = np.zeros(grid, np.int64)
        self._unsettled: cells.Cells = np.zeros(grid, np.bool_)
        self._pending = self._unsettled.copy()
        self._shown = self._unsettled.copy()
        self._stored = self._unsettled.copy()
        """The cells in which some decoder may show a tile, and those in which it may have one stored."""
        self._snapshot = np.zeros_like(pixels)
        self._reusable = self._unsettled.copy()
        """Each cell as it last settled, and the cells for which every decoder has stored that or needs no tile."""
        self._examined_at = 0
        self.due: int | None = None
        """The time at which there is work without a further change of the screen, if any."""

    def update(self, changed: cells.Cells, at: int) -> TileUpdate:
        """Return the update for the frame at time `at`, in which the given cells differ from the previous frame."""
        hidden = changed & self._shown
        self._shown &= ~changed
        self._pending &= ~changed
        self._unsettled |= changed
        self._changed_at[changed] = at
        update = TileUpdate(hidden=self._regions(hidden))
        if self.due is not None and self.due <= at:
            self._examined_at = at
            copies, erased = self._settle(self._unsettled & (self._changed_at <= at - SETTLE_MS))
            update = TileUpdate(update.hidden, copies, erased, self._take_images())
        self._schedule(at)
        return update

    def restart(self, at: int) -> None:
        """Note that a decoder may start with the next frame, and so has no tiles."""
        self._pending |= self._shown
        self._reusable &= ~self._stored
        self._schedule(at)

    def _schedule(self, at: int) -> None:
        if self._pending.any():
            self.due = at + 1
        else:
            waiting = self._changed_at[self._unsettled]
            self.due = max(int(waiting.min()) + SETTLE_MS, self._examined_at + _ROUND_MS) if waiting.size else None

    def _settle(self, still: cells.Cells) -> tuple[tuple[TileCopy, ...], tuple[Region, ...]]:
        """Decide about cells that have stopped changing. Return the copies and the regions to erase."""
        if not still.any():
            return (), ()
        self._unsettled &= ~still
        wanted = _with_colour_detail(self._pixels, still)
        copies = list[TileCopy]()
        missing = wanted.copy()
        for shift in self._likely_shifts(missing):
            matching = self._matching(missing, shift)
            missing &= ~matching
            copies += [TileCopy(region, region.x, region.y + shift) for region in self._regions(matching)]
        copied = wanted & ~missing
        erased = still & ~wanted & self._stored
        _by_cell(self._snapshot)[still] = _by_cell(self._pixels)[still]
        self._stored = self._stored & ~erased | copied
        self._shown |= copied
        self._reusable = (self._reusable | still) & ~missing
        self._pending |= missing
        return tuple(copies), self._regions(erased)

    def _likely_shifts(self, missing: cells.Cells) -> Iterator[int]:
        """Yield how far below their present place the missing cells may be stored. `missing` shrinks meanwhile."""
        if not missing.any() or not (self._stored & self._reusable).any():
            return
        yield 0
        positions = np.argwhere(missing).tolist()
        votes = Counter[int]()
        for row, column in positions[:: len(positions) // _SAMPLES + 1]:
            left, top = cells.CELL * column, cells.CELL * row
            strip = self._snapshot[:, left : left + cells.CELL].tobytes()
            if (offset := strip.find(self._pixels[top : top + cells.CELL, left : left + cells.CELL].tobytes())) >= 0:
                votes[offset // (4 * cells.CELL) - top] += 1
        yield from (shift for shift, _ in votes.most_common(_SHIFTS))

    def _matching(self, missing: cells.Cells, shift: int) -> cells.Cells:
        """Return the missing cells whose pixels every decoder has stored `shift` pixels further down."""
        matching = np.zeros_like(missing)
        possible = Rect(0, cells.count(max(0, -shift)), missing.shape[1], (self._frame.bottom - shift) // cells.CELL)
        for band in cells.bands(missing):
            if not (block := band.within(possible if shift else band)).is_empty:
                rect = cells.in_pixels(block)
                same = ~cells.differing(self._pixels[rect.slices], self._snapshot[rect.moved(0, shift).slices])
                for rows in {shift // cells.CELL, cells.count(shift)}:
                    same &= self._reusable[block.moved(0, rows).slices]
                matching[block.slices] = same
        return matching & missing

    def _take_images(self) -> tuple[TileImage, ...]:
        """Encode as many pending cells as the budget allows, those without a visible tile first.

        The size is known only after encoding, so the number of cells is guessed from the last size of a cell. A result
        of up to 1.5 times the budget is accepted, because encoding again costs more than it saves. A larger one
        corrects the guess, and the list shrinks by at least a third, down to one cell.

        A cell that compresses like noise leaves the pending ones without an image, or a photograph would be tried in
        every frame.
        """
        if not self._pending.any():
            return ()
        order = np.concatenate([np.flatnonzero(self._pending & part) for part in (~self._shown, self._shown)])
        while True:
            order = order[: max(1, min(self.budget.cells, int(self.budget.size / self._cell_bytes)))]
            chosen = np.zeros_like(self._pending)
            chosen.flat[order] = True
            images = {band: self._encode(band, chosen) for band in cells.bands(chosen)}
            size = sum(len(image.data) for image in images.values())
            self._cell_bytes = max(size / order.size, _TEXT_BYTES / 2)
            if size > 1.5 * self.budget.size and order.size > 1:
                continue
            self._pending &= ~chosen
            for band, image in tuple(images.items()):
                if len(image.data) > NOISE_BYTES * max(2, int(chosen[band.slices].sum())):
                    chosen[band.slices] = False
                    del images[band]
            self._shown |= chosen
            self._stored |= chosen
            self._reusable |= chosen
            return tuple(images.values())

    def _encode(self, band: Rect, chosen: cells.Cells) -> TileImage:
        rect = cells.in_pixels(band).within(self._frame)
        width, height = rect.size
        is_opaque = chosen[band.slices].repeat(cells.CELL, 0).repeat(cells.CELL, 1)[:height, :width, None]
        pixels = self._pixels[rect.slices].copy()
        pixels[..., 3] = 255
        pixels.view(np.uint32)[:] *= is_opaque
        return TileImage(Region(rect.left, rect.top, width, height), encode_image(pixels))

    def _regions(self, flags: cells.Cells) -> tuple[Region, ...]:
        if not flags.any():
            return ()
        rects = (cells.in_pixels(block).within(self._frame) for block in cells.rectangles(flags))
        return tuple(Region(rect.left, rect.top, *rect.size) for rect in rects)


def _by_cell(pixels: Pixels) -> Pixels:
    """Return a view that is indexed by a cell's row and column."""
    return pixels.reshape(-1, cells.CELL, pixels.shape[1] // cells.CELL, 4 * cells.CELL).swapaxes(1, 2)


def _with_colour_detail(pixels: Pixels, among: cells.Cells) -> cells.Cells:
    """Return those of some cells whose colour changes sharply between pixels, also across their borders."""
    height, width, _ = pixels.shape
    words = pixels.view(np.uint32).ravel()
    mask = np.zeros_like(among)
    numbers = np.flatnonzero(among)
    for start in range(0, numbers.size, _BATCH):
        batch = numbers[start : start + _BATCH]
        rows, columns = (cells.CELL * part[:, None] + _WITH_BORDER for part in np.divmod(batch, among.shape[1]))
        offsets = width * rows.clip(0, height - 1)[:, :, None] + columns.clip(0, width - 1)[:, None, :]
        squares = words.take(offsets)
        # Most cells are grey or flat, which is much quicker to see.
        has_colour = ((squares ^ squares >> 8) & 0xFFFF).any((1, 2)) & (squares != squares[:, :1, :1]).any((1, 2))
        batch, blocks = batch[has_colour], squares[has_colour][..., None].view(np.uint8)
        energy = np.zeros(batch.size, np.float32)
        for channel in (0, 2):
            colour = np.subtract(blocks[..., channel], blocks[..., 1], dtype=np.float32)
            for steps in (colour[:, 1:] - colour[:, :-1], colour[:, :, 1:] - colour[:, :, :-1]):
                energy += np.einsum("nij,nij->n", steps, steps)
        mask.flat[batch] = energy > DETAIL_MIN * cells.CELL * cells.CELL
    return mask
