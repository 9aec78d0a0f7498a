"""Read the text that appears in a video.

    python -P -m pipeline.video.screen_text FD START_MS LANGUAGES

It reads an MP4 from the pipe FD. For each frame from START_MS on that it examines, it sends a `ScreenText` on stdout.
Like pipeline.video.reencode, it is a process of its own and writes no files.
"""

import sys
from collections.abc import Iterable, Iterator
from itertools import chain, pairwise
from typing import Any, Final

import av
from av.video.reformatter import VideoReformatter

from pipeline.child_messages import ScreenText, send_message
from pipeline.programs import enter
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.reencode import TimedFrame
from pipeline.video.samples import MS
from pipeline.video.sharp_encoder import PIXELS_MAX
from pipeline.video.tesseract import Tesseract, TesseractError
from pipeline.video.text_regions import Grey, RegionMemory, TextRegion, as_dark_on_white, find_headlines, find_regions

INTERVAL_MS: Final = 2_000
INTERVAL_MAX_MS: Final = 9_000
"""The longest time between two examined frames. The interval grows with the amount of text that had to be read."""
REPEAT_MS: Final = 60_000
"""A line is reported again only after it has been off the screen for this long."""
_MS_PER_PIXEL: Final = 1.5
"""How much each pixel of the width of the lines that were read adds to the interval."""
_PIXELS_PER_LINE: Final = 20
_SMALL_HEIGHT: Final = 12
_ENLARGED_PIXELS: Final = 1_000_000
"""Regions up to this area are read at twice their size, because Tesseract is trained on larger letters."""


class _ScreenReader:
    """Reads successive frames of one video."""

    def __init__(self, languages: str) -> None:
        self._tesseract = Tesseract(languages)
        self._memory = RegionMemory()
        self._scaler = VideoReformatter()
        self._seen_ms = dict[str, int]()

    def read(self, frames: Iterable[TimedFrame], start: int) -> Iterator[ScreenText]:
        """Yield the time and the new text of the frames that are due, and of the last one."""
        due = start
        for current, following in pairwise(chain(frames, [None])):
            assert current is not None
            ms, frame = current
            if following is None or following[0] > due:
                text, width = self._examine(frame.to_ndarray(format="gray"), ms)
                is_reported = start and ms <= start  # by the run that this one resumes
                yield ScreenText(ms, "" if is_reported else text)
                due = max(due, ms) + min(INTERVAL_MAX_MS, INTERVAL_MS + round(width * _MS_PER_PIXEL))

    def _examine(self, grey: Any, ms: int) -> tuple[str, int]:
        """Return the new text of a frame, and the total width of the lines that had to be read."""
        lines = list[str]()
        width = 0
        reduced, headlines = find_headlines(grey)
        for frame, region in [*((grey, one) for one in find_regions(grey)), *((reduced, one) for one in headlines)]:
            text = self._memory.recall(frame, region, ms)
            if text is None:
                text = self._recognise(frame, region)
                self._memory.remember(frame, region, text, ms)
                width += region.width * max(1, region.height // _PIXELS_PER_LINE)
            lines += [line for line in text.splitlines() if any(map(str.isalnum, line))]
        new = [line for line in dict.fromkeys(lines) if line not in self._seen_ms]
        self._seen_ms = {line: at for line, at in self._seen_ms.items() if at >= ms - REPEAT_MS}
        self._seen_ms |= dict.fromkeys(lines, ms)
        self._memory.forget_before(ms - REPEAT_MS)
        return "\n".join(new), width

    def _recognise(self, grey: Grey, region: TextRegion) -> str:
        picture: Any = as_dark_on_white(grey, region)
        if picture.size <= _ENLARGED_PIXELS:
            small = av.VideoFrame.from_ndarray(picture, "gray")
            # The time grows with the width, and all but the smallest letters are as legible when they are condensed.
            width = round(small.width * (1.5 if region.is_line and region.height > _SMALL_HEIGHT else 2))
            large = self._scaler.reformat(small, width, 2 * small.height, interpolation="BILINEAR", threads=1)
            picture = large.to_ndarray()
        return self._tesseract.read(picture, is_line=region.is_line)


def _decode(source: Any, start: int) -> Iterator[TimedFrame]:
    """Yield the frames from the last keyframe before `start` on. Raises MalformedVideoError."""
    if not source.streams.video:
        return  # a recorded file with only sound
    stream = source.streams.video[0]
    stream.codec_context.thread_count = 1
    waiting = list[Any]()
    for packet in source.demux(stream):
        is_early = packet.pts is not None and packet.pts * packet.time_base * MS <= start
        if is_early and packet.is_keyframe:
            waiting.clear()
        waiting.append(packet)
        if is_early:
            continue
        for frame in chain.from_iterable(each.decode() for each in waiting):
            if frame.width * frame.height > PIXELS_MAX:
                raise MalformedVideoError(f"its frames have more than {PIXELS_MAX:,} pixels")
            yield round(frame.time * MS), frame
        waiting.clear()


def main(fd: str, start: str, languages: str) -> None:
    """Run the command shown in the module's docstring."""
    try:
        reader = _ScreenReader(languages)
        with av.open(f"pipe:{fd}", format="mp4") as source:
            for reading in reader.read(_decode(source, int(start)), int(start)):
                send_message(sys.stdout.buffer, reading)
    except av.FFmpegError as problem:
        sys.exit(f"its frames cannot be decoded ({problem.strerror})")
    except (MalformedVideoError, TesseractError) as problem:
        sys.exit(str(problem))


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
