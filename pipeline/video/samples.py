"""The sample table of a recording: each sample's duration, size and offset, and which samples are keyframes.

The table is built in one pass over single-track fragmented MP4 with any number of segments. It takes 20 bytes per
sample, so days of video fit into memory.

A segment with the brand `lucd` (pipeline.video.boxes) has times relative to the start of the session. Any other segment
counts from its own first frame in its own timescale, so the caller must supply its start time. Source: ISO/IEC 14496-12
§8.8 (fragments), §8.6.6 (edit lists).
"""

import contextlib
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import accumulate, pairwise, takewhile
from typing import Final

from consensus.errors import LucidError
from pipeline.video.boxes import BRAND
from pipeline.video.fmp4 import MalformedVideoError, boxes
from pipeline.video.track_boxes import EMPTY_FRAME, SAMPLES_MAX, TrackRun, VideoSegment, read_runs, read_track_settings

MS: Final = 1000
"""The timescale of all times other than those of samples."""
NOWHERE: Final = (1 << 64) - 1
"""The offset that marks inserted silence, which is not stored in the recording."""
_IS_NO_KEY: Final = 0x10000
_GAP_MS: Final = 50  # shorter gaps in the sound are ignored: the offset is invisible, but a click is audible
_SILENCE: Final = {
    (b"mp4a", 1): bytes.fromhex("00c800802380"),
    (b"mp4a", 2): bytes.fromhex("210049900219002380"),
    (b"Opus", 1): bytes.fromhex("f8fffe"),
    (b"Opus", 2): bytes.fromhex("fcfffe"),
}
_HEAD: Final = struct.Struct(">20s4x36sQ20sIIII4s")
"""A pipeline.video.boxes frame header: time, duration, size and flags amid constants; skips the sequence number."""
_SAME: Final = EMPTY_FRAME[:20], EMPTY_FRAME[24:60], EMPTY_FRAME[68:88], EMPTY_FRAME[104:108]


class _PartReadError(LucidError):
    """A signal to stop indexing: the sample table is full and already covers the requested time span."""


class Samples:
    """A sample table. Its times are in ticks of `scale`, the timescale of the first segment."""

    def __init__(self, part: tuple[int, int] | None = None) -> None:
        self._part = part
        self.handler = b""
        self.scale = MS
        self.epochs: list[VideoSegment] = []
        self.begins = 0
        """The start time of the first sample in the table."""
        self.origin = 0
        """The start time in ms of the recording's first sample, even if the table no longer contains it."""
        self.sizes = array("I")
        self.durations = array("Q")
        self.offsets = array("Q")
        self.shifts = array("i")
        """Composition offsets. Empty if all are zero."""
        self.keys = array("I")
        """The sample numbers of the keyframes."""
        self.seconds = array("I")
        self.chunks = array("I")
        """The seconds in which samples start, and the number of the first sample in each."""
        self.silence = b""
        """The bytes of a silent sample, used for the offset NOWHERE."""
        self._last = -1  # start of the last sample
        self._offset = 0  # offset of the current segment's clock
        self._lasted = 0  # sum of the durations that the fragments declare
        self._first_duration = 0  # duration of the recording's first sample, once the table has dropped it

    @property
    def ends(self) -> int:
        """The end time of the last sample."""
        return self._last + self.durations[-1] if self.durations else 0

    def begin(self, handler: bytes, epoch: VideoSegment, start_ms: int | None) -> None:
        """Start a segment (one encoder run) whose clock starts at `start_ms`, or with None continues the last."""
        if not self.epochs:
            self.handler = handler
            self.scale = epoch.scale
            if handler == b"soun":
                self.silence = _SILENCE.get((epoch.entry[4:8], int.from_bytes(epoch.entry[24:26], "big")), b"")
        self.epochs.append(epoch)
        self._offset = self.ends if start_ms is None else start_ms * self.scale // MS

    def add(self, time: int, run: TrackRun, offset: int) -> None:
        """Add a run of samples that starts at `time` on the current segment's clock and at stream offset `offset`."""
        scale = self.epochs[-1].scale
        at = self._offset + rescale(time, scale, self.scale)
        if at <= self._last:  # the clock went backwards: shift all later samples by that amount
            self._offset += self._last + 1 - at
            at = self._last + 1
        ahead = (self.begins + self._lasted - at) * MS
        if self.silence and self.sizes and ahead > _GAP_MS * self.scale:  # the card's clock has drifted
            offset = offset + run.sizes[0]
            at = at + rescale(run.durations[0], scale, self.scale)
            run = TrackRun(*(column[1:] for column in run))
        if self.sizes:
            self._reach(at)
        else:
            self.begins, self.origin = at, rescale(at, self.scale, MS)
        number = len(self.sizes)
        second = at // self.scale
        if not number or second != self.seconds[-1] or self.epochs[-1].first == number:
            self.seconds.append(second)
            self.chunks.append(number)
        if self.shifts or any(run.shifts):
            self.shifts.extend([0] * (number - len(self.shifts)))
            self.shifts.extend(rescale(shift, scale, self.scale) for shift in run.shifts or [0] * len(run.sizes))
        begun = at
        passed = 0
        for duration, size, flags in zip(run.durations, run.sizes, run.flags, strict=True):
            if not flags & _IS_NO_KEY:
                self.keys.append(number)
            number = number + 1
            passed = passed + duration
            self._last, at = at, begun + rescale(passed, scale, self.scale)
            self.durations.append(at - self._last)
            self.sizes.append(size)
            self.offsets.append(offset)
            offset += size
        self._lasted += at - begun

    def frames(self, data: bytearray, at: int, position: int) -> int:
        """Add the complete frames written by pipeline.video.boxes that start at `at`, and return where they end.

        This fast path is ten times as fast as `add`. It leaves sound, other timescales and backward clock jumps to
        `add`.
        """
        if not self.sizes or self.silence or self.shifts or (self.scale, self.epochs[-1].scale) != (MS, MS):
            return at
        offset = self._offset
        last = self._last
        number = len(self.sizes)
        end = len(data)
        second = self.seconds[-1]
        first = self.epochs[-1].first
        while at + _HEAD.size <= end and number < SAMPLES_MAX:
            *same, duration, size, flags, whole, name = _HEAD.unpack_from(data, at)
            time = offset + same.pop(2)
            after = at + _HEAD.size + size
            if (*same, name) != _SAME or whole != size + 8 or after > end or time <= last or number == first:
                break
            self.durations[-1] = time - last
            if time // MS != second:
                second = time // MS
                self.seconds.append(second)
                self.chunks.append(number)
            if not flags & _IS_NO_KEY:
                self.keys.append(number)
            self.durations.append(duration)
            self.sizes.append(size)
            self.offsets.append(position + at + _HEAD.size)
            self._lasted += duration
            last = time
            number = number + 1
            at = after
        self._last = last
        return at

    def _reach(self, time: int) -> None:
        """Extend the last sample to the start of the next one. A gap in the sound is filled with silence.

        Browsers play audio samples back to back, whatever the table says, so the sound after a gap would come too
        early. For the same reason, `add` drops a frame if the sound would be late.
        """
        missing = time - self.begins - self._lasted  # measured from the start, so that short gaps add up
        each = self._first_duration or self.durations[0]
        if self.silence and each and missing * MS > _GAP_MS * self.scale:
            needed = (missing + each // 2) // each
            fitting = -(-(time - self.ends) // each)  # each silent frame must start before the next real one
            left = min(needed, fitting)
            while left > 0:
                self.reserve(1)  # a long gap may not fit into the table at once
                count = min(left, SAMPLES_MAX - len(self.sizes))
                left -= count
                self._last = self.ends + (count - 1) * each
                self._lasted += count * each
                self.keys.extend(range(len(self.sizes), len(self.sizes) + count))
                self.durations.extend([each] * count)
                self.sizes.extend([len(self.silence)] * count)
                self.offsets.extend([NOWHERE] * count)
        self.durations[-1] = time - self._last

    def reserve(self, count: int) -> None:
        """Free space for `count` samples by dropping those before the requested part. Raises MalformedVideoError."""
        if len(self.sizes) + count > SAMPLES_MAX and self._part is not None and self.sizes:
            since, until = self._part
            if rescale(self._last, self.scale, MS) > self.origin + until:
                raise _PartReadError
            self._drop_before(self.key_before(since))
        if len(self.sizes) + count > SAMPLES_MAX:
            raise MalformedVideoError(
                f"it has more than {SAMPLES_MAX:,} frames, the most that one index holds; "
                "`lucid-node extract` with --from and --to writes any shorter part"
            )

    def _drop_before(self, first: int) -> None:
        epoch = self.epochs[-1]
        count = len(self.sizes)
        begins = self.begins
        self._first_duration = self._first_duration or self.durations[0]
        self.keep(first, NOWHERE)
        self._lasted -= self.begins - begins
        if epoch.first == count:  # the sample about to be added is this segment's first
            self.epochs.append(replace(epoch, first=len(self.sizes)))

    def finish(self, length: int) -> None:
        """Drop samples beyond the end of the recording. Switch to ms if a long gap overflows a 32-bit duration."""
        while self.sizes and NOWHERE != self.offsets[-1] > length - self.sizes[-1]:
            for column in (self.sizes, self.durations, self.offsets, self.shifts):
                del column[-1:]
            for numbers in (self.keys, self.chunks):
                if numbers and numbers[-1] == len(self.sizes):
                    numbers.pop()
            self._last -= self.durations[-1] if self.durations else 0
        del self.seconds[len(self.chunks) :]
        if self.durations and max(self.durations) >= 1 << 32:
            self._coarsen()

    def _coarsen(self) -> None:
        fine = self.scale
        at = self.begins
        self.scale, self.begins = MS, rescale(at, fine, MS)
        self._last = now = self.begins
        for number, duration in enumerate(self.durations):
            at += duration
            self._last, now = now, rescale(at, fine, MS)
            self.durations[number] = now - self._last
        self.shifts = array("i", (rescale(shift, fine, MS) for shift in self.shifts))

    def shown_at(self, ms: int) -> int:
        """Return the number of the sample shown at time `ms`, or 0 if that is before the first sample."""
        times = accumulate(self.durations, initial=self.begins)
        return max(0, sum(1 for _ in takewhile(lambda time: time * MS <= ms * self.scale, times)) - 1)

    def key_before(self, ms: int) -> int:
        """Return the number of the keyframe from which to decode in order to show time `ms`."""
        at = bisect_right(self.keys, self.shown_at(ms))
        return self.keys[at - 1] if at else 0

    def time_of(self, number: int) -> int:
        """Compute when a sample begins, in ms."""
        return rescale(self.begins + sum(self.durations[:number]), self.scale, MS)

    def keep(self, first: int, until_ms: int) -> None:
        """Keep only the samples from number `first` on that start before `until_ms`.

        The table is a set of parallel columns, and of lists that refer to samples by number. The columns are sliced.
        Each list is filtered and renumbered from `first`, and a chunk or a segment that began earlier then begins at
        sample 0. Every kept sample still has its time, chunk and segment, and only the last one's duration may shrink.
        """
        times = array("Q", accumulate(self.durations, initial=self.begins))
        after = max(first, min(len(self.sizes), bisect_left(times, until_ms * self.scale // MS)))
        self.begins, self._last = times[first], times[max(after, 1) - 1]
        self.sizes, self.durations, self.offsets = (
            column[first:after] for column in (self.sizes, self.durations, self.offsets)
        )
        self.shifts = self.shifts[first:after]
        self.keys = array("I", (number - first for number in self.keys if first <= number < after))
        if self.durations:
            self.durations[-1] = max(1, min(self.durations[-1], until_ms * self.scale // MS - self._last))
        begun = bisect_right(self.chunks, first) - 1  # the chunk that contains the first kept sample
        self.chunks = array(
            "I", (max(chunk, first) - first for chunk in self.chunks[begun:] if max(chunk, first) < after)
        )
        self.seconds = self.seconds[begun : begun + len(self.chunks)]
        ends = [*(epoch.first for epoch in self.epochs[1:]), after]
        self.epochs = [
            replace(epoch, first=max(epoch.first, first) - first)
            for epoch, end in zip(self.epochs, ends, strict=True)
            if epoch.first < after and end > first
        ]

    def start_at(self, ms: int) -> None:
        """Shorten the first sample so that it starts no earlier than `ms`."""
        if self.durations:
            late = max(0, min(ms * self.scale // MS - self.begins, self.durations[0] - 1))
            self.begins, self.durations[0] = self.begins + late, self.durations[0] - late
            self._last = max(self._last, self.begins)

    def move(self, ms: int) -> None:
        """Shift all samples in time."""
        ticks = rescale(ms, MS, self.scale)
        self.begins, self._last = self.begins + ticks, self._last + ticks

    def prepend(self, head: "Samples", length: int, span: tuple[int, int]) -> None:
        """Prepend samples that cover a time span in ms. Their data, `length` bytes, precedes the existing data."""
        count = len(head.sizes)
        offsets = accumulate(head.durations[:-1], initial=0)
        times = [(span[0] + rescale(offset, head.scale, MS)) * self.scale // MS for offset in offsets]
        times.append(max(times[-1] + 1, self.begins if self.sizes else span[1] * self.scale // MS))
        if not self.sizes:
            self._last = times[-2]
            self.epochs = []
        self.begins, self.shifts = times[0], array("i")
        self.durations = array("Q", (after - before for before, after in pairwise(times))) + self.durations
        self.seconds = array("I", (times[chunk] // self.scale for chunk in head.chunks)) + self.seconds
        self.offsets = head.offsets + array("Q", (offset + length for offset in self.offsets))
        self.keys = head.keys + array("I", (number + count for number in self.keys))
        self.chunks = head.chunks + array("I", (number + count for number in self.chunks))
        self.epochs = head.epochs + [replace(epoch, first=epoch.first + count) for epoch in self.epochs]
        self.sizes = head.sizes + self.sizes

    def lengthen(self, until_ms: int) -> None:
        """Extend the last sample to `until_ms` if it would end earlier."""
        if self.durations:
            self.durations[-1] = max(self.durations[-1], until_ms * self.scale // MS - self._last)


def rescale(ticks: int, scale: int, wanted: int) -> int:
    """Convert ticks to another timescale, rounding to the nearest tick."""
    return ticks if scale == wanted else (2 * ticks * wanted + scale) // (2 * scale)


def is_timed(ftyp: bytes) -> bool:
    """Return whether an `ftyp` box marks a segment whose times are relative to the start of the session."""
    return ftyp[4:8] == b"ftyp" and BRAND in {ftyp[at : at + 4] for at in range(16, int.from_bytes(ftyp[:4], "big"), 4)}


def read(parts: Iterable[bytes], starts: Mapping[int, int], part: tuple[int, int] | None = None) -> Samples:
    """Build the sample table of a recording. Raises MalformedVideoError unless it is single-track fragmented MP4.

    `starts` gives the start time in ms, by byte offset, of segments that do not use the session clock. A segment that
    is not listed follows the previous one. A truncated last fragment is omitted.

    `part` is the range needed from a recording that exceeds the table: its start in ms of the recording's own clock,
    and its end in ms after the first sample.
    """
    samples = Samples(part)
    moof = (0, b"")
    began = 0
    timed = False
    length = 0

    def measured() -> Iterator[bytes]:
        nonlocal length
        for data in parts:
            length += len(data)
            yield data

    with _translate_range_errors(), contextlib.suppress(_PartReadError):
        for name, offset, size, body in boxes(measured(), {b"ftyp", b"moov", b"moof"}, samples.frames):
            if name == b"moof":
                moof = offset, body
            elif name == b"mdat" and moof[1]:
                if not samples.epochs:
                    raise MalformedVideoError("a fragment precedes the first moov box")
                for time, run, at in read_runs(moof[1], moof[0], began, samples.epochs[-1].defaults):
                    if at < offset or at + sum(run.sizes) > offset + size:
                        raise MalformedVideoError("a fragment refers to bytes outside its mdat box")
                    samples.reserve(len(run.sizes))
                    samples.add(time, run, at)
                moof = 0, b""
            elif name == b"ftyp":
                began = offset
                timed = is_timed(body)
            elif name == b"moov":
                samples.begin(*read_track_settings(body, len(samples.sizes)), 0 if timed else starts.get(began))
    with _translate_range_errors():
        samples.finish(length)
    return samples


@contextlib.contextmanager
def _translate_range_errors() -> Iterator[None]:
    try:
        yield
    except (struct.error, IndexError, OverflowError) as error:
        raise MalformedVideoError("one of its boxes is too short or has a value out of range") from error
