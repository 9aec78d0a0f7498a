"""Verification of a session, a bundle, a visit file or an administrative log. It works offline and needs no keys."""

import contextlib
import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, get_args

from consensus.ids import NodeId, SessionId
from node.exits import UnavailableError, UsageError
from node.files.input_files import open_input
from node.home import data_directory
from node.home.data_directory import Home
from node.network_spec.membership import load
from node.proofs.exhibit_input import names_exhibit
from node.proofs.inputs import (
    OWN_LOG,
    check_bundle_exists,
    check_not_special,
    check_pages,
    has_statement,
    open_bundle_file,
    runs_in_browser,
)
from node.proofs.progress import StageProgress, no_progress
from node.sessions.export.coverage import ExcerptCoverage
from node.sessions.export.verification import VerificationResult, verify_session_or_bundle
from node.sessions.local import LocalSessions
from node.sessions.onchain.voter_list import load_trusted_voters
from node.sessions.read_home import open_for_reading, resolve_session
from node.text import value_parsers
from node.text.request_fields import check_choices, check_field, check_type
from pipeline.exhibits.names import PROOF, exhibit_directory
from pipeline.proofs.bundle import NO_SIGNER, ONLY_EXCERPT, Fault, Verdict
from pipeline.proofs.fingerprint import is_signer, parse_signer
from pipeline.proofs.packaging import Unpacked
from pipeline.proofs.released_pages import PageCheck
from pipeline.proofs.visit import verify_visit
from pipeline.proofs.visit_verdict import VisitVerdict

if TYPE_CHECKING:
    from node.admin_log.verification import AdminLogVerdict
    from node.proofs.exhibit_check import ExhibitVerdict
    from node.sharing.view_receipts import ViewCount

Requirement = Literal["signer", "chunks", "timestamped", "witnessed", "final", "page"]
_ORDINARY_VIDEO: Final = (
    "it is a video without signatures, which proves nothing by itself: "
    "check the exhibit, the proof or the guest's visit file that it was made from"
)


@dataclass(frozen=True, slots=True)
class VerifyRequest:
    """What to verify, and whom to trust."""

    source: Path | SessionId | str
    """A file, or a local session's ID or ID prefix."""
    signer: str | None = None
    """The expected signer's fingerprint, or its key in hex. Another signer fails only if "signer" is required."""
    require: tuple[Requirement, ...] = ()
    network: Path | str | None = None
    """The network file against which the anchors are checked (default: that of the joined network)."""
    checkpoint: Path | str | None = None
    """A checkpoint file whose voters are trusted instead of those of the genesis."""
    trusted_voters: str | None = None
    """A file that lists trusted voter sets, or the fingerprint of one set."""
    timestamp_roots: tuple[str, ...] = ()
    """PEM or DER files with root certificates to trust besides the pinned ones."""
    seen: bool = False
    """Compare the guests' view receipts with the recording, which needs the session's keys."""
    passphrase_file: str | None = None
    with_keys: bool = False
    """Decrypt every chunk and compare it with the hashes in the heads, against which excerpts are proved."""
    excerpt: bool = False
    """Accept an excerpt, which is otherwise not valid. Checking it needs its passphrase or its recipient's keys."""

    @property
    def name(self) -> str:
        """The source as a file name or in hex."""
        return self.source.hex() if isinstance(self.source, bytes) else str(self.source)

    @property
    def needs_session(self) -> bool:
        """Whether it asks for a check that only a session or a bundle can pass."""
        return bool(self.seen or self.with_keys or self.network or self.checkpoint or {*self.require} - {"signer"})

    def trusts(self, signer: object) -> bool:
        """Return whether a signer's key, in hex, is the expected one."""
        return isinstance(signer, str) and is_signer(bytes.fromhex(signer), self.signer)


@dataclass(frozen=True, slots=True)
class Packaging:
    """Where a bundle was read from."""

    file: str
    """The file that was checked. For a page without a bundle, it is the bundle beside the page."""
    layers: tuple[str, ...]
    """The containers around the bundle, which the verdict does not cover."""
    problem: str | None
    """Why the file could not be unpacked."""
    is_excerpt: bool = False

    @property
    def is_bundle(self) -> bool:
        """Whether a bundle was found, intact or not."""
        return self.problem is None


@dataclass(frozen=True, slots=True)
class VerifyResult:
    """The outcome of verifying a session or a bundle."""

    checks: VerificationResult
    """The verdicts on the records, the anchors and the timestamps, with what they do and do not prove."""
    packaging: Packaging | None
    """None for a local session."""
    views: "Mapping[NodeId, ViewCount] | None"
    """The frames that each guest signed for, if `seen` was requested and the session is valid."""
    with_keys: bool = False
    """Whether every chunk was decrypted and matches the hashes in the heads."""
    exhibit: "ExhibitVerdict | None" = None
    """The comparison of an exhibit's video, trail and page of facts with its proof."""

    @property
    def valid(self) -> bool:
        """Whether nothing was changed or damaged. A forger's own recording is valid too, so check the signer."""
        return self.checks.verdict.valid

    @property
    def ok(self) -> bool:
        """Whether it is valid and meets every requirement, so that `lucid-node verify` exits with 0."""
        return self.checks.is_good and self.is_as_seen

    def __bool__(self) -> bool:
        """Return `ok`, so that `if verify(…):` does not accept a damaged bundle."""
        return self.ok

    @property
    def excerpt(self) -> ExcerptCoverage | None:
        """The times that a valid excerpt covers, or None for anything else."""
        return self.checks.excerpt

    @property
    def page(self) -> PageCheck | None:
        """Whether the web page around the bundle is a released one, or None if there is no page."""
        return self.checks.page

    @property
    def unmet(self) -> str | None:
        """The first of the request's requirements that is not met, if any."""
        return None if self.checks.is_met else self.checks.required

    @property
    def is_trusted(self) -> bool:
        """Whether the request names a signer, and that is who signed."""
        return self.checks.is_trusted

    @property
    def faults(self) -> tuple[Fault, ...]:
        """The reasons why it is not valid."""
        return self.checks.verdict.faults

    @property
    def warnings(self) -> tuple[str, ...]:
        """Problems in the data directory that do not affect the verdict."""
        return self.checks.warnings

    @property
    def is_as_seen(self) -> bool:
        """Whether no guest signed for a frame that differs from the recording."""
        return self.views is None or all(count.signed == count.same for count in self.views.values())


@dataclass(frozen=True, slots=True)
class VisitVerification:
    """The outcome of verifying a guest's visit file."""

    verdict: VisitVerdict
    is_trusted: bool
    ok: bool
    not_proven: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LogVerification:
    """The outcome of verifying an administrative log."""

    verdict: "AdminLogVerdict"
    is_trusted: bool
    valid: bool
    """Whether the log is intact and has a signature."""
    ok: bool


def expected_signer(text: str) -> str:
    """Parse the fingerprint or the key of a signer. Raises InvalidValueError."""
    with contextlib.suppress(value_parsers.InvalidValueError):
        return value_parsers.key(text)
    try:
        return parse_signer(text)
    except ValueError as error:
        raise value_parsers.InvalidValueError(
            f"{text!r} names no signer: {error}; ask the owner for the whole fingerprint, and put it in quotation marks"
        ) from None


def verify(request: VerifyRequest, home: Home | None = None, *, progress: StageProgress = no_progress) -> VerifyResult:
    """Verify a bundle in any packaging, or a session in `home` (default: the commands' data directory). Blocks.

    Damage is reported in the result. Raises CommandError if an input cannot be read or trusted.
    """
    check_type("request", request, VerifyRequest)
    check_field("signer", request.signer, str, expected_signer)
    check_choices("require", request.require, get_args(Requirement))
    home = home or data_directory.home(None)
    check_type("home", home, Home)
    # Report a bad network or checkpoint file even if there are no anchors to check with it.
    network = load(Path(request.network))[1] if request.network else None
    if request.checkpoint:
        with open_input(request.checkpoint, "checkpoint"):
            pass
    voters = None if request.trusted_voters is None else load_trusted_voters(request.trusted_voters)
    check = partial(
        verify_session_or_bundle,
        local=LocalSessions.of(home),
        network=network,
        checkpoint=request.checkpoint,
        trusted_voters=voters,
        signer=request.signer,
        timestamp_roots=request.timestamp_roots,
        progress=partial(progress, "verified"),
    )
    exhibit = None
    packaging: Packaging | None
    if names_exhibit(request.name) and not runs_in_browser(request.name):
        from node.proofs.exhibit_check import ExhibitCheck, verify_exhibit  # loads the keys' and the video's code

        if request.seen or request.with_keys:
            raise UsageError(f"{request.name} is an exhibit: unpack it, and use --seen and --with-keys on its {PROOF}")
        wanted = ExhibitCheck(request.name, request.passphrase_file, request.excerpt)
        checks, exhibit = verify_exhibit(wanted, home, check, progress)
        packaging = Packaging(request.name, (), exhibit.problem, exhibit.is_excerpt)
    elif Path(request.name).is_file():
        with open_bundle_file(request.name) as (name, file):
            if exhibit_directory({*file.members, *file.others}) is None:
                checks = check(file)
            else:
                from node.proofs.exhibit_check import refuse_packed_exhibit

                checks, exhibit = refuse_packed_exhibit(check)
            is_excerpt = any(fault.reason == ONLY_EXCERPT for fault in checks.verdict.faults)
            if is_excerpt and request.excerpt:
                checks = _verify_excerpt(file, request, home, check)
            packaging = Packaging(name, file.layers, file.problem, is_excerpt)
            checks = replace(checks, page=check_pages(file))
    else:
        check_session_name(request.name, home)
        with open_for_reading(home.records) as reader:
            session = resolve_session(reader, request.name)
        checks, packaging = check(session), None
    for required in request.require:  # the result names the first requirement that is not met
        checks = replace(checks, required=required)
        if not checks.is_met:
            break
    result = VerifyResult(checks, packaging, None, exhibit=exhibit)
    if result.valid and (request.with_keys or request.seen):
        return _check_with_keys(result, request, home, progress)
    return result


def _verify_excerpt(
    file: Unpacked, request: VerifyRequest, home: Home, check_times: Callable[[Verdict], VerificationResult]
) -> VerificationResult:
    from node.proofs.excerpt_reading import check_excerpt, coverage_of  # loads the key handling and the video code

    if request.seen or request.with_keys:
        raise UsageError(f"{request.name} is an excerpt: omit --seen and --with-keys, which check a whole recording")
    verdict, content = check_excerpt(file.data, request.name, home, request.passphrase_file)
    checks = replace(check_times(verdict), members=file.members)
    return replace(checks, excerpt=coverage_of(content)) if content and checks.verdict.valid else checks


def check_session_name(name: str, home: Home) -> None:
    """Raise CommandError if a name that is not a regular file cannot be a session either."""
    if Path(name).is_dir():
        raise UsageError(f"{name} is a directory: name a session or a bundle file")
    check_not_special(name)
    if "/" in name or "." in name:
        raise UnavailableError(f"{name} does not exist: name a bundle file or a local session")
    check_bundle_exists(name, home)


def _check_with_keys(result: VerifyResult, request: VerifyRequest, home: Home, progress: StageProgress) -> VerifyResult:
    """Add the checks of the decrypted streams to a valid result."""
    from node.proofs.recordings import open_recording  # loads the key handling and the video code
    from node.sharing.view_receipts import count_guest_views
    from pipeline.sealing.restore import DamagedChunkError

    with contextlib.ExitStack() as stack:
        recording = open_recording(request.name, home, request.passphrase_file, stack)
        done, total = 0, sum(chunk.plain for chunk in recording.chunks)
        try:
            for stream in recording.opening.streams if request.with_keys else ():
                for plain in recording.plain(stream):  # compares each chunk with its tails
                    done += len(plain)
                    progress("decrypted", done, total)
            views = count_guest_views(recording) if request.seen else None
        except DamagedChunkError as error:
            verdict = replace(result.checks.verdict, faults=(Fault("chunk", error.reason, error.chunk),))
            return replace(result, checks=replace(result.checks, verdict=verdict))
    return replace(result, views=views, with_keys=request.with_keys)


def verify_visit_file(request: VerifyRequest, *, progress: StageProgress = no_progress) -> VisitVerification:
    """Verify the MP4 file that a guest saved. Only the request's signer can be required. Raises UnavailableError."""
    with open_input(request.name, "visit file") as file:
        total = os.fstat(file.fileno()).st_size
        verdict = verify_visit(file, lambda done: progress("verified", done, total))
    if verdict.fault is not None and not has_statement(request.name):
        verdict = VisitVerdict(fault=Fault("packaging", _ORDINARY_VIDEO))
    is_trusted = request.trusts(verdict.to_json()["signer"])
    not_proven = tuple(claim for claim in verdict.not_proven if not (is_trusted and claim == NO_SIGNER))
    is_met = not request.needs_session and (is_trusted or not request.require)
    return VisitVerification(verdict, is_trusted, verdict.fault is None and is_met, not_proven)


def verify_log(request: VerifyRequest, home: Home) -> LogVerification:
    """Verify an exported log, or the node's own if the source is "log". Raises UnavailableError."""
    from node.admin_log.verification import verify_folder, verify_lines

    if request.source == OWN_LOG:
        home.check()
        verdict = verify_folder(home.admin_log, home.node_id)
        if not verdict.entries and not verdict.fault_count:
            raise UnavailableError(f"{home.admin_log} has no entries: either nothing was logged yet, or it was deleted")
    else:
        with open_input(request.name, "file") as file:
            verdict = verify_lines(file)
    is_valid = not verdict.fault_count and verdict.signer is not None
    is_trusted = request.trusts(verdict.signer)
    is_met = not request.needs_session and (not request.require or (is_trusted and not verdict.unsigned))
    return LogVerification(verdict, is_trusted, is_valid, is_valid and is_met)
