"""The part of the `export` command that writes several sessions, which are named or match filters."""

import argparse
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from node.commands.library.bundle_files import progress_lines
from node.commands.library.session_filters import add_filters, has_filters, matching_sessions
from node.commands.options import SESSION_HELP, CommandParser
from node.exits import DONE, NO, ErrorId, NotFoundError, UsageError
from node.home.data_directory import Home
from node.proofs.batch_export import INDEX, BatchEntry, BatchOutcome, describe_batch, name_entry
from node.proofs.batch_files import write_batch
from node.proofs.bundles import UNSTATED_DELETION
from node.proofs.export import ExportRequest, ExportResult, check_request
from node.proofs.free_text import FREE_TEXT_HEADING
from node.proofs.oldest_verifier import VERIFIER_ADVICE, newest_release
from node.sessions.calls import ANNOTATIONS, AnnotationsArguments
from node.sessions.local_fallback import NodeCaller
from node.sessions.read_home import open_for_reading, resolve_session
from node.text.console import Console, clock, format_count, size

_DETAILS: Final = (
    "With several sessions or with filters, `--out` is a new directory, or a ZIP file if it ends in .zip. It gets one "
    f"export for each session, and {INDEX} with their workstations, guests, dates and SHA-256 hashes. `--remarks` adds "
    "the labels, and `--dry-run` only lists the sessions. A session that fails is named and does not stop the others; "
    "the exit code is then 1."
)


def is_batch(args: argparse.Namespace) -> bool:
    """Return whether the command line asks for a batch, which filters do even if only one session matches."""
    return isinstance(args.session, list)


def run_batch_export(
    args: argparse.Namespace, home: Home, console: Console, read_request: Callable[[argparse.Namespace], ExportRequest]
) -> int:
    """Export each session. Exit with 1 if one fails."""
    if args.include or args.withhold:
        raise UsageError("the spans of --include and --withhold belong to one recording: export that session alone")
    for_each = argparse.Namespace(**vars(args) | {"session": "", "dry_run": False})
    request = replace(read_request(for_each), accept_limits=args.yes)
    _check_options(request)
    caller = NodeCaller(home, args.passphrase_file)
    entries = describe_batch(home, _named(args, caller) if args.session else _matching(args, caller, console))
    if args.dry_run:
        console.say(*(f"  {name_entry(entry)}" for entry in entries))
        console.say(f"{format_count(len(entries), 'session')} would be exported. Nothing was written.")
        console.result({"sessions": [_to_json(BatchOutcome(entry)) for entry in entries], "dry_run": True})
        return DONE
    console.log_sessions(entry.session for entry in entries)
    releases = set[str]()

    def on_export(result: ExportResult) -> None:
        releases.add(result.oldest_verifier)
        _warn(result, console)

    with progress_lines(console) as progress:
        outcomes = write_batch(
            caller,
            entries,
            request,
            on_export=on_export,
            on_outcome=lambda outcome: _print_outcome(outcome, console),
            progress=progress,
        )
    _print_result(request, outcomes, newest_release(releases), console)
    console.logged_outcome = "failed"  # it applies only to the exit code 1, which is no refusal here
    return NO if any(outcome.problem for outcome in outcomes) else DONE


def _check_options(request: ExportRequest) -> None:
    """Refuse once what every session's export would refuse."""
    check_request(replace(request, out="each.html", remarks=request.remarks and request.page is not None))
    if request.is_playable and not (request.recipients or request.playable_passphrase_file or sys.stdin.isatty()):
        raise UsageError(
            "playable files need their own passphrase (--playable-passphrase-file FILE) or the recipient's key "
            "(--to KEY)"
        )


def _named(args: argparse.Namespace, caller: NodeCaller) -> list[BatchEntry]:
    with open_for_reading(caller.home.records) as reader:
        ids = [*dict.fromkeys(resolve_session(reader, name, elsewhere=True).hex() for name in args.session)]
    annotated = caller.ask(ANNOTATIONS, AnnotationsArguments(sessions=ids))["sessions"] if args.remarks else []
    labels = {entry["session"]: entry["label"] for entry in annotated}
    return [BatchEntry(session, labels.get(session, "")) for session in ids]


def _matching(args: argparse.Namespace, caller: NodeCaller, console: Console) -> list[BatchEntry]:
    matching = matching_sessions(args, caller, console)
    rows = [row for row in matching if row["state"] != "deleted" or args.state]
    if not rows:
        raise NotFoundError(
            "only deleted sessions match: add --state deleted to export their signed records", ErrorId.SESSION_NOT_FOUND
        )
    if deleted := len(matching) - len(rows):
        console.say(f"Leaving out {format_count(deleted, 'deleted session')}.")
    return [BatchEntry(row["session"], (row["label"] or "") if args.remarks else "", row["started"]) for row in rows]


def _warn(result: ExportResult, console: Console) -> None:
    """Print what the owner must know about one file before sending it."""
    warnings = [f"its manifest records damage: {damage}" for damage in result.warnings.damage]
    warnings += result.warnings.timestamps
    if result.warnings.not_final is not None:
        warnings.append(f"its close is not final yet: {result.warnings.not_final}")
    if result.warnings.unstated_deletion:
        warnings.append(UNSTATED_DELETION)
    if result.before_guest_ms:
        warnings.append(f"it shows the screen before the first guest joined at {clock(result.before_guest_ms / 1000)}")
    for warning in warnings:
        console.warn(f"warning: session {result.session.hex()[:12]}: {warning}")
    if result.free_text:
        console.say(f"Session {result.session.hex()[:12]}: {FREE_TEXT_HEADING}")
        console.say(*(f"  {item.place:<9}{item.text}" for item in result.free_text))


def _print_outcome(outcome: BatchOutcome, console: Console) -> None:
    if outcome.problem:
        console.warn(f"{name_entry(outcome.entry)} was not exported: {outcome.problem}")
    for file in outcome.files:
        console.say(f"  {outcome.entry.session[:12]}  {size(file.size):>10}  {file.name}")


def _print_result(request: ExportRequest, outcomes: list[BatchOutcome], release: str | None, console: Console) -> None:
    exported = [outcome for outcome in outcomes if not outcome.problem]
    total = sum(file.size for outcome in outcomes for file in outcome.files)
    count = format_count(len(outcomes), "session")
    count = count if len(exported) == len(outcomes) else f"only {len(exported)} of {count}"
    console.say(f"Exported {count} to {request.out}, {size(total)}. {INDEX} lists their names, dates and hashes.")
    if exported and request.exhibit:
        console.warn(f"warning: the videos and trails are not encrypted: anyone who has {request.out} can see them")
    elif exported and not request.is_playable:
        console.say("The auditor cannot watch the recordings. To allow that, export them with --playable.")
    if release is not None:
        console.say(VERIFIER_ADVICE.format("them", release))
    if signers := {outcome.entry.fingerprint: outcome.entry.workstation for outcome in exported}:
        console.say("Read each signer's fingerprint to the auditor by phone:")
        console.say(*(f"  {digits}  {name}" for digits, name in signers.items()))
    console.result(
        {
            "out": request.out,
            "bytes": total,
            "oldest_verifier": release,
            "sessions": [*map(_to_json, outcomes)],
            "failed": [outcome.entry.session for outcome in outcomes if outcome.problem],
        }
    )


def _to_json(outcome: BatchOutcome) -> dict[str, object]:
    entry = outcome.entry
    return {
        "session": entry.session,
        "started": entry.started,
        "ended": entry.ended,
        "workstation": entry.workstation,
        "fingerprint": entry.fingerprint,
        "files": [{"name": file.name, "bytes": file.size, "sha256": file.sha256} for file in outcome.files],
        "problem": outcome.problem or None,
    }


def add_sessions(parser: CommandParser) -> None:
    """Add the sessions and the filters to `export`, after its own options, whose abbreviations stay valid."""
    finish_own = parser.finish_arguments
    parser.keep_abbreviations("--out", "--anchored", "--remarks", "--withhold", "--to", "--help", "--home")
    parser.add_argument("session", metavar="SESSION", nargs="*", help=SESSION_HELP)
    add_filters(parser)
    finish_filters = parser.finish_arguments
    parser.details = [*parser.details, _DETAILS]

    def finish(args: argparse.Namespace) -> None:
        if bool(args.session) is has_filters(args):
            raise argparse.ArgumentTypeError("name either the sessions to export (SESSION) or a filter")
        finish_own(args)
        finish_filters(args)
        if len(args.session) == 1:
            args.session = args.session[0]

    parser.finish_arguments = finish
