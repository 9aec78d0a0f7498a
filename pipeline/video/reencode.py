"""Re-encode part of a video so that it no longer depends on the frames around it.

    python -P -m pipeline.video.reencode START_MS END_MS [--blank]      an MP4 on stdin, fragmented MP4 on stdout

This is a process of its own because FFmpeg's libraries may crash on a recording that someone else made. It uses pipes
only, so no plaintext reaches the disk.
"""

import argparse
import sys
from collections.abc import Iterable, Iterator, Mapping
from fractions import Fraction
from itertools import groupby
from typing import Any, Final

import av

from pipeline.programs import enter
from pipeline.video import boxes

_OPTIONS: Final = {"preset": "superfast", "tune": "zerolatency", "qp": "16"}
"""Much finer than a recording, so that the second encoding adds no visible loss. No frames are reordered."""
COLOUR_TAGS: Final = ("color_range", "colorspace", "color_primaries", "color_trc")
_BT709: Final = 1
_BLACK: Final = (16, 128, 128)

TimedFrame = tuple[int, av.VideoFrame]


def select(frames: Iterable[TimedFrame], start: int, end: int, *, blank: bool) -> Iterator[TimedFrame]:
    """Yield the frames shown from `start` to `end`, timed from `start`.

    With `blank`, the frame shown at `start` is replaced by a black one.
    """
    current: av.VideoFrame | None = None
    for ms, frame in frames:
        if ms <= start:
            current = black_like(frame) if blank else frame
            continue
        if current is not None:
            yield 0, current
            current = None
        if ms < end:
            yield ms - start, frame
    if current is not None:
        yield 0, current


def encode(frames: Iterable[TimedFrame], pixel_format: str, options: Mapping[str, str]) -> Iterator[bytes]:
    """Encode frames as fragmented MP4, with a new segment wherever their size changes."""
    for (width, height), segment in groupby(frames, lambda timed: (timed[1].width, timed[1].height)):
        size = (width + width % 2, height + height % 2)
        context = None
        for number, (ms, frame) in enumerate(segment, 1):
            context = context or _encoder(frame, *size, pixel_format, options)
            picture = frame.reformat(*size, format=pixel_format)
            picture.pts, picture.time_base = ms, Fraction(1, boxes.TIMESCALE)
            picture.pict_type = av.video.frame.PictureType.NONE
            (packet,) = context.encode(picture)
            parameters, data, is_key = boxes.split_access_unit(bytes(packet))
            if number == 1:
                yield boxes.segment_header(parameters, *size, bt709=frame.colorspace == _BT709)
            yield boxes.frame(number, ms, data, key=is_key)


def _encoder(like: av.VideoFrame, width: int, height: int, pixel_format: str, options: Mapping[str, str]) -> Any:
    context: Any = av.CodecContext.create("libx264", "w")
    context.width = width
    context.height = height
    context.pix_fmt = pixel_format
    context.time_base, context.framerate = Fraction(1, boxes.TIMESCALE), Fraction(30)
    for name in COLOUR_TAGS:
        setattr(context, name, getattr(like, name))
    context.options = dict(options)
    context.max_b_frames = 0
    context.thread_count = 1
    context.open()
    return context


def black_like(like: av.VideoFrame) -> av.VideoFrame:
    """Return a black frame with the size and the colour tags of another."""
    frame = av.VideoFrame(like.width, like.height, "yuv420p")
    for plane, value in zip(frame.planes, _BLACK, strict=True):
        plane.update(bytes((value,)) * plane.buffer_size)
    for name in COLOUR_TAGS:
        setattr(frame, name, getattr(like, name))
    return frame


def main() -> None:
    """Run the command shown in the module's docstring."""
    parser = argparse.ArgumentParser(prog="python -P -m pipeline.video.reencode")
    parser.add_argument("start", type=int)
    parser.add_argument("end", type=int)
    parser.add_argument("--blank", action="store_true")
    options = parser.parse_args()
    try:
        with av.open("pipe:0", format="mp4") as source:
            frames = ((round((frame.time or 0) * boxes.TIMESCALE), frame) for frame in source.decode(video=0))
            selected = select(frames, options.start, options.end, blank=options.blank)
            sys.stdout.buffer.writelines(encode(selected, "yuv420p", _OPTIONS))
    except av.FFmpegError as problem:
        sys.exit(problem.strerror)


if __name__ == "__main__":
    enter(main)
