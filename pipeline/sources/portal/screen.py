"""The monitors or the window of a portal session as a source of pictures, in the screen process."""

import os
import select
import threading
from contextlib import ExitStack, closing, suppress
from typing import Final

import numpy as np

from pipeline.sources.pointer import PointerShape
from pipeline.sources.portal.layout import arrange
from pipeline.sources.portal.link import FIRST_PICTURE_S, RecorderLink
from pipeline.sources.portal.pipewire import FROZEN, PipeWire, VideoStream
from pipeline.sources.rectangles import Rect, paint
from pipeline.sources.source import Picture
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.viewport import Area
from pipeline.sources.zones import Zones, locate_zones
from pipeline.video.tile_layer import Pixels

NO_PICTURE: Final = (
    "the desktop allowed screen sharing but sends no picture: {}; it may offer only GPU buffers (DMA-BUF), which "
    "Lucid cannot read, or run without the GPU that KDE Plasma needs for this; check that WirePlumber runs, or use an "
    "X11 session"
)
_STARTING_POLL_S: Final = 0.25

_Pointer = tuple[PointerShape, int, int]


class PortalScreen:
    """All streams of a portal session in one picture. See ScreenSource.

    A thread receives the pictures, so that buffers are returned and a frozen stream is reported even while the encoder
    is busy. Once a stream has stopped, every method raises NoDisplayError: its last picture is never used again.
    """

    def __init__(self, link_fd: int, zones: Zones, fps: int) -> None:
        self._zones = zones
        self._lock = threading.Lock()
        self._started = threading.Event()
        self._failure = ""
        self._streams = list[VideoStream]()
        self._rects = list[Rect]()
        """Where the streams' newest pictures belong."""
        self._pointer: _Pointer | None = None
        self._has_news = True
        self._canvas: Pixels = np.zeros((0, 0, 4), np.uint8)
        self._drawn_rects = list[Rect]()
        self._under_pointer: tuple[Rect, Pixels] | None = None
        with ExitStack() as stack:
            self._link = stack.enter_context(closing(RecorderLink(link_fd)))
            self._offer = self._link.request()
            self._news, self._quit = os.eventfd(0, os.EFD_NONBLOCK), os.eventfd(0)
            stack.callback(os.close, self._news)
            stack.callback(os.close, self._quit)
            receiver = threading.Thread(target=self._receive, args=(fps,), daemon=True)
            receiver.start()
            stack.callback(receiver.join)
            stack.callback(os.eventfd_write, self._quit, 1)
            if not self._started.wait(FIRST_PICTURE_S):
                with self._lock:
                    self._fail(NO_PICTURE.format(f"none within {FIRST_PICTURE_S:g} s"), needs_new_session=True)
            self._check()
            self._resources = stack.pop_all()

    def close(self) -> None:
        """Disconnect from PipeWire. The portal session stays open."""
        self._resources.close()

    def identity(self) -> str:
        """Return "": the portal session remembers what the owner chose."""
        return ""

    def area(self) -> Area:
        """Return the size of the picture that contains all streams."""
        self._check()
        return _enclosing(self._rects)

    def changed(self) -> bool:
        """Return whether a picture has arrived or the pointer has changed since the last grab."""
        self._check()
        return self._has_news

    def change_fd(self) -> int | None:
        """Return a descriptor that becomes readable on the next change, or None if a change is pending."""
        return None if self._has_news else self._news

    def needs_polling(self) -> bool:
        """Return False: the compositor announces every change."""
        return False

    def is_dark(self, area: Area) -> bool:  # noqa: ARG002 - shared interface
        """Return False: a black picture from the compositor is the real content of the screen."""
        return False

    def grab(self, area: Area, *, whole: bool) -> Picture:  # noqa: ARG002 - the compositor reports every change
        """Return the newest pictures with the pointer, and with the zones covered."""
        with self._lock:
            self._check()
            if area != _enclosing(self._rects):  # the caller notices the new size, and discards this picture
                return Picture(np.zeros((area.height, area.width, 4), np.uint8), ())
            if not self._has_news:
                return Picture(self._canvas, ())
            self._has_news = False
            with suppress(BlockingIOError):
                os.eventfd_read(self._news)
            damage = self._erase_pointer() + self._take_pictures(area)
            pointer = self._pointer
        damage += self._draw_pointer(pointer)
        for stream, rect in zip(self._offer.streams, self._drawn_rects, strict=True):
            paint(self._canvas, locate_zones(self._zones, stream.logical, rect))
        return Picture(self._canvas, damage)

    def _check(self) -> None:
        if self._failure:
            raise NoDisplayError(self._failure)

    def _take_pictures(self, area: Area) -> list[Rect]:
        streams = self._streams
        if self._rects != self._drawn_rects:
            self._drawn_rects = self._rects
            self._canvas = np.zeros((area.height, area.width, 4), np.uint8)
            self._link.send(places=self._rects)
        new = [(stream, rect) for stream, rect in zip(streams, self._rects, strict=True) if stream.has_new_picture]
        for stream, rect in new:
            if len(streams) == 1:
                self._canvas = stream.take()
            else:
                self._canvas[rect.slices] = stream.take()
        return [rect for _, rect in new]

    def _erase_pointer(self) -> list[Rect]:
        if self._under_pointer is None:
            return []
        (rect, pixels), self._under_pointer = self._under_pointer, None
        self._canvas[rect.slices] = pixels
        return [rect]

    def _draw_pointer(self, pointer: _Pointer | None) -> list[Rect]:
        if pointer is None:
            return []
        shape, x, y = pointer
        rect = shape.rect_at(x, y).within(Rect(0, 0, *self._canvas.shape[1::-1]))
        if rect.is_empty:
            return []
        self._under_pointer = rect, self._canvas[rect.slices].copy()
        shape.draw(self._canvas, x, y)
        return [rect]

    # The receiving thread

    def _receive(self, fps: int) -> None:
        reason = "pictures are no longer received"
        with ExitStack() as stack:
            try:
                nodes = [stream.node for stream in self._offer.streams]
                self._dispatch(stack.enter_context(closing(PipeWire(self._offer.fd, nodes, fps))))
            except NoDisplayError as problem:
                reason = str(problem)
            finally:
                with self._lock:
                    self._fail(reason, needs_new_session=False)

    def _dispatch(self, pipewire: PipeWire) -> None:
        self._streams = pipewire.streams
        while not self._failure:
            timeout_s = None if self._started.is_set() else _STARTING_POLL_S
            ready = select.select([self._quit, self._link.fileno(), pipewire.fileno()], [], [], timeout_s)[0]
            if self._quit in ready:
                return
            with self._lock:
                if self._link.fileno() in ready:
                    self._link.receive()
                pipewire.dispatch()
                self._review_streams()

    def _review_streams(self) -> None:
        streams, is_window = self._streams, self._offer.is_window
        sizes = [stream.size for stream in streams if stream.size is not None]
        if failure := next((stream.failure for stream in streams if stream.failure), ""):
            # A window's stream may pause to change its size, and a new session for it would need a dialog.
            is_resizing = is_window and failure == FROZEN
            self._fail(failure if sizes else NO_PICTURE.format(failure), needs_new_session=not is_resizing)
            return
        if len(sizes) < len(streams):
            return
        if sizes != [rect.size for rect in self._rects]:
            if self._rects and not is_window:  # the monitors' positions and scales are known only for a new session
                self._fail("a monitor has changed its size", needs_new_session=True)
                return
            self._rects = arrange(self._offer.streams, sizes)
        if self._follow_pointer() or any(stream.has_new_picture for stream in streams):
            self._announce()

    def _follow_pointer(self) -> bool:
        """Find the pointer, and return whether it has moved or changed its shape."""
        before, self._pointer = self._pointer, None
        for stream, rect in zip(self._streams, self._rects, strict=True):
            if stream.pointer is not None and stream.shape is not None:
                self._pointer = stream.shape, rect.left + stream.pointer[0], rect.top + stream.pointer[1]
        now = self._pointer
        if now is None or before is None:
            return now is not before
        return now[0] is not before[0] or now[1:] != before[1:]

    def _fail(self, reason: str, *, needs_new_session: bool) -> None:
        if not self._failure:
            self._failure = reason
            self._link.send(**({"frozen": reason} if needs_new_session else {"places": None}))
            self._announce()

    def _announce(self) -> None:
        self._has_news = True
        os.eventfd_write(self._news, 1)
        self._started.set()


def _enclosing(rects: list[Rect]) -> Area:
    return Area(0, 0, max(rect.right for rect in rects), max(rect.bottom for rect in rects))
