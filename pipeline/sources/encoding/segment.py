"""Encodes one video segment: a run of frames of an area whose size does not change, with its keyframes and tiles."""

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final

import numpy as np

from pipeline.sources.encoding import sharpener, softening
from pipeline.sources.encoding.encoders import Encoder
from pipeline.sources.encoding.ffmpeg import FfmpegEncoder
from pipeline.sources.encoding.frame_buffer import FrameBuffer
from pipeline.sources.encoding.library_encoder import LibraryEncoder
from pipeline.sources.encoding.thorough_search import ThoroughSearch
from pipeline.sources.messages import RATE_MIN, Flag, MessageKind, ScreenMessage
from pipeline.sources.x11.viewport import Area
from pipeline.video.boxes import ACTIVE_KEY_MS, STILL_MS, segment_header, split_access_unit
from pipeline.video.tiles import TileUpdate, pack_update

KEY_PICTURES: Final = 180
"""The number of frames between keyframes. This limits how much a player must decode to seek."""
ACTIVE_CELLS: Final = 16
"""A screen is in use if more cells than this have changed since the keyframe. A cursor and a clock change fewer."""
LIVE_KEY_PICTURES: Final = 1_800
LIVE_KEY_REST_MS: Final = 2_000
"""A keyframe occupies a slow link for a third of a second. For guests it therefore waits until the screen has been
still for this long, but not beyond LIVE_KEY_PICTURES. The shared desktop asks for one sooner if guests are idle.
"""
TILES_WAIT_MS: Final = 200
"""While the screen changes more often than this, tiles travel with those frames and cause none of their own."""
TILES_BYTES_MIN: Final = 1_000

SendMessage = Callable[[ScreenMessage], None]


class SegmentEncoder:
    """Encodes the content of its frame buffer. `is_live` means that guests watch the frames as they are recorded."""

    def __init__(self, area: Area, chosen: Encoder, fps: int, begun: int, *, is_live: bool) -> None:
        self.area = area
        self.buffer = FrameBuffer(area.width, area.height)
        self._encoder = (FfmpegEncoder if chosen.program else LibraryEncoder)(chosen, *self.buffer.size, fps)
        self._budget = sharpener.LIVE if is_live else sharpener.RECORDED
        self._sharpener = sharpener.Sharpener(self.buffer.pixels, self.buffer.size, self._budget)
        self._thorough = ThoroughSearch(begun)
        self._updates = deque[tuple[int, TileUpdate]]()
        """The tile updates of the frames that are still in the encoder, with their times."""
        self._serial = 0
        self._is_live = is_live
        self.held_until = 0
        """Until then, a still screen does not count as a pause of the guests."""
        self._begun = self._changed_at = self._encoded_at = self._key_at = begun
        self._interval_ms = 1000 // fps
        self._since_key = 0
        self._changed_since_key = np.zeros_like(self.buffer.soft, np.bool_)
        self._parameters: list[bytes] = []

    def close(self) -> None:
        """Close the encoder."""
        self._encoder.close()

    @property
    def is_fresh(self) -> bool:
        """Whether nothing of this segment has been sent yet."""
        return not self._parameters

    @property
    def tiles_due(self) -> int | None:
        """The time from which `encode` should be called for tiles or sharpening, even if the screen has not changed."""
        due = 0 if self.buffer.soft.any() else self._sharpener.due
        return None if due is None else max(due, self._changed_at + TILES_WAIT_MS)

    def encode(
        self, at: int, flags: Flag, send: SendMessage, *, only_with_tiles: bool = False, rate: float = inf
    ) -> bool:
        """Encode and send the frame buffer as of time `at`. Return False if no frame was necessary.

        `rate` is the bytes per second of the slowest link that the frames must not block, or 0 if it is congested.

        The screen's own changes always go out at once, softened if they would block the link. Sharpening and then tiles
        share what the link can spare since the previous frame, so that the echo of a key never waits long behind
        either.
        """
        rate = inf if Flag.LAST in flags else rate  # a recording ends sharp
        self.buffer.soften_if_larger(rate * softening.SHARP_S or softening.CONGESTED_BYTES)
        rate = rate or RATE_MIN
        changes = self.buffer.take_changes()
        changed, rects = changes.cells, changes.rects
        self._changed_at = at if rects else self._changed_at
        spare = rate * softening.SPARE_SHARE * min(max(at - self._encoded_at, self._interval_ms), STILL_MS) / 1000
        if self.buffer.soft.any():
            moving = changed & (Flag.LAST not in flags)  # sharpening these would be undone by their next change
            sharpened = self.buffer.sharpen(spare, moving)
            if sharpened:
                rects, spare = [*rects, *sharpened], 0
        self._sharpener.budget = self._budget._replace(size=int(min(self._budget.size, max(spare, TILES_BYTES_MIN))))
        self._changed_since_key |= changed
        key = self.is_fresh or Flag.KEY in flags or (not only_with_tiles and self._is_keyframe_due(at))
        if key:
            self._note_keyframe(at)
        if update := self._sharpener.update(changed, at):
            self._updates.append((at, update))
        elif only_with_tiles and not rects:
            return False
        self._encoded_at = at
        search = self._thorough.choose(changes, at) if self._is_live else changes.search
        ready = self._encoder.encode(self.buffer.frame, at - self._begun, key=key, changed=rects, search=search)
        for ms, stream in ready:
            is_key = self._send_frame(self._begun + ms, stream, flags, send)
            if is_key and not (key and self._begun + ms == at):  # the encoder has its own interval, or a delay
                self._note_keyframe(at)
        return True

    def _note_keyframe(self, at: int) -> None:
        self._sharpener.restart(at)
        self._key_at = at
        self._changed_since_key[:] = False

    def _is_keyframe_due(self, at: int) -> bool:
        is_quiet = not self._is_live or at >= max(self._changed_at + LIVE_KEY_REST_MS, self.held_until)
        if is_quiet and at - self._key_at >= ACTIVE_KEY_MS and self._changed_since_key.sum() > ACTIVE_CELLS:
            return True
        return self._since_key >= (KEY_PICTURES if is_quiet else LIVE_KEY_PICTURES)

    def _send_frame(self, at: int, stream: bytes, flags: Flag, send: SendMessage) -> bool:
        """Send an encoded frame, after a segment header if it needs one. Return whether it is a keyframe."""
        parameters, data, is_key = split_access_unit(stream)
        if parameters and parameters != self._parameters:
            self._parameters = parameters
            self._serial = 0
            send(ScreenMessage(MessageKind.EPOCH, at, segment_header(parameters, *self.buffer.size)))
        self._since_key = 1 if is_key else self._since_key + 1
        units = list[bytes]()
        if is_key and self._is_live:  # so that players follow size changes in a guest's file
            units += [len(unit).to_bytes(4, "big") + unit for unit in self._parameters]
        updates = list[TileUpdate]()
        while self._updates and self._updates[0][0] <= at:
            updates.append(self._updates.popleft()[1])
        # Each keyframe has an update, whose serial number tells a decoder whether it has missed any.
        for update in updates or [TileUpdate()] * is_key:
            units.append(pack_update(self._serial, update))
            self._serial += 1
        frame_flags = flags & ~Flag.KEY | (Flag.KEY if is_key else Flag(0))
        send(ScreenMessage(MessageKind.PICTURE, at, b"".join([*units, data]), frame_flags))
        return is_key
