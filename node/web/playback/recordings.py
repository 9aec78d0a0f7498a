"""Recordings that are being watched. Each is opened once for all viewers and decrypted on demand.

The player cannot read tile updates from its video element, so it gets them in batches:

    batch   first frame, frame after the last (u32); the times at which both start (u64); then its frames
    frame   time (u64), width, height (u16), is a keyframe (u8), count (u16); then each update with its length (u32)

Integers are big-endian, and times are in ms of the MP4. Only keyframes and frames with updates are listed. The reader
is node/sharing/page/src/web/recorded-tiles.ts, which also validates the updates.
"""

import re
import struct
from bisect import bisect_right
from collections import Counter
from collections.abc import Sequence
from functools import partial
from threading import Lock
from typing import Final

from consensus.ids import SessionId
from node.control.client import ask
from node.exits import CheckFailedError, ErrorId, UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.deletions.queries import deletion_of
from node.sessions.export.playback import Recording, check_has_picture
from node.sessions.keys.key_calls import SESSION_KEY, SessionKeyArguments
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading, records_of, resolve_session
from node.sessions.records import SessionRecords
from node.sessions.replicas.repair_client import repair_session
from node.sessions.storage.tiers import chunks_of
from node.web.playback.excerpt_preview import ExcerptPreview
from node.web.playback.timeline import Span, VideoPeriod, idle_spans, screen_changes
from node.web.playback.trail import AuditTrail
from pipeline.proofs.extent import is_wait, recorded_ms
from pipeline.proofs.manifest import GapNote, first_frame_time
from pipeline.sealing.restore import DamagedChunkError
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.playback import SeekableMovie, frame_size
from pipeline.video.samples import MS
from pipeline.video.thumbnails import thumbnails
from pipeline.video.tiles import payloads

WATCHED: Final = 4
"""The number of recordings whose index stays in memory."""
THUMBNAIL_STEPS: Final = 96
"""The number of evenly spaced positions that have a thumbnail. This also bounds their cache."""
STRIP_THUMBNAILS: Final = 8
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


class PlayableRecording:
    """A recording with its seek index, audit trail, activity and thumbnails, each of which is built on first use."""

    def __init__(self, recording: Recording, part: str, guests: Sequence[str] = ()) -> None:
        self._guests = guests
        self.recording = recording
        self.session = recording.opening.session.hex()
        self.part = part
        self.video = recording.opening.streams[0]
        """The video stream, or the raw stream of a session without video."""
        self.excerpt: ExcerptPreview | None = None
        """The latest preview. It leaves memory together with its recording."""
        self._movie: SeekableMovie | None = None
        self._period: VideoPeriod | None = None
        self._tiles: TileFeed | None = None
        self._trail: AuditTrail | None = None
        self._changes: Counter[int] | None = None
        self._thumbnails = dict[int | None, bytes]()
        self._indexing = Lock()
        self._reading_trail = Lock()

    @property
    def period(self) -> VideoPeriod:
        """The time that the video covers. The first use may need the index, and block; raises CheckFailedError."""
        self._period = self._period or self._measure()
        return self._period

    def _measure(self) -> VideoPeriod:
        """Take the length from the records, except after `record --input`, where they tell how long reading took."""
        recording = self.recording
        origin = first_frame_time(recording.opening, recording.chunks)
        if Stream.AUDIT not in recording.opening.streams:
            return VideoPeriod(origin, max(1, self.movie().duration_ms) / MS)
        played = [chunk.last for chunk in recording.chunks if chunk.stream is not Stream.AUDIT]
        ended = recording.ended or max([*played, *(gap.last for gap in self.gaps())])
        return VideoPeriod(origin, max(1, recorded_ms(recording.opening, recording.chunks, ended)) / MS)

    def movie(self) -> SeekableMovie:
        """Return the seekable video. Blocks for about a second for hours of recording; raises CheckFailedError."""
        with self._indexing:
            if self._movie is None:
                try:
                    self._movie = self.recording.seekable()
                except (DamagedChunkError, MalformedVideoError) as error:
                    raise CheckFailedError(f"this recording cannot be played: {error}") from error
            return self._movie

    def tiles(self, at: int, resume: int | None) -> bytes:
        """Return a batch of tile updates (see TileFeed.batch). Blocks; raises CheckFailedError."""
        self._tiles = self._tiles or TileFeed(self.movie())
        try:
            return self._tiles.batch(at, resume)
        except DamagedChunkError as error:
            raise CheckFailedError(f"this recording cannot be played: {error}") from error

    def gaps(self) -> list[GapNote]:
        """Return the gaps in the video stream. The wait for the first guest precedes the video."""
        return [gap for gap in self.recording.gaps if gap.stream is self.video and not is_wait(gap)]

    def trail(self) -> AuditTrail:
        """Return the audit trail. Blocks. A damaged one is read again each time, since it may have been repaired."""
        with self._reading_trail:
            if self._trail is None or self._trail.damage:
                has_trail = Stream.AUDIT in self.recording.opening.streams
                self._trail = AuditTrail(
                    self.recording.plain(Stream.AUDIT) if has_trail else (), self.period, self._guests
                )
            return self._trail

    def changes(self) -> Counter[int]:
        """Return how much the screen changes in each second. Blocks; raises CheckFailedError."""
        if self._changes is None:
            self._changes = screen_changes(self.movie())
        return self._changes

    def idle(self) -> list[Span]:
        """Return the stretches in seconds in which nothing happens. Blocks; raises CheckFailedError.

        The start of a gap counts as activity, so that nobody skips one without noticing.
        """
        gaps = [int(self.period.second(gap.first)) for gap in self.gaps()]
        return idle_spans({*self.changes(), *self.trail().eventful, *gaps}, self.period.seconds)

    def thumbnail(self, step: int | None) -> bytes:
        """Return the JPEG for a step, or for None, a strip of the whole video. Blocks; raises CheckFailedError."""
        if step not in self._thumbnails:
            count, numbers = (STRIP_THUMBNAILS, range(STRIP_THUMBNAILS)) if step is None else (THUMBNAIL_STEPS, [step])
            each_ms = self.period.seconds * MS / count
            times = [round((number + 0.5) * each_ms) for number in numbers]
            try:
                self._thumbnails[step] = thumbnails(self.movie(), times, round(each_ms / 2))
            except (DamagedChunkError, MalformedVideoError) as error:
                raise CheckFailedError(f"this recording has no thumbnails: {error}") from error
        return self._thumbnails[step]


class Recordings:
    """A cache of the most recently opened recordings of one data directory."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._held = dict[tuple[SessionId, str], PlayableRecording]()
        self._opening = Lock()

    def open(self, name: str, part: str = "") -> PlayableRecording:
        """Open the session with an ID prefix. Blocks; raises CommandError.

        For a session that is still being recorded, the result covers the chunks sealed so far. Its `part` identifies
        that state, so a viewer keeps getting the same video.
        """
        with self._opening, open_for_reading(self._home.records) as reader:
            session = resolve_session(reader, name)
            if deletion_of(reader, session) is not None:
                for key in [key for key in self._held if key[0] == session]:
                    del self._held[key]
                raise CheckFailedError(
                    "this session was deleted: its signed records remain, but the recording is gone",
                    ErrorId.SESSION_DELETED,
                )
            if (session, part) in self._held:
                return self._held[session, part]
            kept = records_of(reader, session)
            part = part or ("" if kept.manifest_bytes else _current_part(kept))
            loaded = self._held.get((session, part)) or self.load(kept, part)
            self._held[session, loaded.part] = loaded
            if len(self._held) > WATCHED:
                del self._held[next(iter(self._held))]
            return loaded

    def load(self, kept: SessionRecords, part: str) -> PlayableRecording:
        """Open a recording, or its first chunks, without keeping it. Blocks; raises CommandError."""
        opening = kept.opening
        manifest = kept.manifest
        files = chunks_of(self._home)
        chunks = kept.chunks
        gaps, ended = ((), None) if manifest is None else (manifest.gaps, manifest.ended)
        if part:
            counts = dict(zip(opening.streams, _counts(part), strict=False))
            rows = [row for row in kept.rows if row.chunk.index < counts.get(row.chunk.stream, 0)]
            chunks = tuple(chunk for chunk in chunks if chunk.index < counts.get(chunk.stream, 0))
            gaps = tuple(gap for row in rows for gap in row.gaps)
            ended = None
        if ended is not None:
            check_has_picture(gaps, chunks)
        if not any(chunk.stream is opening.streams[0] and (chunk.plain or ended is not None) for chunk in chunks):
            raise UnavailableError(
                "no chunk of this session is sealed yet: try again in five minutes", ErrorId.SESSION_NOT_SEALED
            )
        secret = session_secret(self._home, opening.session)
        repair = partial(repair_session, LocalSessions.of(self._home), opening.session)
        recording = Recording(
            opening, gaps, ended, chunks, kept.heads, lambda chunk: files.read(chunk.file), secret, repair
        )
        try:
            is_video = next(recording.plain(opening.streams[0]))[4:8] == b"ftyp"
        except DamagedChunkError as error:
            raise CheckFailedError(f"this recording cannot be played: {error}") from error
        if not is_video:
            raise CheckFailedError(
                "this session contains raw data, not video: write it to a file with `lucid-node extract SESSION --out "
                "FILE`",
                ErrorId.SESSION_NOT_VIDEO,
            )
        return PlayableRecording(recording, part, [one.key.hex() for one in manifest.participants] if manifest else ())


def session_secret(home: Home, session: SessionId) -> bytes:
    """Ask the daemon for the secret that decrypts one session. Blocks; raises CommandError."""
    return bytes.fromhex(ask(home.path, SESSION_KEY, SessionKeyArguments(session=session.hex()))["secret"])


def _current_part(kept: SessionRecords) -> str:
    """Return the `part` URL parameter for a session: the current number of chunks in each stream, joined by dots."""
    return ".".join(str(sum(row.chunk.stream is stream for row in kept.rows)) for stream in kept.opening.streams)


def _counts(part: str) -> list[int]:
    if not re.fullmatch(r"\d{1,6}(\.\d{1,6}){0,7}", part, re.ASCII):
        raise UsageError("the `part` parameter in the video's URL is invalid: reload the player")
    return [int(count) for count in part.split(".")]
