"""The `export` command: write a session as a proof bundle that a third party can verify and, optionally, play."""

import argparse
import contextlib
import sys
from functools import partial
from pathlib import Path

from node import value_parsers
from node.commands.bundle_files import warn_if_misnamed
from node.commands.finality_advice import finality_obstacle
from node.commands.options import SESSION_HELP, CommandParser
from node.config import Home
from node.console import Console, shell_word, size
from node.exits import DONE, CheckFailedError, UnavailableError, UsageError
from node.output_files import output
from node.sessions.deletions.queries import DELETIONS
from node.sessions.local import LocalSessions
from node.sessions.onchain.verdict import anchors_of, first_voters
from node.sessions.proof_bundle import bundle, bundle_size, check_records
from node.sessions.proof_page import EMBEDDED_BYTES_MAX, fits_in_page, page_beside, page_with
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.repair_client import repair_session
from pipeline.proofs.archive import OPTIONAL_FILES
from pipeline.proofs.manifest import Opening


def export(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a session's proof bundle, and a verification page if requested."""
    if args.in_page and not _is_page_name(args.out):
        raise UsageError(f"browsers recognise a web page by its extension: use --out {args.out}.html")
    local = LocalSessions.of(home)
    with open_for_reading(local.records) as reader:
        kept = closed_session(reader, resolve_session(reader, args.session))
        anchors, missing = anchors_of(
            local,
            kept.opening.session,
            reader,
            from_genesis=args.from_genesis,
            obstacle=partial(finality_obstacle, home),
        )
        deletion = reader.get(DELETIONS, (kept.opening.session,))
    manifest = kept.manifest
    assert manifest is not None
    if args.anchored and anchors is None:
        raise UnavailableError(f"session {manifest.session.hex()} has no anchors to export: {missing}")
    is_playable = args.playable or bool(args.to)
    with_chunks = args.with_chunks or is_playable
    if with_chunks and deletion is not None:
        raise CheckFailedError(
            "the chunks of this session were deleted: export its remaining records without --with-chunks, --playable "
            "and --to"
        )
    level = check_records(local, kept, anchors, deletion)
    handover = _handover(args, home, kept.opening) if is_playable else None
    stamps = local.timestamps.load(kept)
    optional = (anchors, deletion, handover, stamps.encoded)
    added = {name: data for name, data in zip(OPTIONAL_FILES, optional, strict=True) if data is not None}
    chunks = kept.chunks if with_chunks else ()
    progress = console.progress("exported", total=sum(chunk.size for chunk in chunks) or None)
    # A script expects one file, and would send a page without its bundle. For it, `page_with` refuses the size.
    is_split = (
        args.in_page and console.is_interactive and not fits_in_page(bundle_size(kept, added, with_chunks=with_chunks))
    )
    is_embedded = args.in_page and not is_split
    page = args.out if args.in_page else f"{args.out}.html" if args.page else None
    holder = f"{args.out.rpartition('.')[0]}.tar" if is_split else args.out
    with contextlib.ExitStack() as stack:
        if page is not None and not is_embedded:
            stack.enter_context(output(page, mode=0o644)).write(page_beside(Path(holder).name))
        out = stack.enter_context(output(holder))
        parts = bundle(
            kept, added, local.open_chunks() if with_chunks else None, partial(repair_session, local, manifest.session)
        )
        for part in [page_with(parts)] if is_embedded else parts:
            out.write(part)
            progress.update(out.tell())
        length = out.tell()
    progress.end()
    for incident in manifest.incidents:
        if incident.damaging:
            console.warn(f"the manifest records damage, which `verify` will report: {incident.what}")
    for warning in stamps.warnings():
        console.warn(warning)
    if not args.in_page:
        advice = "export it with --in-page to get a web page" if _is_page_name(args.out) else ""
        warn_if_misnamed(console, args.out, "a tar archive", advice)
    what = "with its chunks" if with_chunks else "without its chunks (--with-chunks adds them)"
    if deletion is not None:
        what = "with the record of its deletion"
    console.say(f"Exported session {manifest.session.hex()} {what}: {holder}, {size(length)}.")
    if is_split:
        console.warn(
            f"the bundle is larger than {size(EMBEDDED_BYTES_MAX)}, the most that a page can contain, "
            f"so two files were written: send both {page} and {holder}"
        )
    console.say("The bundle includes its anchors." if anchors is not None else f"It has no anchors: {missing}.")
    if level == "witnessed":
        console.warn(
            "warning: the session's close is not final yet, so this bundle fails `--require final`: "
            + (finality_obstacle(home) or "export it again in an epoch or two (an epoch is one hour on mainnet)")
        )
    first = None if anchors is None else first_voters(anchors)
    if first is not None:
        console.say(
            "To stay small, its proof starts at recent voters. The auditor also needs a recent file from "
            "`lucid-node checkpoint save`, which serves for all your bundles. --from-genesis includes the whole proof."
        )
    if stamps.encoded is not None:
        console.say("The bundle includes its timestamps.")
    if any(kept.opening.policy):
        console.say("The bundle includes the guest policy; `verify` shows what it allowed.")
    if is_embedded:
        console.say("The page verifies itself offline in any browser, and can save its bundle as proof.tar.")
    if anchors is None:
        console.say(f"To verify it: lucid-node verify {shell_word(holder)}")
    else:
        console.say(f"To verify it: lucid-node verify {shell_word(holder)} --network {shell_word(home.network)}")
        console.say("An auditor needs a copy of that network file to check the anchors.")
    if page is not None and not is_embedded:
        console.say(f"Or open {page} in a browser and choose {Path(holder).name} there. The page works offline.")
    if is_playable:
        who = f"The owner of {' or '.join(args.to)}" if args.to else "Anyone with the bundle and its passphrase"
        console.say(f"{who} can watch this session and read its audit trail, but cannot decrypt any other session:")
        console.say(f"  lucid-node extract {shell_word(holder)} --out video.mp4")
        if page is not None and not args.to:
            console.say("The page plays it too. Send the passphrase by another channel than the file.")
    console.result(
        {
            "session": manifest.session,
            "out": args.out,
            "page": page,
            "bundle": holder,
            "bytes": length,
            "with_chunks": with_chunks,
            "anchored": anchors is not None,
            "first_voters": first,
            "timestamped": stamps.encoded is not None,
            "root": manifest.root,
            "playable": is_playable,
            "recipients": args.to or [],
        }
    )
    return DONE


def _is_page_name(name: str) -> bool:
    return name.lower().endswith((".html", ".htm"))


def _handover(args: argparse.Namespace, home: Home, opening: Opening) -> bytes:
    """Encrypt the session's secret for its recipients. Raise UsageError if there is no acceptable passphrase."""
    from node.wallet.handover import own_session_secret, passphrase_handover, to_identity
    from node.wallet.passphrases import new_passphrase, refuse_vault_passphrase, unlock
    from pipeline.proofs.handover import RECIPIENTS_MAX, Handover, sign_handover

    if not (args.to or args.playable_passphrase_file or sys.stdin.isatty()):
        raise UsageError(
            "a playable bundle needs its own passphrase (--playable-passphrase-file FILE) or the recipient's key "
            "(--to KEY)"
        )
    secrets = unlock(home, args.passphrase_file)
    secret = own_session_secret(secrets, opening)
    if len({*(args.to or ())}) > RECIPIENTS_MAX:
        raise UsageError(f"a bundle can have at most {RECIPIENTS_MAX} recipients: export it several times")
    if args.to:
        recipients = tuple(to_identity(secret, bytes.fromhex(key)) for key in dict.fromkeys(args.to))
        return sign_handover(Handover(opening.session, recipients), secrets.identity, opening)
    phrase = new_passphrase(args.playable_passphrase_file, "the playable bundle", for_others=True)
    refuse_vault_passphrase(home, phrase)
    return passphrase_handover(secrets, opening, phrase)


def define_export(parser: CommandParser) -> None:
    """Define `lucid-node export`."""
    parser.describe(
        export,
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
        examples=[
            "lucid-node export last --with-chunks --page --out proof.tar",
            "lucid-node export last --in-page --out proof.html",
            "lucid-node export last --in-page --playable --out review.html",
            "lucid-node export last --playable --out review.tar",
        ],
    )
    parser.add_argument("session", metavar="SESSION", help=SESSION_HELP)
    parser.add_argument("--out", metavar="FILE", required=True, help="the file to write")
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
        type=value_parsers.signer,
        action="append",
        help="encrypt the session key to this auditor's identity instead of a passphrase; can be repeated",
    )
