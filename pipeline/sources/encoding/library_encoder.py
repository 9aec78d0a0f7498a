"""Encodes with FFmpeg's libraries, and tells libx264 which parts of a frame have changed."""

from collections.abc import Sequence
from fractions import Fraction
from typing import Any, Final

import av
from av.video.frame import PictureType

from pipeline.sources.encoding.encoders import Encoder, Search
from pipeline.sources.encoding.still_frames import StillFrames
from pipeline.sources.encoding.x264 import ChangeHint, MotionSearch
from pipeline.sources.rectangles import Rect

_MILLISECOND: Final = Fraction(1, 1000)


class LibraryEncoder:
    """An encoder from FFmpeg's libraries."""

    def __init__(self, chosen: Encoder, width: int, height: int, fps: int) -> None:
        context: Any = av.CodecContext.create(chosen.name, "w")
        context.width = width
        context.height = height
        context.pix_fmt = "yuv420p"
        context.time_base = _MILLISECOND
        context.framerate = Fraction(fps)
        context.color_range = context.colorspace = context.color_primaries = context.color_trc = 1  # BT.709, limited
        context.options = dict(chosen.options)
        context.max_b_frames = 0
        context.gop_size = 1 << 20
        context.open()
        self._context = context
        self._is_x264 = "mb_info" in dict(chosen.options)
        self._hint: ChangeHint | None = None
        self._search = MotionSearch(context)
        self._stills = StillFrames()

    def encode(
        self,
        picture: av.VideoFrame,
        at: int,
        *,
        key: bool,
        changed: Sequence[Rect] | None = None,
        search: Search = Search.WIDE,
    ) -> list[tuple[int, bytes]]:
        """Submit a frame, and return the time and byte stream of each frame that is ready.

        `changed` lists the parts that differ from the previous frame. The caller may overwrite the frame afterwards.
        """
        if not self._is_x264:  # a hardware encoder may still be reading its input when the next frame arrives
            copy = av.VideoFrame.from_ndarray(picture.to_ndarray().copy(), "yuv420p")
            return [(packet.pts, bytes(packet)) for packet in self._submit(copy, at, key=key)]
        is_still = changed is not None and not changed
        if is_still and not key and (still := self._stills.copy()):
            return [(at, still)]
        if self._hint is None or self._hint.frame is not picture:
            self._hint = ChangeHint(picture)
        if not self._hint.set([Rect(0, 0, picture.width, picture.height)] if changed is None else changed):
            is_still = False  # the frame may repaint macroblocks, so it must not be repeated over another picture
        self._search.set(search)
        return [
            (packet.pts, self._stills.follow(bytes(packet), is_key=packet.is_keyframe, is_still=is_still))
            for packet in self._submit(picture, at, key=key)
        ]

    def _submit(self, picture: av.VideoFrame, at: int, *, key: bool) -> Any:
        picture.pts, picture.time_base = at, _MILLISECOND
        picture.pict_type = PictureType.I if key else PictureType.NONE
        return self._context.encode(picture)

    def close(self) -> None:
        """Do nothing: this encoder buffers no frames."""
