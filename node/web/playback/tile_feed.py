"""The tile updates of a recording, in batches for the player, which cannot read them from its video element.

    batch   first frame, frame after the last (u32); the times at which both start (u64); then its frames
    frame   time (u64), width, height (u16), is a keyframe (u8), count (u16); then each update with its length (u32)

Integers are big-endian, and times are in ms of the MP4. Only keyframes and frames with updates are listed. The reader
is node/sharing/page/src/web/recorded-tiles.ts, which also validates the updates.
"""

import struct
from bisect import bisect_right
from typing import Final

from pipeline.video.playback import SeekableMovie, frame_size
from pipeline.video.tiles import payloads

RESEND_FRAMES: Final = 120
"""The number of frames after a keyframe in which the tiles of a large screen may still be being sent again."""
BATCH_FRAMES: Final = 1_000
BATCH_BYTES: Final = 256 << 10
BATCH_VIDEO_BYTES: Final = 8 << 20
"""A batch ends when it has this many frames or bytes, or when this much video has been searched for it."""
NEVER: Final = 1 << 52
"""The time of the frame after the recording's last."""

_BATCH: Final = struct.Struct(">IIQQ")
_FRAME: Final = struct.Struct(">QHH?H")


class TileFeed:
    """Reads the tile updates around any time of a movie."""

    def __init__(self, movie: SeekableMovie) -> None:
        self._movie = movie
        self._samples, _ = movie.video_samples()
        self._times = movie.video_times()

    def batch(self, at: int, resume: int | None = None) -> bytes:
        """Return the first batch that a player needs for time `at`. Blocks; raises DamagedChunkError.

        `resume` is the frame after the player's previous batch. It is ignored if a later keyframe is a shorter way.
        """
        count = len(self._samples.sizes)
        first = after = min(count, max(self._start_for(at), resume or 0))
        body = bytearray()
        searched = 0
        for picture in self._movie.video_frames(first, min(count, first + BATCH_FRAMES)):
            body += self._encode_frame(after, picture)
            after += 1
            searched += len(picture)
            if len(body) >= BATCH_BYTES or searched >= BATCH_VIDEO_BYTES:
                break
        since, until = (self._times[number] if number < count else NEVER for number in (first, after))
        return _BATCH.pack(first, after, since if first else 0, until) + body

    def _start_for(self, at: int) -> int:
        """Return the last keyframe from which a decoder has all tiles by time `at`."""
        shown = bisect_right(self._times, at) - 1
        earlier = bisect_right(self._samples.keys, shown - RESEND_FRAMES)
        return self._samples.keys[earlier - 1] if earlier else 0

    def _encode_frame(self, number: int, picture: bytes) -> bytes:
        keys, segments = self._samples.keys, self._samples.epochs
        is_key = bisect_right(keys, number) > bisect_right(keys, number - 1)
        updates = [len(payload).to_bytes(4, "big") + payload for payload in payloads(picture)]
        if not updates and not is_key:
            return b""
        segment = segments[bisect_right(segments, number, key=lambda segment: segment.first) - 1]
        width, height = frame_size(segment.entry)
        return b"".join([_FRAME.pack(self._times[number], width, height, is_key, len(updates)), *updates])
