"""The tile layer, which is drawn over the decoded video (see pipeline.video.tiles).

It uses FFmpeg's libraries, so only child processes import this module.
"""

from collections.abc import Sequence
from fractions import Fraction
from typing import Any, Final

import av
import numpy as np
from numpy.typing import NDArray

from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.tiles import Region, TileImage, TileUpdate, parse_update

Pixels = NDArray[np.uint8]
"""Rows of pixels with four bytes each: blue, green, red, and alpha or an unused byte."""

_WEBP_OPTIONS: Final = {"lossless": "1", "compression_level": "0", "quality": "75"}
"""The fastest method, with a long search for repeated glyphs. Text then takes less than half the size of a PNG."""


def encode_image(pixels: Pixels) -> bytes:
    """Encode pixels with alpha as a lossless WebP file."""
    context: Any = av.CodecContext.create("libwebp", "w")
    context.height, context.width = pixels.shape[:2]
    context.pix_fmt = "bgra"
    context.time_base = Fraction(1)
    context.thread_count = 1
    context.options = dict(_WEBP_OPTIONS)
    return b"".join(map(bytes, context.encode(av.VideoFrame.from_numpy_buffer(pixels, "bgra"))))


def decode_image(image: TileImage) -> Pixels:
    """Decode the image of a tile update. Raises MalformedVideoError."""
    region, data = image
    # Source: RFC 9649 §3.4. The size is checked first, so that a small file cannot claim a lot of memory.
    header = int.from_bytes(data[21:25], "little")
    size = (header & 0x3FFF) + 1, (header >> 14 & 0x3FFF) + 1
    if (data[:4], data[8:16], size) != (b"RIFF", b"WEBPVP8L", region[2:]):
        raise MalformedVideoError("a tile is not a lossless WebP image of the stated size")
    context: Any = av.CodecContext.create("webp", "r")
    context.thread_count = 1
    try:
        (frame,) = context.decode(av.Packet(data))
    except (av.FFmpegError, ValueError) as problem:
        raise MalformedVideoError("a tile cannot be decoded") from problem
    pixels: Pixels = frame.to_ndarray(format="bgra")
    if (pixels[..., 3] % 255).any():  # browsers would blend it, and so show something else than a sharp video
        raise MalformedVideoError("a tile is partly transparent")
    return pixels


def crop(pixels: Pixels, region: Region) -> Pixels:
    """Return a view of a region."""
    return pixels[region.y : region.y + region.height, region.x : region.x + region.width]


def planes_of(frame: av.VideoFrame) -> list[NDArray[np.uint8]]:
    """Return writable views of a frame's 8-bit planes, without their padding."""
    planes: Any = frame.planes
    return [np.ndarray((plane.height, plane.width), np.uint8, plane, 0, (plane.line_size, 1)) for plane in planes]


class TileLayer:
    """The tiles of a video with one frame size."""

    def __init__(self, width: int, height: int) -> None:
        self.shown: Pixels = np.zeros((height, width, 4), np.uint8)
        """What is drawn over the current frame. It is transparent where the video shows."""
        self._stored = self.shown.copy()
        self._next = 0

    def advance(self, payloads: Sequence[bytes], *, is_key: bool) -> None:
        """Apply the encoded updates of the next frame. Raises MalformedVideoError."""
        if is_key and not payloads:
            self._clear()
        height, width = self.shown.shape[:2]
        for payload in payloads:
            serial, update = parse_update(payload, width, height)
            if serial != self._next:  # a new segment, or updates were missed
                self._clear()
            self._next = serial + 1
            self._apply(update)

    def draw(self, pixels: Pixels) -> None:
        """Draw the layer over a decoded frame, in place."""
        np.copyto(pixels.view(np.uint32), self.shown.view(np.uint32), where=self.shown[..., 3:] > 0)

    def _clear(self) -> None:
        self.shown[:] = 0
        self._stored[:] = 0

    def _apply(self, update: TileUpdate) -> None:
        for region in update.hidden:
            crop(self.shown, region)[:] = 0
        sources = [crop(self._stored, region._replace(x=x, y=y)).copy() for region, x, y in update.copies]
        images = [decode_image(image) for image in update.images]
        for layer in (self.shown, self._stored):
            for copy, pixels in zip(update.copies, sources, strict=True):
                crop(layer, copy.region)[:] = pixels
            for region in update.erased:
                crop(layer, region)[:] = 0
            for image, pixels in zip(update.images, images, strict=True):
                np.copyto(crop(layer, image.region), pixels, where=pixels[..., 3:] > 0)
