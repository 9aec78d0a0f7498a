"""Screen capture on Wayland with the wlroots screencopy protocol, as supported by Raspberry Pi OS, Sway and others.

One copy request is always pending. The compositor fulfils it in shared memory as soon as something changes. Source:
wayland.xml, wlr-screencopy-unstable-v1.xml (version 3), xdg-output-unstable-v1.xml.
"""

import mmap
import os
import select
import socket
import struct
from collections import deque
from collections.abc import Mapping
from contextlib import closing, suppress
from typing import Final, NamedTuple

from pipeline.linux_calls import memfd_create
from pipeline.proofs.wording import MONITOR_OFF
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.viewport import Area, CaptureTarget, NoXServerError

SHM = "wl_shm"
OUTPUT = "wl_output"
SCREENCOPY = "zwlr_screencopy_manager_v1"
XDG_OUTPUTS = "zxdg_output_manager_v1"
VERSIONS: Final = {SHM: 1, OUTPUT: 4, SCREENCOPY: 3, XDG_OUTPUTS: 1}
FORMATS: Final = {
    0: (4, 8, False),  # ARGB8888
    1: (4, 8, False),  # XRGB8888
    0x34324241: (4, 8, True),  # ABGR8888
    0x34324258: (4, 8, True),  # XBGR8888
    0x34324742: (3, 8, True),  # BGR888, from Nvidia's driver
    0x30335241: (4, 10, False),  # ARGB2101010
    0x30335258: (4, 10, False),  # XRGB2101010
    0x30334241: (4, 10, True),  # ABGR2101010
    0x30334258: (4, 10, True),  # XBGR2101010
}
"""The supported wl_shm formats: bytes per pixel, bits per colour, and whether the lowest bits are red, not blue."""
TRANSFORM_MAX: Final = 4
"""Output transforms 1 to 3 are quarter turns, and 4 is a mirror. The rare rotated and mirrored ones are unsupported."""

FAILURES: Final = 5
"""Consecutive failed copies that are tolerated. Each may be caused by a change of size."""

_DISPLAY = 1
_REGISTRY = 2
_READ_BYTES: Final = 1 << 16
_FDS_MAX: Final = 28
"""The maximum number of descriptors that libwayland sends in one message."""
_Y_INVERT: Final = 1
"""A bit in the `flags` event of a screencopy frame."""


class _Request:
    """The opcodes of requests, by interface and name. Each interface numbers its own, so values repeat."""

    DISPLAY_SYNC = 0
    DISPLAY_GET_REGISTRY = 1
    REGISTRY_BIND = 0
    SHM_CREATE_POOL = 0
    SHM_POOL_CREATE_BUFFER = 0
    SHM_POOL_DESTROY = 1
    BUFFER_DESTROY = 0
    XDG_OUTPUT_MANAGER_GET_XDG_OUTPUT = 1
    SCREENCOPY_MANAGER_CAPTURE_OUTPUT = 0
    FRAME_DESTROY = 1
    FRAME_COPY_WITH_DAMAGE = 2


class _Event:
    """The opcodes of events, named like those of requests."""

    DISPLAY_ERROR = 0
    REGISTRY_GLOBAL = 0
    OUTPUT_GEOMETRY = 0
    OUTPUT_NAME = 4
    XDG_OUTPUT_LOGICAL_POSITION = 0
    XDG_OUTPUT_LOGICAL_SIZE = 1
    XDG_OUTPUT_NAME = 3
    FRAME_BUFFER = 0
    FRAME_FLAGS = 1
    FRAME_READY = 2
    FRAME_FAILED = 3
    FRAME_BUFFER_DONE = 6


class ScreencopyUnavailableError(NoDisplayError):
    """The compositor does not support screencopy, so only the desktop portal can capture it."""


class SharedFrame(NamedTuple):
    """A frame in the memory shared with the compositor. Copy it immediately."""

    data: memoryview
    width: int
    height: int
    stride: int
    format: int
    """A key of FORMATS."""
    is_flipped: bool
    """Whether the last row comes first."""
    transform: int


def find_socket(display: str) -> str | None:
    """Return the socket of a Wayland session, given its name or that of its X display, or None if there is none."""
    folder = os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}"
    name = os.environ.get("WAYLAND_DISPLAY", "wayland-0") if ":" in display else display
    path = os.path.join(folder, name)
    return path if name and os.path.exists(path) else None


def describe_absent(display: str) -> str:
    """Return the error for a display that `find_socket` did not find."""
    if display.isdecimal():
        return f"there is no display {display}: X displays have a colon, as in :{display}"
    return (
        f"there is no display {display}: if its Wayland session has ended, log in again; run this command in a "
        "terminal of the desktop, or set XDG_RUNTIME_DIR and WAYLAND_DISPLAY as they are there"
    )


class WaylandSession:
    """A connection to a Wayland compositor, bound to one monitor. All methods may raise NoDisplayError."""

    wanted: Mapping[str, int] = VERSIONS
    """The interfaces to bind, with the versions that this client implements."""

    def __init__(self, path: str, portion: CaptureTarget) -> None:
        self._name = os.path.basename(path)
        self._socket = socket.socket(socket.AF_UNIX)
        self._pending = b""
        self._events = deque[tuple[int, int, bytes]]()
        self._objects = _REGISTRY
        self._globals: dict[str, list[int]] = {name: [] for name in self.wanted}
        self._outputs: dict[int, tuple[str, int]] = {}
        self._described = dict[int, int]()
        """The output that each xdg_output describes."""
        self._logical = dict[int, Rect]()
        """Each output's place in the desktop's logical coordinates, if XDG_OUTPUTS is wanted and offered."""
        self._awaited = 0
        self._files = list[int]()
        """File descriptors received with events."""
        try:
            self._socket.connect(path)
            self._send(_DISPLAY, _Request.DISPLAY_GET_REGISTRY, struct.pack("=I", _REGISTRY))
            self._round_trip()
            self._bind()
            for number in self._globals.get(OUTPUT, ()):
                self._outputs[self._bind_global(OUTPUT, number)] = ("", 0)
            self._describe_outputs()
            self._round_trip()
            self._output = self._select_output(portion)
            self._begin()
        except OSError as problem:
            self.close()
            raise NoXServerError(f"the Wayland session {self._name} cannot be opened: {problem.strerror}") from problem
        except NoDisplayError:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()

    def identity(self) -> str:
        """Return the monitor's name, which identifies it for a later CaptureTarget."""
        return self._outputs[self._output][0]

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when the compositor sends an event."""
        return self._socket.fileno()

    def _bind(self) -> None:
        """Bind the required globals. A hook for subclasses."""

    def _begin(self) -> None:
        """Start work once the globals are bound and the monitor is selected. A hook for subclasses."""

    def _describe_outputs(self) -> None:
        for number in self._globals.get(XDG_OUTPUTS, [])[:1]:
            manager = self._bind_global(XDG_OUTPUTS, number)
            for output in self._outputs:
                self._described[new := self._new()] = output
                self._send(manager, _Request.XDG_OUTPUT_MANAGER_GET_XDG_OUTPUT, struct.pack("=II", new, output))

    def _bind_global(self, interface: str, number: int) -> int:
        new = self._new()
        wanted = pack_string(interface) + struct.pack("=II", self.wanted[interface], new)
        self._send(_REGISTRY, _Request.REGISTRY_BIND, struct.pack("=I", number) + wanted)
        return new

    def _select_output(self, portion: CaptureTarget) -> int:
        outputs = {name or str(number): new for number, (new, (name, _)) in enumerate(self._outputs.items(), 1)}
        wanted = portion.monitor
        if portion.identity:
            if portion.identity not in outputs:
                raise NoDisplayError(
                    f"the monitor {portion.identity} is disconnected or switched off", wording=MONITOR_OFF
                )
            return outputs[portion.identity]
        if wanted.isdigit() and 1 <= int(wanted) <= len(outputs):
            return list(outputs.values())[int(wanted) - 1]
        if wanted in outputs or (len(outputs) == 1 and wanted in {"", "primary"}):
            return outputs.get(wanted) or next(iter(outputs.values()))
        there = ", ".join(f"{number} {name}" for number, name in enumerate(outputs, 1)) or "none"
        what = f"has no monitor “{wanted}”" if wanted else "shows one monitor at a time: choose it with --monitor"
        raise NoDisplayError(f"the Wayland session {self._name} {what}; available: {there}")

    def _new(self) -> int:
        self._objects += 1
        return self._objects

    def _round_trip(self) -> None:
        """Wait until the compositor has processed all requests (a round trip)."""
        asked = self._new()
        self._send(_DISPLAY, _Request.DISPLAY_SYNC, struct.pack("=I", asked))
        self._awaited = asked
        while self._awaited:
            self._process_events(wait=True)

    def _send(self, thing: int, opcode: int, body: bytes = b"", *fds: int) -> None:
        message = struct.pack("=II", thing, (8 + len(body)) << 16 | opcode) + body
        socket.send_fds(self._socket, [message], fds)

    def _process_events(self, *, wait: bool) -> None:
        """Process the compositor's events. With `wait`, block until at least some data arrives."""
        while wait or select.select([self._socket], [], [], 0)[0]:
            try:
                data, fds, *_ = socket.recv_fds(self._socket, _READ_BYTES, _FDS_MAX)
            except ConnectionError:
                data = b""
                fds = []
            if not data:
                raise NoXServerError(f"the Wayland session {self._name} has gone")
            self._pending = self._pending + data
            wait = False
            self._files += fds
            while len(self._pending) >= 8:
                thing, head = struct.unpack_from("=II", self._pending)
                size = head >> 16
                if len(self._pending) < size or size < 8:
                    break
                body, self._pending = self._pending[8:size], self._pending[size:]
                self._event(thing, head & 0xFFFF, body)

    def _event(self, thing: int, opcode: int, body: bytes) -> None:
        if thing == _DISPLAY and opcode == _Event.DISPLAY_ERROR:
            raise NoDisplayError(f"the compositor of {self._name} refuses: {unpack_string(body, 8)}")
        if (
            thing == _REGISTRY
            and opcode == _Event.REGISTRY_GLOBAL
            and (name := unpack_string(body, 4)) in self._globals
        ):
            self._globals[name].append(struct.unpack_from("=I", body)[0])
        elif thing == self._awaited:
            self._awaited = 0
        elif thing in self._described and opcode in {
            _Event.XDG_OUTPUT_LOGICAL_POSITION,
            _Event.XDG_OUTPUT_LOGICAL_SIZE,
        }:
            output, pair = self._described[thing], struct.unpack("=ii", body)
            rect = self._logical.get(output, Rect(0, 0, 0, 0))
            position, size = (pair, rect.size) if opcode == _Event.XDG_OUTPUT_LOGICAL_POSITION else (rect[:2], pair)
            self._logical[output] = Rect(0, 0, *size).moved(*position)
        elif thing in self._outputs:
            name, transform = self._outputs[thing]
            if opcode == _Event.OUTPUT_GEOMETRY:
                transform = struct.unpack_from("=I", body, len(body) - 4)[0]
                if transform > TRANSFORM_MAX:
                    raise NoDisplayError(f"the Wayland session {self._name} is mirrored and turned: undo one of them")
            elif opcode == _Event.OUTPUT_NAME:
                name = unpack_string(body, 0)
            self._outputs[thing] = name, transform


class _MonitorList(WaylandSession):
    """A connection that only learns the names and positions of all monitors."""

    wanted: Mapping[str, int] = {OUTPUT: 2, XDG_OUTPUTS: 2}
    """GNOME 43 lacks the version of wl_output that has names, so they come from xdg_output."""

    def places(self) -> dict[str, Rect]:
        """Return the monitors' logical rectangles by their names."""
        return {name: rect for output, rect in self._logical.items() if (name := self._outputs[output][0])}

    def _select_output(self, portion: CaptureTarget) -> int:  # noqa: ARG002 - no monitor is selected
        return 0

    def _event(self, thing: int, opcode: int, body: bytes) -> None:
        if thing in self._described and opcode == _Event.XDG_OUTPUT_NAME:
            self._outputs[self._described[thing]] = unpack_string(body), 0
        elif thing not in self._outputs:  # a transform that cannot be captured does not matter here
            super()._event(thing, opcode, body)


def list_connectors(display: str) -> dict[str, Rect]:
    """Return the logical rectangles of a Wayland session's monitors by their names, as far as it reveals them."""
    if (path := find_socket(display)) is not None:
        with suppress(NoDisplayError), closing(_MonitorList(path, CaptureTarget())) as monitors:
            return monitors.places()
    return {}


class Compositor(WaylandSession):
    """A screencopy client that captures the frames of one monitor."""

    def __init__(self, path: str, portion: CaptureTarget) -> None:
        self._memory: mmap.mmap | None = None
        self._shape = self._made = (0, 0, 0, 0)
        self._frame = self._buffer = self._pool = self._failures = 0
        self._flipped = self._ready = False
        super().__init__(path, portion)

    def area(self) -> Area:
        """Return the size of the upright frame."""
        self._process_events(wait=False)
        _, width, height, _ = self._shape
        turned = self._outputs[self._output][1] % 2
        return Area(0, 0, *((height, width) if turned else (width, height)))

    def changed(self) -> bool:
        """Return whether the compositor has delivered a new frame."""
        self._process_events(wait=False)
        return self._ready

    def change_fd(self) -> int | None:
        """Return a descriptor that becomes readable with the next frame, or None if one is ready."""
        return None if self._ready else self._socket.fileno()

    def wait(self) -> None:
        """Wait until the compositor has delivered a frame."""
        while not self._ready:
            self._process_events(wait=True)

    def frame(self) -> SharedFrame:
        """Return the current frame's pixels. The buffer is valid until the next one is requested."""
        assert self._memory is not None
        form, width, height, stride = self._shape
        transform = self._outputs[self._output][1]
        return SharedFrame(memoryview(self._memory), width, height, stride, form, self._flipped, transform)

    def request_frame(self) -> None:
        """Ask the compositor for another frame as soon as the screen changes."""
        self._request_copy()

    def _bind(self) -> None:
        if not self._globals[SCREENCOPY]:
            raise ScreencopyUnavailableError(
                f"the compositor of {self._name} allows screen capture only through the desktop portal"
            )
        self._shm, self._manager = (self._bind_global(name, self._globals[name][0]) for name in (SHM, SCREENCOPY))

    def _begin(self) -> None:
        self._request_copy()
        self.wait()

    def _request_copy(self) -> None:
        self._ready, self._flipped, self._frame = False, False, self._new()
        overlay_cursor = 1
        arguments = struct.pack("=IiI", self._frame, overlay_cursor, self._output)
        self._send(self._manager, _Request.SCREENCOPY_MANAGER_CAPTURE_OUTPUT, arguments)

    def _copy(self) -> None:
        """Provide a buffer of the size that the compositor announced, and request the copy."""
        form, width, height, stride = self._shape
        if form not in FORMATS:
            raise NoDisplayError(
                f"the compositor of {self._name} sends pictures in the pixel format {form:#x}, which cannot be "
                "recorded: set the monitor to 8 or 10 bits per colour, or start the compositor with WLR_RENDERER=pixman"
            )
        if self._shape != self._made:
            size = stride * height
            self._made = self._shape
            if self._buffer:
                self._send(self._buffer, _Request.BUFFER_DESTROY)
            if self._pool:
                self._send(self._pool, _Request.SHM_POOL_DESTROY)
            fd = memfd_create("lucid-screen")
            os.ftruncate(fd, size)
            self._memory, self._pool = mmap.mmap(fd, size), self._new()
            self._send(self._shm, _Request.SHM_CREATE_POOL, struct.pack("=Ii", self._pool, size), fd)
            os.close(fd)
            self._buffer = self._new()
            offset = 0
            arguments = struct.pack("=IiiiiI", self._buffer, offset, width, height, stride, form)
            self._send(self._pool, _Request.SHM_POOL_CREATE_BUFFER, arguments)
        self._send(self._frame, _Request.FRAME_COPY_WITH_DAMAGE, struct.pack("=I", self._buffer))

    def _event(self, thing: int, opcode: int, body: bytes) -> None:
        if thing == self._frame:
            self._frame_event(opcode, body)
        else:
            super()._event(thing, opcode, body)

    def _frame_event(self, opcode: int, body: bytes) -> None:
        if opcode == _Event.FRAME_BUFFER:
            self._shape = struct.unpack("=IIII", body)
        elif opcode == _Event.FRAME_FLAGS:
            self._flipped = bool(struct.unpack("=I", body)[0] & _Y_INVERT)
        elif opcode == _Event.FRAME_BUFFER_DONE:
            self._copy()
        elif opcode in {_Event.FRAME_READY, _Event.FRAME_FAILED}:
            self._send(self._frame, _Request.FRAME_DESTROY)
            self._ready = opcode == _Event.FRAME_READY
            self._failures = 0 if self._ready else self._failures + 1
            if self._failures > FAILURES:
                raise NoDisplayError(
                    f"the monitor of {self._name} shows nothing: it is switched off", wording=MONITOR_OFF
                )
            if self._failures:  # the output may have been resized
                self._request_copy()


def pack_string(text: str) -> bytes:
    """Encode a string in the Wayland wire format."""
    data = text.encode() + b"\0"
    return struct.pack("=I", len(data)) + data + bytes(-len(data) % 4)


def unpack_string(body: bytes, at: int = 0) -> str:
    """Decode the string at offset `at` of a Wayland message."""
    length = struct.unpack_from("=I", body, at)[0]
    return body[at + 4 : at + 3 + length].decode(errors="replace")
