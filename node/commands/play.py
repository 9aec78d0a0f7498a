"""play: what was recorded as a file that a player opens."""

import argparse
import contextlib
import os
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import BinaryIO, Final

from node import value_parsers
from node.commands.options import CommandParser
from node.commands.restore import bring
from node.config import Home
from node.console import Console, clock, moment, size
from node.exits import DONE, CheckFailedError, UnavailableError, UsageError
from node.input_files import mapped
from node.output_files import output
from node.sessions.deletions.queries import deletion_of
from node.sessions.playback import Recording
from node.sessions.read_home import closed_session, reading, which
from node.sessions.repair_client import repair_session
from node.sessions.tiers import chunks_of
from node.sessions.verification import side_by_side
from node.wallet.passphrases import passphrase_from_others, unlock
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.bundle import Verdict, verify_bundle
from pipeline.proofs.manifest import Chunk
from pipeline.sealing.restore import DamagedChunkError
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream
from pipeline.video.fmp4 import MalformedVideoError

LONG_MS: Final = 600_000
"""A recording that lasts longer is no joy to seek in without an index."""


def play(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node play`: the decrypted recording."""
    if args.out == "-":
        console = replace(console, out=sys.stderr)
    with contextlib.ExitStack() as stack:
        if args.from_network and not os.path.isfile(args.session):
            bring(args.session, home, console)
        return _play(open_recording(args.session, home, args.passphrase_file, stack), args, console)


def _play(recording: Recording, args: argparse.Namespace, console: Console) -> int:
    session, streams = recording.opening.session, recording.opening.streams
    stream = Stream[args.stream.upper()]
    span = _span(args)
    if stream not in streams:
        raise UnavailableError(f"this session has no {args.stream} stream")
    with_sound = stream is Stream.VIDEO and not args.raw
    joined = [one for one in streams if one is stream or (with_sound and one is not Stream.AUDIT)]
    progress, written, read = console.progress("played"), 0, 0

    def watched(chunk: Chunk) -> bytes | memoryview:
        nonlocal read
        read += chunk.size
        progress.update(read)
        return recording.read(chunk)

    watching = replace(recording, read=watched)
    plain = sum(chunk.plain for chunk in recording.chunks if chunk.stream in joined)
    with _written(args.out, plain) as out:
        try:
            is_indexed = (
                stream is not Stream.AUDIT and not args.raw and bool(args.index or span or watching.needs_index(joined))
            )
            progress.total = sum(c.size for c in recording.chunks if c.stream in joined) * (2 if is_indexed else 1)
            for part in watching.movie(joined, span).parts if is_indexed else watching.plain(stream):
                written += out.write(part)
        except MalformedVideoError as error:
            if span is not None:
                raise CheckFailedError(f"this clip cannot be cut from the recording: {error}") from error
            raise CheckFailedError(
                f"no MP4 with an index can be made of this recording: {error}; --raw writes it as it was recorded"
            ) from error
        except DamagedChunkError as error:
            raise CheckFailedError(
                f"{error}; nothing was written (`lucid-node verify` tells all that is wrong)"
            ) from error
    progress.end()
    console.say(f"Played session {session.hex()} into {args.out}, {size(written)}.")
    lasted = 0 if recording.ended is None else recording.ended - recording.opening.started
    if stream is Stream.VIDEO and not is_indexed and not args.raw and lasted > LONG_MS:
        console.say(
            f"It lasts {clock(lasted / 1000)} and has no index, as it was recorded: --index lets players seek quickly."
        )
    console.result(
        {"session": session, "out": args.out, "stream": args.stream, "bytes": written, "indexed": is_indexed}
    )
    return DONE


def open_recording(name: str, home: Home, passphrase_file: str | None, stack: contextlib.ExitStack) -> Recording:
    """A session of this home, or the one in a bundle, which stays open as long as the stack."""
    if os.path.isfile(name):
        return _bundled(name, home, passphrase_file, stack)
    with reading(home) as reader:
        kept = closed_session(reader, which(reader, name))
        deletion = deletion_of(reader, kept.opening.session)
    if deletion is not None:
        raise CheckFailedError(
            f"this session was deleted at {moment(deletion.at)}: {deletion.reason or 'no reason was given'}"
        )
    opening, manifest, files = kept.opening, kept.manifest, chunks_of(home)
    assert manifest is not None
    secret = unlock(home, passphrase_file).session_secret(opening.key_generation, opening.session)
    gaps, ended = manifest.gaps, manifest.ended
    repair = partial(repair_session, home, opening.session)
    return Recording(
        opening, gaps, ended, kept.chunks, kept.heads, lambda chunk: files.read(chunk.file), secret, repair
    )


def _bundled(name: str, home: Home, passphrase_file: str | None, stack: contextlib.ExitStack) -> Recording:
    """The session in a bundle, after the checks of `verify`."""
    view = stack.enter_context(mapped(name))
    verdict = verify_bundle(view, side_by_side)
    if verdict.faults or verdict.opening is None or verdict.manifest is None:
        first = verdict.faults[0]
        raise CheckFailedError(
            f"{name} is not as it was sealed: {first.chunk or first.part}: {first.reason}; nothing was written"
        )
    if not verdict.with_chunks:
        raise UnavailableError(f"{name} holds no recording: its owner makes one to play with `export --playable`")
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
    """The secret of a bundle's session: handed over with it, or derived from this home's own keys."""
    from node.wallet.handover import open_with_identity, open_with_passphrase

    opening, handover = verdict.opening, verdict.handover
    assert opening is not None
    if handover is not None and not any(recipient.key for recipient in handover.recipients):
        return open_with_passphrase(handover, passphrase_from_others(passphrase_file, name))
    closed = f"{name} opens with the keys of its owner alone: `export --playable` makes one for others"
    if not home.vault.exists():
        names = " or ".join(recipient.key.hex() for recipient in handover.recipients) if handover else ""
        raise UnavailableError(
            f"{name} opens with the keys of {names}: name that home with --home" if names else closed
        )
    secrets = unlock(home, passphrase_file)
    if handover is not None and secrets.identity.public != opening.identity:
        return open_with_identity(handover, secrets.identity)
    secret, first = secrets.session_secret(opening.key_generation, opening.session), verdict.chunks[0]
    if (
        SessionKeys(opening.network, opening.session, secret).chunk(first.stream, first.index).committed
        != first.commitment
    ):
        raise CheckFailedError(closed)
    return secret


@contextlib.contextmanager
def _written(name: str, expected: int) -> Iterator[BinaryIO]:
    """The file that is asked for, or standard output for "-"; `expected` is about how many bytes come."""
    if name != "-":
        with output(name, expected) as out:
            yield out
    elif sys.stdout.isatty():
        raise UsageError("a recording is no text for a terminal: send it to a program, or name a file with --out")
    else:
        with open(
            sys.stdout.fileno(), "wb", closefd=False
        ) as out:  # sys.stdout's own may write a part of what it is given
            yield out


def _span(args: argparse.Namespace) -> tuple[int, int] | None:
    """The part that is asked for, in ms."""
    if args.since is None and args.until is None:
        return None
    if args.raw or args.stream == "audit":
        raise UsageError(
            "--from and --to choose a part of the picture or the sound: leave --raw and --stream audit out"
        )
    since, until = round(1000 * (args.since or 0)), round(1000 * (args.until or 1e9))
    if since >= until:
        raise UsageError("--from has to be before --to: both count from the beginning of the video")
    return since, until


def define_extract(parser: CommandParser) -> None:
    """Define `lucid-node extract`."""
    parser.describe(
        play,
        "Reads a session, or a bundle that was exported with `--playable`, and writes a file for a video player.",
        "`--from` and `--to` write a clip of exactly that length, which contains nothing from before or after it. The times refer to the file that the same command writes without them. Frames up to the next keyframe are re-encoded and the rest is copied. Up to 22 ms of sound at the start and 43 ms at the end are replaced by silence, and a clip that starts in a gap starts black. A clip has no audit trail and carries no proof.",
        examples=[
            "lucid-node extract last --out video.mp4",
            "lucid-node extract last --from 1:30 --to 2:00 --out clip.mp4",
            "lucid-node extract last --stream audit --out trail.jsonl",
        ],
    )
    parser.add_argument(
        "session", metavar="SESSION|BUNDLE", help="a session ID, a unique prefix of one, `last`, or a bundle file"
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
    form = parser.add_mutually_exclusive_group()
    form.add_argument(
        "--index", action="store_true", help="always write a seekable MP4, even for an old recording without gaps"
    )
    form.add_argument("--raw", action="store_true", help="write the bytes exactly as they were recorded")
    parser.add_argument(
        "--from-network", action="store_true", help="fetch missing chunks from storage nodes through the running node"
    )
