"""Remuxes a session's streams into one MP4 that any player can open, play at the right speed and seek in.

    ftyp · moov: the index of all samples · mdat: the tracks, interleaved second by second

A recording consists of fragments that were written without knowledge of the next, and has a new segment wherever its
encoder restarted. It is read twice: once to build the index, and once to copy the frames unchanged. Only the sample
table (pipeline.video.samples) stays in memory in between. During a gap, the last frame stays on screen.

Frames of different sizes or settings share one track. Each keyframe then carries its parameter sets, because decoders
accept those anywhere, whereas few players support a second sample entry. Source: ISO/IEC 14496-12 §8 (boxes), 14496-15
§5.3.3 (avcC).
"""

import copy
import heapq
import itertools
import struct
import sys
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, NamedTuple

from pipeline.video.boxes import MATRIX, box
from pipeline.video.clips import H264, cut_sound, cut_video
from pipeline.video.fmp4 import MalformedVideoError, segment_offsets
from pipeline.video.samples import MS, NOWHERE, Samples, read, rescale
from pipeline.video.sharp import SharpExport

_VIDEO: Final = b"vide"
_CHAPTERS = 255
_TITLE_BYTES = 255  # both counts are stored in one byte
_AVCC_AT: Final = 86  # offset of the child boxes in a visual sample entry


@dataclass(frozen=True, slots=True)
class RecordedStream:
    """A recorded stream, as input for playback."""

    parts: Callable[[], Iterable[bytes]]
    """Returns the stream's bytes from the start, on every call."""
    starts: Mapping[int, int] = field(default_factory=dict)
    """Start times in ms, by byte offset, of the segments whose times are not relative to the start of the session."""
    ends: int = 0
    """The time in ms to which the last frame is extended if it would end earlier."""
    piece: Callable[[int, int], bytes | memoryview] | None = None
    """Takes an offset and a maximum size, and returns those bytes. Required for seeking."""
    gaps: Sequence[tuple[int, int]] = ()
    """The start and end of each gap, in ms."""


@dataclass(frozen=True, slots=True)
class Movie:
    """A streamed MP4 whose size is known before its first byte is produced."""

    size: int
    duration_ms: int
    parts: Iterator[bytes]
    begins_ms: int
    """The time of its start, counted like the streams' timestamps."""
    stretches: "Sequence[MovieStretch]" = ()
    """Its stretches of one picture size, if the size changes."""


class MovieStretch(NamedTuple):
    """The frames of a movie between two changes of the picture's size, with their sound."""

    start_ms: int
    size: tuple[int, int]
    build: Callable[[], Iterator[bytes]]
    """Returns the parts of an MP4 with these frames, unchanged."""


class SeekableMovie:
    """An MP4 whose byte ranges are produced on demand. Only the index stays in memory."""

    def __init__(self, head: bytes, tracks: "Sequence[_Track]", order: Sequence[int]) -> None:
        self._head = head
        self._tracks = tracks
        self._order = order
        self._times: Sequence[int] = ()
        counts = [0] * len(tracks)
        self._offsets = list[int]()
        self._starts = [len(head)]
        for number in order:
            self._offsets.append(counts[number])
            self._starts.append(self._starts[-1] + tracks[number].lengths[counts[number]])
            counts[number] += 1

    @property
    def size(self) -> int:
        """The size in bytes."""
        return self._starts[-1]

    @property
    def duration_ms(self) -> int:
        """The playing time."""
        return _duration(self._tracks, min(track.ms(track.samples.begins) for track in self._tracks))

    def read(self, first: int, after: int) -> Iterator[bytes]:
        """Yield the bytes from `first` up to `after`, at most one second of a track at a time."""
        if first < len(self._head):
            yield self._head[first:after]
        at = max(0, bisect_right(self._starts, first) - 1)
        sources = [track.source() for track in self._tracks]
        while at < len(self._order) and (begins := self._starts[at]) < after:
            number = self._order[at]
            whole = self._tracks[number].chunk(self._offsets[at], sources[number])
            yield whole[max(0, first - begins) : after - begins]
            at += 1

    def video_samples(self) -> tuple[Samples, int]:
        """Return the sample table of the first track, and the time in ms at which the movie shows its first frame."""
        begins = [track.ms(track.samples.begins) for track in self._tracks]
        return self._tracks[0].samples, begins[0] - min(begins)

    def video_times(self) -> Sequence[int]:
        """Return the time in ms at which the movie shows each frame of the first track."""
        if not self._times:
            samples, delay = self.video_samples()
            ticks = itertools.accumulate(samples.durations[:-1], initial=0)
            self._times = array("Q", (delay + rescale(tick, samples.scale, MS) for tick in ticks))
        return self._times

    def video_frames(self, first: int, after: int) -> Iterator[bytes]:
        """Yield the first track's samples from number `first` up to `after`."""
        track = self._tracks[0]
        source = track.source()
        return (track.read_samples(number, number + 1, source) for number in range(first, after))


def seekable(takes: Sequence[RecordedStream], chapters: Sequence[tuple[int, str]] = ()) -> SeekableMovie:
    """Build the same MP4 as `movie` for random access. Indexing reads each stream once. Raises MalformedVideoError."""
    return SeekableMovie(*_lay_out(_tracks(takes, None, None), chapters)[:3])


def movie(
    takes: Sequence[RecordedStream],
    chapters: Sequence[tuple[int, str]] = (),
    span: tuple[int, int] | None = None,
    sharp: SharpExport | None = None,
) -> Movie:
    """Build one MP4 with a track for each stream that has samples. `chapters` are start times in ms with titles.

    `span` selects a clip, in ms from the start of the whole movie. The clip contains nothing from outside that span.
    With `sharp`, the video is re-encoded now, with its tiles drawn in.

    Each stream is read once now, and again as the parts are consumed. Memory use is one part per stream plus about 30
    bytes per sample. Raises MalformedVideoError if a stream is not single-track fragmented MP4.
    """
    tracks = _tracks(takes, span, sharp)
    whole = _stream_movie(*_lay_out(tracks, chapters))
    return replace(whole, stretches=_stretches(tracks, whole.begins_ms))


def _stretches(tracks: "Sequence[_Track]", begins: int) -> list[MovieStretch]:
    video = tracks[0]
    samples = video.samples
    if samples.handler != _VIDEO:
        return []
    sizes = {
        segment.first: frame_size(segment.entry) for segment in samples.epochs if segment.first < len(samples.sizes)
    }
    firsts = [next(group) for _, group in itertools.groupby(sizes, sizes.get)]
    if len(firsts) < 2:
        return []
    ticks = array("Q", itertools.accumulate(samples.durations, initial=samples.begins))
    times = [video.ms(ticks[first]) for first in firsts]

    def build(first: int, since: int, until: int) -> Iterator[bytes]:
        cut = [video.cut(first, until), *(track.cut(track.first_from(since), until) for track in tracks[1:])]
        return _mux_tracks([track for track in cut if track.samples.sizes])

    return [
        MovieStretch(since - begins, sizes[first], partial(build, first, since, until))
        for first, since, until in zip(firsts, times, [*times[1:], sys.maxsize], strict=True)
    ]


def _stream_movie(head: bytes, tracks: "Sequence[_Track]", order: Sequence[int], lasts: int) -> Movie:
    def parts() -> Iterator[bytes]:
        yield head
        chunks = [track.chunks() for track in tracks]
        for number in order:
            yield next(chunks[number])

    begins = min(track.ms(track.samples.begins) for track in tracks)
    return Movie(len(head) + sum(sum(track.lengths) for track in tracks), lasts, parts(), begins)


def _tracks(takes: Sequence[RecordedStream], span: tuple[int, int] | None, sharp: SharpExport | None) -> "list[_Track]":
    """Build an MP4 track for each stream that has samples, cut to the time span if one is given."""
    indexed = [(read(take.parts(), take.starts, span), take) for take in takes]
    held = [(samples, take) for samples, take in indexed if samples.sizes]
    if not held:
        raise MalformedVideoError("the recording contains no complete frame")
    for samples, take in held:
        samples.lengthen(take.ends)
    zero = min(samples.origin for samples, _ in held)
    part = (zero, sys.maxsize) if span is None else (zero + span[0], zero + span[1])
    for number, (samples, take) in enumerate(held):
        if sharp is not None and samples.handler == _VIDEO:
            held[number] = sharp.convert(samples, part, take.gaps, partial(_mux, take)), RecordedStream(sharp.parts)
        elif span is not None:
            held[number] = samples, _cut(samples, take, part)
    if not any(samples.sizes for samples, _ in held):
        raise MalformedVideoError("the video ends before the requested part")
    return [_Track(samples, take) for samples, take in held if samples.sizes]


def _lay_out(
    tracks: "list[_Track]", chapters: Sequence[tuple[int, str]]
) -> "tuple[bytes, list[_Track], list[int], int]":
    """Return the bytes before the first sample, the tracks, the track number of each chunk, and the duration in ms."""
    begins = min(track.ms(track.samples.begins) for track in tracks)
    seconds = [zip(track.samples.seconds, itertools.repeat(number)) for number, track in enumerate(tracks)]
    order = [number for _, number in heapq.merge(*seconds)]
    content = 0
    for track in tracks:
        track.lengths.extend(track.chunk_sizes())
    for number in order:
        track = tracks[number]
        track.offsets.append(content)
        content += track.lengths[len(track.offsets) - 1]
    ftyp = box(b"ftyp", b"isom", 512, b"isomiso2avc1mp41")
    lasts = _duration(tracks, begins)
    marks = _chapter_box({max(0, ms - begins): title for ms, title in chapters if ms - begins < lasts})
    before = len(ftyp) + len(_moov(tracks, begins, 0, marks)) + 16
    head = ftyp + _moov(tracks, begins, before, marks) + struct.pack(">I4sQ", 1, b"mdat", 16 + content)

    return head, tracks, order, lasts


def _cut(samples: Samples, take: RecordedStream, span: tuple[int, int]) -> RecordedStream:
    """Reduce a sample table to a span, and return the stream that it then refers to."""
    if rescale(samples.ends, samples.scale, MS) <= span[0]:
        samples.keep(len(samples.sizes), span[1])
    elif samples.handler == _VIDEO:
        reencoded = cut_video(samples, span, take.gaps, partial(_mux, take))
        return RecordedStream(lambda: itertools.chain([reencoded], take.parts()))
    else:
        cut_sound(samples, span)
    return take


def _mux(take: RecordedStream, samples: Samples) -> Iterator[bytes]:
    """Build an MP4 of some samples."""
    return _mux_tracks([_Track(samples, take)])


def _mux_tracks(tracks: "list[_Track]") -> Iterator[bytes]:
    """Build an MP4 of some tracks, without reading their streams from the start if they are seekable."""
    layout = _lay_out(tracks, ())
    if not all(track.is_seekable for track in tracks):
        return _stream_movie(*layout).parts
    part = SeekableMovie(*layout[:3])
    return part.read(0, part.size)


def frame_size(entry: bytes) -> tuple[int, int]:
    """Return the width and the height in a visual sample entry."""
    width, height = struct.unpack_from(">HH", entry, 32)
    return width, height


def _duration(tracks: "Sequence[_Track]", begins: int) -> int:
    return max(track.ms(track.samples.ends) for track in tracks) - begins


class _Track:
    """A recorded stream as an MP4 track."""

    def __init__(self, samples: Samples, take: RecordedStream) -> None:
        self.samples = samples
        self._take = take
        self.offsets = array("Q")
        """The offset of each chunk in the `mdat` box."""
        self.lengths = array("Q")
        """The size of each chunk."""
        self._sets: dict[int, bytes] = {}
        """The parameter sets to insert before each keyframe, by sample number."""
        self.entries = list(dict.fromkeys(epoch.entry for epoch in samples.epochs))
        if len(self.entries) > 1 and all(entry[4:8] in H264 for entry in self.entries):
            self._inline_parameter_sets()

    def _inline_parameter_sets(self) -> None:
        """Put the parameter sets before every keyframe and keep one sample entry. Decoders need nothing else."""
        samples = self.samples
        for epoch, after in itertools.zip_longest(samples.epochs, samples.epochs[1:]):
            sets = parameter_sets(epoch.entry)
            for number in samples.keys:
                if epoch.first <= number and (after is None or number < after.first):
                    self._sets[number] = sets
        for number, sets in self._sets.items():
            samples.sizes[number] += len(sets)
        del self.entries[1:]

    @property
    def is_seekable(self) -> bool:
        """Whether its stream can be read at any offset."""
        return self._take.piece is not None

    def first_from(self, ms: int) -> int:
        """Return the number of the first sample that starts at a time or later."""
        samples = self.samples
        starts = array("Q", itertools.accumulate(samples.durations[:-1], initial=samples.begins))
        return bisect_left(starts, ms * samples.scale // MS)

    def cut(self, first: int, until_ms: int) -> "_Track":
        """Return a new track with the samples from number `first` on that start before a time."""
        samples = copy.copy(self.samples)
        samples.sizes = samples.sizes[:]
        for number, sets in self._sets.items():
            samples.sizes[number] -= len(sets)
        samples.keep(first, until_ms)
        return _Track(samples, self._take)

    def ms(self, ticks: int) -> int:
        """Convert a time in this track's ticks to ms."""
        return rescale(ticks, self.samples.scale, MS)

    def _bounds(self) -> Iterator[tuple[int, int]]:
        """Yield the sample range of each MP4 chunk (a run of samples, unrelated to a sealed chunk)."""
        return itertools.pairwise([*self.samples.chunks, len(self.samples.sizes)])

    def chunk_sizes(self) -> Iterator[int]:
        """Yield the size of each MP4 chunk (a run of this track's samples)."""
        return (sum(self.samples.sizes[first:after]) for first, after in self._bounds())

    def chunks(self) -> Iterator[bytes]:
        """Yield the bytes of each MP4 chunk (a run of samples), reading the recording sequentially."""
        parts = iter(self._take.parts())
        part = memoryview(b"")
        begins = 0

        def piece(offset: int, size: int) -> memoryview:
            nonlocal part, begins
            while offset >= begins + len(part):
                begins += len(part)
                part = memoryview(next(parts))
            return part[offset - begins : offset - begins + size]

        for first, after in self._bounds():
            yield self.read_samples(first, after, piece)

    def source(self) -> Callable[[int, int], memoryview]:
        """Return a random-access reader that caches its last part, so that each concurrent viewer has its own cache."""
        assert self._take.piece is not None, "a stream without `piece` can only be read sequentially"
        given = self._take.piece
        part = memoryview(b"")
        begins = 0

        def piece(offset: int, size: int) -> memoryview:
            nonlocal part, begins
            if not begins <= offset < begins + len(part):
                part = memoryview(given(offset, sys.maxsize))
                begins = offset
            return part[offset - begins :][:size]

        return piece

    def chunk(self, number: int, piece: Callable[[int, int], memoryview]) -> bytes:
        """Return the bytes of one MP4 chunk (a run of samples), using a reader from `source`."""
        chunks = self.samples.chunks
        after = chunks[number + 1] if number + 1 < len(chunks) else len(self.samples.sizes)
        return self.read_samples(chunks[number], after, piece)

    def read_samples(self, first: int, after: int, piece: Callable[[int, int], bytes | memoryview]) -> bytes:
        """Return a range of samples as stored in the MP4. `piece` reads the recording by offset and maximum size."""
        samples = self.samples
        pieces = list[bytes | memoryview]()
        for number in range(first, after):
            offset = samples.offsets[number]
            size = samples.sizes[number]
            if offset == NOWHERE:
                pieces.append(samples.silence)
                continue
            if sets := self._sets.get(number):
                pieces.append(sets)
                size -= len(sets)
            while size:
                some = piece(offset, size)
                pieces.append(some)
                offset = offset + len(some)
                size = size - len(some)
        return b"".join(pieces)

    def encode(self, number: int, begins: int, before: int) -> bytes:
        """Encode the `trak` box. `begins` is the movie's start in ms, and `before` is the offset of the first chunk."""
        samples = self.samples
        is_video = self.samples.handler == _VIDEO
        delay = self.ms(samples.begins) - begins
        lasts = self.ms(samples.ends - samples.begins)
        edits = [struct.pack(">QqI", lasts, samples.epochs[0].edit, 1 << 16)]
        if delay > 0:
            edits.insert(0, struct.pack(">QqI", delay, -1, 1 << 16))
        sides = frame_size(self.entries[0]) if is_video else (0, 0)
        shape = box(
            b"tkhd",
            1 << 24 | 3,
            bytes(16),
            number,
            0,
            struct.pack(">Q", delay + lasts),
            bytes(12),
            0 if is_video else 1 << 24,
            MATRIX,
            sides[0] << 16,
            sides[1] << 16,
        )
        scale = samples.scale
        ticks = struct.pack(">Q", samples.ends - samples.begins)
        kind = box(b"vmhd", 1, 0, 0) if is_video else box(b"smhd", 0, 0)
        media = box(
            b"mdia",
            box(b"mdhd", 1 << 24, bytes(16), scale, ticks, 0x55C40000),
            box(b"hdlr", 0, 0, samples.handler, 0, 0, 0, b"\0"),
            box(b"minf", kind, box(b"dinf", box(b"dref", 0, 1, box(b"url ", 1))), self._table(before)),
        )
        return box(b"trak", shape, box(b"edts", box(b"elst", 1 << 24, len(edits), *edits)), media)

    def _table(self, before: int) -> bytes:
        """Encode the track's sample table as an MP4 `stbl` box."""
        samples = self.samples
        runs = [(len(list(group)), duration) for duration, group in itertools.groupby(samples.durations)]
        of_chunks = list[int]()
        entry = 0
        for chunk, (first, after) in enumerate(self._bounds(), 1):
            if len(self.entries) > 1:
                entry = max(n for n, epoch in enumerate(samples.epochs) if epoch.first <= first)
                entry = self.entries.index(samples.epochs[entry].entry)
            if [after - first, entry + 1] != of_chunks[-2:]:
                of_chunks += chunk, after - first, entry + 1
        offsets = array("Q", (before + offset for offset in self.offsets))
        boxes = [
            box(b"stsd", 0, len(self.entries), *self.entries),
            box(b"stts", 0, len(runs), _numbers(itertools.chain.from_iterable(runs))),
            box(b"stsc", 0, len(of_chunks) // 3, _numbers(of_chunks)),
            box(b"stsz", 0, 0, len(samples.sizes), _numbers(samples.sizes)),
            box(b"co64", 0, len(offsets), _numbers(offsets, "Q")),
        ]
        if len(samples.keys) < len(samples.sizes):
            boxes.append(box(b"stss", 0, len(samples.keys), _numbers(number + 1 for number in samples.keys)))
        if samples.shifts:
            pairs = ((len(list(group)), shift & 0xFFFFFFFF) for shift, group in itertools.groupby(samples.shifts))
            shifts = _numbers(itertools.chain.from_iterable(pairs))
            boxes.append(box(b"ctts", 1 << 24, len(shifts) // 8, shifts))
        return box(b"stbl", *boxes)


def _moov(tracks: Sequence[_Track], begins: int, before: int, marks: bytes) -> bytes:
    lasts = struct.pack(">Q", _duration(tracks, begins))
    head = box(b"mvhd", 1 << 24, bytes(16), MS, lasts, 0x10000, 0x1000000, bytes(8), MATRIX, bytes(24), len(tracks) + 1)
    return box(b"moov", head, *(track.encode(number, begins, before) for number, track in enumerate(tracks, 1)), marks)


def _chapter_box(chapters: Mapping[int, str]) -> bytes:
    """Encode chapters as Nero's `chpl` box, which VLC, mpv and FFmpeg read: times in 100 ns, and short titles."""
    if not chapters:
        return b""
    marks = list[bytes]()
    listed = [*chapters.items()]
    if (more := len(listed) - _CHAPTERS) > 0:
        ms, title = listed[_CHAPTERS - 1]
        listed[_CHAPTERS - 1 :] = [(ms, f"({more} later chapters do not fit into an MP4) {title}")]
    for ms, title in listed:
        short = title.encode()[:_TITLE_BYTES].decode(errors="ignore").encode()
        marks.append(struct.pack(">QB", ms * 10_000, len(short)) + short)
    return box(b"udta", box(b"chpl", 1 << 24, 0, bytes((len(marks),)), *marks))


def _numbers(values: Iterable[int], kind: str = "I") -> bytes:
    """Encode numbers as a big-endian array."""
    column = array(kind, values)
    if sys.byteorder == "little":
        column.byteswap()
    return column.tobytes()


def parameter_sets(entry: bytes) -> bytes:
    """Return the parameter sets of an H.264 sample entry as length-prefixed NAL units."""
    at = entry.find(b"avcC", _AVCC_AT) + 4
    if at < _AVCC_AT or at + 6 > len(entry) or entry[at + 4] & 3 != 3:
        raise MalformedVideoError("its video is not H.264 with 4-byte length prefixes")
    units = list[bytes]()
    at = at + 5
    for mask in (0x1F, 0xFF):
        count = entry[at] & mask
        at = at + 1
        for _ in range(count):
            size = int.from_bytes(entry[at : at + 2], "big")
            units.append(struct.pack(">I", size) + entry[at + 2 : at + 2 + size])
            at += 2 + size
    return b"".join(units)


def join_epochs(parts: Iterable[bytes], starts_ms: Sequence[int]) -> Iterator[bytes]:
    """Join an in-memory recording into one MP4. `starts_ms` gives each segment's start. `movie` reads from disk."""
    held = list(parts)
    return movie([RecordedStream(lambda: held, dict(zip(segment_offsets(held), starts_ms, strict=False)))]).parts
