"""Parsing the `moov` and `moof` boxes of single-track fragmented MP4 into track settings and runs of samples.

Source: ISO/IEC 14496-12 §8.8 (fragments), §8.6.6 (edit lists).
"""

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from pipeline.video.boxes import frame
from pipeline.video.fmp4 import MalformedVideoError

SAMPLES_MAX: Final = 10_000_000
"""The capacity of one table: 46 hours at 60 frames per second. A longer recording can be read in parts."""

_CONTAINERS: Final = {b"trak", b"mdia", b"minf", b"stbl", b"mvex", b"edts", b"traf"}
EMPTY_FRAME: Final = frame(1, 0, b"", key=True)
_TIME = struct.Struct(">Q")
_ONE = struct.Struct(">III")


class Defaults(NamedTuple):
    """The values that apply to a sample whose fragment does not specify them."""

    duration: int
    size: int
    flags: int


@dataclass(frozen=True, slots=True)
class VideoSegment:
    """A segment: a run of samples with the same encoder settings."""

    first: int
    """The number of its first sample."""
    entry: bytes
    """The sample entry: codec, frame size and decoder configuration."""
    scale: int
    """The timescale, in ticks per second."""
    edit: int
    """The start of presentation in ticks. It is positive if the encoder has priming samples or reorders samples."""
    defaults: Defaults


class TrackRun(NamedTuple):
    """Contiguous samples in one fragment."""

    durations: Sequence[int]
    sizes: Sequence[int]
    flags: Sequence[int]
    shifts: Sequence[int]
    """Each sample's presentation time minus its decode time. Empty if all are zero."""


def _children(data: bytes, start: int, end: int) -> Iterator[tuple[bytes, int, int]]:
    """Yield the type, content offset and end of each box in a range."""
    while start + 8 <= end:
        size, name = struct.unpack_from(">I4s", data, start)
        if size < 8 or start + size > end:
            raise MalformedVideoError(f"a box declares {size} bytes, but {end - start} remain")
        yield name, start + 8, start + size
        start += size


def _leaves(data: bytes, start: int, end: int) -> Iterator[tuple[bytes, int, int]]:
    """Yield the leaf boxes in a range, descending into containers."""
    for name, first, last in _children(data, start, end):
        if name in _CONTAINERS:
            yield from _leaves(data, first, last)
        else:
            yield name, first, last


def read_track_settings(moov: bytes, first: int) -> tuple[bytes, VideoSegment]:
    """Return the handler type and the settings of the track in a `moov` box."""
    tracks = sum(name == b"trak" for name, _, _ in _children(moov, 8, len(moov)))
    spans = {name: (start, end) for name, start, end in _leaves(moov, 8, len(moov))}
    if tracks != 1 or not {b"mdhd", b"hdlr", b"stsd", b"trex"} <= spans.keys():
        raise MalformedVideoError(
            f"it has {tracks} tracks, but only one is supported" if tracks > 1 else "it is not fragmented"
        )
    (mdhd, _), (hdlr, _), (stsd, end), (trex, _) = (spans[name] for name in (b"mdhd", b"hdlr", b"stsd", b"trex"))
    (scale,) = struct.unpack_from(">I", moov, mdhd + (20 if moov[mdhd] else 12))
    (size,) = struct.unpack_from(">I", moov, stsd + 8)
    if not 36 <= size <= end - stsd - 8 or not scale:
        raise MalformedVideoError("its track settings are truncated")
    edit = _edit(moov, *spans[b"elst"]) if b"elst" in spans else 0
    defaults = Defaults(*_ONE.unpack_from(moov, trex + 12))
    return moov[hdlr + 8 : hdlr + 12], VideoSegment(first, moov[stsd + 8 : stsd + 8 + size], scale, edit, defaults)


def _edit(moov: bytes, start: int, end: int) -> int:
    """Return the media time of the first non-empty edit."""
    entry = struct.Struct(">QqI" if moov[start] else ">IiI")
    times = (entry.unpack_from(moov, at)[1] for at in range(start + 8, end - entry.size + 1, entry.size))
    return next((time for time in times if time >= 0), 0)


def read_runs(moof: bytes, position: int, began: int, defaults: Defaults) -> Iterator[tuple[int, TrackRun, int]]:
    """Yield each run of samples in a fragment, with its time and its offset in the stream.

    A fragment stores only what differs from the level above: a sample's values default to those of its `tfhd`, and
    those to the track's. A run without an offset of its own follows the previous one. `at` and `time` are always those
    of the next sample.

    Lucid's own fragments have one sample at fixed offsets. They are nearly all that is ever read, so they skip the
    parsing.
    """
    if moof[24:60] == EMPTY_FRAME[24:60] and moof[68:88] == EMPTY_FRAME[68:88]:  # all but the numbers of one frame
        (time,), (duration, size, flags) = _TIME.unpack_from(moof, 60), _ONE.unpack_from(moof, 88)
        yield time, TrackRun((duration,), (size,), (flags,), ()), position + len(EMPTY_FRAME)
        return
    base = at = position
    time = 0
    for name, start, _ in _leaves(moof, 8, len(moof)):
        if name == b"tfhd":
            (flags,) = struct.unpack_from(">I", moof, start)
            if flags & 1:  # base-data-offset-present
                base = at = began + _TIME.unpack_from(moof, start + 8)[0]
            given = [bit for bit in range(3) if flags & (8 << bit)]  # in the order of the fields of Defaults
            skipped = 8 * (flags & 1) + 4 * (flags >> 1 & 1)  # the base offset and the sample description's index
            values = struct.unpack_from(f">{len(given)}I", moof, start + 8 + skipped)
            defaults = Defaults(*(dict(enumerate(defaults)) | dict(zip(given, values, strict=True))).values())
        elif name == b"tfdt":
            (time,) = struct.unpack_from(">Q" if moof[start] else ">I", moof, start + 4)
        elif name == b"trun":
            offset, run = _run(moof, start, defaults)
            if offset is not None:
                at = base + offset
            yield time, run, at
            time = time + sum(run.durations)
            at = at + sum(run.sizes)


def _run(moof: bytes, start: int, defaults: Defaults) -> tuple[int | None, TrackRun]:
    """Parse a `trun` box. Return its data offset, if it has one, and its samples."""
    flags, count = struct.unpack_from(">II", moof, start)
    if count > SAMPLES_MAX:
        raise MalformedVideoError(f"a fragment has too many samples ({count})")
    # Bit 0 announces the data offset, and bit 2 other flags for the first sample, which is usually the keyframe.
    head = struct.unpack_from(f">{'i' * (flags & 1)}{'I' * (flags >> 2 & 1)}", moof, start + 8)
    # Bits 8 to 11 say which of duration, size, flags and composition shift each sample has, in that order.
    given = [column for column in range(4) if flags & (0x100 << column)]
    values = struct.unpack_from(f">{count * len(given)}I", moof, start + 8 + 4 * len(head))
    columns = [*([default] * count for default in defaults), []]
    for number, column in enumerate(given):
        columns[column] = list(values[number :: len(given)])
    if flags & 4 and count:
        columns[2][0] = head[-1]
    shifts = [shift - (shift >> 31 << 32) for shift in columns[3]]  # as signed 32-bit numbers
    return head[0] if flags & 1 else None, TrackRun(columns[0], columns[1], columns[2], shifts)
