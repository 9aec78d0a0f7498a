"""Re-encode a video as H.264 4:4:4 with its tiles drawn in, and compare the tiles with the frames under them.

    python -P -m pipeline.video.sharp_encoder BEGINS_MS START_MS END_MS [--blank]

It reads an MP4 whose first frame is at BEGINS_MS from stdin, writes the frames from START_MS to END_MS to stdout as
fragmented MP4, and ends with a report in JSON on stderr. Like pipeline.video.reencode, it is a process of its own.
"""

import argparse
import json
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from itertools import chain, pairwise
from typing import Any, Final, NamedTuple

import av
import numpy as np
from av.sidedata.sidedata import SideDataContainer

from pipeline.video import boxes
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.reencode import TimedFrame, black_like, encode
from pipeline.video.sharp import Disagreement, TileReport
from pipeline.video.tile_canvas import BLOCK, TileCanvas
from pipeline.video.tiles import payloads

PIXELS_MAX: Final = 70_000_000
"""The largest frame, which is two 8K monitors. A small file could otherwise claim gigabytes of memory."""
DISAGREEMENTS_LISTED: Final = 100
COARSE_QP: Final = 32
"""Above this quantiser, the tolerance is wide enough for small coloured text to be replaced. libx264 records at 29."""
_OPTIONS: Final = {
    "preset": "superfast",
    "tune": "zerolatency",
    "qp": "16",
    "x264-params": "me=umh:merange=64:weightp=0:psy=0",
}
"""The wide motion search keeps scrolling small. Psychovisual tuning would quantise colour twice as coarsely."""


class _Decoded(NamedTuple):
    ms: int
    frame: av.VideoFrame
    updates: list[tuple[list[bytes], bool]]
    """The tile updates and the keyframe flag of each packet since the previous frame."""


def tolerance(quantiser: int) -> float:
    """Return the error of a block, in 8-bit levels, that an H.264 encoder does not exceed at this quantiser.

    Quantisation changes each coefficient by less than one step, and the step doubles every 6 (ITU-T H.264 §8.5.9).
    """
    return float(3 + 0.8 * 2 ** ((quantiser - 4) / 6))


class _Comparison:
    """Collects the periods in which tiles differ from the video by more than its quantisation explains."""

    def __init__(self) -> None:
        self._quantiser = 0
        """The coarsest since the last keyframe, because later frames inherit a frame's errors."""
        self._frames = self._coarse = self._count = 0
        self._listed = list[Disagreement]()
        self._until = -1

    def note_quantiser(self, frame: av.VideoFrame) -> None:
        """Take account of a decoded frame, whether or not it is shown."""
        # `frame.side_data` would form a reference cycle, which keeps the pixels until the next garbage collection.
        parameters: Any = SideDataContainer(frame).get("VIDEO_ENC_PARAMS")  # type: ignore[call-arg]
        coarsest = 0 if parameters is None else int(parameters.qp_map().max())
        self._quantiser = coarsest if frame.key_frame else max(self._quantiser, coarsest)

    def compare(self, canvas: TileCanvas, from_ms: int, to_ms: int) -> None:
        """Check the picture that was just drawn, which is shown for this period."""
        self._frames += canvas.has_tiles
        self._coarse += canvas.has_tiles and self._quantiser > COARSE_QP
        if canvas.errors.max() <= tolerance(self._quantiser):
            return
        self._count += from_ms != self._until
        self._until = to_ms
        if self._count == len(self._listed):
            self._listed[-1] = self._listed[-1]._replace(to_ms=to_ms)
        elif len(self._listed) < DISAGREEMENTS_LISTED:
            row, column = np.argwhere(canvas.errors > tolerance(self._quantiser))[0].tolist()
            self._listed.append(Disagreement(from_ms, to_ms, BLOCK * column, BLOCK * row))

    def report(self) -> TileReport:
        """Return the result so far."""
        return TileReport(self._frames, self._coarse, self._listed, self._count - len(self._listed))


def _decode(source: Any, begins: int) -> Iterator[_Decoded]:
    """Yield the frames of a container. Raises MalformedVideoError."""
    stream = source.streams.video[0]
    stream.codec_context.options = {"export_side_data": "venc_params"}
    stream.codec_context.thread_count = 1
    waiting = deque[tuple[int, list[bytes], bool]]()
    for packet in source.demux(stream):
        if packet.size:
            waiting.append((packet.pts, [*payloads(bytes(packet))], packet.is_keyframe))
        for frame in packet.decode():
            if frame.width * frame.height > PIXELS_MAX:
                raise MalformedVideoError(f"its frames have more than {PIXELS_MAX:,} pixels")
            if frame.is_corrupt:
                raise MalformedVideoError("one of its frames cannot be decoded")
            updates = list[tuple[list[bytes], bool]]()
            while waiting and waiting[0][0] <= frame.pts:
                updates.append(waiting.popleft()[1:])
            yield _Decoded(begins + round(frame.time * boxes.TIMESCALE), frame, updates)


def _draw(
    frames: Iterable[_Decoded], start: int, end: int, comparison: _Comparison, *, blank: bool
) -> Iterator[TimedFrame]:
    """Yield the pictures shown from `start` to `end`. With `blank`, the one shown at `start` is black."""
    canvas: TileCanvas | None = None
    for current, following in pairwise(chain(frames, [None])):
        assert current is not None
        ms, frame, updates = current
        if canvas is None or canvas.size != (frame.width, frame.height):
            canvas = TileCanvas(frame.width, frame.height)
        for encoded, is_key in updates:
            canvas.advance(encoded, is_key=is_key)
        comparison.note_quantiser(frame)
        since, until = max(ms, start), end if following is None else min(following.ms, end)
        if since >= until:
            continue
        if blank and ms <= start:
            yield since, black_like(frame)
        else:
            picture = canvas.draw(frame)
            comparison.compare(canvas, since - start, until - start)
            yield since, picture


def main() -> None:
    """Run the command shown in the module's docstring."""
    parser = argparse.ArgumentParser(prog="python -P -m pipeline.video.sharp_encoder")
    for name in ("begins", "start", "end"):
        parser.add_argument(name, type=int)
    parser.add_argument("--blank", action="store_true")
    options = parser.parse_args()
    comparison = _Comparison()
    try:
        with av.open("pipe:0", format="mp4") as source:
            frames = _decode(source, options.begins)
            pictures = _draw(frames, options.start, options.end, comparison, blank=options.blank)
            sys.stdout.buffer.writelines(encode(pictures, "yuv444p", _OPTIONS))
    except av.FFmpegError as problem:
        sys.exit(f"its frames cannot be decoded ({problem.strerror})")
    except MalformedVideoError as problem:
        sys.exit(str(problem))
    json.dump(asdict(comparison.report()), sys.stderr)


if __name__ == "__main__":
    main()
