"""Receives the pictures and the pointer of PipeWire video streams, in the screen process.

A compositor sends a picture only when something changes, and drops it if the consumer holds all buffers. Each buffer is
therefore copied and returned at once. The damage that compositors report is missing or useless, and is not requested.

PipeWire drops a picture that arrives after a stream has reported "streaming" but before the next dispatch (0.3.65:
do_node_add in impl-node.c). On a still screen that is the only picture, so a stream without one is connected anew.
"""

import struct
import time
from collections.abc import Sequence
from ctypes import addressof, byref, c_char, c_uint32, c_void_p, create_string_buffer, string_at
from functools import partial
from math import inf
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from pipeline.sources.pointer import PointerShape
from pipeline.sources.portal import libpipewire, pods
from pipeline.sources.portal.libpipewire import Buffer, NoPipeWireError, load_library
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError
from pipeline.video.tile_layer import Pixels

FROZEN: Final = "the desktop stopped sending pictures, as it does when a monitor is changed or a window is closed"
RECONNECT_AFTER_S: Final = (1.0, 2.0)
"""How long each connection may stream without a picture. The one after these waits on, for a slow compositor."""

_ERROR, _UNCONNECTED, _STREAMING = -1, 0, 3
_INPUT: Final = 0
_AUTOCONNECT, _MAP_BUFFERS, _DONT_RECONNECT = 1, 4, 128
_CORRUPTED: Final = 1
_HOOK_BYTES: Final = 128
_PROPERTIES: Final = b"media.type=Video media.category=Capture media.role=Screen"
_CROP: Final = struct.Struct("=iiII")
_CURSOR: Final = struct.Struct("=II4iI")
_BITMAP: Final = struct.Struct("=IIIiI")


class VideoStream:
    """One monitor or window. Its attributes change only during `PipeWire.dispatch`."""

    def __init__(self, core: int, node: int, fps: int) -> None:
        self.node = node
        self.streaming_since = inf
        self.size: tuple[int, int] | None = None
        """The size of the newest picture."""
        self.has_new_picture = False
        self.pointer: tuple[int, int] | None = None
        """The pointer's position, unless it is hidden, elsewhere or part of the picture."""
        self.shape: PointerShape | None = None
        self.failure = ""
        """Why the newest picture no longer shows the present. This is final."""
        self._library = library = load_library()
        self._format: pods.VideoFormat | None = None
        self._origin = (0, 0)
        self._newest: NDArray[np.uint8] = np.zeros((0, 0, 4), np.uint8)
        self._taken = self._newest
        # The library keeps pointers to both.
        self._hook = create_string_buffer(_HOOK_BYTES)
        self._events = libpipewire.StreamEvents(
            state_changed=libpipewire.StateCallback(self._on_state),
            param_changed=libpipewire.ParamCallback(self._on_parameter),
            process=libpipewire.PlainCallback(self._on_buffers),
        )
        self._stream = library.pw_stream_new(core, b"lucid", library.pw_properties_new_string(_PROPERTIES))
        library.pw_stream_add_listener(self._stream, self._hook, byref(self._events), None)
        # Without DONT_RECONNECT, the session manager could connect us to a camera when the node disappears.
        flags = _AUTOCONNECT | _MAP_BUFFERS | _DONT_RECONNECT
        self._send(library.pw_stream_connect, (_INPUT, node, flags), [pods.acceptable_formats(fps)])

    def take(self) -> Pixels:
        """Return the new picture, which belongs to the caller until the next call."""
        self._newest, self._taken, self.has_new_picture = self._taken, self._newest, False
        return self._taken

    def close(self) -> None:
        """Disconnect from the node."""
        self._library.pw_stream_destroy(self._stream)

    def _send(self, function: Any, arguments: tuple[int, ...], parameters: Sequence[bytes]) -> None:
        copies = [create_string_buffer(parameter) for parameter in parameters]
        if function(self._stream, *arguments, (c_void_p * len(copies))(*map(addressof, copies)), len(copies)) < 0:
            self._fail("PipeWire refused the stream")

    def _fail(self, reason: str) -> None:
        self.failure = self.failure or reason

    def _on_state(self, _data: int, _previous: int, state: int, error: bytes | None) -> None:
        self.streaming_since = time.monotonic() if state == _STREAMING else inf
        if self.size is not None and state != _STREAMING:
            self._fail(FROZEN)
        elif state in {_ERROR, _UNCONNECTED}:
            self._fail(f"PipeWire reports: {(error or b'disconnected').decode(errors='replace')}")

    def _on_parameter(self, _data: int, kind: int, address: int | None) -> None:
        if kind == pods.PARAM_FORMAT and address:
            self._format = pods.parse_format(string_at(address + 8, c_uint32.from_address(address).value))
            self._send(self._library.pw_stream_update_params, (), pods.buffer_requirements())

    def _on_buffers(self, _data: int) -> None:
        held = []
        while entry := self._library.pw_stream_dequeue_buffer(self._stream):
            held.append(entry)
        try:
            buffers = [entry[0][0] for entry in held]
            if pictures := [buffer for buffer in buffers if _has_picture(buffer)]:
                self._copy_picture(pictures[-1])
            for buffer in buffers:
                self._read_pointer(_metadata(buffer, pods.META_CURSOR))
        except (ValueError, TypeError, struct.error):
            self._fail("the desktop sent a picture that does not fit its buffer")
        finally:
            for entry in held:
                self._library.pw_stream_queue_buffer(self._stream, entry)

    def _copy_picture(self, buffer: Buffer) -> None:
        data = buffer.datas[0]
        if self._format is None or not data.data:
            self._fail("the picture is not in shared memory, or has an unknown format")
            return
        width, height, is_rgb = self._format
        chunk, whole = data.chunk[0], Rect(0, 0, width, height)
        strides = (chunk.stride or 4 * width, 4, 1)
        pixels: Pixels = np.ndarray(
            (height, width, 4), np.uint8, _memory(data.data, data.maxsize), chunk.offset, strides
        )
        crop = whole
        if metadata := _metadata(buffer, pods.META_CROP):  # GNOME sends a window in a buffer of the screen's size
            x, y, *size = _CROP.unpack_from(metadata)
            crop = Rect(0, 0, *size).moved(x, y).within(whole)
            crop = whole if crop.is_empty else crop
        pixels = pixels[crop.slices]
        if self._newest.shape != pixels.shape:
            self._newest = np.empty(pixels.shape, np.uint8)
        self._newest[:] = pixels
        if is_rgb:
            self._newest[..., 0], self._newest[..., 2] = pixels[..., 2], pixels[..., 0]
        self.size, self._origin, self.has_new_picture = crop.size, crop[:2], True

    def _read_pointer(self, metadata: memoryview) -> None:
        if not metadata:
            return
        identifier, _flags, x, y, tip_x, tip_y, at = _CURSOR.unpack_from(metadata)
        self.pointer = (x - self._origin[0], y - self._origin[1]) if identifier else None
        if not identifier or not at:  # the shape is sent only when it changes
            return
        form, width, height, stride, offset = _BITMAP.unpack_from(metadata, at)
        self.shape = None
        if form in pods.IS_RGB and width and height and offset:
            image: Pixels = np.ndarray((height, width, 4), np.uint8, metadata, at + offset, (stride, 4, 1))
            self.shape = PointerShape(image[..., [2, 1, 0, 3] if pods.IS_RGB[form] else [0, 1, 2, 3]], tip_x, tip_y)


class PipeWire:
    """A connection to PipeWire with its streams. Create, dispatch and close it in the same thread."""

    def __init__(self, fd: int, nodes: Sequence[int], fps: int) -> None:
        """Take over a descriptor from the portal, and connect to the nodes. Raises NoDisplayError."""
        self._library = library = load_library()
        library.pw_init(None, None)
        self._loop = library.pw_loop_new(None)
        self._context = self._loop and library.pw_context_new(self._loop, None, 0)
        if not self._context:
            raise NoPipeWireError("PipeWire's modules or its client.conf are missing: install the package pipewire")
        control = self._loop[0].control[0]
        self._methods, self._control = control.methods[0], control.data
        self._methods.enter(self._control)  # while no thread has entered, callbacks run in PipeWire's own thread
        self.streams = list[VideoStream]()
        if not (core := library.pw_context_connect_fd(self._context, fd, None, 0)):
            self.close()
            raise NoDisplayError("PipeWire does not answer: run `systemctl --user restart pipewire`")
        self._connect = partial(VideoStream, core, fps=fps)
        self._patience_s = {node: list(RECONNECT_AFTER_S) for node in nodes}
        self.streams = [self._connect(node) for node in nodes]

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when `dispatch` has work."""
        return int(self._methods.get_fd(self._control))

    def dispatch(self) -> None:
        """Process pending events without waiting. Until every stream has a picture, call it regularly."""
        self._methods.iterate(self._control, 0)
        for index, stream in enumerate(self.streams):
            patience_s = self._patience_s[stream.node]
            is_overdue = patience_s and time.monotonic() - stream.streaming_since > patience_s[0]
            if is_overdue and stream.size is None and not stream.failure:
                del patience_s[0]
                stream.close()
                self.streams[index] = self._connect(stream.node)

    def close(self) -> None:
        """Close the streams and the connection."""
        for stream in self.streams:
            stream.close()
        self._library.pw_context_destroy(self._context)
        self._methods.leave(self._control)
        self._library.pw_loop_destroy(self._loop)


def _has_picture(buffer: Buffer) -> bool:
    """Return whether a buffer carries a picture, and not only the pointer."""
    return bool(buffer.n_datas and (chunk := buffer.datas[0].chunk[0]).size and not chunk.flags & _CORRUPTED)


def _metadata(buffer: Buffer, kind: int) -> memoryview:
    views = (_memory(meta.data, meta.size) for meta in buffer.metas[: buffer.n_metas] if meta.type == kind)
    return next(views, memoryview(b""))


def _memory(address: int, size: int) -> memoryview:
    return memoryview((c_char * size).from_address(address)).cast("B")
