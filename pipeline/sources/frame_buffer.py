"""The last picture of a screen, as grabbed and as the encoder needs it. Only changed parts are copied and converted."""

from collections.abc import Sequence

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from pipeline.sources import cells
from pipeline.sources.cells import CELL, Cells
from pipeline.sources.rectangles import Rect
from pipeline.sources.source import Picture
from pipeline.video.tile_layer import Pixels


class FrameBuffer:
    """Collects the changes of pictures of one size."""

    def __init__(self, width: int, height: int) -> None:
        self._whole = Rect(0, 0, width, height)
        self.size = width + width % 2, height + height % 2
        """The size of the video. H.264 requires even sizes, so there may be a black row or column."""
        grid = cells.count(height), cells.count(width)
        self.pixels: Pixels = np.zeros((CELL * grid[0], CELL * grid[1], 4), np.uint8)
        """The picture, padded to whole cells."""
        self.frame = av.VideoFrame(*self.size, "yuv420p")
        self._planes = _planes(self.frame)
        self._changed: Cells = np.ones(grid, np.bool_)
        self._is_empty = True
        self._reformatter = VideoReformatter()

    def update(self, picture: Picture) -> list[Rect]:
        """Take over a picture, and return the parts that differ from the previous one, as rectangles of cells."""
        places = [self._whole] if picture.damage is None or self._is_empty else picture.damage
        found = list[Rect]()
        for block in (cells.enclosing(part) for place in places if not (part := place.within(self._whole)).is_empty):
            part = cells.in_pixels(block).within(self._whole).slices
            differing = cells.differing(picture.pixels[part], self.pixels[part])
            self._changed[block.slices] |= differing
            for band in cells.bands(differing):
                found.append(band.moved(block.left, block.top))
                part = cells.in_pixels(found[-1]).within(self._whole).slices
                self.pixels[part] = picture.pixels[part]
        if self._is_empty:
            self._is_empty = False
            return [cells.enclosing(self._whole)]
        return found

    def convert(self) -> tuple[Cells, Sequence[Rect]]:
        """Bring `frame` up to date. Return the cells that changed since the last call, and pixels that include them."""
        changed, self._changed = self._changed, np.zeros_like(self._changed)
        places = [cells.in_pixels(band).within(Rect(0, 0, *self.size)) for band in cells.bands(changed)]
        for place in places:
            # Averaging each 2×2 block needs no neighbouring pixels, so a part converts exactly as in a whole frame.
            converted = self._reformatter.reformat(
                av.VideoFrame.from_numpy_buffer(self.pixels[place.slices], "bgra"),
                format="yuv420p",
                dst_colorspace="ITU709",
                dst_color_range="MPEG",
                interpolation="AREA",
                threads=1,
            )
            half = Rect(*(edge // 2 for edge in place))
            for plane, part, new in zip(self._planes, (place, half, half), _planes(converted), strict=True):
                plane[part.slices] = new
        return changed, places


def _planes(frame: av.VideoFrame) -> list[Pixels]:
    return [np.ndarray((plane.height, plane.width), np.uint8, plane, 0, (plane.line_size, 1)) for plane in frame.planes]
