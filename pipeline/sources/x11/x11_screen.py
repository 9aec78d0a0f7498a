"""An X display as a source of pictures: only damaged rows are grabbed, and the pointer and redaction are added."""

import mmap
import os
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import numpy as np
from Xlib import X, error

from pipeline.linux_calls import forbid_shrinking, memfd_create
from pipeline.sources.encoding import cells
from pipeline.sources.pointer import PointerShape
from pipeline.sources.rectangles import Rect
from pipeline.sources.source import GrabError, Picture
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.isolation import IsolatedWindow
from pipeline.sources.x11.redaction import RedactionRules, Redactor
from pipeline.sources.x11.viewport import Area, CaptureTarget, Viewport
from pipeline.sources.x11.x11_requests import SharedSegment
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
        fd = memfd_create("lucid-screen", is_sealable=True)
        try:
            os.ftruncate(fd, self._stride * area.height)
            forbid_shrinking(fd)  # shortened by the server, it would cause SIGBUS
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

    def refresh(self, rects: Sequence[Rect]) -> None:
        """Copy all rows that the rectangles touch. Raises GrabError if the area is not on the screen any more."""
        wanted = np.zeros(self.area.height, np.bool_)
        for rect in rects:
            wanted[rect.top : rect.bottom] = True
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
            rects = [(Rect(0, top, area.width, bottom).moved(area.x, area.y), top) for top, bottom in rows]
            sent = [self._segment.request_image(self._drawable.id, rect, top * self._stride) for rect, top in rects]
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


class XScreen(Viewport):
    """A part of an X display. See ScreenSource."""

    def __init__(self, display: str, part: CaptureTarget, hidden: RedactionRules, *, pointer: bool = True) -> None:
        if part.window and hidden != RedactionRules():
            raise NoDisplayError(
                "one window alone cannot be recorded while others are covered: record the whole screen"
            )
        self._shield: Redactor | IsolatedWindow | None = None  # set first: close() also runs if the screen is rejected
        self._image: XImage | None = None
        self._shape: PointerShape | None = None
        self._drawn_pointer: tuple[PointerShape, int, int] | None = None
        super().__init__(display, part)
        self._draws_pointer = pointer and self._connection.has_extension("XFIXES")
        try:
            if part.window:
                self._shield = IsolatedWindow(display, self.area().window)
            elif hidden != RedactionRules():
                self._shield = Redactor(display, hidden)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close all connections to the X server."""
        super().close()
        if self._shield is not None:
            self._shield.close()

    def grab(self, area: Area, *, whole: bool) -> Picture:
        """Return the current picture. Call `changed` first, which collects the damage and the pointer's position."""
        frame = Rect(0, 0, area.width, area.height)
        reported = self._take_damage()
        # What is covered can change without any damage, so a shield always gets a fresh copy of the whole area.
        if reported is None or self._shield is not None or self._image is None or self._image.area != area:
            reported = [frame.moved(area.x, area.y)]
        damage = [part for rect in reported if not (part := rect.moved(-area.x, -area.y).within(frame)).is_empty]
        refresh = partial(self._refresh, area, damage, whole=whole)
        if isinstance(self._shield, Redactor):
            pixels = self._shield.cover(refresh, area.x, area.y)
        else:
            pixels = refresh() if self._shield is None else self._shield.cover(refresh)
        return Picture(pixels, None if whole else damage)

    def is_dark(self, area: Area) -> bool:
        """Return whether the area is completely black, ignoring the pointer."""
        with self._translate_errors():
            image = XImage(self._connection, area)
            image.refresh([Rect(0, 0, area.width, area.height)])
            image.close()
        return not image.pixels[..., :3].any()

    def _refresh(self, area: Area, damage: list[Rect], *, whole: bool) -> Pixels:
        """Bring the image up to date, and add the pointer's movement to `damage`."""
        frame = Rect(0, 0, area.width, area.height)
        with self._translate_errors():
            if self._image is None or self._image.area != area:
                if self._image is not None:
                    self._image.close()
                self._image = XImage(self._connection, area)
            before, now = self._drawn_pointer, self._current_pointer(area)
            rects = [one[0].rect_at(*one[1:]).within(frame) for one in (before, now) if one is not None]
            rects = [rect for rect in rects if not rect.is_empty]
            has_moved = before is not now and not (before and now and before[0] is now[0] and before[1:] == now[1:])
            # The pointer is blended in, so its rows are either all copied again or not touched.
            is_redrawn = whole or has_moved or any(_share_rows(rect, part) for rect in rects for part in damage)
            self._image.refresh([frame] if whole else damage + rects * is_redrawn)
        if is_redrawn and now is not None:
            now[0].draw(self._image.pixels, *now[1:])
        self._drawn_pointer = now
        damage += rects * has_moved
        return self._image.pixels

    def _current_pointer(self, area: Area) -> tuple[PointerShape, int, int] | None:
        if not self._draws_pointer or self._pointer is None:
            return None
        if self._shape is None or self._has_new_pointer_shape:
            self._has_new_pointer_shape = False
            self._shape = self._read_pointer_shape() or self._shape
        if self._shape is None:
            return None
        return self._shape, self._pointer[0] - area.x, self._pointer[1] - area.y

    def _read_pointer_shape(self) -> PointerShape | None:
        try:
            image = self._connection.xfixes_get_cursor_image(self._root)
        except error.BadAccess:  # the server withholds a cursor whose program has exited, such as a window manager's
            return None
        pixels = np.array(image.cursor_image, "<u4").view(np.uint8).reshape(image.height, image.width, 4)
        return PointerShape(pixels, image.xhot, image.yhot)


def _share_rows(one: Rect, other: Rect) -> bool:
    return one.top < other.bottom and other.top < one.bottom
