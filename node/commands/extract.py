"""The `extract` command (formerly `play`): decrypt a recording to a file that a video player can open."""

import argparse
import contextlib
import os
import sys
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import BinaryIO, Final, NamedTuple

from node import value_parsers
from node.commands.bundle_files import check_bundle_exists, open_bundle_file, starts_as_bundle, warn_if_misnamed
from node.commands.options import CommandParser
from node.commands.restore import fetch_session
from node.commands.sharp_videos import SHARP_HINT, report_tiles, sharp_export
from node.commands.visit_files import names_visit_file, visit_movie
from node.config import Home
from node.console import Console, clock, format_time, size
from node.exits import DONE, NO, CheckFailedError, UnavailableError, UsageError
from node.output_files import output
from node.sessions.deletions.queries import deletion_of
from node.sessions.local import LocalSessions
from node.sessions.playback import Recording
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.repair_client import repair_session
from node.sessions.tiers import chunks_of
from node.sessions.verification import check_in_parallel
from node.wallet.passphrases import passphrase_from_others, unlock
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.bundle import Verdict, verify_bundle
from pipeline.proofs.manifest import Chunk
from pipeline.sealing.restore import DamagedChunkError
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.sharp import SharpExport, contains_tiles

LONG_MS: Final = 600_000
"""The length above which seeking in a recording without an index is slow."""
SHORTFALL_MS: Final = 250
"""How much shorter than requested a clip can be before a warning is printed."""


class _Written(NamedTuple):
    size: int
    is_mp4: bool
    has_tiles: bool


def extract(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write the decrypted recording of a session or a playable bundle."""
    if args.out == "-":
        console = replace(console, out=sys.stderr)
    if args.sharp and (args.raw or args.stream != "video"):
        raise UsageError("--sharp re-encodes the video: it cannot be used with --raw or another --stream")
    if names_visit_file(args.session):
        return _extract_visit(args, console)
    with contextlib.ExitStack() as stack:
        if not os.path.isfile(args.session):
            check_bundle_exists(args.session, home)
            if args.from_network:
                fetch_session(args.session, home, console)
        return _extract(open_recording(args.session, home, args.passphrase_file, stack), args, console)


def _extract_visit(args: argparse.Namespace, console: Console) -> int:
    """Convert a visit file to an indexed MP4, which plays on after a change of size and has no signatures."""
    if args.raw or args.stream != "video":
        raise UsageError("only the video of a visit file can be extracted: omit --raw and --stream")
    span = _span(args)
    expected = 0 if span else os.path.getsize(args.session)
    with _open_output(args.out, expected) as out, _conversion(args, console) as sharp:
        session, movie = visit_movie(args.session, span, sharp, console)
        written = _write(movie.parts, out)
    console.say(
        f"Extracted the visit to {args.out}, {size(written.size)}. This copy has no proof: keep {args.session} too."
    )
    warn_if_misnamed(console, args.out, "an MP4 file")
    return _finish({"session": session, "out": args.out, "stream": "video", "indexed": True}, written, sharp, console)


def _extract(recording: Recording, args: argparse.Namespace, console: Console) -> int:
    session = recording.opening.session
    streams = recording.opening.streams
    stream = Stream[args.stream.upper()]
    span = _span(args)
    if stream not in streams:
        raise UnavailableError(f"this session has no {args.stream} stream")
    with_sound = stream is Stream.VIDEO and not args.raw
    joined = [one for one in streams if one is stream or (with_sound and one is not Stream.AUDIT)]
    progress = console.progress("extracted")
    read = 0

    def watched(chunk: Chunk) -> bytes | memoryview:
        nonlocal read
        read += chunk.size
        if not args.sharp:  # the conversion reports its own progress
            progress.update(read)
        return recording.read(chunk)

    watching = replace(recording, read=watched)
    plain = sum(chunk.plain for chunk in recording.chunks if chunk.stream in joined)
    with _open_output(args.out, plain) as out, _conversion(args, console) as sharp:
        try:
            can_index = stream is not Stream.AUDIT and not args.raw
            is_indexed = can_index and bool(args.index or args.sharp or span or watching.needs_index(joined))
            progress.total = sum(c.size for c in recording.chunks if c.stream in joined) * (2 if is_indexed else 1)
            movie = watching.movie(joined, span, sharp) if is_indexed else None
            written = _write(watching.plain(stream) if movie is None else movie.parts, out)
        except MalformedVideoError as error:
            if args.sharp:
                raise CheckFailedError(
                    f"no sharp video can be made of this recording: {error}; nothing was written"
                ) from error
            if span is not None:
                raise CheckFailedError(f"this clip cannot be cut from the recording: {error}") from error
            raise CheckFailedError(
                f"this recording cannot be converted to an indexed MP4: {error}; --raw writes it as it was recorded"
            ) from error
        except DamagedChunkError as error:
            raise CheckFailedError(
                f"{error}; nothing was written (`lucid-node verify SESSION` lists all the damage)"
            ) from error
    progress.end()
    console.say(f"Extracted session {session.hex()} to {args.out}, {size(written.size)}.")
    if written.is_mp4 or stream is Stream.AUDIT:
        warn_if_misnamed(console, args.out, "an MP4 file" if written.is_mp4 else "JSON Lines text")
    if movie is not None and span is not None and args.until is not None:
        _warn_if_short(console, movie.duration_ms, span[1] - span[0])
    reasons = [] if movie is None or span is None else recording.reasons_if_empty(stream, movie)
    if reasons:
        console.warn(f"the whole clip is in a gap, in which no {args.stream} was recorded: {'; '.join(reasons)}")
    lasted = 0 if recording.ended is None else recording.ended - recording.opening.started
    if stream is Stream.VIDEO and not is_indexed and not args.raw and lasted > LONG_MS:
        console.say(
            f"The video is {clock(lasted / 1000)} long and has no index: add --index so that players can seek quickly."
        )
    facts = {"session": session, "out": args.out, "stream": args.stream, "indexed": is_indexed}
    return _finish(facts, written, sharp, console, is_gap=bool(reasons))


def _conversion(args: argparse.Namespace, console: Console) -> contextlib.AbstractContextManager[SharpExport | None]:
    return sharp_export(args.out, console) if args.sharp else contextlib.nullcontext()


def _write(parts: Iterable[bytes], out: BinaryIO) -> _Written:
    written = 0
    is_mp4 = has_tiles = False
    for part in parts:
        if not written:
            is_mp4 = part[4:8] == b"ftyp"  # `record --input` can record any data
        has_tiles = has_tiles or (is_mp4 and contains_tiles(part))
        written += out.write(part)
    return _Written(written, is_mp4, has_tiles)


def _finish(
    facts: dict[str, object], written: _Written, sharp: SharpExport | None, console: Console, *, is_gap: bool = False
) -> int:
    """Report on the tiles, print the result and return the exit code."""
    facts = facts | {"bytes": written.size, "sharp": sharp is not None, "tiles": written.has_tiles}
    if sharp is not None:
        facts |= report_tiles(sharp.report, console, is_gap=is_gap)
    elif written.has_tiles:
        console.say(SHARP_HINT)
    console.result(facts)
    return NO if sharp is not None and sharp.report.disagreements else DONE


def _warn_if_short(console: Console, actual_ms: int, requested_ms: int) -> None:
    if actual_ms < requested_ms - SHORTFALL_MS:
        console.warn(
            f"the clip is {actual_ms / 1000:.1f} s long instead of {requested_ms / 1000:.1f} s: "
            "the recording does not cover the whole time between --from and --to"
        )


def open_recording(name: str, home: Home, passphrase_file: str | None, stack: contextlib.ExitStack) -> Recording:
    """Open a local session or the session in a bundle. It stays readable until `stack` is closed."""
    if os.path.isfile(name):
        return _open_bundle(name, home, passphrase_file, stack)
    with open_for_reading(home.records) as reader:
        kept = closed_session(reader, resolve_session(reader, name))
        deletion = deletion_of(reader, kept.opening.session)
    if deletion is not None:
        raise CheckFailedError(
            f"this session was deleted at {format_time(deletion.at)}: {deletion.reason or 'no reason was given'}"
        )
    opening = kept.opening
    manifest = kept.manifest
    files = chunks_of(home)
    assert manifest is not None
    secret = unlock(home, passphrase_file).session_secret(opening.key_generation, opening.session)
    gaps = manifest.gaps
    ended = manifest.ended
    repair = partial(repair_session, LocalSessions.of(home), opening.session)
    return Recording(
        opening, gaps, ended, kept.chunks, kept.heads, lambda chunk: files.read(chunk.file), secret, repair
    )


def _open_bundle(name: str, home: Home, passphrase_file: str | None, stack: contextlib.ExitStack) -> Recording:
    """Verify a bundle and open the session in it."""
    name, file = stack.enter_context(open_bundle_file(name))
    if file.problem is not None:
        raise CheckFailedError(f"{name} cannot be opened: {file.problem}; nothing was written")
    view = file.data
    verdict = verify_bundle(view, check_in_parallel)
    if verdict.faults or verdict.opening is None or verdict.manifest is None:
        if not starts_as_bundle(file):
            raise CheckFailedError(f"{name} is not a proof bundle, or its start is damaged; nothing was written")
        first = verdict.faults[0]
        raise CheckFailedError(
            f"{name} was changed or damaged: {first.chunk or first.part}: {first.reason}; nothing was written"
        )
    if not verdict.with_chunks:
        raise UnavailableError(
            f"{name} contains no recording: ask its owner for a bundle created with `export --playable`"
        )
    held = {entry.name: entry.data for entry in entries(view)}
    return Recording(
        verdict.opening,
        verdict.manifest.gaps,
        verdict.manifest.ended,
        verdict.chunks,
        verdict.heads,
        lambda chunk: held[chunk_name(chunk)],
        _secret(verdict, name, home, passphrase_file),
    )


def _secret(verdict: Verdict, name: str, home: Home, passphrase_file: str | None) -> bytes:
    """Return the secret of a bundle's session, either from the bundle or derived from this node's keys."""
    from node.wallet.handover import open_with_identity, open_with_passphrase

    opening = verdict.opening
    handover = verdict.handover
    assert opening is not None
    if handover is not None and not any(recipient.key for recipient in handover.recipients):
        return open_with_passphrase(handover, passphrase_from_others(passphrase_file, name))
    closed = f"only its owner's keys can decrypt {name}: ask for a bundle created with `export --playable`"
    if not home.vault.exists():
        names = " or ".join(recipient.key.hex() for recipient in handover.recipients) if handover else ""
        raise UnavailableError(
            f"{name} is encrypted for {names}: select that node's data directory with --home" if names else closed
        )
    secrets = unlock(home, passphrase_file)
    if handover is not None and secrets.identity.public != opening.identity:
        return open_with_identity(handover, secrets.identity)
    secret = secrets.session_secret(opening.key_generation, opening.session)
    first = verdict.chunks[0]
    if (
        SessionKeys(opening.network, opening.session, secret).chunk(first.stream, first.index).committed
        != first.commitment
    ):
        raise CheckFailedError(closed)
    return secret


@contextlib.contextmanager
def _open_output(name: str, expected: int) -> Iterator[BinaryIO]:
    """Open the output file, or standard output for "-". `expected` is the approximate size in bytes."""
    if name != "-":
        with output(name, expected) as out:
            yield out
    elif sys.stdout.isatty():
        raise UsageError("a recording cannot be written to a terminal: pipe it to a program, or name a file with --out")
    else:
        with open(
            sys.stdout.fileno(), "wb", closefd=False
        ) as out:  # sys.stdout's own buffer may be unbuffered and write only a part of the data
            yield out


def _span(args: argparse.Namespace) -> tuple[int, int] | None:
    """Return the requested clip's start and end in milliseconds, or None for the whole recording."""
    if args.since is None and args.until is None:
        return None
    if args.raw or args.stream == "audit":
        raise UsageError(
            "--from and --to select a clip of the video or the sound: they cannot be used with --raw or --stream audit"
        )
    since = round(1000 * (args.since or 0))
    until = round(1000 * (args.until or 1e9))
    if since >= until:
        raise UsageError("--from must be before --to: both are measured from the start of the video")
    return since, until


def define_extract(parser: CommandParser) -> None:
    """Define `lucid-node extract`."""
    parser.describe(
        extract,
        "Reads a session, or a bundle that was exported with `--playable`, and writes a file for a video player.",
        "A guest's visit file is verified and converted to an MP4 with an index, which carries no proof.",
        "`--from` and `--to` write a clip of exactly that span, which contains nothing from before or after it. If the "
        "recording ends before `--to`, the clip is shorter and a warning is printed. The "
        "times refer to the file that the same command writes without them. Frames up to the next keyframe are "
        "re-encoded and the rest is copied. Up to 22 ms of sound at the start and 43 ms at the end are replaced by "
        "silence, and a clip that starts in a gap starts black. A clip has no audit trail and carries no proof.",
        "`--sharp` draws in the lossless tiles that keep small coloured text legible, and re-encodes every frame as "
        "H.264 4:4:4, which not every player opens. It also compares the tiles with the video under them. If they "
        "disagree, the file is still written, the times are listed, and the exit code is 1.",
        examples=[
            "lucid-node extract last --out video.mp4",
            "lucid-node extract last --sharp --out sharp.mp4",
            "lucid-node extract last --from 1:30 --to 2:00 --out clip.mp4",
            "lucid-node extract last --stream audit --out trail.jsonl",
        ],
    )
    parser.add_argument(
        "session",
        metavar="SESSION|BUNDLE|VISIT",
        help="a session ID, a unique prefix of one, `last`, a bundle file or a visit file",
    )
    parser.add_argument("--out", metavar="FILE", required=True, help="the file to write; - is standard output")
    parser.add_argument(
        "--stream",
        choices=("video", "audit", "sound"),
        default="video",
        help="the stream to write; video includes any sound (default: video)",
    )
    parser.add_argument(
        "--from",
        metavar="TIME",
        dest="since",
        type=value_parsers.duration,
        help="start at this position, such as 1:30:00 or 90m",
    )
    parser.add_argument("--to", metavar="TIME", dest="until", type=value_parsers.duration, help="end at this position")
    parser.add_argument(
        "--sharp", action="store_true", help="re-encode the video so that small coloured text is legible (slower)"
    )
    form = parser.add_mutually_exclusive_group()
    form.add_argument(
        "--index", action="store_true", help="always write a seekable MP4, even for an old recording without gaps"
    )
    form.add_argument("--raw", action="store_true", help="write the bytes exactly as they were recorded")
    parser.add_argument(
        "--from-network", action="store_true", help="fetch missing chunks from storage nodes through the running node"
    )
    parser.keep_abbreviations("--stream")
