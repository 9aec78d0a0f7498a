"""A copy of an area of an X screen, of which only the requested rows are transferred again."""

import mmap
import os
from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from Xlib import X, error

from pipeline.sources import cells
from pipeline.sources.rectangles import Rect
from pipeline.sources.source import GrabError
from pipeline.sources.viewport import Area
from pipeline.sources.x11_requests import SharedSegment
from pipeline.video.tile_layer import Pixels

_USUAL_MASKS: Final = (0xFF, 0xFF00, 0xFF0000)
_REPLY_BYTES: Final = 1 << 18
"""The size of each piece without shared memory. python-xlib takes quadratic time to receive a long reply."""


class XImage:
    """The pixels of a fixed area. All methods may raise the errors of python-xlib."""

    def __init__(self, connection: Any, area: Area) -> None:
        self.area = area
        screen = connection.screen()
        self._drawable = connection.create_resource_object("window", area.window) if area.window else screen.root
        visual = self._drawable.get_attributes().visual
        depth, self._masks = next(
            (allowed.depth, (one.blue_mask, one.green_mask, one.red_mask))
            for allowed in screen.allowed_depths
            for one in allowed.visuals
            if one.visual_id == visual
        )
        info = connection.display.info
        layout = next(one for one in info.pixmap_formats if one.depth == depth)
        self._is_big_endian = info.image_byte_order == X.MSBFirst
        self._stride = -(-area.width * layout.bits_per_pixel // layout.scanline_pad) * layout.scanline_pad // 8
        fd = os.memfd_create("lucid-screen", os.MFD_CLOEXEC)
        try:
            os.ftruncate(fd, self._stride * area.height)
            self._memory = mmap.mmap(fd, self._stride * area.height)
            self._segment = SharedSegment.attach(connection, fd)
        finally:
            os.close(fd)
        size = layout.bits_per_pixel // 8
        self._raw: Pixels = np.ndarray(
            (area.height, area.width, size), np.uint8, self._memory, 0, (self._stride, size, 1)
        )
        is_usual = (size, self._masks, self._is_big_endian) == (4, _USUAL_MASKS, False)
        self.pixels = self._raw if is_usual else np.zeros((area.height, area.width, 4), np.uint8)

    def close(self) -> None:
        """Release the shared memory."""
        if self._segment is not None:
            self._segment.detach()

    def refresh(self, places: Sequence[Rect]) -> None:
        """Copy all rows that the rectangles touch. Raises GrabError if the area is not on the screen any more."""
        wanted = np.zeros(self.area.height, np.bool_)
        for place in places:
            wanted[place.top : place.bottom] = True
        rows = [*cells.runs(wanted)]
        try:
            self._transfer(rows)
        except error.XError as problem:
            raise GrabError(f"the X server refused to copy the screen ({type(problem).__name__})") from problem
        if self.pixels is not self._raw:
            for top, bottom in rows:
                self._unpack(top, bottom)

    def _transfer(self, rows: Sequence[tuple[int, int]]) -> None:
        area = self.area
        if self._segment is not None:
            places = [(Rect(0, top, area.width, bottom).moved(area.x, area.y), top) for top, bottom in rows]
            sent = [self._segment.request_image(self._drawable.id, place, top * self._stride) for place, top in places]
            try:
                for request in sent:
                    request.reply()
            except (error.BadMatch, error.BadDrawable):
                raise
            except error.XError:  # the server has refused the memory, for example by a security policy
                self._segment = None
            else:
                return
        step = max(1, _REPLY_BYTES // self._stride)
        for top, bottom in ((at, min(at + step, end)) for start, end in rows for at in range(start, end, step)):
            image = self._drawable.get_image(area.x, area.y + top, area.width, bottom - top, X.ZPixmap, 0xFFFFFFFF)
            self._memory[top * self._stride : bottom * self._stride] = image.data

    def _unpack(self, top: int, bottom: int) -> None:
        """Convert rows from any other layout, such as 16 bits per pixel."""
        raw = self._raw[top:bottom, :, ::-1] if self._is_big_endian else self._raw[top:bottom]
        values = np.zeros(raw.shape[:2], np.uint32)
        for byte in range(raw.shape[2]):
            values |= raw[..., byte].astype(np.uint32) << 8 * byte
        for channel, mask in enumerate(self._masks):
            lowest = mask & -mask or 1
            self.pixels[top:bottom, :, channel] = (values & mask) // lowest * 255 // (mask // lowest or 1)
