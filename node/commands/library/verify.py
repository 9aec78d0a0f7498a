"""The `verify` command: check a session or a proof bundle and its anchors, offline and without keys."""

import argparse
import os
from typing import TYPE_CHECKING, Final, get_args

from node.commands.library.bundle_files import page_lines, progress_lines
from node.commands.library.excerpt_text import print_coverage
from node.commands.library.exhibit_text import print_loss, print_match, print_not_compared, print_not_covered
from node.commands.library.finality_text import describe_trust, plain_statement
from node.commands.library.visit_files import headline, print_visit_verdict
from node.commands.options import CommandParser, not_logged
from node.commands.storage.restore import fetch_session
from node.exits import DONE, NO, UsageError
from node.files.output_files import output
from node.home.data_directory import Home
from node.proofs.exhibit_input import exhibit_around
from node.proofs.inputs import names_admin_log, names_visit_file
from node.proofs.verify import (
    Packaging,
    Requirement,
    VerifyRequest,
    VerifyResult,
    check_session_name,
    expected_signer,
    verify,
    verify_log,
    verify_visit_file,
)
from node.sessions.export.proof_page import empty_page
from node.sessions.export.verification import VerificationResult
from node.sessions.onchain.verdict import AnchorLevel
from node.sharing.policies.policy import describe_policy
from node.text.console import Console, clock, format_count, format_time, shell_word, size
from pipeline.proofs.bundle import CHUNK_MISSING, NEWER_FORMAT
from pipeline.proofs.extent import joined_gaps, recorded_ms, waited_ms
from pipeline.proofs.link_guests import LINK_CAVEAT, event_incidents
from pipeline.proofs.packaging import EMPTY_PAGE
from pipeline.proofs.times import CLOCK_TOLERANCE_S, TimeVerdict
from pipeline.proofs.timestamps import TimestampVerdict
from pipeline.proofs.unsealed_loss import describe_unsealed_loss

if TYPE_CHECKING:
    from collections.abc import Mapping

    from consensus.ids import NodeId
    from node.chain.evidence import AnchoredAt, AnchorVerdict
    from node.proofs.exhibit_check import ExhibitVerdict
    from node.sharing.view_receipts import ViewCount

_CONTAINERS: Final = {"zip": "a ZIP file", "gzip": "a gzip file", "tar": "another tar archive", "page": "a web page"}


def run_verify(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Verify a session, a bundle, a visit file or a log. Exit with 0 if it is intact and meets --require, or with 1."""
    if args.write_page is not None:
        return _write_page(args, console)
    request = VerifyRequest(
        args.what,
        signer=args.signer,
        require=tuple(args.require),
        network=args.network,
        checkpoint=args.checkpoint,
        trusted_voters=args.trusted_voters,
        timestamp_roots=tuple(args.timestamp_root or ()),
        seen=args.seen,
        excerpt=args.excerpt,
        with_keys=args.with_keys,
        passphrase_file=args.passphrase_file,
    )
    needs_session = request.needs_session or args.from_network
    if (exhibit := exhibit_around(args.what)) is not None:
        console.warn(
            f"{args.what} is only one file of an exhibit, so its video is NOT compared with its proof: "
            f"to check all, run `lucid-node verify {shell_word(exhibit)}`"
        )
    if names_admin_log(args.what):
        from node.commands.library.log_verdict import print_log_verdict  # only a log needs the log's modules

        if needs_session:
            raise UsageError("an administrative log has no chunks or anchors: use only --signer and --require signer")
        log = verify_log(request, home)
        print_log_verdict(request, log, console)
        return DONE if log.ok else NO
    if names_visit_file(args.what):
        if needs_session:
            raise UsageError(
                f"{args.what} is a visit file, which has no chunks or anchors: use only --signer and --require signer. "
                "Its view receipts are always checked; the owner checks theirs with `verify SESSION --seen`"
            )
        with progress_lines(console) as progress:
            visit = verify_visit_file(request, progress=progress)
        print_visit_verdict(request, visit, console)
        return DONE if visit.ok else NO
    if args.from_network and not os.path.isfile(args.what):
        check_session_name(args.what, home)
        fetch_session(args.what, home, console)
    with progress_lines(console) as progress:
        result = verify(request, home, progress=progress)
    _print_result(request, result, console, has_network=home.network.exists())
    console.result(_to_json(result))
    return DONE if result.ok else NO


def _write_page(args: argparse.Namespace, console: Console) -> int:
    if args.require or args.signer:
        raise UsageError("--write-page verifies nothing: run it by itself, as in `lucid-node verify --write-page FILE`")
    with output(args.write_page, mode=0o644) as file:
        file.write(empty_page())
    console.say(f"Wrote {args.write_page}. Open it in a browser, and choose the proof there: its own page is not run.")
    console.result({"page": args.write_page})
    return DONE


def _print_result(request: VerifyRequest, result: VerifyResult, console: Console, *, has_network: bool) -> None:
    checks, packaging = result.checks, result.packaging
    for warning in result.warnings:
        console.warn(warning)
    if packaging is None:
        _print_verdict(request, result, console)
        if any(fault.chunk and fault.reason == CHUNK_MISSING for fault in result.faults):
            console.say("`lucid-node scrub` restores missing chunks from a backup that includes them.")
            if has_network:
                console.say("While the node is running, --from-network fetches them from storage nodes.")
        elif any(fault.chunk for fault in result.faults):
            console.say("`lucid-node scrub` repairs damaged chunks from a backup that has an intact copy.")
    else:
        _print_file_verdict(request, result, packaging, console)
    if checks.members:
        console.say(f"The file that was checked in the archive: {' in '.join(map(repr, reversed(checks.members)))}")
    if checks.anchored.is_untrusted:
        console.say(f"The anchors are NOT VERIFIED: {checks.anchored.why}.")
    elif result.valid and not checks.is_met:
        console.say(_unmet(checks))
    if result.with_keys:
        console.say("Every chunk was decrypted and matches the signed hashes, so no excerpt can show anything else.")
    if result.views is not None:
        _print_views(result.views, checks.verdict.link_guests, console)


def _print_file_verdict(request: VerifyRequest, result: VerifyResult, packaging: Packaging, console: Console) -> None:
    if result.exhibit is not None and result.exhibit.not_compared:
        print_not_compared(packaging.file, result.exhibit, console)
    elif result.exhibit is not None and result.exhibit.not_covered:
        print_not_covered(result.exhibit, console)
        _print_signer(request, result, console)
    elif result.exhibit is not None and result.exhibit.lost:
        _print_loss(request, result, result.exhibit, console)
    elif packaging.problem == EMPTY_PAGE:
        console.say(f"Nothing to verify in {packaging.file}: {packaging.problem}.")
    elif packaging.problem is not None:
        console.say(f"NOT CHECKED: {packaging.file} cannot be unpacked: {packaging.problem}.")
        console.say("  This is a problem of the packaging. It says nothing about the recording.")
    elif any(fault.reason == NEWER_FORMAT for fault in result.faults):
        console.say(f"NOT CHECKED: {packaging.file}: {NEWER_FORMAT}.")
    elif packaging.is_excerpt and not request.excerpt:
        console.say(f"NOT ACCEPTED: Excerpt. {packaging.file} holds only a part of a recording, and was not checked.")
        console.say("  If you expect an excerpt, add --excerpt.")
    else:
        _print_verdict(request, result, console)
        _print_packaging(request.name, packaging, console)
    if not result.valid:
        _print_page(result, console)


def _print_loss(request: VerifyRequest, result: VerifyResult, exhibit: "ExhibitVerdict", console: Console) -> None:
    """Print the verdict on an exhibit that matches a proof whose only faults are bytes lost before sealing."""
    checks = result.checks
    print_loss(exhibit, console)
    print_match(exhibit, console)
    _print_signer(request, result, console)
    _print_session(checks, console)
    _print_anchors(checks.anchored, console)
    _print_timestamps(checks.timestamps, console)
    _print_times(checks.times, console)


def _print_signer(request: VerifyRequest, result: VerifyResult, console: Console) -> None:
    """Say who signed an exhibit whose headline is about something else."""
    if request.signer is None:
        console.say("The signer is not confirmed: add --signer with the fingerprint that you expect.")
    elif request.trusts(result.checks.to_json()["signer"]):
        console.say("It is signed by the key that you trust.")
    else:
        console.say("WRONG SIGNER: it is signed by another key than the one that you trust.")


def _print_page(result: VerifyResult, console: Console) -> None:
    if result.page is not None:
        say = console.warn if console.as_json and not result.page.is_released else console.say
        for line in page_lines(result.page, has_bundle=bool(result.packaging and result.packaging.is_bundle)):
            say(line)


def _to_json(result: VerifyResult) -> dict[str, object]:
    verdict = result.checks.verdict
    fields = {
        **result.checks.to_json(),
        "policy": None if verdict.policy is None else [*describe_policy(verdict.policy)],
        "packaging": [] if result.packaging is None else result.packaging.layers,
        "ok": result.ok,
    }
    if result.with_keys:
        fields["with_keys"] = True
    if result.exhibit is not None:
        fields["exhibit"] = result.exhibit.to_json()
    if result.views is not None:
        fields["seen"] = {
            node.hex(): {**count._asdict(), "by_link": node in verdict.link_guests}
            for node, count in result.views.items()
        }
    return fields


def _print_packaging(given: str, packaging: Packaging, console: Console) -> None:
    """State where the bundle was found, because the verdict does not cover what was around it."""
    name = packaging.file
    caution = console.warn if console.as_json else console.say
    if name != given:
        caution(f"{given} contains no bundle. The bundle beside it, {name}, was checked.")
    if {*packaging.layers} - {"page"}:
        containers = " in ".join([_CONTAINERS[layer] for layer in reversed(packaging.layers)])
        console.say(f"The bundle was unpacked from {containers}. The verdict covers no other file in {name}.")


def _print_views(views: "Mapping[NodeId, ViewCount]", by_link: "list[NodeId]", console: Console) -> None:
    for node, sight in views.items():
        same = (
            "and they match the recording"
            if sight.same == sight.signed
            else f"BUT ONLY {sight.same} MATCH THE RECORDING"
        )
        what = "that its viewer displayed"
        if sight.received:
            what = f"({sight.same - sight.received} shown, {sight.received} only received)"
        console.say(f"  seen     {node.hex()} signed for {sight.signed} frames {what}, {same}")
        if node in by_link:
            console.say(f"           This guest came by link: {LINK_CAVEAT}.")
    if not views:
        console.say("  seen     no guest signed for any frame")


def _unmet(result: VerificationResult) -> str:
    match result.required:
        case "signer":
            return "Required: a trusted signer. Either --signer is missing, or it names another key."
        case "page":
            return f"Required: a released page. {'This one is not' if result.page else 'There is no page'}."
        case "chunks":
            where = "This bundle does not contain them" if result.verdict.deletion is None else "They were deleted"
            return f"Required: the sealed chunks. {where}."
        case _ if result.times.contradictions:
            return "Required: independent times that agree with the recording. They contradict it."
        case "timestamped":
            return "Required: a timestamp of the manifest from a trusted authority. There is none."
        case level:
            why = result.anchored.why or "its anchors are invalid"
            return f"Required: anchored as {level}. It is not: {why}."


def _print_faults(result: VerifyResult, console: Console) -> None:
    verdict = result.checks.verdict
    subject = "Excerpt with " if result.packaging and result.packaging.is_excerpt else ""
    console.say(f"NOT VALID: {subject}{format_count(len(verdict.faults), 'fault')}")
    for fault in verdict.faults[:50]:
        console.say(f"  {fault.chunk or fault.part}: {fault.reason}")
    if (loss := describe_unsealed_loss(verdict)) is not None:
        console.say(loss)
        _print_session(result.checks, console)


def _print_verdict(request: VerifyRequest, result: VerifyResult, console: Console) -> None:
    checks = result.checks
    verdict = checks.verdict
    if not verdict.valid:
        _print_faults(result, console)
        return
    _print_objections(result, console)
    is_page_suspect = result.page is not None and not result.page.is_released
    if is_page_suspect:
        _print_page(result, console)
    _print_extent(checks, console)
    assert verdict.opening is not None
    for line in headline(request, verdict.opening.identity, is_trusted=checks.is_trusted, failure=None):
        console.say(line)
    if not is_page_suspect:
        _print_page(result, console)
    if result.exhibit is not None:
        print_match(result.exhibit, console)
    _print_session(checks, console)
    if verdict.policy is not None:
        console.say("  policy   signed by the owner before the first guest connected:")
        for sentence in describe_policy(verdict.policy):
            console.say(f"           {sentence}")
    if verdict.handover is not None:
        names = [recipient.key.hex() for recipient in verdict.handover.recipients if recipient.key]
        who = f"by the owner of {' or '.join(names)}" if names else "with the passphrase that was chosen for it"
        console.say(f"  can be played {who}")
    if verdict.forwarded_by is not None:
        console.say(f"  forwarded by {verdict.forwarded_by.hex()}, and not by the signer")
    _print_anchors(checks.anchored, console)
    _print_timestamps(checks.timestamps, console)
    _print_times(checks.times, console)
    subject = "the session's anchors"
    for shown in checks.proven:
        console.say(f"  proven: {plain_statement(shown, subject)}")
    for missing in checks.not_proven:
        console.say(f"  not proven: {plain_statement(missing, subject)}")


def _print_objections(result: VerifyResult, console: Console) -> None:
    checks = result.checks
    if not result.is_as_seen:
        console.say("NOT ACCEPTED: a guest signed for frames that do not match the recording.")
    failure = "the anchors are not verified" if checks.is_met else f"--require {checks.required} is not met"
    if not checks.is_good:
        console.say(f"NOT ACCEPTED: {failure}.")
    if checks.times.contradictions:
        console.say("WRONG DATE: independent evidence contradicts the times that this recording states.")
    if (later := checks.times.ends_before) is not None:
        console.say(
            f"INCONSISTENT TIMES: the recording states that it ended before {later.subject.name}, which is dated "
            f"{format_time(later.at)}. Do not rely on its end or its length."
        )


def _print_extent(checks: VerificationResult, console: Console) -> None:
    if checks.excerpt is not None:
        console.say(f"{checks.excerpt.headline}, unchanged.")
    elif checks.verdict.deletion is not None:
        console.say("DELETED: the recording was deleted. This verdict is about its signed records.")
    elif not checks.verdict.with_chunks:
        console.say("RECORDS ONLY: the recording is not included. This verdict is about its signed records.")


def _print_session(checks: VerificationResult, console: Console) -> None:
    verdict = checks.verdict
    opening, manifest = verdict.opening, verdict.manifest
    if opening is None or manifest is None:
        return
    console.say(f"  session  {opening.session.hex()}")
    console.say(f"  signer   {opening.identity.hex()}")
    console.say(
        f"  time     {format_time(opening.started)} to {format_time(manifest.ended)}, by the recorder's own clock"
    )
    length = recorded_ms(opening, verdict.chunks, manifest.ended)
    console.say(f"  length   {clock(length / 1000)}")
    if checks.excerpt is not None:
        print_coverage(checks.excerpt, console)
    else:
        console.say(f"  chunks   {len(verdict.chunks)}, {size(verdict.bytes_checked)} checked")
    console.say(f"  root     {manifest.root.hex()}")
    for key in dict.fromkeys(guest.key for guest in manifest.participants):
        console.say(f"  guest    {key.hex()}, by {'link' if key in verdict.link_guests else 'node'}")
    if (gone := verdict.deletion) is not None:
        why = f": {gone.reason}" if gone.reason else ""
        console.say(
            f"  DELETED  at {format_time(gone.at)} by its {gone.cause.name.lower()}{why}; the signed records remain"
        )
    if not manifest.complete:
        console.say(f"  ended early: {manifest.reason}")
    if waited := waited_ms(manifest.gaps):
        console.say(f"  waited   {clock(waited / 1000)} for the first guest, and captured nothing in that time")
    for gap in joined_gaps(manifest.gaps):
        *others, last = (stream.name.lower() for stream in gap.streams)
        streams = f"{', '.join(others)} and {last}" if others else last
        console.say(f"  gap of {(gap.last - gap.first) / 1000:.1f} s in the {streams}: {gap.reason}")
    for incident in event_incidents(manifest):
        if not incident.damaging and incident.what != manifest.reason:
            console.say(f"  noted: {incident.what}")


def _print_anchors(level: AnchorLevel, console: Console) -> None:
    at = level.verdict
    if at is None:
        why = "" if level.is_untrusted else f": {level.why}"  # that reason is printed last, as the cause of the failure
        console.say(f"  anchors  {'none' if level.level == 'none' else 'not checked'}{why}")
        return
    if at.is_late:
        subject = "the whole recording" if at.closed else "only its key is known to have"
        console.say(f"  anchors  late, on {level.network}: {subject} existed by {_where(at.closed or at.opened)}")
        console.say("           it was recorded outside that network, which does not confirm when")
    else:
        _print_anchor_times(level, at, console)
    console.say(f"  trust    {describe_trust(at.trust, at.trust_hour, at.fewest_liars)}")


def _print_anchor_times(level: AnchorLevel, at: "AnchorVerdict", console: Console) -> None:
    console.say(f"  opened   in {_where(at.opened)} on {level.network}")
    if at.heads:
        console.say(f"  heads    {len(at.heads)} anchored, the last in {_where(list(at.heads.values())[-1])}")
    console.say(f"  closed   in {_where(at.closed)}" if at.closed else f"  closed   not anchored: {level.why}")
    console.say(f"  longest time between anchors: {at.stretch_s} s")


def _print_timestamps(verdict: TimestampVerdict, console: Console) -> None:
    """Print each authority's timestamps of the opening, its last head and the manifest."""
    last = {(stamp.subject.kind, stamp.authority, stamp.root_sha256): stamp for stamp in verdict.trusted}
    for stamp in sorted(last.values(), key=lambda stamp: stamp.subject):
        root = "a root that Lucid pins" if stamp.root == "pinned" else "a root that you supplied"
        console.say(
            f"  stamped  {stamp.subject.name} existed no later than {format_time(1000 * stamp.latest_s)}, "
            f"by {stamp.authority}, under {root}"
        )
    if unknown := len(verdict.checked) - len(verdict.trusted):
        console.say(
            f"  stamped  {format_count(unknown, 'timestamp')} NOT TRUSTED: if you trust the authority, "
            "name its root certificate with --timestamp-root FILE"
        )


def _print_times(times: TimeVerdict, console: Console) -> None:
    for (source, subject, no_later_than), claimed in times.contradictions:
        console.say(
            f"  CONTRADICTION: {subject.name} is dated {format_time(claimed)}, but its {source} shows that it existed "
            f"by {format_time(no_later_than)} (clock tolerance: {CLOCK_TOLERANCE_S // 60} minutes)"
        )
    if times.unconfirmed_until is not None:
        console.say(
            f"  late     the earliest independent time is {format_time(times.unconfirmed_until)}: "
            "only the recorder's clock says that the recording began earlier"
        )


def _where(at: "AnchoredAt") -> str:
    return f"slot {at.slot} ({format_time(at.time_s * 1000)}), block {at.block.hex()[:12]}"


def define_verify(parser: CommandParser) -> None:
    """Define `lucid-node verify`."""
    parser.describe(
        not_logged(run_verify),
        "Works offline and needs no keys. Exits with 1 if anything is damaged or a requirement is not met.",
        "A forger can sign a whole recording with another key, so compare the signer with `--signer`. Ask the owner "
        "for the fingerprint that `lucid-node keys show` prints. A different signer is reported, but the command "
        "still exits with 0 unless you add `--require signer`.",
        "With `--network`, the anchors on the chain are checked too, still offline.",
        f"A recording that is dated more than {CLOCK_TOLERANCE_S // 60} minutes after its own timestamp or anchor is "
        "reported, and fails `--require timestamped`, `witnessed` and `final`.",
        "A bundle from a large or old network starts at recent voters. It requires `--trusted-voters` or "
        "`--checkpoint` as well, and the command exits with 1 without them.",
        "BUNDLE can be zipped, gzipped or repacked, or be a page from `export`. If a page is not one that Lucid "
        "released, that is reported, but the command still exits with 0 unless you add `--require page`.",
        "An exhibit from `export --exhibit`, as a ZIP file or unpacked, needs its passphrase: its video, trail and "
        "page of facts are compared with its proof. Without it they are not, and the command exits with 1.",
        "VISIT is the MP4 file that a guest saved. It proves which frames and chat lines the owner sent to that guest.",
        "`lucid-node verify log` checks this node's administrative log. A file from `log export` is checked likewise.",
        examples=[
            "lucid-node verify last",
            "lucid-node verify proof.tar --network club.network --require final",
            "lucid-node verify --write-page trusted.html",
        ],
    )
    parser.add_argument(
        "--network",
        metavar="FILE",
        help="check the anchors against this network file (default: the network that this node has joined)",
    )
    start = parser.add_mutually_exclusive_group()
    start.add_argument(
        "--checkpoint", metavar="FILE", help="trust the voters of this checkpoint instead of those of the genesis"
    )
    start.add_argument(
        "--trusted-voters",
        metavar="FILE|FINGERPRINT",
        help="trust the voter sets in a list from `checkpoint show --voters-out`, or the one with this fingerprint",
    )
    parser.add_argument(
        "--signer",
        metavar="KEY",
        type=expected_signer,
        help="the fingerprint (40 digits, in quotes if it has spaces) or public key of the signer that you expect; "
        "a different signer fails only with --require signer",
    )
    parser.add_argument(
        "--require",
        choices=get_args(Requirement),
        action="append",
        default=[],
        help="also require a trusted signer, the chunks, a trusted timestamp of the end, an anchored start, "
        "an anchored start and end, or a released page; can be repeated",
    )
    parser.add_argument(
        "--timestamp-root",
        metavar="FILE",
        action="append",
        help="also trust timestamps under the root certificates in this PEM or DER file; can be repeated",
    )
    parser.add_argument(
        "--from-network", action="store_true", help="fetch missing chunks from storage nodes through the running node"
    )
    parser.add_argument(
        "--excerpt",
        action="store_true",
        help="accept an excerpt, which otherwise exits with 1; this needs its passphrase or its recipient's keys",
    )
    parser.add_argument(
        "--with-keys",
        action="store_true",
        help="also decrypt every chunk, and compare it with the signed hashes against which excerpts are proved",
    )
    parser.add_argument(
        "--seen",
        action="store_true",
        help="compare the guests' view receipts with the recording; this needs the session's keys",
    )
    subject = parser.add_mutually_exclusive_group(required=True)
    subject.add_argument(
        "--write-page",
        metavar="FILE",
        help="only write the auditor's page without a session, with which you can open any proof safely",
    )
    subject.add_argument(
        "what",
        nargs="?",
        metavar="SESSION|BUNDLE|VISIT",
        help="a session ID, a unique prefix of one, `last`, a bundle file, a visit file, `log` or an exported log",
    )
    parser.keep_abbreviations("--with-keys")
