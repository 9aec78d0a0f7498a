"""Opens an excerpt with its auditor's passphrase or key, and prepares its content for playback."""

from dataclasses import replace
from functools import partial

from consensus.encoding import MalformedError
from node.home.data_directory import Home
from node.proofs.recordings import bundle_secret
from node.sessions.export.coverage import ExcerptCoverage, format_spans, subtract
from pipeline.excerpts.container import read_excerpt
from pipeline.excerpts.content import Excerpt, open_excerpt
from pipeline.proofs.bundle import Fault, Verdict
from pipeline.stream import Stream
from pipeline.video.playback import RecordedStream


def check_excerpt(
    data: memoryview, name: str, home: Home, passphrase_file: str | None
) -> tuple[Verdict, Excerpt | None]:
    """Return the verdict on an excerpt and, if it is valid, its content. Raises CommandError without its key."""
    sealed = read_excerpt(data)
    if sealed.records.faults:
        return sealed.records, None
    try:
        return sealed.records, open_excerpt(sealed, bundle_secret(sealed.records, name, home, passphrase_file))
    except MalformedError as error:
        return replace(sealed.records, faults=(Fault("excerpt", str(error)),)), None


def coverage_of(excerpt: Excerpt) -> ExcerptCoverage:
    """Return the times that an excerpt's bytes cover."""
    disclosed = {stream: excerpt.spans(stream) for stream in excerpt.opening.streams}
    withheld = {stream: subtract([(0, excerpt.provable_ms)], excerpt.complete_spans(stream)) for stream in disclosed}
    unprovable = subtract([(0, excerpt.length_ms)], [(0, excerpt.provable_ms)])
    return ExcerptCoverage(excerpt.length_ms, disclosed, excerpt.not_proven, excerpt.origin, withheld, unprovable)


def excerpt_tracks(
    excerpt: Excerpt, streams: tuple[Stream, ...] = (Stream.VIDEO, Stream.SOUND)
) -> list[RecordedStream]:
    """Return those of the streams that have content, as input for the MP4 writer."""
    return [
        RecordedStream(
            partial(excerpt.parts, stream),
            piece=partial(excerpt.piece, stream),
            gaps=[(first, last) for first, last, _ in _interruptions(excerpt, stream)],
        )
        for stream in streams
        if excerpt.runs[stream]
    ]


def excerpt_chapters(excerpt: Excerpt, stream: Stream) -> list[tuple[int, str]]:
    """Return a chapter mark wherever a stream is withheld, has a gap or resumes."""
    marks = [(0, "excerpt")]
    for first, last, title in _interruptions(excerpt, stream):
        marks += [(first, title), (last, "excerpt")]
    return marks


def _interruptions(excerpt: Excerpt, stream: Stream) -> list[tuple[int, int, str]]:
    """Return the withheld times and the gaps between them, in ms from the opening, each with a title."""
    withheld = subtract([(0, excerpt.length_ms)], excerpt.spans(stream))
    unprovable = subtract(withheld, [(0, excerpt.provable_ms)])
    titled = [(span, f"WITHHELD: {format_spans([span])}") for span in subtract(withheld, unprovable)]
    titled += [(span, f"NOT PROVABLE: {format_spans([span])}") for span in unprovable]
    for gap in excerpt.manifest.gaps:
        if gap.stream is stream:
            visible = subtract([(gap.first - excerpt.origin, gap.last - excerpt.origin)], withheld)
            titled += [(span, f"nothing recorded: {gap.reason}") for span in visible]
    zero = excerpt.origin - excerpt.opening.started
    return sorted((zero + first, zero + last, title) for (first, last), title in titled)
