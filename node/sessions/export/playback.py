"""Playback of a session whose key is available, into a file, the web UI or another program."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from threading import Lock
from typing import Final

from consensus.ids import Millis
from consensus.records import unpack
from node.exits import UnavailableError
from node.text.console import clock
from pipeline.proofs.extent import is_wait, waited_ms
from pipeline.proofs.manifest import Chunk, GapNote, Head, Opening, Signed
from pipeline.sealing.restore import DamagedChunkError, Repair, read_chunk, stream_bytes
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream
from pipeline.video.playback import Movie, RecordedStream, SeekableMovie, movie, seekable
from pipeline.video.samples import is_timed
from pipeline.video.sharp import SharpExport

CACHED_CHUNKS_MAX: Final = 4
"""The number of decrypted chunks that are cached in memory, of up to 16 MB each."""


def has_only_waited(gaps: Sequence[GapNote], chunks: Sequence[Chunk]) -> bool:
    """Return whether a session waited for its first guest and has no picture."""
    return waited_ms(gaps) > 0 and not any(chunk.plain for chunk in chunks if chunk.stream is Stream.VIDEO)


def check_has_picture(gaps: Sequence[GapNote], chunks: Sequence[Chunk]) -> None:
    """Raise UnavailableError if a session has only waited for its first guest."""
    if has_only_waited(gaps, chunks):
        raise UnavailableError("this session has no video: it ended while it was waiting for its first guest")


@dataclass(frozen=True, slots=True)
class Recording:
    """A session together with the secret that decrypts it."""

    opening: Opening
    gaps: Sequence[GapNote]
    ended: Millis | None
    """The end time, or None during recording. An open session consists of the chunks sealed so far."""
    chunks: Sequence[Chunk]
    heads: Sequence[Signed]
    read: Callable[[Chunk], bytes | memoryview]
    secret: bytes = field(repr=False)
    repair: Repair | None = field(default=None, repr=False, compare=False)
    early_end: str | None = None
    """The signed reason why the recording was cut short, if it was."""
    _held: dict[Chunk, bytes] = field(default_factory=dict, repr=False, compare=False)
    _opening: Lock = field(default_factory=Lock, repr=False, compare=False)

    def plain(self, stream: Stream) -> Iterator[bytes]:
        """Yield a stream's bytes as they were recorded. Raises DamagedChunkError."""
        tails = [tail for head in self.heads for tail in unpack(Head, head.body).tails]
        is_open = self.ended is None
        return stream_bytes(
            self.opening, self.chunks, stream, self.secret, self.read, tails, so_far=is_open, repair=self.repair
        )

    def is_timed(self, stream: Stream) -> bool:
        """Return whether a stream's timestamps count from the opening rather than from its first frame."""
        return is_timed(next(self.plain(stream), b""))

    def zero(self, stream: Stream) -> int:
        """Return the time from which a stream's timestamps count."""
        first = next(chunk.first for chunk in self.chunks if chunk.stream is stream)
        return self.opening.started if self.is_timed(stream) else first

    def chapters(self, stream: Stream, *, lengths: bool = True) -> list[tuple[int, str]]:
        """Return chapter marks for the start and end of each gap in a stream, with its reason.

        A clip omits the lengths of gaps, which may extend beyond it.
        """
        zero = self.zero(stream)
        marks = [(0, "recording")]
        gaps = (gap for gap in self.gaps if gap.stream is stream and not is_wait(gap))
        for gap in sorted(gaps, key=lambda gap: gap.first):
            length = f"for {clock(max(0, gap.last - gap.first) / 1000)}" if lengths else "recorded"
            lost = f"nothing {length}: {gap.reason}"
            marks += [(gap.first - zero, lost), (gap.last - zero, "recording")]
        return marks if len(marks) > 1 else []

    def reasons_if_empty(self, stream: Stream, clip: Movie) -> list[str]:
        """Return the reasons of a stream's gaps if they cover a whole clip, or else an empty list."""
        gaps = sorted((gap for gap in self.gaps if gap.stream is stream), key=lambda gap: gap.first)
        if not any(chunk.stream is stream for chunk in self.chunks):
            return []
        covered = self.zero(stream) + clip.begins_ms
        end = covered + clip.duration_ms
        reasons = list[str]()
        for gap in gaps:
            if gap.first <= covered < min(gap.last, end):
                covered = gap.last
                reasons.append(gap.reason)
        return list(dict.fromkeys(reasons)) if covered >= end else []

    def take(self, stream: Stream) -> RecordedStream:
        """Return a stream as input for the MP4 writer."""
        mine = [chunk for chunk in self.chunks if chunk.stream is stream]
        zero = self.zero(stream)
        # Of several gaps at one offset the last counts: an encoder that died before its first byte started no segment.
        ends = {gap.offset: max(0, gap.last - zero) for gap in self.gaps if gap.stream is stream}
        starts = {0: 0} | {offset: end for offset, end in ends.items() if offset}
        last = ends.get(sum(chunk.plain for chunk in mine), 0)
        begins = [0, *accumulate(chunk.plain for chunk in mine)]
        gaps = [(gap.first - zero, gap.last - zero) for gap in self.gaps if gap.stream is stream]
        return RecordedStream(lambda: self.plain(stream), starts, last, partial(self._piece, mine, begins), gaps)

    def _piece(self, chunks: Sequence[Chunk], begins: Sequence[int], offset: int, size: int) -> memoryview:
        """Return up to `size` bytes of a stream from an offset, within one chunk. Raises DamagedChunkError."""
        if offset >= begins[-1]:
            raise DamagedChunkError("the recording", "it ends before its index does")
        number = bisect_right(begins, offset) - 1
        offset -= begins[number]
        return memoryview(self.decrypt_chunk(chunks[number]))[offset : offset + size]

    def decrypt_chunk(self, chunk: Chunk) -> bytes:
        """Return a chunk's plaintext. The most recently used chunks are cached, for all viewers and threads."""
        with self._opening:
            plain = self._held.pop(chunk, None)
            if plain is None:
                keys = SessionKeys(self.opening.network, self.opening.session, self.secret)
                plain = read_chunk(self.opening, chunk, self.read, keys, self.repair)
            self._held[chunk] = plain
            if len(self._held) > CACHED_CHUNKS_MAX:
                del self._held[next(iter(self._held))]
            return plain

    def seekable(self) -> SeekableMovie:
        """Return the video and audio as a movie with random access. Raises MalformedVideoError, DamagedChunkError."""
        begun = {chunk.stream for chunk in self.chunks} - {Stream.AUDIT}
        streams = [stream for stream in self.opening.streams if stream in begun]
        return seekable([self.take(stream) for stream in streams], self.chapters(streams[0]))

    def needs_index(self, streams: Sequence[Stream]) -> bool:
        """Return whether the raw bytes would play incorrectly: several tracks, gaps, or times since the opening."""
        has_gaps = any(gap.stream in streams for gap in self.gaps)
        return len(streams) > 1 or has_gaps or self.is_timed(streams[0])

    def movie(
        self, streams: Sequence[Stream], span: tuple[int, int] | None = None, sharp: SharpExport | None = None
    ) -> Movie:
        """Return a seekable MP4 of these streams, or of the `span` between two times in ms.

        The gaps of the first stream become chapters. Raises MalformedVideoError, DamagedChunkError.
        """
        chapters = self.chapters(streams[0], lengths=span is None)
        return movie([self.take(stream) for stream in streams], chapters, span, sharp)
