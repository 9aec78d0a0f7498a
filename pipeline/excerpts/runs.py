"""Derives the time that a run of disclosed bytes covers from those bytes alone.

A run is a range of a stream without omissions. The exporter chooses its edges, so an edge counts only as far as a cut
point's mark, an end of the stream or a whole fragment shows. Source: docs/internals/formats.md, "Runs".
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from consensus.encoding import MalformedError
from pipeline.stream import Stream
from pipeline.video.boxes import split_fragment, time_of
from pipeline.video.fmp4 import MalformedVideoError, boxes
from pipeline.video.samples import is_timed
from pipeline.video.track_boxes import EMPTY_FRAME

_ANY: Final = frozenset({b"free", b"ftyp", b"moof"})
_FOLLOWERS: Final = {b"ftyp": frozenset({b"moov"}), b"moof": frozenset({b"mdat"})}
_TRACK: Final = slice(32, 60)
"""The part of a `moof` box that is the same in all video and sound. H.264 cannot contain its three zeros in a row."""
_TIME_BITS: Final = 48
_SOUND_TICKS_PER_MS: Final = 48
_SOUND_FRAME_TICKS: Final = 1024


@dataclass(frozen=True, slots=True)
class DisclosedRun:
    """The time for which a run discloses everything in its stream, in ms from position 0:00."""

    first: int
    last: int
    is_marked: bool
    """Whether it starts at a cut point or with the stream. Otherwise the exporter chose its segment header."""


def fragment_span(
    stream: Stream, parts: Iterable[bytes], *, is_marked: bool, has_header: bool
) -> tuple[int, int] | None:
    """Return the time that a run's fragments cover, in ms from the opening, or None if it is only a header.

    `has_header` says that an earlier run had a segment header. Raises MalformedError unless the run is playable.
    """
    span: tuple[int, int] | None = None
    for name, body in _whole_boxes(parts):
        if name == b"free" and not is_marked:
            raise MalformedError("a run does not start at a cut point")
        if name == b"ftyp":
            has_header = is_timed(body)
        if name in {b"ftyp", b"moof"} and not has_header:
            raise MalformedError("a run has no segment header that counts time from the opening")
        if name == b"moof":
            first, last = fragment_times(stream, body)
            if span is None and stream is Stream.VIDEO and not split_fragment(body)[2]:
                raise MalformedError("a run does not start with a keyframe")
            span = span[0] if span else first, last
    return span


def _whole_boxes(parts: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the type of each box, with the bytes of `ftyp` and `moof`."""
    broken = MalformedError("a run does not consist of whole fragments")
    unread = 0

    def counted() -> Iterator[bytes]:
        nonlocal unread
        for part in parts:
            unread += len(part)
            yield part

    def refuse_long_size(data: bytearray, at: int, _position: int) -> int:
        if data[at : at + 4] == b"\0\0\0\1":  # a 64-bit size would move the fields that are read at fixed offsets
            raise broken
        return at

    allowed = _ANY
    try:
        for name, _, size, body in boxes(counted(), _FOLLOWERS, refuse_long_size):
            if name not in allowed:
                raise broken
            allowed = _FOLLOWERS.get(name, _ANY)
            unread -= size
            yield name, body
    except MalformedVideoError:
        raise broken from None
    if unread or allowed != _ANY:
        raise broken


def fragment_times(stream: Stream, moof: bytes) -> tuple[int, int]:
    """Return the time that one fragment covers, in ms from the opening. Raises MalformedError."""
    ticks = time_of(moof)
    count = int.from_bytes(moof[80:84], "big")
    size = 100 if stream is Stream.VIDEO else 88 + 4 * count
    if len(moof) != size or moof[_TRACK] != EMPTY_FRAME[_TRACK] or ticks >> _TIME_BITS:
        raise MalformedError("a run has a fragment that Lucid does not write")
    if stream is Stream.VIDEO:
        return ticks, ticks  # a withheld frame may replace this one at once
    return ticks // _SOUND_TICKS_PER_MS, (ticks + count * _SOUND_FRAME_TICKS) // _SOUND_TICKS_PER_MS
