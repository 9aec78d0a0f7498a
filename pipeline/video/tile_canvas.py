"""Draws tiles over decoded frames in full colour resolution, and measures how far the two differ.

The recorder makes a tile and the video under it from the same pixels. Once the tile's colour is subsampled like the
video's, only the encoder's quantisation separates them. Only child processes import this module.
"""

from collections.abc import Sequence
from typing import Final

import av
import numpy as np
from av.video.reformatter import Colorspace, VideoReformatter
from numpy.typing import NDArray

from pipeline.video.reencode import COLOUR_TAGS
from pipeline.video.tile_layer import TileLayer, planes_of

BLOCK: Final = 8
"""The side of the squares that are compared, in pixels. It is about the size of a character."""

Plane = NDArray[np.uint8]


class TileCanvas:
    """The sharp picture of a video with one frame size. Only the rows that change are drawn and compared again."""

    def __init__(self, width: int, height: int) -> None:
        self.size = width, height
        self._layer = TileLayer(width, height)
        self._drawn = self._layer.shown.copy()
        self._is_updated = False
        self._under: list[Plane] = []
        """The planes of the previous frame."""
        self._picture = av.VideoFrame(width, height, "yuv444p")
        self._reformatter = VideoReformatter()
        self._rows_with_tiles = np.zeros(height, np.bool_)
        self.errors = np.zeros((-(-height // BLOCK), -(-width // BLOCK)), np.float32)
        """For each block, the root mean square of the difference in 8-bit levels, in the plane where it is largest."""

    @property
    def has_tiles(self) -> bool:
        """Whether the last drawn picture shows any tile."""
        return bool(self._rows_with_tiles.any())

    def advance(self, payloads: Sequence[bytes], *, is_key: bool) -> None:
        """Apply the encoded updates of the next frame. Raises MalformedVideoError."""
        self._layer.advance(payloads, is_key=is_key)
        self._is_updated |= is_key or bool(payloads)

    def draw(self, frame: av.VideoFrame) -> av.VideoFrame:
        """Return a frame with the current tiles drawn in, and update `errors`. It is valid until the next call."""
        if frame.format.name != "yuv420p" or frame.width % 2 or frame.height % 2:
            frame = frame.reformat(format="yuv444p")
        planes = planes_of(frame)
        rows = np.flatnonzero(self._changed_rows(planes))
        for run in np.split(rows, np.flatnonzero(np.diff(rows) > 2 * BLOCK) + 1) if rows.size else ():
            self._draw_rows(planes, slice(run[0] // BLOCK * BLOCK, (run[-1] // BLOCK + 1) * BLOCK))
        self._under = planes
        for name in COLOUR_TAGS:
            setattr(self._picture, name, getattr(frame, name))
        return self._picture

    def _changed_rows(self, planes: Sequence[Plane]) -> NDArray[np.bool_]:
        height = self.size[1]
        changed = np.full(height, [plane.shape for plane in planes] != [plane.shape for plane in self._under])
        if not changed.any():
            for new, old in zip(planes, self._under, strict=True):
                changed |= (new != old).any(axis=1).repeat(height // len(new))
        if self._is_updated:
            changed |= (self._layer.shown.view(np.uint32) != self._drawn.view(np.uint32)).any(axis=(1, 2))
            self._is_updated = False
        return changed

    def _draw_rows(self, planes: Sequence[Plane], rows: slice) -> None:
        targets = [plane[rows] for plane in planes_of(self._picture)]
        for target, plane in zip(targets, planes, strict=True):
            if len(plane) == self.size[1]:
                target[:] = plane[rows]
            else:  # repeating each sample keeps the mean of every 2×2 block, which is what is compared
                doubled = plane[rows.start // 2 : rows.stop // 2] * np.uint16(0x101)
                target[::2] = target[1::2] = doubled.view(np.uint8)
        shown = self._drawn[rows] = self._layer.shown[rows]
        is_tile = shown[..., 3] > 0
        self._rows_with_tiles[rows] = is_tile.any(axis=1)
        errors = self.errors[rows.start // BLOCK : rows.stop // BLOCK]
        errors[:] = 0
        if not is_tile.any():
            return
        tiles = self._reformatter.reformat(
            av.VideoFrame.from_numpy_buffer(shown, "bgra"),
            format="yuv444p",
            dst_colorspace=Colorspace.ITU709,
            dst_color_range="MPEG",
            threads=1,
        )
        for target, tile, is_colour in zip(targets, planes_of(tiles), (False, True, True), strict=True):
            difference = np.zeros((BLOCK * errors.shape[0], BLOCK * errors.shape[1]), np.float32)
            difference[: len(tile), : self.size[0]] = np.subtract(tile, target, dtype=np.int16) * is_tile
            squares = np.square(_halve(difference)) if is_colour else _halve(np.square(difference))
            np.maximum(errors, np.sqrt(_halve(_halve(squares))), out=errors)
            np.copyto(target, tile, where=is_tile)


def _halve(values: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return the mean of each 2×2 block."""
    pairs = values[::2] + values[1::2]
    return (pairs[:, ::2] + pairs[:, 1::2]) * np.float32(0.25)
