"""Records one device of a PulseAudio or PipeWire server, and never another.

    python -P -m pipeline.sources.pulse SOCKET DEVICE             print the real name of DEVICE (e.g. @DEFAULT_SOURCE@)
    python -P -m pipeline.sources.pulse SOCKET DEVICE COMMAND…    pipe its sound to a command, as 16-bit stereo

A sound server moves a stream to another device when its device is unplugged or the default changes, even from a
loudspeaker's monitor to a microphone. A client can forbid that, but neither FFmpeg nor parec has an option for it, so
this module calls libpulse directly. A recording of @DEFAULT_MONITOR@ ends when another output becomes the default, so
that the caller can start again with that one. Source: pulse/stream.h, context.h, def.h, introspect.h and subscribe.h.
"""

import ctypes
import struct
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from ctypes import CFUNCTYPE, POINTER, byref, c_char_p, c_int, c_size_t, c_uint32, c_void_p
from typing import Any, ClassVar, Final

from consensus.errors import LucidError
from pipeline.programs import enter
from pipeline.system_packages import not_installed

RATE: Final = 48_000
DEFAULT_OUTPUT: Final = "@DEFAULT_MONITOR@"
DEFAULT_INPUT: Final = "@DEFAULT_SOURCE@"
_FRAGMENT_BYTES: Final = RATE // 50 * 4
"""20 ms. Without a fragment size, the server buffers two seconds of sound."""
_S16LE = 3
_NO_AUTOSPAWN = 1
_DONT_MOVE = 0x200
_ADJUST_LATENCY = 0x2000
_SERVER_EVENTS = 0x80
_CONTEXT_READY = 4
_STREAM_READY = 2  # lower states are transitional, higher ones are failures
_SAMPLE_SPEC: Final = struct.pack("=iIB3x", _S16LE, RATE, 2)
_DEFAULT: Final = 0xFFFFFFFF
_SIGNATURES: Final[dict[str, tuple[Any, ...]]] = {
    "pa_mainloop_new": (c_void_p,),
    "pa_mainloop_get_api": (c_void_p, c_void_p),
    "pa_mainloop_iterate": (c_int, c_void_p, c_int, c_void_p),
    "pa_context_new": (c_void_p, c_void_p, c_char_p),
    "pa_context_connect": (c_int, c_void_p, c_char_p, c_int, c_void_p),
    "pa_context_get_state": (c_int, c_void_p),
    "pa_context_errno": (c_int, c_void_p),
    "pa_context_set_subscribe_callback": (None, c_void_p, c_void_p, c_void_p),
    "pa_context_subscribe": (c_void_p, c_void_p, c_int, c_void_p, c_void_p),
    "pa_context_get_server_info": (c_void_p, c_void_p, c_void_p, c_void_p),
    "pa_operation_unref": (None, c_void_p),
    "pa_strerror": (c_char_p, c_int),
    "pa_stream_new": (c_void_p, c_void_p, c_char_p, c_void_p, c_void_p),
    "pa_stream_connect_record": (c_int, c_void_p, c_char_p, c_void_p, c_int),
    "pa_stream_get_state": (c_int, c_void_p),
    "pa_stream_get_device_name": (c_char_p, c_void_p),
    "pa_stream_peek": (c_int, c_void_p, POINTER(c_void_p), POINTER(c_size_t)),
    "pa_stream_drop": (c_int, c_void_p),
}


class PulseError(LucidError):
    """The device cannot be recorded; the message says why."""


class _ServerInfo(ctypes.Structure):
    """The start of pa_server_info."""

    _fields_: ClassVar[Any] = (
        ("names", c_char_p * 4),
        ("sample_spec", c_uint32 * 3),
        ("sink", c_char_p),
        ("source", c_char_p),
    )


class _RecordStream:
    """A connection to one device. All methods raise PulseError."""

    def __init__(self, socket: str, device: str) -> None:
        self._pulse = pulse = _load()
        self._loop = pulse.pa_mainloop_new()
        self._context = pulse.pa_context_new(pulse.pa_mainloop_get_api(self._loop), b"lucid-node")
        self._failure = "the sound server cannot be reached"
        self._check(pulse.pa_context_connect(self._context, f"unix:{socket}".encode(), _NO_AUTOSPAWN, None) == 0)
        self._wait(lambda: pulse.pa_context_get_state(self._context), _CONTEXT_READY)
        self._default = ""
        if device in {DEFAULT_OUTPUT, DEFAULT_INPUT}:  # PipeWire 0.3 does not resolve these for a stream
            device = self._watch_default(device)
        self._failure = f"the sound device is not available: {device}"
        self._stream = pulse.pa_stream_new(self._context, b"recording", _SAMPLE_SPEC, None)
        self._check(bool(self._stream))
        buffer = (c_uint32 * 5)(*[_DEFAULT] * 4, _FRAGMENT_BYTES)
        self._check(
            pulse.pa_stream_connect_record(self._stream, device.encode(), buffer, _DONT_MOVE | _ADJUST_LATENCY) == 0
        )
        self._wait(lambda: pulse.pa_stream_get_state(self._stream), _STREAM_READY)
        self.device = device

    def sound(self) -> Iterator[bytes]:
        """Yield sound as it arrives."""
        data = c_void_p()
        size = c_size_t()
        while True:
            self._check(self._pulse.pa_stream_peek(self._stream, byref(data), byref(size)) == 0)
            if self._current_device() != self.device:  # a server that substitutes a device despite the flag
                raise PulseError(self._failure)
            if self._default not in {"", self.device}:
                raise PulseError(f"the default sound device has changed: now recording {self._default}")
            if size.value:
                yield ctypes.string_at(data, size.value) if data.value else bytes(size.value)
                self._pulse.pa_stream_drop(self._stream)
            else:
                self._iterate()
                self._check(self._pulse.pa_stream_get_state(self._stream) == _STREAM_READY)

    def _watch_default(self, alias: str) -> str:
        """Return the device that an alias stands for, and keep `_default` up to date."""

        def note(_context: int, info: Any, _data: int) -> None:
            if info:
                sink, source = ((name or b"none").decode() for name in (info.contents.sink, info.contents.source))
                self._default = f"{sink}.monitor" if alias == DEFAULT_OUTPUT else source

        def query(*_event: int) -> None:
            if operation := self._pulse.pa_context_get_server_info(self._context, self._on_info, None):
                self._pulse.pa_operation_unref(operation)

        self._on_info = CFUNCTYPE(None, c_void_p, POINTER(_ServerInfo), c_void_p)(note)
        self._on_event = CFUNCTYPE(None, c_void_p, c_int, c_uint32, c_void_p)(query)
        self._pulse.pa_context_set_subscribe_callback(self._context, self._on_event, None)
        self._check(bool(self._pulse.pa_context_subscribe(self._context, _SERVER_EVENTS, None, None)))
        query()
        while not self._default or self._default.startswith("@"):  # PipeWire has not chosen one yet
            self._iterate()
            self._check(self._pulse.pa_context_get_state(self._context) == _CONTEXT_READY)
        return self._default

    def _current_device(self) -> str:
        name: bytes | None = self._pulse.pa_stream_get_device_name(self._stream)
        if not name:
            raise PulseError(self._failure)
        return name.decode()

    def _wait(self, state: Callable[[], int], ready: int) -> None:
        while state() < ready:
            self._iterate()
        self._check(state() == ready)

    def _iterate(self) -> None:
        self._check(self._pulse.pa_mainloop_iterate(self._loop, 1, None) >= 0)

    def _check(self, succeeded: bool) -> None:
        if not succeeded:
            reason = self._pulse.pa_strerror(self._pulse.pa_context_errno(self._context)).decode()
            raise PulseError(f"{self._failure}: {reason}")


def _load() -> Any:
    try:
        library = ctypes.CDLL("libpulse.so.0")
    except OSError as error:
        raise PulseError(not_installed("libpulse", "libpulse0")) from error
    for name, (result, *arguments) in _SIGNATURES.items():
        function = getattr(library, name)
        function.restype = result
        function.argtypes = arguments
    return library


def _pipe(stream: _RecordStream, command: list[str]) -> None:
    """Pipe the captured sound into a command until either ends. The command dies with this process."""
    encoder = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", "--", *command], stdin=subprocess.PIPE, bufsize=0)
    with encoder, suppress(BrokenPipeError):
        assert encoder.stdin is not None
        for data in stream.sound():
            encoder.stdin.write(data)


def main() -> None:
    """Run the command shown in the module's docstring."""
    socket, device, *command = sys.argv[1:]
    try:
        stream = _RecordStream(socket, device)
        if command:
            _pipe(stream, command)
        else:
            sys.stdout.write(stream.device)
    except PulseError as problem:
        sys.exit(str(problem))


if __name__ == "__main__":
    enter(main)
