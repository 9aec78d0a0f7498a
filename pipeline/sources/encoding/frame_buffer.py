"""The last picture of a screen, as grabbed and as the encoder needs it. Only changed parts are copied and converted."""

import ctypes
import math
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, NamedTuple

import av
import numpy as np
from av.video.reformatter import Colorspace, VideoReformatter

from pipeline.sources.encoding import cells, softening
from pipeline.sources.encoding.encoders import FAR_PIXELS, NEAR_PIXELS, WIDE_PIXELS, Search
from pipeline.sources.rectangles import Rect
from pipeline.sources.source import GrabError, Picture
from pipeline.video.tile_layer import Pixels, planes_of

_LARGE_CELLS: Final = 256
"""The size of a change from which it pays to examine how it moved."""
_MOSTLY: Final = 7 / 8

_memcmp: Final = ctypes.CDLL(None).memcmp
_memcmp.argtypes = [ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t]
_ROW_STEP: Final = 13
"""The distance between the examined rows. It is a prime, so that they do not all fall between lines of text."""
_EDGE: Final = 12
"""The step between neighbouring pixels that the encoder's quantiser begins to preserve."""
_SMOOTH_SHARE: Final = 0.005
_PROBE: Final = (4, 48)
"""The rows and columns of a piece that is searched for in the previous picture."""
_PROBES: Final = 3


class Difference:
    """The difference between two pictures of one size."""

    def __init__(self, new: Pixels, old: Pixels) -> None:
        self._new, self._old = new, old
        green = np.subtract(new[::_ROW_STEP, :, 1], old[::_ROW_STEP, :, 1], dtype=np.int16)
        self._edges = np.abs(green[:, 1:] - green[:, :-1]) > _EDGE

    @property
    def is_smooth(self) -> bool:
        """Whether the difference has so few edges that it is cheap to encode, whatever may have moved."""
        return bool(np.count_nonzero(self._edges) <= _SMOOTH_SHARE * self._edges.size)

    def scrolled_by(self) -> int:
        """Guess how many rows further down the new picture's content was in the old one. Return 0 if it was not."""
        edges = np.flatnonzero(self._edges)
        rows, columns = _PROBE
        for probe in range(1, _PROBES + 1) if edges.size else ():
            row, left = divmod(int(edges[edges.size * probe // (_PROBES + 1)]), self._edges.shape[1])
            top, strip = row * _ROW_STEP, slice(left, left + columns)
            piece = self._new[top : top + rows, strip]
            if (piece != piece[0, 0]).any():  # a blank piece would match anywhere
                old_row, offset = divmod(self._old[:, strip].tobytes().find(piece.tobytes()), piece[0].size)
                if old_row >= 0 and not offset:
                    return int(old_row - top)
        return 0


class Changes(NamedTuple):
    """The difference between two frames."""

    cells: cells.Cells
    rects: Sequence[Rect]
    """Pixels that include those cells."""
    search: Search
    """How far the encoder should search for motion."""
    new_cells: int
    """How many of the cells have fine detail that was not on the screen before."""


class FrameBuffer:
    """Collects the changes of pictures of one size."""

    def __init__(self, width: int, height: int) -> None:
        self._whole = Rect(0, 0, width, height)
        self.size = width + width % 2, height + height % 2
        """The size of the video. H.264 requires even sizes, so there may be a black row or column."""
        grid = cells.count(height), cells.count(width)
        self.pixels: Pixels = np.zeros((cells.CELL * grid[0], cells.CELL * grid[1], 4), np.uint8)
        """The picture, padded to whole cells."""
        self.frame = av.VideoFrame(*self.size, "yuv420p")
        self._planes = planes_of(self.frame)
        self._changed: cells.Cells = np.ones(grid, np.bool_)
        self._smooth = self._scrolled = 0
        """The number of changed cells whose difference has no fine detail, and the longest scrolling distance."""
        self._is_empty = True
        self._new: cells.Cells = np.zeros(grid, np.bool_)
        """The changed cells that the encoder cannot take from its previous frame."""
        self.soft: cells.Cells = np.zeros(grid, np.bool_)
        """The cells in which the frame may have less detail than the picture."""

    def update(self, picture: Picture) -> list[Rect]:
        """Take over a picture, and return the parts that differ from the previous one, as rectangles of cells.

        Raises GrabError for a picture of another size.
        """
        if picture.pixels.shape[1::-1] != self._whole.size:
            raise GrabError("the screen changed its size while it was being copied")
        if self._is_empty:
            self._is_empty = False
            self.pixels[self._whole.slices] = picture.pixels
            self._convert(everything := cells.enclosing(self._whole))
            return [everything]
        rects = [self._whole] if picture.damage is None else picture.damage
        changed = list[Rect]()
        for block in (cells.enclosing(part) for rect in rects if not (part := rect.within(self._whole)).is_empty):
            index = cells.in_pixels(block).within(self._whole).slices
            if picture.damage is None and _is_identical(picture.pixels, self.pixels[index]):
                break
            differing = cells.differing(picture.pixels[index], self.pixels[index])
            self._changed[block.slices] |= differing
            for band in cells.bands(differing):
                changed.append(band.moved(block.left, block.top))
                self._replace(changed[-1], picture.pixels)
        return changed

    def take_changes(self) -> Changes:
        """Return what has changed since the last call."""
        changed, self._changed = self._changed, np.zeros(self._changed.shape, np.bool_)
        search = Search.FAR if self._scrolled > WIDE_PIXELS else Search.WIDE
        if 0 < self._scrolled <= NEAR_PIXELS:
            search = Search.NEAR
        elif not self._scrolled and self._smooth > _MOSTLY * np.count_nonzero(changed):
            search = Search.NARROW
        self._smooth = self._scrolled = 0
        new_cells = int(np.count_nonzero(self._new))
        self._new[:] = False
        rects = [self._in_video(band) for band in cells.bands(changed)]
        return Changes(changed, rects, search, new_cells)

    def soften_if_larger(self, size: float) -> None:
        """Remove the detail from the changes since `take_changes`, if they would take more than `size` bytes."""
        if 2 * softening.CELL_BYTES * np.count_nonzero(self._new) <= size:
            return
        parts = {block: self._planes[0][self._in_video(block).slices] for block in cells.rectangles(self._new)}
        if sum(map(softening.estimate_bytes, parts.values())) > size:
            for block, luma in parts.items():
                softening.soften(luma)
                self.soft[block.slices] = True

    def sharpen(self, size: float, moving: cells.Cells) -> list[Rect]:
        """Restore about `size` bytes of detail, from the top and outside the moving cells. Return where."""
        chosen = self.soft & ~moving
        numbers = np.flatnonzero(chosen)
        chosen.flat[numbers[max(1, int(min(size / softening.CELL_BYTES, numbers.size))) :]] = False
        for block in cells.rectangles(chosen):
            self._convert(block)
        return [self._in_video(band) for band in cells.bands(chosen)]

    def _replace(self, block: Rect, new: Pixels) -> None:
        """Copy and convert a rectangle of cells.

        A large change is first classified, to save work here and in the encoder. A smooth one is cheap to encode. If it
        has scrolled, the converted pixels are moved, and only the rest is converted. `unconverted` is what still needs
        converting, and `unpredicted` what the encoder will not find in its previous frame, which alone counts towards
        softening.

        Afterwards the frame shows the new pixels in every cell of the block, except for detail in cells that are marked
        soft.
        """
        part = cells.in_pixels(block).within(self._whole).slices
        unconverted = unpredicted = [block]
        if math.prod(block.size) >= _LARGE_CELLS:
            difference = Difference(new[part], self.pixels[part])
            shift = 0 if difference.is_smooth else difference.scrolled_by()
            if difference.is_smooth:
                self._smooth += int(np.count_nonzero(self._changed[block.slices]))
                unpredicted = []
            elif shift:
                self._scrolled = max(self._scrolled, abs(shift))
                has_soft = self.soft.any()  # soft cells must move as they are, or the encoder finds nothing
                is_near = abs(shift) <= FAR_PIXELS
                is_moved = is_near if has_soft else not shift % 2  # two rows share their colour
                if is_moved:
                    unconverted = self._scroll(block, new, shift)
                    self.soft[block.slices] = has_soft
                if is_near:
                    unpredicted = unconverted if is_moved else []
        for band in unpredicted:
            self._new[band.slices] |= self._changed[band.slices]
        self.pixels[part] = new[part]
        for band in unconverted:
            self._convert(band)

    def _scroll(self, block: Rect, new: Pixels, shift: int) -> list[Rect]:
        """Move what is already converted, which takes less time. Return the cells for which that was wrong."""
        bottom = (self._whole.bottom - max(0, shift)) // cells.CELL
        moved = block.within(Rect(block.left, cells.count(max(0, -shift)), block.right, bottom))
        if moved.is_empty:
            return [block]
        target = cells.in_pixels(moved).within(self._whole)
        is_wrong = np.ones(block.size[::-1], np.bool_)
        is_wrong[moved.top - block.top : moved.bottom - block.top] = cells.differing(
            new[target.slices], self.pixels[target.moved(0, shift).slices]
        )
        rect = self._in_video(moved)
        for to, source in zip(self._parts(rect), self._parts(rect.moved(0, shift)), strict=True):
            to[:] = source
        return [band.moved(block.left, block.top) for band in cells.bands(is_wrong)]

    def _convert(self, block: Rect) -> None:
        rect = self._in_video(block)
        # Averaging each 2×2 block needs no neighbouring pixels, so a part converts as in a whole frame, to within 1.
        converted = _reformatter(rect.size).reformat(
            av.VideoFrame.from_numpy_buffer(self.pixels[rect.slices], "bgra"),
            format="yuv420p",
            dst_colorspace=Colorspace.ITU709,
            dst_color_range="MPEG",
            interpolation="AREA",
            threads=1,
        )
        for part, new in zip(self._parts(rect), planes_of(converted), strict=True):
            part[:] = new
        self.soft[block.slices] = False

    def _in_video(self, block: Rect) -> Rect:
        return cells.in_pixels(block).within(Rect(0, 0, *self.size))

    def _parts(self, rect: Rect) -> list[Pixels]:
        """Return a rectangle's part of each plane of the frame."""
        half = Rect(*(edge // 2 for edge in rect)).slices
        return [self._planes[0][rect.slices], self._planes[1][half], self._planes[2][half]]


@lru_cache(32)
def _reformatter(_size: tuple[int, int]) -> VideoReformatter:
    """Return a converter for one size. Setting one up for another size takes longer than a small conversion."""
    return VideoReformatter()


def _is_identical(one: Pixels, other: Pixels) -> bool:
    """Compare pictures of one size quickly. Return False if they are not laid out for that."""
    return one.flags.c_contiguous and other.flags.c_contiguous and not _memcmp(one.ctypes, other.ctypes, one.nbytes)
