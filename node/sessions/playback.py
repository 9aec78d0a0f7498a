"""A session that can be opened, played: for a file, a page or a program."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from threading import Lock
from typing import Final

from consensus.ids import Millis
from consensus.records import unpack
from node.console import clock
from pipeline.proofs.manifest import Chunk, GapNote, Head, Opening, Signed
from pipeline.sealing.restore import DamagedChunkError, Repair, read_chunk, stream_bytes
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream
from pipeline.video.playback import Movie, SeekableMovie, Take, movie, seekable
from pipeline.video.samples import is_timed

HELD: Final = 4
"""Opened chunks that stay in memory, of up to 16 MB each."""


@dataclass(frozen=True, slots=True)
class Recording:
    """A session that can be opened."""

    opening: Opening
    gaps: Sequence[GapNote]
    ended: Millis | None
    """None while it is recorded: then it is what is sealed so far."""
    chunks: Sequence[Chunk]
    heads: Sequence[Signed]
    read: Callable[[Chunk], bytes | memoryview]
    secret: bytes = field(repr=False)
    repair: Repair | None = field(default=None, repr=False, compare=False)
    _held: dict[Chunk, bytes] = field(default_factory=dict, repr=False, compare=False)
    _opening: Lock = field(default_factory=Lock, repr=False, compare=False)

    def plain(self, stream: Stream) -> Iterator[bytes]:
        """A stream's bytes as they were recorded; raises Damaged."""
        tails = [tail for head in self.heads for tail in unpack(Head, head.body).tails]
        is_open = self.ended is None
        return stream_bytes(
            self.opening, self.chunks, stream, self.secret, self.read, tails, so_far=is_open, repair=self.repair
        )

    def is_timed(self, stream: Stream) -> bool:
        """Whether a stream's times count from the opening; those of others do from their first picture."""
        return is_timed(next(self.plain(stream), b""))

    def zero(self, stream: Stream) -> int:
        """The moment from which a stream's times count."""
        first = next(chunk.first for chunk in self.chunks if chunk.stream is stream)
        return self.opening.started if self.is_timed(stream) else first

    def chapters(self, stream: Stream, *, lengths: bool = True) -> list[tuple[int, str]]:
        """Where a stream's gaps begin and end, with what was wrong. A clip omits their lengths, which may reach beyond it."""
        zero, marks = self.zero(stream), [(0, "recording")]
        for gap in sorted((gap for gap in self.gaps if gap.stream is stream), key=lambda gap: gap.first):
            length = f"for {clock(max(0, gap.last - gap.first) / 1000)}" if lengths else "recorded"
            lost = f"nothing {length}: {gap.reason}"
            marks += [(gap.first - zero, lost), (gap.last - zero, "recording")]
        return marks if len(marks) > 1 else []

    def take(self, stream: Stream) -> Take:
        """A stream for the MP4."""
        mine, zero = [chunk for chunk in self.chunks if chunk.stream is stream], self.zero(stream)
        # Of gaps at one place the last counts: an encoder that died before its first byte began no epoch.
        ends = {gap.offset: max(0, gap.last - zero) for gap in self.gaps if gap.stream is stream}
        starts = {0: 0} | {offset: end for offset, end in ends.items() if offset}
        last = ends.get(sum(chunk.plain for chunk in mine), 0)
        begins = [0, *accumulate(chunk.plain for chunk in mine)]
        gaps = [(gap.first - zero, gap.last - zero) for gap in self.gaps if gap.stream is stream]
        return Take(lambda: self.plain(stream), starts, last, partial(self._piece, mine, begins), gaps)

    def _piece(self, chunks: Sequence[Chunk], begins: Sequence[int], place: int, size: int) -> memoryview:
        """So many bytes of a stream from a place on, at most up to its chunk's end; raises Damaged."""
        if place >= begins[-1]:
            raise DamagedChunkError("the recording", "it ends before its index does")
        number = bisect_right(begins, place) - 1
        place -= begins[number]
        return memoryview(self.opened(chunks[number]))[place : place + size]

    def opened(self, chunk: Chunk) -> bytes:
        """A chunk's plain bytes; those that were wanted last stay in memory, for all who watch, in whatever threads."""
        with self._opening:
            plain = self._held.pop(chunk, None)
            if plain is None:
                keys = SessionKeys(self.opening.network, self.opening.session, self.secret)
                plain = read_chunk(self.opening, chunk, self.read, keys, self.repair)
            self._held[chunk] = plain
            if len(self._held) > HELD:
                del self._held[next(iter(self._held))]
            return plain

    def seekable(self) -> SeekableMovie:
        """The picture with its sound, to be read anywhere. Raises MalformedVideo, Damaged."""
        begun = {chunk.stream for chunk in self.chunks} - {Stream.AUDIT}
        streams = [one for one in self.opening.streams if one in begun]
        return seekable([self.take(one) for one in streams], self.chapters(streams[0]))

    def needs_index(self, streams: Sequence[Stream]) -> bool:
        """Whether the bytes as they were recorded would play wrongly: several tracks, gaps, or times since the opening."""
        has_gaps = any(gap.stream in streams for gap in self.gaps)
        return len(streams) > 1 or has_gaps or self.is_timed(streams[0])

    def movie(self, streams: Sequence[Stream], span: tuple[int, int] | None = None) -> Movie:
        """An MP4 of these streams to seek in, the first with its gaps as chapters, or the part of it between two moments in ms.

        Raises MalformedVideo, Damaged.
        """
        return movie([self.take(one) for one in streams], self.chapters(streams[0], lengths=span is None), span)
