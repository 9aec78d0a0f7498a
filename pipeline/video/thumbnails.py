"""Small pictures of an H.264 movie. A child process decodes them (pipeline.video.thumbnail_decoder)."""

import subprocess
from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from consensus.encoding import Value, encode
from pipeline.programs import exit_reason, python_command
from pipeline.video.clips import H264
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.playback import SeekableMovie

DECODED_FRAMES: Final = 600
"""The number of frames after a keyframe beyond which a thumbnail shows an earlier picture instead."""
TIMEOUT_S: Final = 120
WIDTH: Final = 192
"""The usual width of a thumbnail. Its shape is 16:9."""


def thumbnails(movie: SeekableMovie, times: Sequence[int], tolerance_ms: int, width: int = WIDTH) -> bytes:
    """Return a JPEG with the pictures at ascending times in ms, side by side. Blocks; raises MalformedVideoError.

    A keyframe up to `tolerance_ms` before a time stands in for its frame, because it is much cheaper to decode.
    """
    samples, _ = movie.video_samples()
    starts = movie.video_times()
    wanted = dict[int, list[int]]()
    for at in times:
        shown = max(0, bisect_right(starts, at) - 1)
        earlier = bisect_right(samples.keys, shown)
        key = samples.keys[earlier - 1] if earlier else 0
        is_close = at - starts[key] <= tolerance_ms
        wanted.setdefault(key, []).append(0 if is_close else min(shown - key, DECODED_FRAMES))
    runs = list[Value]()
    for key, numbers in wanted.items():
        segment = samples.epochs[bisect_right(samples.epochs, key, key=lambda segment: segment.first) - 1]
        frames = movie.video_frames(key, key + numbers[-1] + 1)
        runs.append([_decoder_configuration(segment.entry), [*frames], [*numbers]])
    return _decode(encode(runs), width)


def _decoder_configuration(entry: bytes) -> bytes:
    """Return the content of a sample entry's `avcC` box."""
    at = entry.find(b"avcC")
    if entry[4:8] not in H264 or at < 0:
        raise MalformedVideoError("its video is not H.264")
    return entry[at + 4 : at - 4 + int.from_bytes(entry[at - 4 : at], "big")]


def _decode(request: bytes, width: int) -> bytes:
    command = python_command("pipeline.video.thumbnail_decoder", width)
    try:
        done = subprocess.run(command, input=request, capture_output=True, check=False, timeout=TIMEOUT_S)
    except subprocess.TimeoutExpired as error:
        raise MalformedVideoError(f"decoding took more than {TIMEOUT_S} s") from error
    if done.returncode:
        raise MalformedVideoError(exit_reason(done.returncode, done.stderr, "the decoder"))
    return done.stdout
