"""The MP4 of an exhibit, which follows byte for byte from the recorded streams.

    ftyp · mdat: the samples of both tracks in the order of time · moov: their index

pipeline.video.playback writes a more compact index, but holds it in memory and is free to change. Here the streams are
read twice, first for the size of `mdat`, and the index waits in temporary files.
"""

import heapq
import struct
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from itertools import chain, islice, repeat
from typing import IO, Final, NamedTuple

from consensus.encoding import MalformedError
from pipeline.excerpts.runs import fragment_times
from pipeline.exhibits.names import PARTS_MAX
from pipeline.stream import Stream
from pipeline.video.boxes import MATRIX, box, split_fragment, time_of
from pipeline.video.fmp4 import MalformedVideoError, boxes
from pipeline.video.playback import frame_size, parameter_sets
from pipeline.video.samples import is_timed

StreamReader = Callable[[Stream], Iterable[bytes]]
"""Returns a stream's plaintext from its start, on every call. A stream that was not recorded is empty."""

_FTYP: Final = box(b"ftyp", b"isom", 512, b"isomiso2avc1mp41")
_MDAT: Final = struct.Struct(">I4sQ")
_ENTRY_AT: Final = 16  # the offset of the sample entry in `stsd`
_TICKS_PER_MS: Final = 48
_SOUND_FRAME_TICKS: Final = 1024
_DRIFT_TICKS: Final = 2400
_SILENCE: Final = bytes.fromhex("210049900219002380")
_LAST_FRAME_MS: Final = 500
_LENGTH_TICKS: Final = _TICKS_PER_MS << 32
_PIECE: Final = 1 << 18
_Pieces = list[bytes | IO[bytes]]


class _TimedSample(NamedTuple):
    ticks: int
    stream: Stream
    data: bytes
    description: bytes
    """The `stsd` box of its segment."""
    is_key: bool = False


class Stretch:
    """Consecutive samples of the video, from a keyframe on, whose pictures have one size."""

    def __init__(self, start_ms: int, size: tuple[int, int]) -> None:
        self.start_ms = start_ms
        self.size = size
        self.samples = self.data_bytes = 0
        """They grow while the video is measured."""


class ExhibitVideo:
    """The video of an exhibit, and the figures about it that the page of facts states."""

    def __init__(self, read: StreamReader, on_measured: Callable[[int], None]) -> None:
        """Read the streams once, and report the size so far. Raises MalformedVideoError if they have no exhibit."""
        self._read = read
        first_frame = [*islice(_video_frames(read(Stream.VIDEO)), 1)]
        if not first_frame:
            raise MalformedVideoError("it contains no complete frame")
        first_sound = [*islice(_sound_frames(read(Stream.SOUND)), 1)]
        self.zero_ms = min(sample.ticks for sample in first_frame + first_sound) // _TICKS_PER_MS
        """The time of the video's 0:00, counted from the opening."""
        self.has_sound = bool(first_sound)
        self.first_size = size = frame_size(first_frame[0].description[_ENTRY_AT:])
        self.resizes = self.length_ms = self.data_bytes = 0
        stretch = Stretch(0, size)
        self.stretches = [stretch]
        """The stretches that can have a file of their own, and the one after them."""
        for sample in self._samples():
            if sample.is_key and size != (size := frame_size(sample.description[_ENTRY_AT:])):
                self.resizes += 1
                stretch = Stretch(sample.ticks // _TICKS_PER_MS, size)
                if self.resizes <= PARTS_MAX:
                    self.stretches.append(stretch)
            stretch.samples += 1
            stretch.data_bytes += len(sample.data)
            lasts = _LAST_FRAME_MS * _TICKS_PER_MS if sample.stream is Stream.VIDEO else _SOUND_FRAME_TICKS
            self.length_ms = max(self.length_ms, (sample.ticks + lasts) // _TICKS_PER_MS)
            if sample.ticks + lasts >= _LENGTH_TICKS:
                raise MalformedVideoError("it is longer than 49 days")
            self.data_bytes += len(sample.data)
            on_measured(self.data_bytes)

    def parts(self) -> Iterator[bytes]:
        """Yield the file."""
        return _movie(self._samples(), self.data_bytes)

    def stretch_files(self) -> Iterator[Iterator[bytes]]:
        """Yield the parts of a file for each stretch. They share one pass, so read each to its end before the next."""
        samples = self._samples()
        for stretch in self.stretches:
            yield _movie(islice(samples, stretch.samples), stretch.data_bytes)

    def _samples(self) -> Iterator[_TimedSample]:
        zero = self.zero_ms * _TICKS_PER_MS
        # The first frame also covers any sound before it, because players disagree about edit lists.
        frames = enumerate(_video_frames(self._read(Stream.VIDEO)))
        video = (frame._replace(ticks=frame.ticks - zero if number else 0) for number, frame in frames)
        return heapq.merge(video, _unbroken(_sound_frames(self._read(Stream.SOUND)), zero))


def _movie(samples: Iterable[_TimedSample], data_bytes: int) -> Iterator[bytes]:
    """Yield an MP4 in which each track starts at 0:00 with its first sample."""
    with ExitStack() as stack:
        tracks = dict[Stream, _TrackIndex]()
        pending = bytearray(_FTYP + _MDAT.pack(1, b"mdat", _MDAT.size + data_bytes))
        offset = len(pending)
        for sample in samples:
            if sample.stream not in tracks:
                tracks[sample.stream] = _TrackIndex(sample, lambda: stack.enter_context(tempfile.TemporaryFile()))
            tracks[sample.stream].add(sample, offset)
            offset += len(sample.data)
            pending += sample.data
            if len(pending) >= _PIECE:
                yield bytes(pending)
                pending.clear()
        yield bytes(pending)
        length = max(track.end_ms for track in tracks.values()).to_bytes(8)
        head = box(b"mvhd", 1 << 24, bytes(16), 1000, length, 1 << 16, 1 << 24, bytes(8), MATRIX, bytes(24), 3)
        for piece in _nest(b"moov", head, *chain.from_iterable(tracks[each].encode() for each in sorted(tracks))):
            if isinstance(piece, bytes):
                yield piece
            else:
                piece.seek(0)
                while data := piece.read(_PIECE):
                    yield data


def _fragments(stream: Stream, parts: Iterable[bytes]) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield the `stsd` in force, the `moof` and the content of the `mdat` for each whole fragment."""
    foreign = MalformedVideoError("it is not a screen recording in Lucid's own format")
    description = moof = b""
    allowed = {b"ftyp"}
    for name, _, size, body in boxes(parts, {b"ftyp", b"moov", b"moof", b"mdat"}):
        if name == b"free":
            continue
        if name not in allowed or int.from_bytes(body[:4]) != size or (name == b"ftyp" and not is_timed(body)):
            raise foreign
        allowed = {b"ftyp": {b"moov"}, b"moof": {b"mdat"}}.get(name, {b"ftyp", b"moof"})
        if name == b"moov":
            description = _description(body)
        elif name == b"moof":
            moof = body
        elif name == b"mdat":
            try:
                fragment_times(stream, moof)
            except MalformedError:
                raise foreign from None
            yield description, moof, body[8:]


def _description(moov: bytes) -> bytes:
    inner = moov
    for wanted in (b"trak", b"mdia", b"minf", b"stbl", b"stsd"):
        inner = next((body for name, _, _, body in boxes([inner[8:]], {wanted}) if name == wanted), b"")
    if not inner:
        raise MalformedVideoError("a segment has no track settings")
    return inner


def _video_frames(parts: Iterable[bytes]) -> Iterator[_TimedSample]:
    """Yield the frames. Each keyframe carries its settings, because few players support a second sample entry."""
    ms = -1
    for description, moof, data in _fragments(Stream.VIDEO, parts):
        if description[106:110] != b"avcC":
            raise MalformedVideoError("its video is not H.264")
        ms = max(ms + 1, time_of(moof))
        is_key = split_fragment(moof)[2]
        try:
            sets = parameter_sets(description[_ENTRY_AT:]) if is_key else b""
        except IndexError:
            raise MalformedVideoError("its track settings are truncated") from None
        yield _TimedSample(ms * _TICKS_PER_MS, Stream.VIDEO, sets + data, description, is_key)


def _sound_frames(parts: Iterable[bytes]) -> Iterator[_TimedSample]:
    for description, moof, data in _fragments(Stream.SOUND, parts):
        sizes = [size for (size,) in struct.iter_unpack(">I", moof[88:])]
        if sum(sizes) != len(data):
            raise MalformedVideoError("a fragment of its sound has the wrong size")
        ticks, at = time_of(moof), 0
        for size in sizes:
            yield _TimedSample(ticks, Stream.SOUND, data[at : at + size], description)
            ticks, at = ticks + _SOUND_FRAME_TICKS, at + size


def _unbroken(frames: Iterable[_TimedSample], zero: int) -> Iterator[_TimedSample]:
    """Fill gaps with silence and drop frames that would be late, because browsers play sound back to back."""
    ticks = 0
    for frame in frames:
        missing = frame.ticks - zero - ticks
        if missing < -_DRIFT_TICKS:
            continue
        silence = repeat(_SILENCE, missing // _SOUND_FRAME_TICKS if missing > _DRIFT_TICKS else 0)
        for data in chain(silence, [frame.data]):
            yield _TimedSample(ticks, Stream.SOUND, data, frame.description)
            ticks += _SOUND_FRAME_TICKS


class _TrackIndex:
    """The index of one track. Each sample is an MP4 chunk of its own."""

    def __init__(self, first: _TimedSample, new_file: Callable[[], IO[bytes]]) -> None:
        self._first = first
        self._count = self._key_count = self._last_ms = 0
        self._durations, self._sizes, self._offsets, self._keys = (new_file() for _ in range(4))

    @property
    def end_ms(self) -> int:
        if self._first.stream is Stream.VIDEO:
            return self._last_ms + _LAST_FRAME_MS
        return self._count * _SOUND_FRAME_TICKS // _TICKS_PER_MS

    def add(self, sample: _TimedSample, offset: int) -> None:
        if sample.stream is Stream.VIDEO:
            ms = (sample.ticks - self._first.ticks) // _TICKS_PER_MS
            if self._count:
                self._durations.write(struct.pack(">II", 1, ms - self._last_ms))
            self._last_ms = ms
        self._count += 1
        self._sizes.write(len(sample.data).to_bytes(4))
        self._offsets.write(offset.to_bytes(8))
        if sample.is_key:
            self._key_count += 1
            self._keys.write(self._count.to_bytes(4))

    def encode(self) -> _Pieces:
        """Return the `trak` box."""
        count, description = self._count, self._first.description
        if self._first.stream is Stream.VIDEO:
            number, volume, scale, handler, header = 1, 0, 1000, b"vide", box(b"vmhd", 1, 0, 0)
            width, height = frame_size(description[_ENTRY_AT:])
            length = self.end_ms
            times = _nest(b"stts", 0, count, self._durations, 1, _LAST_FRAME_MS)
            keys = _nest(b"stss", 0, self._key_count, self._keys)
        else:
            number, volume, scale, handler, header = 2, 1 << 24, 48_000, b"soun", box(b"smhd", 0, 0)
            width = height = 0
            length = count * _SOUND_FRAME_TICKS
            times, keys = _nest(b"stts", 0, 1, count, _SOUND_FRAME_TICKS), []
        sizes, offsets = _nest(b"stsz", 0, 0, count, self._sizes), _nest(b"co64", 0, count, self._offsets)
        table = _nest(b"stbl", description, *times, box(b"stsc", 0, 1, 1, 1, 1), *sizes, *offsets, *keys)
        media = _nest(
            b"mdia",
            box(b"mdhd", 1 << 24, bytes(16), scale, length.to_bytes(8), 0x55C40000),
            box(b"hdlr", 0, 0, handler, bytes(13)),
            *_nest(b"minf", header, box(b"dinf", box(b"dref", 0, 1, box(b"url ", 1))), *table),
        )
        shape = number, 0, self.end_ms.to_bytes(8), bytes(12), volume, MATRIX, width << 16, height << 16
        return _nest(b"trak", box(b"tkhd", 1 << 24 | 3, bytes(16), *shape), *media)


def _nest(name: bytes, *parts: int | bytes | IO[bytes]) -> _Pieces:
    """Return a box like `box`, but leave the parts that are temporary files on disk."""
    pieces: _Pieces = [part.to_bytes(4) if isinstance(part, int) else part for part in parts]
    size = 8 + sum(len(piece) if isinstance(piece, bytes) else piece.tell() for piece in pieces)
    if size >> 32:
        raise MalformedVideoError("it has too many frames for one MP4 file")
    return [size.to_bytes(4) + name, *pieces]
