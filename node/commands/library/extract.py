"""The `extract` command (formerly `play`): decrypt a recording to a file that a video player can open."""

import argparse
import contextlib
import os
import sys
from dataclasses import replace
from typing import Final

from node.commands.library.bundle_files import progress_lines, warn_if_misnamed
from node.commands.library.excerpt_text import print_coverage
from node.commands.options import CommandParser, logged
from node.commands.storage.restore import fetch_session
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.proofs.exhibit_input import names_exhibit
from node.proofs.extract import ExtractedFile, ExtractRequest, ExtractResult, extract
from node.proofs.inputs import check_bundle_exists
from node.text import value_parsers
from node.text.console import Console, clock, format_count, size
from pipeline.exhibits.names import PARTS_MAX
from pipeline.stream import Stream
from pipeline.video.sharp import TileReport

LONG_MS: Final = 600_000
"""The length above which seeking in a recording without an index is slow."""


def report_tiles(report: TileReport, console: Console, *, is_gap: bool) -> dict[str, object]:
    """Print the result of comparing the tiles with the video, and return it as fields for --json."""
    if report.disagreements:
        console.warn("WARNING: THE TILES DISAGREE WITH THE VIDEO. Guests and --sharp show other content than players:")
        for period in report.disagreements:
            console.warn(f"  {_time(period.from_ms)} to {_time(period.to_ms)}, first at x={period.x}, y={period.y}")
        if report.unlisted:
            console.warn(f"  and {format_count(report.unlisted, 'later period')}: use --from to list them")
        console.warn("The recorder was faulty or dishonest. Extract the video without --sharp too, and compare both.")
    elif report.frames_with_tiles:
        console.say(f"The tiles agree with the video under them, in {format_count(report.frames_with_tiles, 'frame')}.")
    elif not is_gap:
        console.say("This video has no tiles, so it is no sharper than without --sharp.")
    if report.coarse_frames:
        console.warn(
            f"in {format_count(report.coarse_frames, 'frame')} the video is too coarse to confirm the text in the "
            "tiles: compare important passages with the video that is extracted without --sharp"
        )
    return {
        "tiles": report.frames_with_tiles > 0,
        "coarse_frames": report.coarse_frames,
        "disagreements": [period._asdict() for period in report.disagreements],
        "disagreements_unlisted": report.unlisted,
    }


def _time(ms: int) -> str:
    return f"{clock(ms // 1000)}.{ms % 1000:03}"


def run_extract(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a decrypted recording. Exit with 1 if its tiles disagree with its video."""
    request = ExtractRequest(
        args.session,
        args.out,
        stream=Stream[args.stream.upper()],
        since_s=args.since,
        until_s=args.until,
        sharp=args.sharp,
        index=args.index,
        raw=args.raw,
        split=args.split,
        excerpt=args.excerpt,
        passphrase_file=args.passphrase_file,
    )
    with contextlib.ExitStack() as stack:
        if args.out == "-":
            if sys.stdout.isatty():
                raise UsageError(
                    "a recording cannot be written to a terminal: pipe it to a program, or name a file with --out"
                )
            console = replace(console, out=sys.stderr)
            # sys.stdout's own buffer may be unbuffered and write only a part of the data
            request = replace(request, out=stack.enter_context(open(sys.stdout.fileno(), "wb", closefd=False)))
        if args.from_network and not os.path.isfile(args.session):
            check_bundle_exists(args.session, home)
            fetch_session(args.session, home, console)
        result = extract(home, request, progress=stack.enter_context(progress_lines(console)))
    _print_result(request, result, args.out, console)
    if result.file.is_mp4 and names_exhibit(args.session):
        console.say("This file's SHA-256 differs from that of the exhibit's video.mp4. Use `verify` to check that one.")
    fields: dict[str, object] = {
        "session": result.session,
        "out": args.out,
        "stream": args.stream,
        "indexed": result.is_indexed,
        "bytes": result.file.size,
        "sharp": result.tiles is not None,
        "tiles": result.file.has_tiles,
        "ended_early": result.early_end,
    }
    if request.split:
        fields["parts"] = [part._asdict() for part in result.file.parts]
    if result.excerpt is not None:
        fields["excerpt"] = result.excerpt.to_json()
    if result.tiles is not None:
        fields |= report_tiles(result.tiles, console, is_gap=result.is_gap)
    elif result.file.has_tiles:
        console.say("Players ignore this video's lossless tiles: add --sharp to make small coloured text legible.")
    console.result(fields)
    return NO if result.tiles is not None and result.tiles.disagreements else DONE


def _print_result(request: ExtractRequest, result: ExtractResult, out: str, console: Console) -> None:
    written = size(result.file.size)
    if result.is_visit:
        console.say(f"Extracted the visit to {out}, {written}. This copy has no proof: keep {request.source} too.")
    elif result.excerpt is not None:
        console.say(f"{result.excerpt.headline}, unchanged. Extracted to {out}, {written}.")
        print_coverage(result.excerpt, console)
    else:
        console.say(f"Extracted session {result.session.hex()} to {out}, {written}.")
    if result.file.is_mp4 or request.stream is Stream.AUDIT:
        warn_if_misnamed(console, out, "an MP4 file" if result.file.is_mp4 else "JSON Lines text")
    _print_stretches(request, result.file, console)
    if result.early_end is not None and request.until_s is None:
        console.warn(f"the recording ended early, so this file has only the part until then: {result.early_end}")
    for warning in result.warnings:
        console.warn(warning)
    if request.stream is Stream.VIDEO and not result.is_indexed and not request.raw and result.recorded_ms > LONG_MS:
        console.say(
            f"The video is {clock(result.recorded_ms / 1000)} long and has no index: "
            "add --index so that players can seek quickly."
        )


def _print_stretches(request: ExtractRequest, file: ExtractedFile, console: Console) -> None:
    for part in file.parts:
        console.say(f"  {part.name}: from {clock(part.start_ms / 1000)}, {part.width} by {part.height} pixels")
    if not request.split and file.stretches > 1:
        console.say("The picture changes its size, at which some players stop: add --split for a file of each size.")
    elif request.split and not file.parts:
        console.say("The picture has one size, so there are no further files.")
    elif request.split and file.stretches > len(file.parts):
        console.warn(
            f"only the first {len(file.parts)} of {file.stretches} stretches have a file: use --from for the later ones"
        )


def define_extract(parser: CommandParser) -> None:
    """Define `lucid-node extract`."""
    parser.describe(
        logged(run_extract),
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
        "Some players, such as QuickTime, may stop where the picture changes its size. `--split` adds a file for each "
        f"of the first {PARTS_MAX} stretches of one size, such as video-01.mp4, without encoding them again.",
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
    parser.add_argument(
        "--split", action="store_true", help="if the picture changes its size, also write a file for each stretch"
    )
    form = parser.add_mutually_exclusive_group()
    form.add_argument(
        "--index", action="store_true", help="always write a seekable MP4, even for an old recording without gaps"
    )
    form.add_argument("--raw", action="store_true", help="write the bytes exactly as they were recorded")
    parser.add_argument(
        "--from-network", action="store_true", help="fetch missing chunks from storage nodes through the running node"
    )
    parser.add_argument("--excerpt", action="store_true", help="accept an excerpt, which otherwise exits with 1")
    parser.keep_abbreviations("--stream")
