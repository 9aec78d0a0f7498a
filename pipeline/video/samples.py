"""The samples of a recording in one table: how long each lasts, which stand alone, and where their bytes lie.

It is made in one pass over fragmented MP4 of one track and any number of epochs, and takes 20 bytes a sample, so that
days fit into memory. Two kinds are read. An epoch of the brand `lucd` (pipeline/video/boxes) counts its times from the
session's opening. Any other counts from its own first picture and in a time scale of its own: where it begins has to be
told. Source: ISO/IEC 14496-12 §8.8 (fragments), §8.6.6 (edit lists).
"""

import contextlib
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise, takewhile
from typing import Final, NamedTuple

from consensus.errors import LucidError
from pipeline.video.boxes import BRAND, frame
from pipeline.video.fmp4 import MalformedVideoError, boxes

SAMPLES_MAX: Final = 10_000_000
"""Held in one table: 46 hours at 60 pictures a second. Any part of a longer recording can be read."""
MS: Final = 1000
"""The time scale in which everything but samples is told."""
NOWHERE: Final = (1 << 64) - 1
"""The place of silence that no recording holds."""

_CONTAINERS: Final = {b"trak", b"mdia", b"minf", b"stbl", b"mvex", b"edts", b"traf"}
_IS_NO_KEY: Final = 0x10000
_GAP_MS: Final = (
    50  # shorter ones of sound are left alone: nobody sees that the picture is late, everybody hears a click
)
_SILENCE: Final = {
    (b"mp4a", 1): bytes.fromhex("00c800802380"),
    (b"mp4a", 2): bytes.fromhex("210049900219002380"),
    (b"Opus", 1): bytes.fromhex("f8fffe"),
    (b"Opus", 2): bytes.fromhex("fcfffe"),
}
_FRAME: Final = frame(1, 0, b"", key=True)
_TIME, _ONE = struct.Struct(">Q"), struct.Struct(">III")
_HEAD: Final = struct.Struct(">20s4x36sQ20sIIII4s")
"""Of a frame as pipeline/video/boxes spells it: its time, duration, size and flags between what is the same in all, but for its number."""
_SAME: Final = _FRAME[:20], _FRAME[24:60], _FRAME[68:88], _FRAME[104:108]


class Defaults(NamedTuple):
    """What holds for a sample of which its fragment says nothing."""

    duration: int
    size: int
    flags: int


@dataclass(frozen=True, slots=True)
class Epoch:
    """One encoder's settings."""

    first: int
    """The number of its first sample."""
    entry: bytes
    """The sample entry: codec, size, and what the decoder is set up with."""
    scale: int
    """Ticks a second of its times."""
    edit: int
    """Where presentation begins, in its ticks: above 0 where an encoder needs a start, or samples are stored out of order."""
    defaults: Defaults


class TrackRun(NamedTuple):
    """Samples that lie side by side in one fragment."""

    durations: Sequence[int]
    sizes: Sequence[int]
    flags: Sequence[int]
    shifts: Sequence[int]
    """How much later each is shown than decoded; empty where none is."""


class _PartReadError(LucidError):
    """The table is full, and holds all of the part that was asked for."""


class Samples:
    """What `read` found; its times are in ticks of `scale`, which is the first epoch's."""

    def __init__(self, part: tuple[int, int] | None = None) -> None:
        self._part = part
        self.handler = b""
        self.scale = MS
        self.epochs: list[Epoch] = []
        self.begins = 0
        """When the first sample does."""
        self.origin = 0
        """When the recording's first sample does, in ms, whether or not the table still holds it."""
        self.sizes, self.durations, self.places = array("I"), array("Q"), array("Q")
        self.shifts = array("i")
        """Empty where no sample is shown later than decoded."""
        self.keys = array("I")
        """The numbers of those that need none before them."""
        self.seconds, self.chunks = array("I"), array("I")
        """In which seconds samples begin, and the number of the first in each."""
        self.silence = b""
        """The sample that lies NOWHERE."""
        self._last = -1  # when the last sample begins
        self._offset = 0  # of the present epoch's clock
        self._lasted = 0  # all samples together, each as long as its fragment said
        self._first_duration = 0  # of the recording's first sample, once the table has dropped it

    @property
    def ends(self) -> int:
        """When the last sample does."""
        return self._last + self.durations[-1] if self.durations else 0

    def begin(self, handler: bytes, epoch: Epoch, start_ms: int | None) -> None:
        """Take up an epoch; `start_ms` is when its clock is at zero, None: where the one before ended."""
        if not self.epochs:
            self.handler, self.scale = handler, epoch.scale
            if handler == b"soun":
                self.silence = _SILENCE.get((epoch.entry[4:8], int.from_bytes(epoch.entry[24:26], "big")), b"")
        self.epochs.append(epoch)
        self._offset = self.ends if start_ms is None else start_ms * self.scale // MS

    def add(self, time: int, run: TrackRun, place: int) -> None:
        """Samples that follow each other from a time of the present epoch's clock on, and from a place in the stream."""
        scale = self.epochs[-1].scale
        at = self._offset + rescaled(time, scale, self.scale)
        if at <= self._last:  # a clock that went back: from here on it is later by as much
            self._offset += self._last + 1 - at
            at = self._last + 1
        ahead = (self.begins + self._lasted - at) * MS
        if self.silence and self.sizes and ahead > _GAP_MS * self.scale:  # a sound card that counts slowly
            place, at = place + run.sizes[0], at + rescaled(run.durations[0], scale, self.scale)
            run = TrackRun(*(column[1:] for column in run))
        if self.sizes:
            self._reach(at)
        else:
            self.begins, self.origin = at, rescaled(at, self.scale, MS)
        number = len(self.sizes)
        second = at // self.scale
        if not number or second != self.seconds[-1] or self.epochs[-1].first == number:
            self.seconds.append(second)
            self.chunks.append(number)
        if self.shifts or any(run.shifts):
            self.shifts.extend([0] * (number - len(self.shifts)))
            self.shifts.extend(rescaled(shift, scale, self.scale) for shift in run.shifts or [0] * len(run.sizes))
        begun, passed = at, 0
        for duration, size, flags in zip(run.durations, run.sizes, run.flags, strict=True):
            if not flags & _IS_NO_KEY:
                self.keys.append(number)
            number, passed = number + 1, passed + duration
            self._last, at = at, begun + rescaled(passed, scale, self.scale)
            self.durations.append(at - self._last)
            self.sizes.append(size)
            self.places.append(place)
            place += size
        self._lasted += at - begun

    def frames(self, data: bytearray, at: int, position: int) -> int:
        """Take up the whole frames of this program that stand from a position on, as `add` does, and ten times as fast.

        Returns where they end. It leaves to `add` what is not so simple: sound, other time scales, a clock that went back.
        """
        if not self.sizes or self.silence or self.shifts or (self.scale, self.epochs[-1].scale) != (MS, MS):
            return at
        offset, last, number, end = self._offset, self._last, len(self.sizes), len(data)
        second, first = self.seconds[-1], self.epochs[-1].first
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
            self.places.append(position + at + _HEAD.size)
            self._lasted += duration
            last, number, at = time, number + 1, after
        self._last = last
        return at

    def _reach(self, time: int) -> None:
        """Have the last sample stand until the next one's time; a gap in the sound is filled with silence.

        Browsers play sound without a pause, whatever the table says: what follows a gap would come too early. For the
        same reason `add` leaves out a frame where they would be late by then.
        """
        missing, each = time - self.begins - self._lasted, self._first_duration or self.durations[0]
        if self.silence and each and missing * MS > _GAP_MS * self.scale:
            left = min((missing + each // 2) // each, -(-(time - self.ends) // each))
            while left > 0:
                self.make_room(1)
                count = min(left, SAMPLES_MAX - len(self.sizes))
                left -= count
                self._last = self.ends + (count - 1) * each
                self._lasted += count * each
                self.keys.extend(range(len(self.sizes), len(self.sizes) + count))
                self.durations.extend([each] * count)
                self.sizes.extend([len(self.silence)] * count)
                self.places.extend([NOWHERE] * count)
        self.durations[-1] = time - self._last

    def make_room(self, count: int) -> None:
        """Make room for more samples by dropping those before the part that was asked for; raises MalformedVideo."""
        if len(self.sizes) + count > SAMPLES_MAX and self._part is not None and self.sizes:
            since, until = self._part
            if rescaled(self._last, self.scale, MS) > self.origin + until:
                raise _PartReadError
            self._drop_before(self.key_before(since))
        if len(self.sizes) + count > SAMPLES_MAX:
            raise MalformedVideoError(
                f"it has more than {SAMPLES_MAX:,} frames, the most that one index holds; "
                "`lucid-node play` with --from and --to writes any shorter part"
            )

    def _drop_before(self, first: int) -> None:
        epoch, count, begins = self.epochs[-1], len(self.sizes), self.begins
        self._first_duration = self._first_duration or self.durations[0]
        self.keep(first, NOWHERE)
        self._lasted -= self.begins - begins
        if epoch.first == count:  # its first sample is the one that needs the room
            self.epochs.append(replace(epoch, first=len(self.sizes)))

    def finish(self, length: int) -> None:
        """Leave out what lies beyond the recording's end, and count in ms where a gap of a day asks for it."""
        while self.sizes and NOWHERE != self.places[-1] > length - self.sizes[-1]:
            for column in (self.sizes, self.durations, self.places, self.shifts):
                del column[-1:]
            for numbers in (self.keys, self.chunks):
                if numbers and numbers[-1] == len(self.sizes):
                    numbers.pop()
            self._last -= self.durations[-1] if self.durations else 0
        del self.seconds[len(self.chunks) :]
        if self.durations and max(self.durations) >= 1 << 32:
            self._coarsen()

    def _coarsen(self) -> None:
        fine, at = self.scale, self.begins
        self.scale, self.begins = MS, rescaled(at, fine, MS)
        self._last = now = self.begins
        for number, duration in enumerate(self.durations):
            at += duration
            self._last, now = now, rescaled(at, fine, MS)
            self.durations[number] = now - self._last
        self.shifts = array("i", (rescaled(shift, fine, MS) for shift in self.shifts))

    def shown_at(self, ms: int) -> int:
        """The number of the sample that is shown at a moment; the first one's before it."""
        times = accumulate(self.durations, initial=self.begins)
        return max(0, sum(1 for _ in takewhile(lambda time: time * MS <= ms * self.scale, times)) - 1)

    def key_before(self, ms: int) -> int:
        """Find the number of the keyframe that decoding has to start with to show a moment."""
        at = bisect_right(self.keys, self.shown_at(ms))
        return self.keys[at - 1] if at else 0

    def time_of(self, number: int) -> int:
        """Compute when a sample begins, in ms."""
        return rescaled(self.begins + sum(self.durations[:number]), self.scale, MS)

    def keep(self, first: int, until_ms: int) -> None:
        """Keep the samples from this number on that begin before a moment."""
        times = array("Q", accumulate(self.durations, initial=self.begins))
        after = max(first, min(len(self.sizes), bisect_left(times, until_ms * self.scale // MS)))
        self.begins, self._last = times[first], times[max(after, 1) - 1]
        self.sizes, self.durations, self.places = (
            column[first:after] for column in (self.sizes, self.durations, self.places)
        )
        self.shifts = self.shifts[first:after]
        self.keys = array("I", (number - first for number in self.keys if first <= number < after))
        if self.durations:
            self.durations[-1] = max(1, min(self.durations[-1], until_ms * self.scale // MS - self._last))
        begun = bisect_right(self.chunks, first) - 1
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
        """Shorten the first sample so that it begins no earlier than a moment."""
        if self.durations:
            late = max(0, min(ms * self.scale // MS - self.begins, self.durations[0] - 1))
            self.begins, self.durations[0] = self.begins + late, self.durations[0] - late
            self._last = max(self._last, self.begins)

    def move(self, ms: int) -> None:
        """Shift all samples in time."""
        ticks = rescaled(ms, MS, self.scale)
        self.begins, self._last = self.begins + ticks, self._last + ticks

    def prepend(self, head: "Samples", length: int, span: tuple[int, int]) -> None:
        """Insert samples that fill a span in ms before these. Their stream, of `length` bytes, precedes this one."""
        count = len(head.sizes)
        offsets = accumulate(head.durations[:-1], initial=0)
        times = [(span[0] + rescaled(offset, head.scale, MS)) * self.scale // MS for offset in offsets]
        times.append(max(times[-1] + 1, self.begins if self.sizes else span[1] * self.scale // MS))
        if not self.sizes:
            self._last, self.epochs = times[-2], []
        self.begins, self.shifts = times[0], array("i")
        self.durations = array("Q", (after - before for before, after in pairwise(times))) + self.durations
        self.seconds = array("I", (times[chunk] // self.scale for chunk in head.chunks)) + self.seconds
        self.places = head.places + array("Q", (place + length for place in self.places))
        self.keys = head.keys + array("I", (number + count for number in self.keys))
        self.chunks = head.chunks + array("I", (number + count for number in self.chunks))
        self.epochs = head.epochs + [replace(epoch, first=epoch.first + count) for epoch in self.epochs]
        self.sizes = head.sizes + self.sizes

    def lengthen(self, until_ms: int) -> None:
        """Have the last sample stand until then, if it would end before."""
        if self.durations:
            self.durations[-1] = max(self.durations[-1], until_ms * self.scale // MS - self._last)


def rescaled(ticks: int, scale: int, wanted: int) -> int:
    """The nearest time in another scale."""
    return ticks if scale == wanted else (2 * ticks * wanted + scale) // (2 * scale)


def is_timed(ftyp: bytes) -> bool:
    """Whether a recording that begins so counts its times from the session's opening."""
    return ftyp[4:8] == b"ftyp" and BRAND in {ftyp[at : at + 4] for at in range(16, int.from_bytes(ftyp[:4], "big"), 4)}


def read(parts: Iterable[bytes], starts: Mapping[int, int], part: tuple[int, int] | None = None) -> Samples:
    """The samples of a recording; `starts` says at which ms an epoch without the session's clock begins, by its place.

    An epoch that is not named follows the one before it. Raises MalformedVideo for what is not fragmented MP4 of one
    track. A fragment that the recording breaks off in is left out.

    `part` names what is needed of a recording that outgrows the table: from a ms of its own clock, to a ms after its first sample.
    """
    samples, moof, began, timed, length = Samples(part), (0, b""), 0, False, 0

    def measured() -> Iterator[bytes]:
        nonlocal length
        for data in parts:
            length += len(data)
            yield data

    with _bounded(), contextlib.suppress(_PartReadError):
        for name, place, size, body in boxes(measured(), {b"ftyp", b"moov", b"moof"}, samples.frames):
            if name == b"moof":
                moof = place, body
            elif name == b"mdat" and moof[1]:
                if not samples.epochs:
                    raise MalformedVideoError("a fragment comes before any settings")
                for time, run, at in _runs(moof[1], moof[0], began, samples.epochs[-1].defaults):
                    if at < place or at + sum(run.sizes) > place + size:
                        raise MalformedVideoError("a fragment names bytes that it does not hold")
                    samples.make_room(len(run.sizes))
                    samples.add(time, run, at)
                moof = 0, b""
            elif name == b"ftyp":
                began, timed = place, is_timed(body)
            elif name == b"moov":
                samples.begin(*_settings(body, len(samples.sizes)), 0 if timed else starts.get(began))
    with _bounded():
        samples.finish(length)
    return samples


@contextlib.contextmanager
def _bounded() -> Iterator[None]:
    try:
        yield
    except (struct.error, IndexError, OverflowError) as error:
        raise MalformedVideoError("one of its boxes is too short, or has a number beyond its range") from error


def _children(data: bytes, start: int, end: int) -> Iterator[tuple[bytes, int, int]]:
    """Type, first byte of the content and end of each box between two positions."""
    while start + 8 <= end:
        size, name = struct.unpack_from(">I4s", data, start)
        if size < 8 or start + size > end:
            raise MalformedVideoError(f"a box of {size} bytes where {end - start} are left")
        yield name, start + 8, start + size
        start += size


def _leaves(data: bytes, start: int, end: int) -> Iterator[tuple[bytes, int, int]]:
    """The boxes between two positions that hold no others, with those inside containers."""
    for name, first, last in _children(data, start, end):
        if name in _CONTAINERS:
            yield from _leaves(data, first, last)
        else:
            yield name, first, last


def _settings(moov: bytes, first: int) -> tuple[bytes, Epoch]:
    """What kind of track a `moov` describes, and its settings."""
    tracks = sum(name == b"trak" for name, _, _ in _children(moov, 8, len(moov)))
    found = {name: (start, end) for name, start, end in _leaves(moov, 8, len(moov))}
    if tracks != 1 or not {b"mdhd", b"hdlr", b"stsd", b"trex"} <= found.keys():
        raise MalformedVideoError(
            f"it has {tracks} tracks where one can be played" if tracks > 1 else "it is not fragmented"
        )
    (mdhd, _), (hdlr, _), (stsd, end), (trex, _) = (found[name] for name in (b"mdhd", b"hdlr", b"stsd", b"trex"))
    (scale,) = struct.unpack_from(">I", moov, mdhd + (20 if moov[mdhd] else 12))
    (size,) = struct.unpack_from(">I", moov, stsd + 8)
    if not 36 <= size <= end - stsd - 8 or not scale:
        raise MalformedVideoError("its settings are cut short")
    edit = _edit(moov, *found[b"elst"]) if b"elst" in found else 0
    defaults = Defaults(*_ONE.unpack_from(moov, trex + 12))
    return moov[hdlr + 8 : hdlr + 12], Epoch(first, moov[stsd + 8 : stsd + 8 + size], scale, edit, defaults)


def _edit(moov: bytes, start: int, end: int) -> int:
    """The media time of the first edit that is not empty."""
    entry = struct.Struct(">QqI" if moov[start] else ">IiI")
    times = (entry.unpack_from(moov, at)[1] for at in range(start + 8, end - entry.size + 1, entry.size))
    return next((time for time in times if time >= 0), 0)


def _runs(moof: bytes, place: int, began: int, defaults: Defaults) -> Iterator[tuple[int, TrackRun, int]]:
    """The time of each run of samples in a fragment, the run, and where its bytes lie in the stream."""
    if moof[24:60] == _FRAME[24:60] and moof[68:88] == _FRAME[68:88]:  # as pipeline/video/boxes spells it: most by far
        (time,), (duration, size, flags) = _TIME.unpack_from(moof, 60), _ONE.unpack_from(moof, 88)
        yield time, TrackRun((duration,), (size,), (flags,), ()), place + len(_FRAME)
        return
    base = at = place
    time = 0
    for name, start, _ in _leaves(moof, 8, len(moof)):
        if name == b"tfhd":
            (flags,) = struct.unpack_from(">I", moof, start)
            if flags & 1:
                base = at = began + _TIME.unpack_from(moof, start + 8)[0]
            given = [bit for bit in range(3) if flags & (8 << bit)]
            values = struct.unpack_from(f">{len(given)}I", moof, start + 8 + 8 * (flags & 1) + 4 * (flags >> 1 & 1))
            defaults = Defaults(*(dict(enumerate(defaults)) | dict(zip(given, values, strict=True))).values())
        elif name == b"tfdt":
            (time,) = struct.unpack_from(">Q" if moof[start] else ">I", moof, start + 4)
        elif name == b"trun":
            offset, run = _run(moof, start, defaults)
            at = at if offset is None else base + offset
            yield time, run, at
            time, at = time + sum(run.durations), at + sum(run.sizes)


def _run(moof: bytes, start: int, defaults: Defaults) -> tuple[int | None, TrackRun]:
    """A `trun` box: where its data begins if it says so, and its samples."""
    flags, count = struct.unpack_from(">II", moof, start)
    if count > SAMPLES_MAX:
        raise MalformedVideoError(f"a fragment of {count} samples")
    head = struct.unpack_from(f">{'i' * (flags & 1)}{'I' * (flags >> 2 & 1)}", moof, start + 8)
    given = [column for column in range(4) if flags & (0x100 << column)]
    values = struct.unpack_from(f">{count * len(given)}I", moof, start + 8 + 4 * len(head))
    columns = [*([default] * count for default in defaults), []]
    for number, column in enumerate(given):
        columns[column] = list(values[number :: len(given)])
    if flags & 4 and count:
        columns[2][0] = head[-1]
    shifts = [shift - (shift >> 31 << 32) for shift in columns[3]]
    return head[0] if flags & 1 else None, TrackRun(columns[0], columns[1], columns[2], shifts)
