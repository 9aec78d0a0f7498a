"""Re-encode a video as H.264 4:4:4 with its tiles drawn in, and compare the tiles with the frames under them.

    python -P -m pipeline.video.sharp_encoder BEGINS_MS START_MS END_MS [--blank]

It reads an MP4 whose first frame is at BEGINS_MS from stdin, writes the frames from START_MS to END_MS to stdout as
fragmented MP4, and ends with a `TileReport` on stderr. Like pipeline.video.reencode, it is a process of its own.

The recorder makes a tile and the video under it from the same pixels. Once the tile's colour is subsampled like the
video's, only the encoder's quantisation separates them.
"""

import argparse
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, pairwise
from typing import Any, Final, NamedTuple

import av
import numpy as np
from av.sidedata.sidedata import SideDataContainer
from av.video.reformatter import Colorspace, VideoReformatter
from numpy.typing import NDArray

from pipeline.child_messages import send_message
from pipeline.programs import enter
from pipeline.video import boxes
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.reencode import COLOUR_TAGS, TimedFrame, black_like, encode
from pipeline.video.sharp import Disagreement, TileReport
from pipeline.video.tile_layer import TileLayer, planes_of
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
BLOCK: Final = 8
"""The side of the squares that are compared, in pixels. It is about the size of a character."""

Plane = NDArray[np.uint8]


class TileCanvas:
    """The sharp picture of a video with one frame size. Only the rows that change are drawn and compared again."""

    def __init__(self, width: int, height: int) -> None:
        self.size = width, height
        self._layer = TileLayer(width, height)
        self._drawn = self._layer.shown.copy()
        self._is_updated = False
        self._under: list[Plane] = []
        """The planes of the previous frame."""
        self._picture = av.VideoFrame(width, height, "yuv444p")
        self._reformatter = VideoReformatter()
        self._rows_with_tiles = np.zeros(height, np.bool_)
        self.errors = np.zeros((-(-height // BLOCK), -(-width // BLOCK)), np.float32)
        """For each block, the root mean square of the difference in 8-bit levels, in the plane where it is largest."""

    @property
    def has_tiles(self) -> bool:
        """Whether the last drawn picture shows any tile."""
        return bool(self._rows_with_tiles.any())

    def advance(self, payloads: Sequence[bytes], *, is_key: bool) -> None:
        """Apply the encoded updates of the next frame. Raises MalformedVideoError."""
        self._layer.advance(payloads, is_key=is_key)
        self._is_updated |= is_key or bool(payloads)

    def draw(self, frame: av.VideoFrame) -> av.VideoFrame:
        """Return a frame with the current tiles drawn in, and update `errors`. It is valid until the next call."""
        if frame.format.name != "yuv420p" or frame.width % 2 or frame.height % 2:
            frame = frame.reformat(format="yuv444p")
        planes = planes_of(frame)
        rows = np.flatnonzero(self._changed_rows(planes))
        for run in np.split(rows, np.flatnonzero(np.diff(rows) > 2 * BLOCK) + 1) if rows.size else ():
            self._draw_rows(planes, slice(run[0] // BLOCK * BLOCK, (run[-1] // BLOCK + 1) * BLOCK))
        self._under = planes
        for name in COLOUR_TAGS:
            setattr(self._picture, name, getattr(frame, name))
        return self._picture

    def _changed_rows(self, planes: Sequence[Plane]) -> NDArray[np.bool_]:
        height = self.size[1]
        changed = np.full(height, [plane.shape for plane in planes] != [plane.shape for plane in self._under])
        if not changed.any():
            for new, old in zip(planes, self._under, strict=True):
                changed |= (new != old).any(axis=1).repeat(height // len(new))
        if self._is_updated:
            changed |= (self._layer.shown.view(np.uint32) != self._drawn.view(np.uint32)).any(axis=(1, 2))
            self._is_updated = False
        return changed

    def _draw_rows(self, planes: Sequence[Plane], rows: slice) -> None:
        targets = [plane[rows] for plane in planes_of(self._picture)]
        for target, plane in zip(targets, planes, strict=True):
            if len(plane) == self.size[1]:
                target[:] = plane[rows]
            else:  # repeating each sample keeps the mean of every 2×2 block, which is what is compared
                doubled = plane[rows.start // 2 : rows.stop // 2] * np.uint16(0x101)
                target[::2] = target[1::2] = doubled.view(np.uint8)
        shown = self._drawn[rows] = self._layer.shown[rows]
        is_tile = shown[..., 3] > 0
        self._rows_with_tiles[rows] = is_tile.any(axis=1)
        errors = self.errors[rows.start // BLOCK : rows.stop // BLOCK]
        errors[:] = 0
        if not is_tile.any():
            return
        tiles = self._reformatter.reformat(
            av.VideoFrame.from_numpy_buffer(shown, "bgra"),
            format="yuv444p",
            dst_colorspace=Colorspace.ITU709,
            dst_color_range="MPEG",
            threads=1,
        )
        for target, tile, is_colour in zip(targets, planes_of(tiles), (False, True, True), strict=True):
            difference = np.zeros((BLOCK * errors.shape[0], BLOCK * errors.shape[1]), np.float32)
            difference[: len(tile), : self.size[0]] = np.subtract(tile, target, dtype=np.int16) * is_tile
            squares = np.square(_halve(difference)) if is_colour else _halve(np.square(difference))
            np.maximum(errors, np.sqrt(_halve(_halve(squares))), out=errors)
            np.copyto(target, tile, where=is_tile)


def _halve(values: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return the mean of each 2×2 block."""
    pairs = values[::2] + values[1::2]
    return (pairs[:, ::2] + pairs[:, 1::2]) * np.float32(0.25)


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
        return TileReport(self._frames, self._coarse, tuple(self._listed), self._count - len(self._listed))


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
    send_message(sys.stderr.buffer, comparison.report())


if __name__ == "__main__":
    enter(main)
