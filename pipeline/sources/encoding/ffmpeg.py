"""Encodes with the ffmpeg program, for encoders that are missing from the libraries in PyAV's wheels.

The result is the same H.264 byte stream. ffmpeg writes it as FLV, the simplest container that is written frame by frame
and gives each frame's length.
"""

import os
import select
import subprocess
from collections import deque
from typing import Any, Final

from consensus.errors import LucidError
from pipeline.linux_calls import memfd_create
from pipeline.sources.encoding.encoders import Encoder
from pipeline.system_packages import not_installed

KEY_FRAMES: Final = 60
"""A fixed keyframe interval, because the program cannot be asked for a keyframe."""

_HEADER = 13
_TAG = 11
_VIDEO = 5
_TRAILER = 4
_PATIENCE_S: Final = 0.05
READ_BYTES: Final = 1 << 18


class FfmpegError(LucidError):
    """The ffmpeg program is missing or has exited. The message is its last line of output."""


class FfmpegEncoder:
    """A running ffmpeg process. An encoder may delay a frame until the next one, so frame times are queued."""

    def __init__(self, chosen: Encoder, width: int, height: int, fps: int) -> None:
        options = [word for name, value in chosen.options for word in (f"-{name}", value)]
        # fmt: off
        command = [
            "ffmpeg", "-hide_banner", "-nostats", "-loglevel", "error", *chosen.program,
            "-f", "rawvideo", "-pix_fmt", "yuv420p", "-video_size", f"{width}x{height}", "-framerate", str(fps),
            "-i", "pipe:0",
            "-vf", chosen.upload, "-fps_mode", "passthrough", "-c:v", chosen.name, *options,
            "-g", str(KEY_FRAMES), "-bf", "0", "-bsf:v", "dump_extra=freq=keyframe",
            "-colorspace", "bt709", "-color_range", "tv", "-color_primaries", "bt709", "-color_trc", "bt709",
            "-f", "flv", "-flvflags", "no_duration_filesize", "-flush_packets", "1", "pipe:1",
        ]
        # fmt: on
        self._stderr = memfd_create("ffmpeg")
        try:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._stderr, bufsize=0
            )
        except FileNotFoundError as error:
            raise FfmpegError(not_installed("ffmpeg", "ffmpeg")) from error
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._in, self._out = self._process.stdin.fileno(), self._process.stdout.fileno()
        os.set_blocking(self._in, False)
        self._times = deque[int]()
        self._pending = bytearray()
        self._skip = _HEADER

    def encode(self, picture: Any, at: int, **_hints: object) -> list[tuple[int, bytes]]:
        """Submit a frame, and return the time and byte stream of each frame that is ready."""
        planes = zip(picture.planes, (1, 2, 2), strict=True)
        left = memoryview(
            b"".join(_rows(plane, picture.width // part, picture.height // part) for plane, part in planes)
        )
        self._times.append(at)
        ready = list[tuple[int, bytes]]()
        while left or self._times:  # ffmpeg accepts no input while its output is unread
            readable, writable, _ = select.select([self._out], [self._in] if left else [], [], _PATIENCE_S)
            if writable:
                try:
                    left = left[os.write(self._in, left) :]
                except BrokenPipeError as error:
                    raise FfmpegError(self._last_error()) from error
            if readable:
                data = os.read(self._out, READ_BYTES)
                if not data:
                    raise FfmpegError(self._last_error())
                self._pending += data
                ready += [(self._times.popleft(), stream) for stream in self._take_frames()]
            if not (left or readable):
                break
        return ready

    def close(self) -> None:
        """Kill the process. Frames that it still buffers are lost."""
        self._process.kill()
        self._process.communicate()
        os.close(self._stderr)

    def _take_frames(self) -> list[bytes]:
        """Return the complete frames received, with start codes instead of length prefixes."""
        units = list[bytes]()
        while len(self._pending) >= self._skip + _TAG:
            tag = self._pending[self._skip :]
            end = _TAG + int.from_bytes(tag[1:4], "big")
            if len(tag) < end + _TRAILER:
                break
            if tag[0] & 31 == 9 and tag[_TAG + 1] == 1:  # a frame, not the decoder configuration
                at = _TAG + _VIDEO
                stream = bytearray()
                while at < end:
                    length = int.from_bytes(tag[at : at + 4], "big")
                    stream += b"\0\0\0\1" + tag[at + 4 : at + 4 + length]
                    at += 4 + length
                units.append(bytes(stream))
            del self._pending[: self._skip + end + _TRAILER]
            self._skip = 0
        return units

    def _last_error(self) -> str:
        self._process.wait()
        stderr = os.pread(self._stderr, READ_BYTES, 0).decode(errors="replace")
        lines = [line.strip() for line in stderr.splitlines() if line.strip()]
        return lines[-1] if lines else f"FFmpeg ended with status {self._process.returncode}"


def _rows(plane: Any, width: int, height: int) -> bytes:
    """Return a plane's bytes without row padding."""
    data = memoryview(plane)
    if plane.line_size == width:
        return bytes(data[: width * height])
    return b"".join(data[at : at + width] for at in range(0, height * plane.line_size, plane.line_size))
