"""Plans an excerpt: from the spans that the owner chose to the bytes that are disclosed. Every cut rounds inwards."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum, auto
from typing import Final

from consensus.encoding import MalformedError
from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError
from node.proofs.excerpt_admission import add_admission, admission_time, trail_chunks
from node.proofs.excerpt_clock import format_times_of_day
from node.proofs.excerpt_cuts import StreamCuts
from node.proofs.excerpt_reading import coverage_of
from node.proofs.excerpt_selection import ExcerptSelection, LocatedSelection, format_position
from node.sessions.export.coverage import ExcerptCoverage, Span, format_spans, intersect, subtract
from node.sessions.export.playback import Recording
from pipeline.excerpts.container import StreamRanges
from pipeline.excerpts.content import Excerpt, preview_content
from pipeline.proofs.link_guests import event_incidents
from pipeline.proofs.manifest import Manifest, Opening, first_frame_time
from pipeline.sealing.cut_points import INTERVAL_MS
from pipeline.sealing.restore import DamagedChunkError
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError

_NOTABLE_LOSS: Final = 0.1
"""The share of a chosen span whose picture may be rounded away without a warning."""


class ExcerptLimit(StrEnum):
    """Something that an excerpt cannot prove or hide, and that the owner must accept."""

    UNSALTED = auto()
    EDGES = auto()
    UNPROVED = auto()
    NO_TRAIL = auto()
    EARLIER_ACTIVITY = auto()
    PARTIAL_ADMISSION = auto()


LIMIT_TEXTS: Final = {
    ExcerptLimit.UNSALTED: "This recording has no cut points, so the auditor can test an exact guess of withheld data.",
    ExcerptLimit.EDGES: "Up to 2 kB of withheld picture or sound are disclosed with each header that a player needs. "
    "Headers lie where the recording starts, resumes or changes size.",
    ExcerptLimit.UNPROVED: "Some of the chosen time is left out, because no hash of it was signed while recording.",
    ExcerptLimit.NO_TRAIL: "The audit trail is left out, because it cannot be cut without disclosing other events.",
    ExcerptLimit.EARLIER_ACTIVITY: "The audit trail can be cut only every ten seconds. With the admission, it "
    "therefore discloses some earlier events, such as counts of keys and clicks or the active program, but no window "
    "title.",
    ExcerptLimit.PARTIAL_ADMISSION: "Some of the admission, the consent, the name or the rights is left out of the "
    "audit trail, because it cannot be cut apart from an earlier window title, a file name or a time that is left out.",
}


@dataclass(frozen=True, slots=True)
class RecordsShown:
    """What the signed records show of the whole session, besides its amount of data every 30 seconds."""

    started: int
    ended: int
    guests: tuple[str, ...]
    """The guests' keys, in hex."""
    gaps: tuple[str, ...]
    """The distinct reasons of pauses and other gaps."""
    notes: tuple[str, ...]
    has_policy: bool


@dataclass(frozen=True, slots=True)
class RoundingLoss:
    """The events, or the seconds of picture, that rounding leaves out of one chosen span. Receipts are not counted."""

    span: Span
    count: int
    times: tuple[Span, ...]
    """From the start to the end of each series of them."""
    suggestion: str | None
    """A wider span to include, which keeps `regained` of them and covers nothing that the owner withholds."""
    regained: int
    added: tuple[Span, ...]
    """The times that the suggestion adds to those that were chosen."""


@dataclass(frozen=True, slots=True)
class ExcerptPlan(ExcerptCoverage):
    """Exactly what an excerpt will disclose."""

    requested: tuple[Span, ...]
    """The chosen times, before rounding."""
    zone: str | None
    """The zone in which times of day were chosen, if any were."""
    other_readings: tuple[str, ...]
    """The spans that were taken for positions but would also fit as times of day, spelled as such."""
    dropped_picture: tuple[RoundingLoss, ...]
    dropped_events: tuple[RoundingLoss, ...]
    records: RecordsShown
    limits: tuple[ExcerptLimit, ...]
    ranges: StreamRanges = field(repr=False)
    content: Excerpt = field(repr=False, compare=False)

    @property
    def size(self) -> int:
        """The number of bytes of the recording that are disclosed."""
        return sum(stop - start for ranges in self.ranges.values() for start, stop in ranges)

    def to_json(self) -> dict[str, object]:
        """Return the field `excerpt` of `export --json`."""
        return ExcerptCoverage.to_json(self) | {
            "requested": self.requested,
            "other_readings": self.other_readings,
            "dropped_picture": [*map(asdict, self.dropped_picture)],
            "dropped_events": [*map(asdict, self.dropped_events)],
            "records": asdict(self.records),
            "limits": [*map(str, self.limits)],
        }


def plan_excerpt(recording: Recording, manifest: Manifest, selection: ExcerptSelection) -> ExcerptPlan:
    """Choose the bytes to disclose. The same selection always gives the same plan. Blocks; raises CommandError."""
    if Stream.AUDIT not in recording.opening.streams:
        raise _impossible("the session was recorded from a file or a pipe")
    try:
        return _plan(recording, manifest, selection)
    except DamagedChunkError as error:
        raise CheckFailedError(f"{error}; nothing was exported") from error
    except (MalformedError, MalformedVideoError) as error:
        raise _impossible(f"the recording's format does not prove its times ({error})") from error


def _plan(recording: Recording, manifest: Manifest, selection: ExcerptSelection) -> ExcerptPlan:
    opening = recording.opening
    origin = first_frame_time(opening, recording.chunks)
    admitted = admission_time(trail_chunks(recording)) if selection.from_admission else None
    located = selection.locate(origin, manifest.ended - origin, admitted)
    requested = located.chosen
    cuts = {stream: StreamCuts(recording, manifest, stream) for stream in opening.streams}
    keys = SessionKeys(opening.network, opening.session, recording.secret)
    ranges = dict[Stream, tuple[tuple[int, int], ...]]()

    def add(stream: Stream, spans: Sequence[Span]) -> None:
        chosen = [part for start, end in spans for part in cuts[stream].ranges(origin + start, origin + end)]
        ranges[stream] = tuple(sorted([*chosen, *subtract(cuts[stream].headers, chosen)]))

    def preview() -> Excerpt:
        return preview_content(
            opening, manifest, recording.chunks, ranges, keys, recording.decrypt_chunk, recording.heads
        )

    add(Stream.VIDEO, requested)
    shown = preview().spans(Stream.VIDEO) if ranges[Stream.VIDEO] else ()
    for span in located.include:
        wanted = intersect([span], requested)
        if wanted and subtract(wanted, shown) == wanted:
            raise _too_short(cuts[Stream.VIDEO], wanted[0], located.withhold, origin, selection.zone)
    # Sound and events stay within the picture's spans, so that what the timeline calls withheld is wholly withheld.
    if Stream.SOUND in cuts:
        add(Stream.SOUND, shown)
    widener = _Widener(cuts[Stream.VIDEO], located, origin, selection.zone)
    dropped: tuple[RoundingLoss, ...] = ()
    entry_limits: tuple[ExcerptLimit, ...] = ()
    if cuts[Stream.VIDEO].is_padded:
        add(Stream.AUDIT, shown)
        if admitted is not None:
            ranges[Stream.AUDIT], entry_limits = _with_admission(
                recording, cuts[Stream.AUDIT], ranges[Stream.AUDIT], admitted, shown, located.withhold
            )
        dropped = tuple(_dropped_events(cuts[Stream.AUDIT], ranges[Stream.AUDIT], widener))
    content = preview()
    coverage = coverage_of(content)
    return ExcerptPlan(
        length_ms=coverage.length_ms,
        disclosed=coverage.disclosed,
        not_proven=coverage.not_proven,
        origin=origin,
        withheld_by_stream=coverage.withheld_by_stream,
        unprovable=coverage.unprovable,
        requested=requested,
        zone=selection.zone,
        other_readings=located.other_readings,
        dropped_picture=tuple(_dropped_picture(shown, manifest, widener)),
        dropped_events=dropped,
        records=_records_shown(opening, manifest),
        limits=(*_limits(cuts, ranges), *entry_limits),
        ranges=ranges,
        content=content,
    )


def _with_admission(
    recording: Recording,
    trail: StreamCuts,
    ranges: Sequence[tuple[int, int]],
    admitted: int,
    shown: Sequence[Span],
    withhold: Sequence[Span],
) -> tuple[tuple[tuple[int, int], ...], tuple[ExcerptLimit, ...]]:
    """Return the trail's ranges with the admission, which precedes the picture, and the limits that result."""
    origin = first_frame_time(recording.opening, recording.chunks)
    pictured = min((max(admitted, origin + start) for start, end in shown if origin + end > admitted), default=admitted)
    withheld = [(origin + start, origin + end) for start, end in withhold]
    kept = add_admission(trail_chunks(recording), trail.trail_parts(), ranges, (admitted, pictured), withheld)
    applies = {
        ExcerptLimit.EARLIER_ACTIVITY: kept.has_earlier_activity,
        ExcerptLimit.PARTIAL_ADMISSION: kept.is_incomplete,
    }
    return kept.ranges, tuple(limit for limit in applies if applies[limit])


@dataclass(frozen=True, slots=True)
class _Widener:
    """Suggests the narrowest span that keeps what rounding has left out, in the form that the owner chose."""

    video: StreamCuts
    located: LocatedSelection
    origin: int
    zone: str | None

    def explain(self, span: Span, times: tuple[Span, ...], parts: Sequence[tuple[int, Span | None]]) -> RoundingLoss:
        """Describe a loss. Each part is an amount, and the period in ms since 1970 that it needs, if one would do."""
        (start, end), regained, length_ms = span, 0, self.located.length_ms
        # Times of day are written in whole seconds. Rounding a chosen edge could move it into withheld time.
        zone = self.zone if all(at in {0, length_ms} or (self.origin + at) % 1000 == 0 for at in span) else None
        shift = self.origin % 1000 if zone else 0
        for amount, period in parts:
            if period and (pictured := self.video.enclosing(*period)):
                first, last = (at - shift for at in _whole_seconds(pictured, self.origin - shift))
                if not intersect([(first, last)], self.located.withhold):
                    start, end, regained = min(start, first), max(end, last), regained + amount
        count = sum(amount for amount, _ in parts)
        wider = max(0, start), min(end, length_ms)
        if wider == span:
            return RoundingLoss(span, count, times, None, 0, ())
        if zone:
            suggestion = format_times_of_day([(start, end + 999)], self.origin, zone)  # the end is rounded up
        else:
            suggestion = "-".join(map(format_position, wider))
        return RoundingLoss(span, count, times, suggestion, regained, subtract([wider], self.located.chosen))


def _dropped_picture(shown: Sequence[Span], manifest: Manifest, widener: _Widener) -> Iterator[RoundingLoss]:
    origin = widener.origin
    gaps = [(gap.first - origin, gap.last - origin) for gap in manifest.gaps if gap.stream is Stream.VIDEO]
    for span in widener.located.chosen:
        lost = tuple((start, end) for start, end in subtract([span], [*shown, *gaps]) if end - start >= 1000)
        if sum(end - start for start, end in lost) > _NOTABLE_LOSS * (span[1] - span[0]):
            parts = [((end - start) // 1000, (origin + start, origin + end)) for start, end in lost]
            yield widener.explain(span, lost, parts)


def _dropped_events(trail: StreamCuts, kept: Sequence[tuple[int, int]], widener: _Widener) -> Iterator[RoundingLoss]:
    origin = widener.origin
    for span in widener.located.chosen:
        if lost := [*trail.lost_events(origin + span[0], origin + span[1], kept)]:
            times = _series([at - origin for events in lost for at in events.times])
            times = intersect(times, [(0, widener.located.length_ms)])
            yield widener.explain(span, times, [(len(events.times), events.period) for events in lost])


def _series(times: Sequence[int]) -> tuple[Span, ...]:
    """Return spans of whole seconds around the times that follow each other closely."""
    series = list[Span]()
    for at in sorted(times):
        start, end = _whole_seconds((at, at + 1), 0)
        if series and start - series[-1][1] < INTERVAL_MS[Stream.AUDIT]:
            start, _ = series.pop()
        series.append((start, end))
    return tuple(series)


def _whole_seconds(period: tuple[int, int], origin: int) -> Span:
    """Return the positions of a period, rounded outwards."""
    start, end = period[0] - origin, period[1] - origin
    return max(0, start - start % 1000), end + -end % 1000


def _limits(cuts: Mapping[Stream, StreamCuts], ranges: StreamRanges) -> Iterator[ExcerptLimit]:
    if not all(stream.is_padded for stream in cuts.values()):
        yield ExcerptLimit.UNSALTED
    if any(cuts[stream].headers.intersection(parts) for stream, parts in ranges.items()):
        yield ExcerptLimit.EDGES
    if any(stream.has_unproved for stream in cuts.values()):
        yield ExcerptLimit.UNPROVED
    if Stream.AUDIT not in ranges:
        yield ExcerptLimit.NO_TRAIL


def _records_shown(opening: Opening, manifest: Manifest) -> RecordsShown:
    notes = [incident.what for incident in event_incidents(manifest)]
    return RecordsShown(
        started=opening.started,
        ended=manifest.ended,
        guests=tuple(dict.fromkeys(guest.key.hex() for guest in manifest.participants)),
        gaps=tuple(dict.fromkeys(gap.reason for gap in manifest.gaps)),
        notes=tuple(dict.fromkeys(notes if manifest.complete else [*notes, manifest.reason])),
        has_policy=any(opening.policy),
    )


def _too_short(video: StreamCuts, span: Span, withhold: Sequence[Span], origin: int, zone: str | None) -> CommandError:
    nearest = video.nearest(origin + span[0], origin + span[1])
    if nearest is None:
        return _impossible(
            f"the picture near {format_spans([span])} has no cut point or no signed hash, "
            "as in the last 30 seconds before a crash"
        )
    shift = origin % 1000 if zone else 0
    first, last = (at - shift for at in _whole_seconds(nearest, origin - shift))
    usable = max(0, first), last
    start, end = map(format_position, usable)
    chosen, suggestion = format_spans([span]), f"{start}-{end}"
    if zone:
        chosen, suggestion = (format_times_of_day([each], origin, zone) for each in (span, usable))
    message = (
        f"nothing is left of {chosen} after rounding inwards to the places where this recording can be cut: "
        f"the nearest usable span is {suggestion}"
    )
    withheld = ", ".join("-".join(map(format_position, part)) for part in intersect([usable], withhold))
    if withheld:
        message += f", but it would disclose {withheld}, which you withhold"
    times_of_day = suggestion if zone else ""
    return UsageError(
        message, ErrorId.EXCERPT_TOO_SHORT, start=start, end=end, withheld=withheld, times_of_day=times_of_day
    )


def _impossible(cause: str) -> UnavailableError:
    return UnavailableError(
        f"this excerpt cannot be proved, because {cause}: export the whole session, or extract a clip without proof",
        ErrorId.EXCERPT_IMPOSSIBLE,
    )
