"""Finds the bytes of a stream that lie wholly within a period, and that the signed heads can prove.

A padded stream is cut at its cut points. Any other is cut between fragments. A proof consists of whole blocks, so such
a cut is dated by the outermost fragment that shares its block. Times are in ms since 1970.
"""

import json
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from contextlib import suppress
from enum import IntEnum
from functools import cache
from typing import Final, NamedTuple

from node.sessions.export.playback import Recording
from pipeline.excerpts.container import chunk_offsets
from pipeline.excerpts.disclosure import proving_tails
from pipeline.excerpts.runs import fragment_times
from pipeline.proofs.manifest import Chunk, Closer, Manifest, first_frame_time
from pipeline.sealing.cut_points import BLOCK_BYTES, INTERVAL_MS, Edge, find_marks
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream
from pipeline.video.boxes import split_fragment
from pipeline.video.fmp4 import MalformedVideoError, boxes

_SOUND_OVERLAP_MS: Final = 50
"""An AAC frame also encodes some of the sound on either side of it."""
_UNDATED: Final = -1
_KEYFRAME_WAIT_MS: Final = 120_000
"""More than the time between the keyframes of a still screen."""


class _Kind(IntEnum):
    """What lies at an offset, in the order that applies if several share it."""

    END = 0
    UNPROVED = 1
    START = 2
    EVENT = 3
    """A time that an audit line refers to."""
    ACTIVITY = 4
    """The time of an audit line that a reader would miss, which is any but a receipt."""


class _Point(NamedTuple):
    offset: int
    kind: _Kind
    at: int


class LostEvents(NamedTuple):
    """Audit events between two adjacent cut points."""

    times: list[int]
    period: tuple[int, int] | None
    """The shortest period whose ranges contain them, or None if they lack a cut point on one side."""


class TrailPart(NamedTuple):
    """The bytes of the audit trail between two adjacent cut points, and the period that they refer to."""

    start: int
    stop: int
    first: int
    last: int
    follows: int | None
    """The `stop` of the previous part, if one range can cover both."""


class StreamCuts:
    """The places at which one stream can be cut. A chunk is decrypted when a period first reaches it."""

    def __init__(self, recording: Recording, manifest: Manifest, stream: Stream) -> None:
        self._recording = recording
        self._manifest = manifest
        self._stream = stream
        self._chunks = [chunk for chunk in recording.chunks if chunk.stream is stream and chunk.plain]
        self._offsets = chunk_offsets(self._chunks)
        self._proved = {
            tail.index: tail.size for tail in proving_tails(recording.heads).values() if tail.stream is stream
        }
        self._keys = SessionKeys(recording.opening.network, recording.opening.session, recording.secret)
        self._origin = first_frame_time(recording.opening, recording.chunks)
        self._margin = _SOUND_OVERLAP_MS if stream is Stream.SOUND else 0
        self._points_in = cache(self._read_points)
        self._headers_in = cache(self._read_headers)
        self.is_padded = True
        """False once a chunk without cut points has been read."""
        self.has_unproved = False
        """Whether bytes were left out of a period because no head covers them."""
        self.headers = set[tuple[int, int]]()
        """The segment headers that the ranges need, but do not contain."""

    def ranges(self, since: int, until: int) -> list[tuple[int, int]]:
        """Return the longest ranges of bytes that show nothing outside a period.

        The points come in the order of their bytes. A range opens at the first start within the period, and grows to
        each end that is within it too. An event that refers to a time outside the period, or bytes that no head proves,
        close it at its last such end, and the next start opens another. A range thus never contains either.
        """
        stops = dict[int, int]()
        start = None
        for offset, kind, at in self._points(since, until):
            if kind is _Kind.START and start is None and since <= at < until:
                start = offset if self._has_header(offset) else None
            elif kind is _Kind.END and start is not None and at <= until:
                stops[start] = offset
            elif kind is _Kind.EVENT and not since <= at < until:
                start = None
            elif kind is _Kind.UNPROVED:
                self.has_unproved |= at < until
                start = None
        if not self.is_padded:
            self.headers |= {header for start in stops if (header := self._header_at(start)) and header[0] < start}
        return [*stops.items()]

    def nearest(self, since: int, until: int) -> tuple[int, int] | None:
        """Return a period near this one that has a range, if the adjacent chunks offer one."""
        reach = self._recording.opening.chunk_age_ms
        points = [*self._points(since - reach, until + reach)]
        starts = [point.at for point in points if point.kind is _Kind.START]
        ends = [point.at for point in points if point.kind is _Kind.END]
        on_time = since + 999  # the player shows whole seconds
        for start in sorted(starts, key=lambda at: (at > on_time, abs(at - since))):
            end = min((at for at in ends if at >= until + max(0, start - on_time)), default=self._manifest.ended)
            if self.ranges(start, end):
                return start, end
        return None

    def enclosing(self, since: int, until: int) -> tuple[int, int] | None:
        """Return the nearest cut points around a period, if the adjacent chunks have them."""
        starts, ends = list[int](), list[int]()
        for reach in range(0, _KEYFRAME_WAIT_MS + 1, INTERVAL_MS[self._stream]):  # so that few chunks are decrypted
            points = [*self._points(since if starts else since - reach, until if ends else until + reach)]
            starts += [point.at for point in points if point.kind is _Kind.START and point.at <= since]
            ends += [point.at for point in points if point.kind is _Kind.END and point.at >= until]
            if starts and ends:
                return max(starts), min(ends)
        return None

    def lost_events(self, since: int, until: int, kept: Sequence[tuple[int, int]]) -> Iterator[LostEvents]:
        """Yield the audit events of a period that lie in none of the `kept` ranges of bytes."""
        lost, needed, has_start = list[int](), list[int](), False
        reach = INTERVAL_MS[Stream.AUDIT]
        for offset, kind, at in self._points(since - reach, until + reach):
            if kind is _Kind.START:
                needed, has_start = [at], True
            elif kind is _Kind.EVENT:
                needed += [at, at + 1]
                has_start &= at != _UNDATED
            elif kind is _Kind.ACTIVITY:
                if since <= at < until and not any(start <= offset < stop for start, stop in kept):
                    lost.append(at)
            elif lost:
                is_cut = has_start and kind is _Kind.END
                yield LostEvents(lost, (max(self._origin, min(needed)), max(at, *needed)) if is_cut else None)
                lost = []
        if lost:
            yield LostEvents(lost, None)

    def trail_parts(self) -> Iterator[TrailPart]:
        """Yield every part of the audit trail that can be disclosed."""
        start, follows, times = None, None, list[int]()
        for offset, kind, at in self._points(0, self._manifest.ended):
            if kind is _Kind.START:
                start, times = offset, [at]
            elif kind is _Kind.UNPROVED or at == _UNDATED:
                start = follows = None
            elif kind is _Kind.EVENT:
                times += [at, at + 1]
            elif kind is _Kind.END and start is not None:
                yield TrailPart(start, offset, min(times), max(at, *times), follows)
                start, follows = None, offset

    def _points(self, since: int, until: int) -> Iterator[_Point]:
        previous_end = 0
        for chunk in self._chunks:
            # The trail's cut points are written with the next event, so they can be older than their chunk.
            if (previous_end if self._stream is Stream.AUDIT else chunk.first) <= until and chunk.last >= since:
                yield from self._points_in(chunk)
            elif chunk.last < since:
                yield _Point(self._offsets[chunk], _Kind.EVENT, _UNDATED)  # no range may pass an unread chunk
            else:
                return
            previous_end = chunk.last

    def _read_points(self, chunk: Chunk) -> list[_Point]:
        plain = self._recording.decrypt_chunk(chunk)
        proved = self._proved.get(chunk.index, 0)
        points = [
            _Point(offset, _Kind.START, at - self._margin)
            if edge is Edge.START
            else _Point(offset, _Kind.END, at + self._margin)
            for edge, offset, at in find_marks(
                self._stream, self._keys.chunk(chunk.stream, chunk.index).commitment, plain
            )
        ]
        if self._stream is Stream.AUDIT:
            points += self._events(plain)
        elif not points and _is_unpadded(plain):
            self.is_padded = False
            points += self._fragment_edges(plain[:proved])
        if chunk is self._chunks[0]:
            points.append(_Point(0, _Kind.START, self._origin))
        if chunk is self._chunks[-1] and self._manifest.closer is Closer.EPHEMERAL:
            points.append(_Point(chunk.plain, _Kind.END, self._manifest.ended))
        if proved < chunk.plain:
            points = [point for point in points if point[:2] <= (proved, _Kind.END)]
            points.append(_Point(proved, _Kind.UNPROVED, max((point.at for point in points), default=chunk.first)))
        return sorted(_Point(self._offsets[chunk] + offset, kind, at) for offset, kind, at in points)

    def _events(self, plain: bytes) -> Iterator[_Point]:
        """Yield every time that an audit line refers to. A view receipt has a hash of earlier frames."""
        end = 0
        for line in plain.splitlines(keepends=True):
            end += len(line)
            offset = end - len(line.lstrip())
            try:
                event = json.loads(line)
                times = [event["t"], event["t"] + max(0, event.get("w", 0) - 1)]
                if is_receipt := event["k"] in {"seen", "received"}:
                    times += [self._recording.opening.started + event[edge] for edge in ("first", "last")]
                times = [min(max(at, self._origin), self._manifest.ended - 1) for at in times]
                if not is_receipt:
                    yield _Point(offset, _Kind.ACTIVITY, times[0])
            except (ValueError, KeyError, TypeError):
                times = [_UNDATED]
            yield from (_Point(offset, _Kind.EVENT, at) for at in set(times))

    def _fragment_edges(self, plain: bytes) -> Iterator[_Point]:
        """Yield the cut points of a chunk that has none of its own, from the edges of its fragments.

        A cut between fragments seldom falls between the proof's blocks, so the excerpt also discloses the rest of the
        block that it falls into. That rest belongs to neighbouring fragments, and may show a moment outside the period.
        Each cut is therefore dated by the farthest fragment that has a byte in its block: a start by that fragment's
        first time, and an end by its last.

        No byte that is disclosed between a start and an end can then be dated outside their two times.
        """
        edges = [0]  # fragment i has the bytes from edges[i] to edges[i + 1]
        moofs = list[bytes]()
        for name, offset, size, body in boxes([plain], {b"moof"}):
            if name == b"moof":
                moofs.append(body)
            elif name == b"mdat":
                edges.append(offset + size)
        times = [fragment_times(self._stream, moof) for moof in moofs]
        started = self._recording.opening.started
        for moof, start, stop in zip(moofs, edges, edges[1:], strict=False):
            if self._stream is Stream.SOUND or split_fragment(moof)[2]:  # video can start only at a keyframe
                block_start = start - start % BLOCK_BYTES
                earliest = bisect_right(edges, block_start) - 1
                yield _Point(start, _Kind.START, started + times[earliest][0] - self._margin)
            block_end = min(len(plain), stop + -stop % BLOCK_BYTES)
            latest = bisect_left(edges, block_end) - 1
            if latest < len(times):  # otherwise the block ends with bytes whose time is unknown
                yield _Point(stop, _Kind.END, started + times[latest][1] + self._margin + 1)

    def _has_header(self, start: int) -> bool:
        if self.is_padded or self._header_at(start):
            return True
        self.has_unproved = True
        return False

    def _header_at(self, offset: int) -> tuple[int, int] | None:
        """Return the segment header in force, if it is proved. No record says where it is, so search backwards."""
        for chunk in reversed(self._chunks):
            base = self._offsets[chunk]
            for start, stop in reversed(self._headers_in(chunk) if base <= offset else []):
                if base + start <= offset:
                    return (base + start, base + stop) if stop <= self._proved.get(chunk.index, 0) else None
        return None

    def _read_headers(self, chunk: Chunk) -> list[tuple[int, int]]:
        listed = [*boxes([self._recording.decrypt_chunk(chunk)])]
        starts = [offset for name, offset, _, _ in listed if name == b"ftyp"]
        stops = [offset + size for name, offset, size, _ in listed if name == b"moov"]
        return [*zip(starts, stops, strict=False)]


def _is_unpadded(plain: bytes) -> bool:
    """Return whether a chunk has several fragments and no padding. One alone may just have been too large to pad."""
    with suppress(MalformedVideoError):  # the chunk starts inside a fragment, and so offers no cut
        names = [name for name, *_ in boxes([plain])]
        return b"free" not in names and names.count(b"moof") > 1
    return False
