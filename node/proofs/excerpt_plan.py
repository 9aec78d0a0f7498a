"""Plans an excerpt: from the spans that the owner chose to the bytes that are disclosed. Every cut rounds inwards."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum, auto
from typing import Final

from consensus.encoding import MalformedError
from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError
from node.proofs.excerpt_cuts import StreamCuts
from node.proofs.excerpt_reading import coverage_of
from node.proofs.excerpt_selection import ExcerptSelection
from node.sessions.export.coverage import ExcerptCoverage, Span, format_spans, subtract
from node.sessions.export.playback import Recording
from node.text.console import clock
from pipeline.excerpts.container import StreamRanges
from pipeline.excerpts.content import Excerpt, preview_content
from pipeline.proofs.link_guests import event_incidents
from pipeline.proofs.manifest import Manifest, Opening, first_frame_time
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
class ExcerptPlan(ExcerptCoverage):
    """Exactly what an excerpt will disclose."""

    requested: tuple[Span, ...]
    """The chosen times, before rounding."""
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
        added = {"requested": self.requested, "records": asdict(self.records), "limits": [*map(str, self.limits)]}
        return ExcerptCoverage.to_json(self) | added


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
    requested = selection.within(manifest.ended - origin)
    cuts = {stream: StreamCuts(recording, manifest, stream) for stream in opening.streams}
    keys = SessionKeys(opening.network, opening.session, recording.secret)
    ranges = dict[Stream, tuple[tuple[int, int], ...]]()

    def add(stream: Stream, spans: Sequence[Span]) -> None:
        chosen = [part for start, end in spans for part in cuts[stream].ranges(origin + start, origin + end)]
        ranges[stream] = tuple(sorted([*chosen, *subtract(cuts[stream].headers, chosen)]))

    def preview() -> Excerpt:
        return preview_content(opening, manifest, recording.chunks, ranges, keys, recording.decrypt_chunk)

    add(Stream.VIDEO, requested)
    shown = preview().spans(Stream.VIDEO) if ranges[Stream.VIDEO] else ()
    for span in selection.include or [(0, manifest.ended - origin)]:
        wanted = subtract([span], subtract([span], requested))
        if wanted and subtract(wanted, shown) == wanted:
            raise _too_short(cuts[Stream.VIDEO], wanted[0], origin)
    # Sound and events stay within the picture's spans, so that what the timeline calls withheld is wholly withheld.
    if Stream.SOUND in cuts:
        add(Stream.SOUND, shown)
    if cuts[Stream.VIDEO].is_padded:
        add(Stream.AUDIT, shown)
    content = preview()
    coverage = coverage_of(content)
    return ExcerptPlan(
        length_ms=coverage.length_ms,
        disclosed=coverage.disclosed,
        not_proven=coverage.not_proven,
        requested=requested,
        records=_records_shown(opening, manifest),
        limits=tuple(_limits(cuts, ranges)),
        ranges=ranges,
        content=content,
    )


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


def _too_short(video: StreamCuts, span: Span, origin: int) -> CommandError:
    nearest = video.nearest(origin + span[0], origin + span[1])
    if nearest is None:
        return _impossible(
            f"the picture near {format_spans([span])} has no cut point or no signed hash, "
            "as in the last 30 seconds before a crash"
        )
    start, end = clock((nearest[0] - origin) // 1000), clock(-((origin - nearest[1]) // 1000))
    return UsageError(
        f"nothing is left of {format_spans([span])} after rounding inwards to the places where this recording can be "
        f"cut: the nearest usable span is {start}-{end}",
        ErrorId.EXCERPT_TOO_SHORT,
        start=start,
        end=end,
    )


def _impossible(cause: str) -> UnavailableError:
    return UnavailableError(
        f"this excerpt cannot be proved, because {cause}: export the whole session, or extract a clip without proof",
        ErrorId.EXCERPT_IMPOSSIBLE,
    )
