"""Decodes thumbnails for pipeline.video.thumbnails.

    python -P -m pipeline.video.thumbnail_decoder [WIDTH]      runs of frames on stdin, one JPEG on stdout

The input is a CBOR array of runs: [avcC, [a keyframe and the frames after it], [the numbers of the wanted frames]].
This is a process of its own because FFmpeg's libraries may crash on a recording that someone else made. It uses pipes
only, so no plaintext reaches the disk.
"""

import sys
from collections.abc import Iterator, Sequence
from fractions import Fraction
from typing import Any, Final

import av
import numpy as np
from numpy.typing import NDArray

from consensus.encoding import decode
from pipeline.programs import enter

WIDTH: Final = 192
HEIGHT: Final = 108
_QUANTISER: Final = 7


def _pictures(
    width: int, configuration: bytes, frames: Sequence[bytes], wanted: Sequence[int]
) -> Iterator[NDArray[np.uint8]]:
    """Yield the wanted frames of a run as thumbnails."""
    decoder: Any = av.CodecContext.create("h264", "r")
    decoder.extradata = configuration
    decoder.thread_count = 1
    packets = [*map(av.Packet, frames), None]
    decoded = (picture for packet in packets for picture in decoder.decode(packet))
    shrunk = {
        number: _shrink(picture, width, width * HEIGHT // WIDTH)
        for number, picture in enumerate(decoded)
        if number in wanted
    }
    if not shrunk.keys() >= set(wanted):
        sys.exit("a frame cannot be decoded")
    return (shrunk[number] for number in wanted)


def _shrink(frame: av.VideoFrame, across: int, down: int) -> NDArray[np.uint8]:
    """Fit a frame into a thumbnail, between black bars if its shape differs."""
    scale = min(across / frame.width, down / frame.height)
    width, height = max(1, round(scale * frame.width)), max(1, round(scale * frame.height))
    left, top = (across - width) // 2, (down - height) // 2
    pixels = np.zeros((down, across, 3), np.uint8)
    small = frame.reformat(width, height, "rgb24", interpolation="AREA")
    pixels[top : top + height, left : left + width] = small.to_ndarray()
    return pixels


def _jpeg(pixels: NDArray[np.uint8]) -> bytes:
    encoder: Any = av.CodecContext.create("mjpeg", "w")
    encoder.height, encoder.width = pixels.shape[:2]
    encoder.pix_fmt = "yuvj420p"
    encoder.time_base = Fraction(1)
    encoder.qmin = encoder.qmax = _QUANTISER
    frame = av.VideoFrame.from_ndarray(pixels, "rgb24").reformat(format=encoder.pix_fmt)
    return b"".join(map(bytes, [*encoder.encode(frame), *encoder.encode(None)]))


def main() -> None:
    """Run the command shown in the module's docstring."""
    width = int(sys.argv[1]) if sys.argv[1:] else WIDTH
    runs: Any = decode(sys.stdin.buffer.read())
    try:
        sys.stdout.buffer.write(_jpeg(np.hstack([picture for run in runs for picture in _pictures(width, *run)])))
    except av.FFmpegError as problem:
        sys.exit(problem.strerror)


if __name__ == "__main__":
    enter(main)
