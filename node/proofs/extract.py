"""Extraction: decrypt a session, a playable bundle or a visit file to a file that a video player can open."""

import contextlib
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from node.exits import CheckFailedError, UnavailableError, UsageError, reason
from node.files.input_files import open_input
from node.files.output_files import large_temporary_directory, output
from node.home.data_directory import Home
from node.proofs.inputs import check_bundle_exists, names_visit_file, open_bundle_file
from node.proofs.progress import StageProgress, no_progress
from node.proofs.recordings import open_recording
from node.proofs.verify import VerifyRequest, verify_visit_file
from node.sessions.export.coverage import ExcerptCoverage, format_spans, subtract
from node.sessions.export.playback import Recording, check_has_picture
from node.text.console import clock
from pipeline.exhibits.names import PARTS_MAX
from pipeline.proofs.extent import recorded_ms
from pipeline.proofs.manifest import Chunk
from pipeline.sealing.cut_points import unpadded_trail
from pipeline.sealing.restore import DamagedChunkError
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.playback import Movie, RecordedStream, movie
from pipeline.video.sharp import SharpExport, TileReport, contains_tiles
from pipeline.video.spool import Spool, SpoolError

SHORTFALL_MS: Final = 250
"""How much shorter than requested a clip can be without a warning."""
_SPLIT_NEEDS_FILE: Final = "--split writes further video files: name a file with --out, and omit --raw and --stream"
_PIECE: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class ExtractRequest:
    """What to extract, and where to. Options that contradict each other raise UsageError."""

    source: Path | str
    """A bundle, a visit file, or a local session's ID or ID prefix."""
    out: Path | str | BinaryIO
    """The file to create, or an open stream."""
    stream: Stream = Stream.VIDEO
    """The video includes any sound, unless it is raw."""
    since_s: float | None = None
    until_s: float | None = None
    """The start and the end of a clip, measured from the start of the video."""
    sharp: bool = False
    """Draw the lossless tiles into the video, which re-encodes it."""
    index: bool = False
    """Write a seekable MP4 even if the recorded bytes would play correctly."""
    raw: bool = False
    """Write the bytes exactly as they were recorded."""
    passphrase_file: str | None = None
    excerpt: bool = False
    """Accept an excerpt, which is otherwise refused."""
    split: bool = False
    """If the picture changes its size, also write a file for each stretch of one size, beside `out`."""

    def __post_init__(self) -> None:
        if self.split and (self.raw or self.stream is not Stream.VIDEO or not isinstance(self.out, str | Path)):
            raise UsageError(_SPLIT_NEEDS_FILE)
        if self.sharp and (self.raw or self.stream is not Stream.VIDEO):
            raise UsageError("--sharp re-encodes the video: it cannot be used with --raw or another --stream")
        if self.span is None:
            return
        if self.raw or self.stream is Stream.AUDIT:
            raise UsageError(
                "--from and --to select a clip of the video or the sound: "
                "they cannot be used with --raw or --stream audit"
            )
        if self.span[0] >= self.span[1]:
            raise UsageError("--from must be before --to: both are measured from the start of the video")

    @property
    def span(self) -> tuple[int, int] | None:
        """The clip's start and end in milliseconds, or None for the whole recording."""
        if self.since_s is None and self.until_s is None:
            return None
        return round(1000 * (self.since_s or 0)), round(1000 * (self.until_s or 1e9))


class ExtractedPart(NamedTuple):
    """A file with one stretch of a video."""

    name: str
    start_ms: int
    width: int
    height: int


class ExtractedFile(NamedTuple):
    """What was written."""

    size: int
    is_mp4: bool
    has_tiles: bool
    stretches: int = 1
    """The number of its stretches of one picture size."""
    parts: tuple[ExtractedPart, ...] = ()
    """The further files, which have one stretch each."""


@dataclass(frozen=True, slots=True)
class ExtractResult:
    """The outcome of an extraction."""

    session: bytes
    file: ExtractedFile
    tiles: TileReport | None
    """For a sharp video, the comparison of the tiles with the video under them."""
    is_indexed: bool = True
    is_visit: bool = False
    is_gap: bool = False
    """Whether the whole clip is in a gap of the recording."""
    recorded_ms: int = 0
    """The length of the whole session, or 0 if it is unknown."""
    warnings: tuple[str, ...] = ()
    early_end: str | None = None
    """The signed reason why the recording was cut short, if it was."""
    excerpt: ExcerptCoverage | None = None


def extract(home: Home, request: ExtractRequest, *, progress: StageProgress = no_progress) -> ExtractResult:
    """Write a decrypted recording. Blocks; raises CommandError, and then leaves no file."""
    name = str(request.source)
    if names_visit_file(name):
        return _extract_visit(name, request, progress)
    if not os.path.isfile(name):
        check_bundle_exists(name, home)
    elif request.excerpt:
        from pipeline.excerpts.container import is_excerpt  # loads numpy

        with open_bundle_file(name) as (_, file):
            if is_excerpt(file.data):
                return _extract_excerpt(file.data, home, request, progress)
    with contextlib.ExitStack() as stack:
        return _extract_recording(open_recording(name, home, request.passphrase_file, stack), request, progress)


def _extract_visit(name: str, request: ExtractRequest, progress: StageProgress) -> ExtractResult:
    """Convert a visit file to an indexed MP4, which plays on after a change of size and has no signatures."""
    if request.raw or request.stream is not Stream.VIDEO:
        raise UsageError("only the video of a visit file can be extracted: omit --raw and --stream")

    def pieces() -> Iterator[bytes]:
        with open_input(name, "visit file") as file:
            while piece := file.read(_PIECE):
                yield piece

    expected = 0 if request.span else os.path.getsize(name)
    with _open_output(request, expected) as out, _conversion(request, progress) as sharp:
        verdict = verify_visit_file(VerifyRequest(name), progress=progress).verdict
        if (fault := verdict.fault) is not None:
            raise CheckFailedError(
                f"{name} is not a visit file, or it was changed: {fault.part}: {fault.reason}; nothing was written"
            )
        try:
            video = movie([RecordedStream(pieces)], span=request.span, sharp=sharp)
        except MalformedVideoError as error:
            raise CheckFailedError(f"{name} cannot be converted: {error}; nothing was written") from error
        written = _write_movie(video, out, request)
    assert verdict.statement is not None
    return ExtractResult(verdict.statement.session, written, None if sharp is None else sharp.report, is_visit=True)


def _extract_excerpt(data: memoryview, home: Home, request: ExtractRequest, progress: StageProgress) -> ExtractResult:
    """Verify an excerpt and write its content. Its spans keep their distance in time."""
    from node.proofs.excerpt_reading import check_excerpt, coverage_of, excerpt_chapters, excerpt_tracks

    name, stream = str(request.source), request.stream
    if request.raw or request.span is not None:
        raise UsageError(f"{name} is an excerpt, which is extracted as a whole: omit --raw, --from and --to")
    verdict, excerpt = check_excerpt(data, name, home, request.passphrase_file)
    if excerpt is None:
        raise CheckFailedError(
            f"the excerpt {name} was changed or damaged: {verdict.faults[0].reason}; nothing was written"
        )
    if not (spans := excerpt.spans(stream)):
        raise UnavailableError(f"this excerpt has nothing of the {stream.name.lower()} stream")
    warnings = list[str]()
    with _open_output(request, len(data)) as out, _conversion(request, progress) as sharp, _explained(request):
        if stream is Stream.AUDIT:
            written = _write(unpadded_trail(excerpt.parts(stream)), out)
        else:
            tracks = excerpt_tracks(excerpt) if stream is Stream.VIDEO else excerpt_tracks(excerpt, (stream,))
            written = _write_movie(movie(tracks, excerpt_chapters(excerpt, stream), sharp=sharp), out, request)
            warnings.append(f"this file starts at {clock(spans[0][0] / 1000)} of the recording, and carries no proof")
    if stream is Stream.VIDEO and (between := subtract([(spans[0][0], spans[-1][1])], spans)):
        warnings.append(f"players keep showing the last picture during the withheld {format_spans(between)}")
    return ExtractResult(
        excerpt.opening.session,
        written,
        None if sharp is None else sharp.report,
        is_indexed=stream is not Stream.AUDIT,
        warnings=tuple(warnings),
        excerpt=coverage_of(excerpt),
    )


def _extract_recording(recording: Recording, request: ExtractRequest, progress: StageProgress) -> ExtractResult:
    streams = _selected_streams(recording, request)
    chunks = [chunk for chunk in recording.chunks if chunk.stream in streams]
    expected = sum(chunk.plain for chunk in chunks)
    with _open_output(request, expected) as out, _conversion(request, progress) as sharp, _explained(request):
        is_indexed = _needs_index(recording, request, streams)
        if not request.sharp:  # the conversion reports its own progress
            total = sum(chunk.size for chunk in chunks) * (2 if is_indexed else 1)
            recording = _counting(recording, lambda done: progress("extracted", done, total))
        video = recording.movie(streams, request.span, sharp) if is_indexed else None
        written = _write_stream(recording, out, request) if video is None else _write_movie(video, out, request)
    gaps = [] if video is None or request.span is None else recording.reasons_if_empty(request.stream, video)
    return ExtractResult(
        recording.opening.session,
        written,
        None if sharp is None else sharp.report,
        is_indexed=is_indexed,
        is_gap=bool(gaps),
        recorded_ms=0 if recording.ended is None else recorded_ms(recording.opening, recording.chunks, recording.ended),
        warnings=() if video is None else tuple(_clip_warnings(request, video, gaps)),
        early_end=recording.early_end,
    )


def _selected_streams(recording: Recording, request: ExtractRequest) -> list[Stream]:
    if request.stream not in recording.opening.streams:
        raise UnavailableError(f"this session has no {request.stream.name.lower()} stream")
    if request.stream is not Stream.AUDIT and not request.raw:
        check_has_picture(recording.gaps, recording.chunks)
    if request.stream is Stream.VIDEO and not request.raw:
        return [stream for stream in recording.opening.streams if stream is not Stream.AUDIT]
    return [request.stream]


def _needs_index(recording: Recording, request: ExtractRequest, streams: Sequence[Stream]) -> bool:
    if request.stream is Stream.AUDIT or request.raw:
        return False
    return bool(request.index or request.split or request.sharp or request.span or recording.needs_index(streams))


def _counting(recording: Recording, progress: Callable[[int], None]) -> Recording:
    """Return a recording that reports how many sealed bytes have been read from it."""
    done = 0

    def read(chunk: Chunk) -> bytes | memoryview:
        nonlocal done
        done += chunk.size
        progress(done)
        return recording.read(chunk)

    return replace(recording, read=read)


@contextlib.contextmanager
def _explained(request: ExtractRequest) -> Iterator[None]:
    """Turn the errors of a damaged recording into CheckFailedError."""
    try:
        yield
    except MalformedVideoError as error:
        if request.sharp:
            message = f"no sharp video can be made of this recording: {error}; nothing was written"
        elif request.span is not None:
            message = f"this clip cannot be cut from the recording: {error}"
        else:
            message = (
                f"this recording cannot be converted to an indexed MP4: {error}; --raw writes it as it was recorded"
            )
        raise CheckFailedError(message) from error
    except DamagedChunkError as error:
        raise CheckFailedError(
            f"{error}; nothing was written (`lucid-node verify SESSION` lists all the damage)"
        ) from error


def _clip_warnings(request: ExtractRequest, clip: Movie, gaps: Sequence[str]) -> Iterator[str]:
    if request.span is not None and request.until_s is not None:
        requested_ms = request.span[1] - request.span[0]
        if clip.duration_ms < requested_ms - SHORTFALL_MS:
            yield (
                f"the clip is {clip.duration_ms / 1000:.1f} s long instead of {requested_ms / 1000:.1f} s: "
                "the recording does not cover the whole time between --from and --to"
            )
    if gaps:
        yield f"the whole clip is in a gap, in which no {request.stream.name.lower()} was recorded: {'; '.join(gaps)}"


def _open_output(request: ExtractRequest, expected_bytes: int) -> contextlib.AbstractContextManager[BinaryIO]:
    out = request.out
    return output(out, expected_bytes) if isinstance(out, str | Path) else contextlib.nullcontext(out)


@contextlib.contextmanager
def _conversion(request: ExtractRequest, progress: StageProgress) -> Iterator[SharpExport | None]:
    """Yield the conversion for a sharp video, if one is requested. Its temporary file is beside the output file."""
    if not request.sharp:
        yield None
        return
    beside = Path(request.out).parent if isinstance(request.out, str | Path) else None
    try:
        with contextlib.closing(Spool(beside or large_temporary_directory())) as spool:
            yield SharpExport(spool, partial(progress, "sharpened"))
    except SpoolError as error:
        fix = "" if beside else "; TMPDIR selects the directory"
        raise UnavailableError(f"{error}: {reason(error.cause)}{fix}") from error


def _write_stream(recording: Recording, out: BinaryIO, request: ExtractRequest) -> ExtractedFile:
    parts = recording.plain(request.stream)
    return _write(unpadded_trail(parts) if request.stream is Stream.AUDIT and not request.raw else parts, out)


def _write_movie(video: Movie, out: BinaryIO, request: ExtractRequest) -> ExtractedFile:
    """Write a movie, and any files of its stretches that were requested. After an error, none of those remains."""
    parts = list[ExtractedPart]()
    with contextlib.ExitStack() as stack:
        for number, stretch in enumerate(video.stretches[:PARTS_MAX] if request.split else (), 1):
            whole = Path(str(request.out))
            name = str(whole.with_stem(f"{whole.stem}-{number:02}"))
            _write(stretch.build(), file := stack.enter_context(output(name)))
            file.flush()  # a full disk must show before any of the files is there
            parts.append(ExtractedPart(name, stretch.start_ms, *stretch.size))
        written = _write(video.parts, out)
        out.flush()
    return written._replace(stretches=len(video.stretches) or 1, parts=tuple(parts))


def _write(parts: Iterable[bytes], out: BinaryIO) -> ExtractedFile:
    written = 0
    is_mp4 = has_tiles = False
    for part in parts:
        if not written:
            is_mp4 = part[4:8] == b"ftyp"  # `record --input` can record any data
        has_tiles = has_tiles or (is_mp4 and contains_tiles(part))
        written += out.write(part)
    return ExtractedFile(written, is_mp4, has_tiles)
