"""The `export` command: write a session as a proof bundle that a third party can verify and, optionally, play."""

import argparse
import re
from dataclasses import replace
from functools import partial
from pathlib import Path

from node.commands.library.bundle_files import progress_lines, warn_if_misnamed
from node.commands.library.excerpt_text import print_plan
from node.commands.library.export_batch import add_sessions, is_batch, run_batch_export
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.proofs.bundles import UNSTATED_DELETION
from node.proofs.excerpt_selection import ChosenSpan, ExcerptSelection, parse_span, split_spans
from node.proofs.export import (
    ExportRequest,
    ExportResult,
    export,
    is_page_name,
    preview_excerpt,
    with_possible_selection,
)
from node.proofs.free_text import FREE_TEXT_HEADING, list_free_text
from node.proofs.oldest_verifier import VERIFIER_ADVICE
from node.sessions.export.coverage import format_spans
from node.sessions.export.proof_page import EMBEDDED_BYTES_MAX
from node.sessions.local_fallback import NodeCaller
from node.text import value_parsers
from node.text.console import Console, clock, shell_word, size
from pipeline.exhibits.names import FIRST_RELEASES, VERSIONS
from pipeline.stream import Stream


def run_export(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a session's proof bundle, and a verification page if requested."""
    if is_batch(args):
        return run_batch_export(args, home, console, partial(_request, console=console))
    asked = _request(args, console)
    request = with_possible_selection(home, asked)
    if request.selection != asked.selection:
        console.warn(
            f"another node recorded this session, so an exhibit of version {request.exhibit_version} can hold it only "
            "as an excerpt: version 3 has the whole recording"
        )
    secrets = None
    if request.selection is not None:
        secrets = NodeCaller(home, args.passphrase_file).unlock()
        plan = preview_excerpt(home, request, secrets=secrets)
        session = plan.content.opening.session
        print_plan(plan, console)
        _print_free_text(home, request, console)
        if args.dry_run:
            console.say("Nothing was written, because of --dry-run.")
            console.result({"session": session, "excerpt": plan.to_json(), "dry_run": True})
            return DONE
        if plan.limits and not console.confirm("Export it with these limits?", "nothing was exported", yes=args.yes):
            return NO
        request = replace(request, session=session, accept_limits=True)
    else:
        _print_free_text(home, request, console)
    with progress_lines(console) as progress:
        result = export(home, request, secrets=secrets, progress=progress)
    if result.excerpt is not None:
        args.disclosed = format_spans(result.excerpt.disclosed[Stream.VIDEO])  # for the administrative log
    _print_result(request, result, home, console)
    return DONE


def _print_free_text(home: Home, request: ExportRequest, console: Console) -> None:
    if items := list_free_text(home, request.session):
        console.say(FREE_TEXT_HEADING, *(f"  {item.place:<9}{item.text}" for item in items))


def _request(args: argparse.Namespace, console: Console) -> ExportRequest:
    excerpt = None
    if args.include or args.withhold:
        excerpt = ExcerptSelection(_parse_spans(*args.include), _parse_spans(*args.withhold))
    elif args.dry_run and not args.from_admission:
        raise UsageError("--dry-run previews an excerpt: add --include or --withhold")
    if args.exhibit_version and not args.exhibit:
        raise UsageError("--exhibit-version chooses the format of an exhibit: add --exhibit")
    has_passphrase = (args.playable or args.exhibit or args.from_admission or excerpt is not None) and not args.to
    if args.playable_passphrase_file is not None and not has_passphrase:  # released scripts may pass it always
        console.warn("--playable-passphrase-file is ignored: it applies only with --playable, and without --to.")
    return ExportRequest(
        args.session,
        args.out or "excerpt.html",  # --dry-run needs no name
        with_chunks=args.with_chunks,
        anchored=args.anchored,
        from_genesis=args.from_genesis,
        page="embedded" if args.in_page else "beside" if args.page else None,
        may_split=console.is_interactive,  # a script expects one file, and would send a page without its bundle
        playable=args.playable,
        playable_passphrase_file=args.playable_passphrase_file if has_passphrase else None,
        recipients=tuple(args.to or ()),
        passphrase_file=args.passphrase_file,
        remarks=args.remarks,
        excerpt=excerpt,
        exhibit=args.exhibit,
        exhibit_version=args.exhibit_version,
        from_admission=args.from_admission,
    )


def _parse_spans(*options: str) -> tuple[ChosenSpan, ...]:
    """Parse the values of a repeated option. An empty one is refused, because it would select everything."""
    return tuple(parse_span(written) for text in options for written in split_spans(text) or [text])


def _span(text: str) -> str:
    """Check a span, and keep it as it was typed for the administrative log."""
    _parse_spans(text)
    return text


def _recipient(text: str) -> str:
    """Parse an auditor's key. In `extract`, the same option takes a time."""
    if re.fullmatch(r"\d{1,4}([:.hms]\d{0,3}){1,4}", text):
        raise value_parsers.InvalidValueError(f"{text!r} is a time, not a key: write --include 10:00-12:00 for a part")
    return value_parsers.signer(text)


def _require_out(args: argparse.Namespace) -> None:
    if args.out is None and not args.dry_run:
        raise argparse.ArgumentTypeError("the following arguments are required: --out")


def _print_result(request: ExportRequest, result: ExportResult, home: Home, console: Console) -> None:
    _print_files(request, result, console)
    _print_contents(request, result, console)
    _print_verification(result, home, console)
    if request.exhibit:
        _print_exhibit_steps(request, result, console)
    elif request.is_playable:
        _print_playback(request, result, console)
    elif not (result.deleted or result.warnings.unstated_deletion):
        console.say("The auditor cannot watch the recording. To allow that, export it with --playable.")
    if result.excerpt is not None:
        console.say("Watch these spans before you send it: a secret may be on the screen outside the withheld times.")
    if result.before_guest_ms:
        console.warn(
            f"warning: the recording shows your screen before the first guest joined at "
            f"{clock(result.before_guest_ms / 1000)}: to start from when the guest joined, export with --from-admission"
        )
    console.say(f"Read the signer's fingerprint to the auditor by phone: {result.fingerprint}")
    console.result(
        {
            "session": result.session,
            "out": request.out,
            "page": result.page,
            "bundle": result.bundle,
            "bytes": result.size,
            "with_chunks": result.with_chunks,
            "anchored": result.anchored,
            "first_voters": result.first_voters,
            "timestamped": result.timestamped,
            "root": result.root,
            "playable": request.is_playable,
            "recipients": [*request.recipients],
            "fingerprint": result.fingerprint,
            "oldest_verifier": result.oldest_verifier,
            "remarks": result.has_remarks,
            "free_text": [item.to_json() for item in result.free_text],
            **({"before_guest_ms": result.before_guest_ms} if result.before_guest_ms else {}),
            **({"video_sha256": result.video_sha256} if request.exhibit else {}),
            **({} if result.excerpt is None else {"excerpt": result.excerpt.to_json()}),
        }
    )


def _print_files(request: ExportRequest, result: ExportResult, console: Console) -> None:
    for damage in result.warnings.damage:
        console.warn(f"the manifest records damage, which `verify` will report: {damage}")
    for warning in result.warnings.timestamps:
        console.warn(warning)
    if request.exhibit:
        warn_if_misnamed(console, result.bundle, "a ZIP file")
    elif request.page != "embedded":
        advice = "export it with --in-page to get a web page" if is_page_name(result.bundle) else ""
        warn_if_misnamed(console, result.bundle, "a tar archive", advice)
    what = "with its chunks" if result.with_chunks else "without its chunks (--with-chunks adds them)"
    if result.deleted:
        what = "with the record of its deletion"
    elif result.warnings.unstated_deletion:
        what = "with only its signed records"
    elif request.exhibit:
        what = "as an exhibit" if result.excerpt is None else "as the exhibit of an excerpt"
    elif result.excerpt is not None:
        what = "as an excerpt"
    console.say(f"Exported session {result.session.hex()} {what}: {result.bundle}, {size(result.size)}.")
    if request.page == "embedded" and result.page != result.bundle:
        console.warn(
            f"the bundle is larger than {size(EMBEDDED_BYTES_MAX)}, the most that a page can contain, "
            f"so two files were written: send both {result.page} and {result.bundle}"
        )


def _print_contents(request: ExportRequest, result: ExportResult, console: Console) -> None:
    warnings = result.warnings
    console.say("The bundle includes its anchors." if result.anchored else f"It has no anchors: {warnings.no_anchors}.")
    if warnings.not_final is not None:
        console.warn(
            "warning: the session's close is not final yet, so this bundle fails `--require final`: "
            + warnings.not_final
        )
    if warnings.unstated_deletion:
        console.warn(f"warning: {UNSTATED_DELETION}")
    if result.first_voters is not None:
        console.say(
            "To stay small, its proof starts at recent voters. The auditor also needs a recent file from "
            "`lucid-node checkpoint save`, which serves for all your bundles. --from-genesis includes the whole proof."
        )
    if result.timestamped:
        console.say("The bundle includes its timestamps.")
    if result.has_policy:
        console.say("The bundle includes the guest policy; `verify` shows what it allowed.")
    if result.has_remarks:
        readers = "the passphrase" if request.is_playable else "the file"
        console.say(f"The page includes the label and bookmarks, as not proven. Anyone with {readers} can read them.")
    elif request.remarks:
        console.say("The session has no label or bookmarks to include.")


def _print_verification(result: ExportResult, home: Home, console: Console) -> None:
    bundle, page = result.bundle, result.page
    source = shell_word(bundle) if result.excerpt is None else f"{shell_word(bundle)} --excerpt"
    if page == bundle:
        console.say("The page verifies itself offline in any browser, and can save its bundle as proof.tar.")
    if result.anchored:
        network = result.warnings.former_network or home.network
        console.say(f"To verify it: lucid-node verify {source} --network {shell_word(network)}")
        console.say("An auditor needs a copy of that network file to check the anchors.")
    else:
        console.say(f"To verify it: lucid-node verify {source}")
    if page is not None and page != bundle:
        console.say(f"Or open {page} in a browser and choose {Path(bundle).name} there. The page works offline.")
    console.say(VERIFIER_ADVICE.format("it", result.oldest_verifier))


def _print_playback(request: ExportRequest, result: ExportResult, console: Console) -> None:
    keys = " or ".join(request.recipients)
    who = f"The owner of {keys}" if keys else "Anyone with the bundle and its passphrase"
    if result.excerpt is not None:
        console.say(f"{who} can check and watch this excerpt, but cannot decrypt the rest:")
    else:
        console.say(f"{who} can watch this session and read its audit trail, but cannot decrypt any other session:")
    source = shell_word(result.bundle) if result.excerpt is None else f"{shell_word(result.bundle)} --excerpt"
    console.say(f"  lucid-node extract {source} --out video.mp4")
    if result.page is not None and not keys:
        console.say("The page plays it too. Send the passphrase by another channel than the file.")


def _print_exhibit_steps(request: ExportRequest, result: ExportResult, console: Console) -> None:
    version = result.exhibit_version
    assert version is not None
    needed = f"the keys of {' or '.join(request.recipients)}" if request.recipients else "the passphrase"
    console.say(f"Comparing the video and the trail with the proof requires {needed}. The page to print is facts.html.")
    if older := [f"{number} for {release}" for number, release in FIRST_RELEASES.items() if number < version]:
        console.say(f"For an auditor with an older release, choose --exhibit-version {' or '.join(older)}.")
    console.say(f"SHA-256 of video.mp4: {result.video_sha256}")
    console.warn(f"warning: the video and the trail are not encrypted: anyone who has {result.bundle} can see them")


def define_export(parser: CommandParser) -> None:
    """Define `lucid-node export`."""
    parser.describe(
        logged(run_export),
        "A bundle cannot be played unless you use `--playable` or `--to`. The auditor then runs `lucid-node extract "
        "BUNDLE --out FILE`, and can decrypt this session only. For `--to`, "
        "the auditor gets the key from `lucid-node keys show`.",
        "`--page` also writes FILE.html for auditors without Lucid. They open it in any browser and drop the bundle "
        "on it, with the network file if they have one. It makes the same checks as `verify`, except that it cannot "
        "read a checkpoint file, and it loads and sends nothing. Get the page from a source that you trust: "
        "anyone who sends a forged bundle can send a forged page with it.",
        "`--in-page` writes one HTML file that contains the bundle, verifies it when opened, and can save it for "
        "checking by other means. A bundle of more than 50 MB is written beside the page instead, with the extension "
        ".tar; in a script it is refused, so use `--page` there. "
        "With `--playable`, either page plays the recording and its audit trail once the passphrase is entered.",
        "`--include` and `--withhold` write an excerpt, which proves and plays only a part of the recording. Times are "
        "those of the player, or times of day with a zone, such as `14:05-14:10 UTC`. Cuts round inwards. "
        "An excerpt needs a passphrase or `--to`, like a playable bundle.",
        "`--from-admission` writes an excerpt from when the first guest joined. Its audit trail keeps the admission, "
        "the consent, the name and the rights. `export` warns if a playable file shows the time before that.",
        "`--exhibit` writes a session or an excerpt as one ZIP file for a court or a compliance team: an ordinary MP4, "
        "the audit trail, the proof, the timestamps, their SHA-256 hashes and a printable page of facts. The video and "
        "the trail are not encrypted. With the passphrase or key, `verify` proves that they are those of the proof.",
        examples=[
            "lucid-node export last --with-chunks --page --out proof.tar",
            "lucid-node export last --in-page --out proof.html",
            "lucid-node export last --in-page --playable --remarks --out review.html",
            "lucid-node export last --playable --out review.tar",
            "lucid-node export last --include 10:00-12:00 --in-page --out excerpt.html",
            "lucid-node export last --exhibit --out exhibit.zip",
            "lucid-node export last --exhibit --from-admission --out visit.zip",
        ],
    )
    parser.add_argument(
        "--out", metavar="FILE", help="the file to write, or a directory for several; required except with --dry-run"
    )
    parser.finish_arguments = _require_out
    parser.add_argument("--with-chunks", action="store_true", help="include the sealed chunks")
    parser.add_argument(
        "--anchored",
        action="store_true",
        help="exit with 3 unless the anchor of the session's start is final and can be included",
    )
    parser.add_argument(
        "--from-genesis",
        action="store_true",
        help="include every change of voters, even if they exceed 4 MiB, so that the network file suffices to verify",
    )
    page = parser.add_mutually_exclusive_group()
    page.add_argument("--page", action="store_true", help="also write a web page that verifies the bundle offline")
    page.add_argument(
        "--in-page", action="store_true", help="write a web page that contains the bundle and verifies it"
    )
    parser.add_argument(
        "--exhibit",
        action="store_true",
        help="write a ZIP file with the unencrypted video and trail, their proof and a page of facts",
    )
    parser.add_argument(
        "--exhibit-version",
        metavar="N",
        type=int,
        choices=VERSIONS,
        help="the exhibit's format: 1 needs Lucid 0.6.0 to check, 2 needs 0.7.0, and 3 needs 0.8.0 "
        "(default: 2, and 3 for a whole session that another node recorded)",
    )
    parser.add_argument(
        "--remarks",
        action="store_true",
        help="show the label and bookmarks on the page, as not proven; they are encrypted only with --playable",
    )
    parser.add_argument(
        "--playable",
        action="store_true",
        help="include the chunks and the session key, encrypted with a separate passphrase",
    )
    parser.add_argument(
        "--playable-passphrase-file", metavar="FILE", help="read that passphrase from the first line of this file"
    )
    parser.add_argument(
        "--to",
        metavar="KEY",
        type=_recipient,
        action="append",
        help="encrypt the session key to this auditor's identity instead of a passphrase; can be repeated",
    )
    for *options, text in (
        ("--include", "export an excerpt of this span, such as 10:00-12:00 or '14:05-14:10 UTC'; can be repeated"),
        ("--withhold", "--exclude", "export an excerpt without this span; can be repeated"),
    ):
        parser.add_argument(*options, metavar="SPAN", type=_span, action="append", default=[], help=text)
    parser.add_argument(
        "--from-admission", action="store_true", help="export an excerpt from when the first guest joined"
    )
    parser.add_argument(
        "--dry-run", action="store_true", help="show what the excerpt would disclose, and write nothing"
    )
    parser.add_argument(
        "--yes", action="store_true", help="accept what the excerpt cannot prove or hide without asking"
    )
    parser.keep_abbreviations("--exclude", "--from-genesis", "--in-page", "--with-chunks")
    parser.keep_abbreviations("--exhibit")
    add_sessions(parser)
