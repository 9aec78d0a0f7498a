"""Plans an excerpt: from the spans that the owner chose to the bytes that are disclosed. Every cut rounds inwards."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum, auto
from typing import Final

from consensus.encoding import MalformedError
from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError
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


class ExcerptLimit(StrEnum):
    """Something that an excerpt cannot prove or hide, and that the owner must accept."""

    UNSALTED = auto()
    EDGES = auto()
    UNPROVED = auto()
    NO_TRAIL = auto()


LIMIT_TEXTS: Final = {
    ExcerptLimit.UNSALTED: "This recording has no cut points, so the auditor can test an exact guess of withheld data.",
    ExcerptLimit.EDGES: "Up to 2 kB of withheld picture or sound are disclosed with each header that a player needs. "
    "Headers lie where the recording starts, resumes or changes size.",
    ExcerptLimit.UNPROVED: "Some of the chosen time is left out, because no hash of it was signed while recording.",
    ExcerptLimit.NO_TRAIL: "The audit trail is left out, because it cannot be cut without disclosing other events.",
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
class DroppedEvents:
    """The events of one chosen span that rounding leaves out. Receipts are not counted."""

    span: Span
    count: int
    times: tuple[Span, ...]
    """From the first to the last of each series of them."""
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
    dropped_events: tuple[DroppedEvents, ...]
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
    located = selection.locate(origin, manifest.ended - origin)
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
            raise _too_short(cuts[Stream.VIDEO], wanted[0], located.withhold, origin)
    # Sound and events stay within the picture's spans, so that what the timeline calls withheld is wholly withheld.
    if Stream.SOUND in cuts:
        add(Stream.SOUND, shown)
    dropped: tuple[DroppedEvents, ...] = ()
    if cuts[Stream.VIDEO].is_padded:
        add(Stream.AUDIT, shown)
        dropped = tuple(_dropped_events(cuts, ranges[Stream.AUDIT], located, origin))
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
        dropped_events=dropped,
        records=_records_shown(opening, manifest),
        limits=tuple(_limits(cuts, ranges)),
        ranges=ranges,
        content=content,
    )


def _dropped_events(
    cuts: Mapping[Stream, StreamCuts], kept: Sequence[tuple[int, int]], located: LocatedSelection, origin: int
) -> Iterator[DroppedEvents]:
    for span in located.chosen:
        (start, end), regained, times = span, 0, list[int]()
        for lost in cuts[Stream.AUDIT].lost_events(origin + span[0], origin + span[1], kept):
            times += [at - origin for at in lost.times]
            if lost.period and (pictured := cuts[Stream.VIDEO].enclosing(*lost.period)):
                needed = _whole_seconds(pictured, origin)
                if not intersect([needed], located.withhold):
                    start, end, regained = min(start, needed[0]), max(end, needed[1]), regained + len(lost.times)
        if times:
            end = min(end, located.length_ms)
            suggestion = f"{format_position(start)}-{format_position(end)}" if (start, end) != span else None
            added = subtract([(start, end)], located.chosen)
            yield DroppedEvents(span, len(times), _series(times), suggestion, regained if suggestion else 0, added)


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


def _too_short(video: StreamCuts, span: Span, withhold: Sequence[Span], origin: int) -> CommandError:
    nearest = video.nearest(origin + span[0], origin + span[1])
    if nearest is None:
        return _impossible(
            f"the picture near {format_spans([span])} has no cut point or no signed hash, "
            "as in the last 30 seconds before a crash"
        )
    usable = _whole_seconds(nearest, origin)
    start, end = map(format_position, usable)
    message = (
        f"nothing is left of {format_spans([span])} after rounding inwards to the places where this recording can be "
        f"cut: the nearest usable span is {start}-{end}"
    )
    values = {"start": start, "end": end}
    if overlap := intersect([usable], withhold):
        values["withheld"] = ", ".join("-".join(map(format_position, part)) for part in overlap)
        message += f", but it would disclose {values['withheld']}, which you withhold"
    return UsageError(message, ErrorId.EXCERPT_TOO_SHORT, **values)


def _impossible(cause: str) -> UnavailableError:
    return UnavailableError(
        f"this excerpt cannot be proved, because {cause}: export the whole session, or extract a clip without proof",
        ErrorId.EXCERPT_IMPOSSIBLE,
    )
