"""The parts of libpipewire that the fake's producer and the contract's consumer share.

Source: PipeWire's public headers pipewire/stream.h, spa/buffer/, spa/param/, spa/pod/pod.h and spa/support/loop.h.
"""

import ctypes
import struct
from collections.abc import Iterator, Mapping
from ctypes import CFUNCTYPE, POINTER, Structure, c_char_p, c_int, c_int32, c_int64, c_size_t, c_uint32, c_void_p
from functools import cache

import trio

ID, INT, RECTANGLE, FRACTION, OBJECT, CHOICE = 3, 4, 10, 11, 15, 19
RANGE, FLAGS = 1, 4
ENUM_FORMAT, FORMAT, BUFFERS, META = 3, 4, 5, 6
SIZE, FRAMERATE, MAX_FRAMERATE = 0x20003, 0x20004, 0x20005
HEADER, CROP, DAMAGE, CURSOR = 1, 2, 3, 5
BGRX, RGBA = 8, 11
MEM_FD = 2
CORRUPTED = 1
INPUT, OUTPUT = 0, 1
AUTOCONNECT, MAP_BUFFERS, DRIVER, DONT_RECONNECT, ALLOC_BUFFERS = 1, 4, 8, 128, 256
ANY_NODE = 0xFFFFFFFF
STATES = {-1: "error", 0: "unconnected", 1: "connecting", 2: "paused", 3: "streaming"}
CURSOR_META = struct.Struct("=II4iI")
"""id, flags, position, hotspot, and the offset of the bitmap."""
BITMAP_META = struct.Struct("=IIIiI")
"""format, width, height, stride, and the offset of the pixels."""
REGION_META = struct.Struct("=iiII")


def pod(kind: int, *numbers: int) -> bytes:
    return _padded(kind, struct.pack(f"={len(numbers)}I", *numbers))


def choice(how: int, kind: int, *numbers: int) -> bytes:
    return pod(CHOICE, how, 0, 8 if kind in {RECTANGLE, FRACTION} else 4, kind, *numbers)


def parameter(which: int, properties: Mapping[int, bytes]) -> bytes:
    kind = {ENUM_FORMAT: 0x40003, BUFFERS: 0x40004, META: 0x40005}[which]
    body = b"".join(struct.pack("=II", key, 0) + value for key, value in properties.items())
    return _padded(OBJECT, struct.pack("=II", kind, which) + body)


def video_format(properties: Mapping[int, bytes]) -> bytes:
    """Describe raw BGRx video."""
    return parameter(ENUM_FORMAT, {1: pod(ID, 2), 2: pod(ID, 1), 0x20001: pod(ID, BGRX), **properties})


def meta(kind: int, size: bytes) -> bytes:
    return parameter(META, {1: pod(ID, kind), 2: size})


def cursor_bytes(side: int) -> int:
    return CURSOR_META.size + BITMAP_META.size + 4 * side * side


def _padded(kind: int, body: bytes) -> bytes:
    return struct.pack("=II", len(body), kind) + body + bytes(-len(body) % 8)


def _pair(address: int, wanted: int) -> tuple[int, int]:
    """Return a rectangle or fraction among the properties of an object, or zeros if it is missing."""
    body, at = ctypes.string_at(address + 8, c_uint32.from_address(address).value), 8
    while at < len(body):
        key, _, size, kind = struct.unpack_from("=4I", body, at)
        if key == wanted:
            return struct.unpack_from("=II", body, at + (32 if kind == CHOICE else 16))
        at += 16 + size + -size % 8
    return 0, 0


class Chunk(Structure):
    _fields_ = (("offset", c_uint32), ("size", c_uint32), ("stride", c_int32), ("flags", c_int32))


class Plane(Structure):
    _fields_ = (
        ("type", c_uint32),
        ("flags", c_uint32),
        ("fd", c_int64),
        ("mapoffset", c_uint32),
        ("maxsize", c_uint32),
        ("data", c_void_p),
        ("chunk", POINTER(Chunk)),
    )


class Meta(Structure):
    _fields_ = (("type", c_uint32), ("size", c_uint32), ("data", c_void_p))


class Buffer(Structure):
    _fields_ = (("n_metas", c_uint32), ("n_planes", c_uint32), ("metas", POINTER(Meta)), ("planes", POINTER(Plane)))

    def find(self, kind: int) -> Meta | None:
        return next((one for one in self.metas[: self.n_metas] if one.type == kind), None)


Handle = POINTER(POINTER(Buffer))
_OnState = CFUNCTYPE(None, c_void_p, c_int, c_int, c_char_p)
_OnParameter = CFUNCTYPE(None, c_void_p, c_uint32, c_void_p)
_OnBuffer = CFUNCTYPE(None, c_void_p, Handle)
_Plain = CFUNCTYPE(None, c_void_p)


class _Events(Structure):
    _fields_ = (
        ("version", c_uint32),
        ("destroy", c_void_p),
        ("state_changed", _OnState),
        ("control_info", c_void_p),
        ("io_changed", c_void_p),
        ("param_changed", _OnParameter),
        ("add_buffer", _OnBuffer),
        ("remove_buffer", _OnBuffer),
        ("process", _Plain),
        ("drained", c_void_p),
    )


class _LoopMethods(Structure):
    _fields_ = (
        ("version", c_uint32),
        ("get_fd", CFUNCTYPE(c_int, c_void_p)),
        ("add_hook", c_void_p),
        ("enter", _Plain),
        ("leave", _Plain),
        ("iterate", CFUNCTYPE(c_int, c_void_p, c_int)),
    )


class _LoopControl(Structure):
    _fields_ = (("type", c_char_p), ("version", c_uint32), ("methods", POINTER(_LoopMethods)), ("data", c_void_p))


@cache
def library() -> ctypes.CDLL:
    loaded, pointer = ctypes.CDLL("libpipewire-0.3.so.0"), c_void_p
    for name, (result, *arguments) in {
        "init": (None, pointer, pointer),
        "loop_new": (pointer, pointer),
        "loop_destroy": (None, pointer),
        "context_new": (pointer, pointer, pointer, c_size_t),
        "context_destroy": (None, pointer),
        "context_connect_fd": (pointer, pointer, c_int, pointer, c_size_t),
        "properties_new_string": (pointer, c_char_p),
        "stream_new": (pointer, pointer, c_char_p, pointer),
        "stream_destroy": (None, pointer),
        "stream_add_listener": (None, pointer, pointer, pointer, pointer),
        "stream_connect": (c_int, pointer, c_int, c_uint32, c_uint32, pointer, c_uint32),
        "stream_get_node_id": (c_uint32, pointer),
        "stream_set_active": (c_int, pointer, ctypes.c_bool),
        "stream_update_params": (c_int, pointer, pointer, c_uint32),
        "stream_dequeue_buffer": (Handle, pointer),
        "stream_queue_buffer": (c_int, pointer, pointer),
    }.items():
        function = getattr(loaded, f"pw_{name}")
        function.restype, function.argtypes = result, arguments
    loaded.pw_init(None, None)
    return loaded


class Stream:
    """A video stream with a connection of its own, which takes over the descriptor. Subclasses fill in the hooks."""

    def __init__(self, fd: int, properties: str, name: str = "test") -> None:
        self.state, self.size, self.max_rate = "unconnected", (0, 0), (0, 0)
        self.pw = library()
        self._loop = self.pw.pw_loop_new(None)
        control = ctypes.cast(self._loop, POINTER(POINTER(_LoopControl)))[2][0]
        self._methods, self._control = control.methods[0], control.data
        self._methods.enter(self._control)
        self._context = self.pw.pw_context_new(self._loop, None, 0)
        core = self.pw.pw_context_connect_fd(self._context, fd, None, 0)
        assert core, "PipeWire does not answer"
        self.stream = self.pw.pw_stream_new(core, name.encode(), self.pw.pw_properties_new_string(properties.encode()))
        self._hook = ctypes.create_string_buffer(128)
        self._events = _Events(
            state_changed=_OnState(lambda _, _old, new, _error: self.on_state(STATES[new])),
            param_changed=_OnParameter(self._on_parameter),
            add_buffer=_OnBuffer(lambda _, handle: self.on_new_buffer(handle[0][0])),
            remove_buffer=_OnBuffer(lambda _, handle: self.on_removed_buffer(handle[0][0])),
            process=_Plain(lambda _: self.on_process()),
        )
        self.pw.pw_stream_add_listener(self.stream, self._hook, ctypes.byref(self._events), None)

    def connect(self, direction: int, node: int, flags: int, offer: bytes) -> None:
        self.pw.pw_stream_connect(self.stream, direction, node, flags, (c_char_p * 1)(offer), 1)

    async def dispatch(self) -> None:
        """Handle PipeWire's events until cancelled."""
        while True:
            await trio.lowlevel.wait_readable(self._methods.get_fd(self._control))
            self._methods.iterate(self._control, 0)

    def close(self) -> None:
        self.pw.pw_stream_destroy(self.stream)
        self.pw.pw_context_destroy(self._context)
        self._methods.leave(self._control)
        self.pw.pw_loop_destroy(self._loop)

    def buffer_parameters(self) -> Iterator[bytes]:
        """Yield the requirements for buffers and their metadata, once the format is agreed."""
        raise NotImplementedError

    def on_state(self, state: str) -> None:
        self.state = state

    def on_new_buffer(self, buffer: Buffer) -> None: ...

    def on_removed_buffer(self, buffer: Buffer) -> None: ...

    def on_process(self) -> None: ...

    def _on_parameter(self, _data: int, which: int, address: int | None) -> None:
        if which == FORMAT and address:
            self.size, self.max_rate = _pair(address, SIZE), _pair(address, MAX_FRAMERATE)
            wanted = list(self.buffer_parameters())
            self.pw.pw_stream_update_params(self.stream, (c_char_p * len(wanted))(*wanted), len(wanted))
