"""A PipeWire node that sends pictures as Mutter does: in shared memory, and only when something changes."""

import ctypes
import mmap
import os
import struct
import time
from collections.abc import Callable, Iterator

import trio
from PIL import Image

from pipeline.linux_calls import memfd_create
from tests.desktops import pipewire as pw
from tests.desktops.desktop import Size

HIDDEN, EMBEDDED, METADATA = 1, 2, 4
_POINTER = Image.new("RGBA", (24, 24))
_POINTER.paste("white", (2, 0, 14, 18))
_POINTER.paste("black", (3, 1, 13, 17))
_HOTSPOT = 3, 1


class Producer(pw.Stream):
    """The stream of a monitor or a window. `pointer` returns a position in the picture, or None if it is elsewhere."""

    def __init__(
        self,
        fd: int,
        size: Size,
        cursor_mode: int,
        picture: Callable[[], Image.Image | None],
        pointer: Callable[[], tuple[int, int] | None],
        name: str,
    ) -> None:
        super().__init__(fd, "media.class=Stream/Output/Video", name)
        self._cursor_mode, self._picture, self._pointer = cursor_mode, picture, pointer
        self._memory = dict[int, mmap.mmap]()
        self._wake, self._is_stale, self._has_sent_shape, self._sequence = trio.Event(), True, False, 0
        self._is_frozen = False
        self.is_starved: Callable[[], bool] = lambda: False
        """Whether pointer metadata crowds out all pictures, as it does in Mutter 48 with several monitors."""
        self._scope = trio.CancelScope()
        offer = {
            pw.SIZE: pw.pod(pw.RECTANGLE, *size),
            pw.FRAMERATE: pw.pod(pw.FRACTION, 0, 1),
            pw.MAX_FRAMERATE: pw.choice(pw.RANGE, pw.FRACTION, 60, 1, 1, 1, 60, 1),
        }
        self.connect(pw.OUTPUT, pw.ANY_NODE, pw.DRIVER | pw.ALLOC_BUFFERS, pw.video_format(offer))

    async def run(self, task_status: trio.TaskStatus[int]) -> None:
        """Report the node's number, and send pictures until `stop`."""
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.dispatch)
                while self.state != "paused":
                    await trio.sleep(0.005)
                task_status.started(self.pw.pw_stream_get_node_id(self.stream))
                while True:
                    await self._wake.wait()
                    self._wake = trio.Event()
                    await trio.sleep(self.max_rate[1] / self.max_rate[0] if self.max_rate[0] else 1 / 60)
                    if self.state == "streaming" and not self._is_frozen and not self._send():
                        self._wake.set()
        self.close()

    def stop(self) -> None:
        self._scope.cancel()

    def freeze(self) -> None:
        """Pause the stream for good."""
        self._is_frozen = True
        if not self._scope.cancel_called:
            self.pw.pw_stream_set_active(self.stream, False)

    def repaint(self) -> None:
        self._is_stale = True
        self._wake.set()

    def pointer_moved(self) -> None:
        if self._cursor_mode != HIDDEN:
            self._is_stale |= self._cursor_mode == EMBEDDED
            self._wake.set()

    def on_state(self, state: str) -> None:
        super().on_state(state)
        if state == "streaming":
            self._has_sent_shape = False
            self.repaint()

    def buffer_parameters(self) -> Iterator[bytes]:
        width, height = self.size
        sizes = {2: 1, 3: 4 * width * height, 4: 4 * width, 5: 16}  # blocks, size, stride, alignment
        numbers = {key: pw.pod(pw.INT, value) for key, value in sizes.items()}
        count, memory = pw.choice(pw.RANGE, pw.INT, 8, 2, 16), pw.choice(pw.FLAGS, pw.INT, 1 << pw.MEM_FD)
        yield pw.parameter(pw.BUFFERS, {1: count, **numbers, 6: memory})
        yield pw.meta(pw.HEADER, pw.pod(pw.INT, 32))
        yield pw.meta(pw.CROP, pw.pod(pw.INT, 16))
        yield pw.meta(pw.DAMAGE, pw.choice(pw.RANGE, pw.INT, 16 * 32, 16, 16 * 32))
        yield pw.meta(pw.CURSOR, pw.pod(pw.INT, pw.cursor_bytes(384)))

    def on_new_buffer(self, buffer: pw.Buffer) -> None:
        plane, size = buffer.planes[0], 4 * self.size[0] * self.size[1]
        plane.type, plane.flags, plane.mapoffset, plane.maxsize = pw.MEM_FD, 0b1011, 0, size  # read, write, map
        plane.fd = memfd_create("picture")
        os.ftruncate(plane.fd, size)
        self._memory[plane.fd] = mmap.mmap(plane.fd, size)

    def on_removed_buffer(self, buffer: pw.Buffer) -> None:
        self._memory.pop(buffer.planes[0].fd).close()
        os.close(buffer.planes[0].fd)

    def _send(self) -> bool:
        """Send the picture, or only the pointer. Return False if there is more to send."""
        if (picture := self._picture()) is None:
            return True
        if not (handle := self.pw.pw_stream_dequeue_buffer(self.stream)):
            return False
        buffer, pointer = handle[0][0], self._pointer()
        plane, (width, height) = buffer.planes[0], self.size
        chunk = plane.chunk[0]
        chunk.offset, chunk.stride = 0, 4 * width
        is_starved = self._cursor_mode == METADATA and self.is_starved()
        has_picture = self._is_stale and not is_starved
        chunk.size, chunk.flags = (plane.maxsize, 0) if has_picture else (0, pw.CORRUPTED)
        if has_picture:
            canvas = Image.new("RGB", self.size)
            canvas.paste(picture)
            if pointer and self._cursor_mode == EMBEDDED:
                canvas.paste(_POINTER, (pointer[0] - _HOTSPOT[0], pointer[1] - _HOTSPOT[1]), _POINTER)
            self._memory[plane.fd][:] = canvas.tobytes("raw", "BGRX")
            _write(buffer, pw.CROP, pw.REGION_META.pack(0, 0, *picture.size))
            _write(buffer, pw.DAMAGE, pw.REGION_META.pack(0, 0, width, height) + bytes(16))
        self._sequence += 1
        _write(buffer, pw.HEADER, struct.pack("=IIqqQ", 0, 0, time.monotonic_ns(), 0, self._sequence))
        _write(buffer, pw.CURSOR, self._cursor(pointer))
        self._is_stale &= is_starved
        self.pw.pw_stream_queue_buffer(self.stream, handle)
        return not is_starved

    def _cursor(self, pointer: tuple[int, int] | None) -> bytes:
        if pointer is None or self._cursor_mode != METADATA:
            return bytes(pw.CURSOR_META.size)
        if self._has_sent_shape:  # the shape and its hotspot come only when they change
            return pw.CURSOR_META.pack(1, 0, *pointer, 0, 0, 0)
        self._has_sent_shape = True
        bitmap = pw.BITMAP_META.pack(pw.RGBA, *_POINTER.size, 4 * _POINTER.width, pw.BITMAP_META.size)
        return pw.CURSOR_META.pack(1, 0, *pointer, *_HOTSPOT, pw.CURSOR_META.size) + bitmap + _POINTER.tobytes()


def _write(buffer: pw.Buffer, kind: int, data: bytes) -> None:
    if meta := buffer.find(kind):
        ctypes.memmove(meta.data, data, min(len(data), meta.size))
