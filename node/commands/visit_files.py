"""Visit files as arguments of `verify` and `extract`: a guest's copy of what the owner of a desktop sent."""

import argparse
import os
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from node.console import Console, size
from node.exits import DONE, NO, CheckFailedError, UsageError
from node.input_files import open_input
from pipeline.proofs.bundle import NO_SIGNER
from pipeline.proofs.visit import is_visit_file, verify_visit
from pipeline.proofs.visit_verdict import ChatLine, VisitVerdict, format_utc
from pipeline.video.fmp4 import MalformedVideoError

if TYPE_CHECKING:
    from pipeline.video.playback import Movie
    from pipeline.video.sharp import SharpExport

_PIECE: Final = 1 << 20


def names_visit_file(name: str) -> bool:
    """Return whether an argument names an MP4 file, which can only be verified as a visit file."""
    if not os.path.isfile(name):
        return False
    with open_input(name, "file") as file:
        return is_visit_file(file.read(8))


def run_verify_visit(args: argparse.Namespace, console: Console) -> int:
    """Verify a visit file. Exit with 0 if it is intact and meets --require, else with 1."""
    if args.seen or args.network or args.checkpoint or args.from_network or {*args.require} - {"signer"}:
        raise UsageError(
            f"{args.what} is a visit file, which has no chunks or anchors: use only --signer and --require signer"
        )
    verdict = _verify(args.what, console)
    facts = verdict.to_json()
    is_trusted = args.signer is not None and facts["signer"] == args.signer.lower()
    not_proven = [one for one in verdict.not_proven if not (is_trusted and one == NO_SIGNER)]
    is_met = not args.require or is_trusted
    if verdict.fault is not None:
        console.say(f"NOT VALID: {args.what} is not a visit file, or it was changed, converted or cut off.")
        console.say(f"  {verdict.fault.part}: {verdict.fault.reason}")
    else:
        for line in headline(args, is_trusted=is_trusted, failure=None if is_met else "--require signer is not met"):
            console.say(line)
        _print_verdict(verdict, not_proven, console)
        if not is_met:
            console.say("Required: a trusted signer. Either --signer is missing, or it names another key.")
    required = "signer" if args.require else None
    is_good = verdict.fault is None and is_met
    console.result(
        {**facts, "signer_trusted": is_trusted, "not_proven": not_proven, "required": required, "ok": is_good}
    )
    return DONE if is_good else NO


def headline(args: argparse.Namespace, *, is_trusted: bool, failure: str | None) -> Iterator[str]:
    """Yield the first lines of the verdict on an intact session, bundle or visit file, with the worst news first."""
    if failure is not None:
        yield f"NOT ACCEPTED: {failure}."
    if is_trusted:
        yield "Intact, and signed by the key that you trust."
    elif args.signer is None:
        yield "Intact. The signer was not checked: name the key that you expect with --signer KEY."
    else:
        yield "DIFFERENT SIGNER: intact, but NOT signed by the key that you gave with --signer."
        if "signer" not in args.require:
            yield "This alone does not change the exit code: add --require signer to exit with 1."


def visit_movie(
    name: str, span: tuple[int, int] | None, sharp: "SharpExport | None", console: Console
) -> "tuple[bytes, Movie]":
    """Verify a visit file, and return its session ID and its video as an indexed MP4. Raises CheckFailedError."""
    from pipeline.video.playback import RecordedStream, movie  # `verify` does not need the video code

    verdict = _verify(name, console)
    if verdict.fault is not None:
        raise CheckFailedError(
            f"{name} is not a visit file, or it was changed: {verdict.fault.part}: {verdict.fault.reason}; "
            "nothing was written"
        )
    assert verdict.statement is not None

    def parts() -> Iterator[bytes]:
        with open_input(name, "visit file") as file:
            while piece := file.read(_PIECE):
                yield piece

    try:
        return verdict.statement.session, movie([RecordedStream(parts)], span=span, sharp=sharp)
    except MalformedVideoError as error:
        raise CheckFailedError(f"{name} cannot be converted: {error}; nothing was written") from error


def _verify(name: str, console: Console) -> VisitVerdict:
    progress = console.progress("verified")
    try:
        with open_input(name, "visit file") as file:
            progress.total = os.fstat(file.fileno()).st_size
            return verify_visit(file, progress.update)
    finally:
        progress.end()


def _print_verdict(verdict: VisitVerdict, not_proven: list[str], console: Console) -> None:
    statement = verdict.statement
    assert statement is not None
    console.say(f"  visit    a guest's copy of what the owner sent, {size(verdict.size)} checked")
    console.say(f"  session  {statement.session.hex()}")
    console.say(f"  signer   {statement.owner.hex()}, the desktop's owner")
    console.say(f"  guest    {statement.guest.hex()}, by {'link' if statement.by_link else 'node'}")
    for note in verdict.notes:
        console.say(f"  noted: {note}")
    for line in verdict.chat:
        console.say(f"  chat     {_describe_chat(line)}")
    for shown in verdict.proven:
        console.say(f"  proven: {shown}")
    for missing in not_proven:
        console.say(f"  not proven: {missing}")


def _describe_chat(line: ChatLine) -> str:
    """Format a chat line. `repr` escapes line breaks and direction marks, with which it could imitate a verdict."""
    sender = "owner" if line.sender == "owner" else f"guest {repr(line.sender[:12])[1:-1]}"
    name = f" ({line.name!r})" if line.name else ""
    return f"{format_utc(line.at)} {sender}{name}: {line.text!r}"
