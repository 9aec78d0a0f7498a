"""Export: write a session as a proof bundle that a third party can verify and, optionally, play."""

import contextlib
import sys
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from consensus.ids import Digest, SessionId
from node.exits import ErrorId, UsageError
from node.files.output_files import has_content, output
from node.files.zip_stream import SizedParts
from node.home.data_directory import Home, exhibit_version_variable
from node.proofs.bundles import BundleWarnings, PreparedBundle, prepare_bundle
from node.proofs.excerpt_selection import ExcerptSelection
from node.proofs.free_text import FreeText, free_text_in
from node.proofs.oldest_verifier import oldest_verifier
from node.proofs.progress import StageProgress, no_progress
from node.sessions.calls import ANNOTATIONS, BOOKMARKS, AnnotationsArguments, SessionArguments
from node.sessions.export.proof_page import fits_in_page, page_beside, page_with
from node.sessions.local_fallback import NodeCaller
from node.sessions.onchain.verdict import first_voters
from node.sessions.read_home import open_for_reading, resolve_session
from node.sessions.received.rows import RECEIVED
from node.sessions.received.secret import exportable_secret, secret_of
from node.sessions.records import SessionRecords
from node.text.console import shell_word
from node.text.request_fields import check_choices, check_type
from pipeline.exhibits.names import FORWARDED_VERSION, VERSIONS, VIDEO
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.remarks import Remarks
from pipeline.stream import Stream

if TYPE_CHECKING:
    from node.proofs.excerpt_plan import ExcerptPlan
    from node.sessions.export.playback import Recording
    from node.wallet.vault import Secrets
    from pipeline.exhibits.files import Exhibit


@dataclass(frozen=True, slots=True)
class ExportRequest:
    """What to export, and where to."""

    session: SessionId | str
    """A session ID, or a unique prefix of one in hex."""
    out: Path | str
    """The file to create. An existing file is never overwritten."""
    with_chunks: bool = False
    """Include the sealed chunks. A playable bundle always has them."""
    anchored: bool = False
    """Fail unless the anchor of the session's start is final."""
    from_genesis: bool = False
    """Include every change of voters, however large the proof becomes."""
    page: Literal["beside", "embedded"] | None = None
    """Write the auditor's page as `out` + ".html", or write `out` as a page that contains the bundle."""
    may_split: bool = False
    """Write a bundle that is too large to embed beside its page, instead of failing."""
    playable: bool = False
    """Include the session key, encrypted with the passphrase in `playable_passphrase_file` (default: prompt)."""
    playable_passphrase_file: str | None = None
    recipients: tuple[str, ...] = ()
    """Make the bundle playable for these public keys, in hex, instead of for a passphrase."""
    passphrase_file: str | None = None
    """The file with the vault's passphrase, which only a playable bundle and remarks need."""
    remarks: bool = False
    """Put the label and bookmarks into the page, unsigned. They are encrypted only if the bundle is playable."""
    excerpt: ExcerptSelection | None = None
    """Disclose only these spans. An excerpt is always playable, with a key of its own."""
    accept_limits: bool = False
    """Export an excerpt even if its preview lists `limits`."""
    exhibit: bool = False
    """Write a ZIP file with the playable proof, a page of facts, and the video and the trail, both unencrypted."""
    exhibit_version: int | None = None
    """The format of an exhibit (default: LUCID_EXHIBIT_VERSION, or else 2, and 3 for a whole received session)."""
    from_admission: bool = False
    """Export an excerpt from when the first guest joined, with the admission, the consent, the name and the rights."""

    @property
    def session_name(self) -> str:
        """The session's ID or ID prefix in hex."""
        return self.session if isinstance(self.session, str) else self.session.hex()

    @property
    def selection(self) -> ExcerptSelection | None:
        """What `excerpt` and `from_admission` choose together, or None for the whole session."""
        return replace(self.excerpt or ExcerptSelection(), from_admission=True) if self.from_admission else self.excerpt

    @property
    def is_playable(self) -> bool:
        """Whether the bundle includes the key to its content."""
        return self.playable or self.exhibit or bool(self.recipients) or self.selection is not None


@dataclass(frozen=True, slots=True)
class ExportResult:
    """The files that were written, and what the bundle contains."""

    session: SessionId
    root: Digest
    bundle: str
    """The file that contains the bundle."""
    page: str | None
    """The auditor's page, if one was written. It is the same file as `bundle` if the bundle is embedded."""
    size: int
    with_chunks: bool
    anchored: bool
    first_voters: Digest | None
    """The fingerprint of the voters at which the proof starts, unless it starts at the genesis."""
    timestamped: bool
    deleted: bool
    has_policy: bool
    warnings: BundleWarnings
    fingerprint: str
    """The fingerprint of the signer's key, which the auditor needs from the owner."""
    has_remarks: bool
    """Whether the page contains a label or a bookmark."""
    excerpt: "ExcerptPlan | None" = None
    """What was disclosed, if the bundle is an excerpt."""
    video_sha256: str | None = None
    """The SHA-256 of an exhibit's video, in hex."""
    free_text: tuple[FreeText, ...] = ()
    """The text in the signed records that is not fixed wording. It can be read without a passphrase."""
    before_guest_ms: int = 0
    """The time from 0:00 to the first guest's admission, if the auditor can watch any of it."""
    oldest_verifier: str = ""
    """The oldest release of Lucid that can check the file. Its anchors may need a newer one."""
    exhibit_version: int | None = None
    """The format that an exhibit was written in."""


def export(
    home: Home, request: ExportRequest, *, secrets: "Secrets | None" = None, progress: StageProgress = no_progress
) -> ExportResult:
    """Write a closed session's proof bundle. Blocks; raises CommandError.

    Only a playable bundle and remarks need the node's `secrets`. Without them, the vault is unlocked as usual.
    """
    request = with_possible_selection(home, request)
    prepared, caller = _prepare(home, request, secrets)
    opening, manifest = prepared.records.opening, prepared.records.manifest
    assert manifest is not None
    plan = None
    exhibit = None
    parts: Iterable[bytes]
    if request.selection is None:
        handover = _handover(caller, request, prepared.records) if request.is_playable else None
        parts, total = prepared.parts(handover), prepared.size(handover)
    else:
        from node.proofs.excerpt_export import in_pieces  # loads the key handling and the video code

        plan, file = _excerpt(caller, request, prepared, progress)
        parts, total = in_pieces(file), len(file)
    if request.exhibit:
        exhibit, parts = _exhibit(caller, request, prepared, plan, SizedParts(parts, total), progress)
        total += exhibit.video.data_bytes
    remarks = _remarks(caller, prepared.records, encrypted=request.is_playable) if request.remarks else None
    before_guest_ms = _before_guest(caller, prepared, plan) if request.is_playable else 0
    bundle, page = _file_names(request, total)
    with contextlib.ExitStack() as stack:
        out = stack.enter_context(output(bundle))
        if page is not None and page != bundle:
            # The page gets its name first, and may exist already, so that an interrupted export can be repeated.
            content = page_beside(Path(bundle).name, remarks)
            if not has_content(page, content):
                stack.enter_context(output(page, mode=0o644)).write(content)
        for part in [page_with(parts, remarks)] if page == bundle else parts:
            out.write(part)
            progress("exported", min(out.tell(), total), total)
        size = out.tell()
        out.flush()  # a full disk must show before the page is there
    return ExportResult(
        session=prepared.session,
        root=prepared.root,
        bundle=bundle,
        page=page,
        size=size,
        with_chunks=prepared.with_chunks,
        anchored=prepared.anchors is not None,
        first_voters=None if prepared.anchors is None else first_voters(prepared.anchors),
        timestamped=prepared.timestamps is not None,
        deleted=prepared.deletion is not None,
        has_policy=any(opening.policy),
        warnings=prepared.warnings,
        fingerprint=fingerprint(opening.identity),
        has_remarks=remarks is not None and bool(remarks.encode()),
        excerpt=plan,
        video_sha256=None if exhibit is None else exhibit.digests[VIDEO],
        free_text=free_text_in(opening, manifest, prepared.deletion),
        before_guest_ms=before_guest_ms,
        exhibit_version=None if exhibit is None else exhibit.version,
        oldest_verifier=oldest_verifier(
            prepared, exhibit, is_playable=request.is_playable, is_excerpt=plan is not None
        ),
    )


def preview_excerpt(home: Home, request: ExportRequest, *, secrets: "Secrets | None" = None) -> "ExcerptPlan":
    """Return what `export` would disclose for a request with a `selection`. Blocks; raises CommandError."""
    prepared, caller = _prepare(home, request, secrets)
    check_type("excerpt", request.selection, ExcerptSelection)
    return _plan(caller, request, prepared)[1]


def required_selection(home: Home, session_name: str, exhibit_version: int | None) -> ExcerptSelection | None:
    """Return the excerpt that replaces a whole session in an exhibit of this version, or None if it needs none.

    In the earlier versions, only its recorder can export a session whole, whereas anyone can prove an excerpt.
    """
    if exhibit_version is None or exhibit_version >= FORWARDED_VERSION:
        return None
    with open_for_reading(home.records) as reader:
        return None if reader.get(RECEIVED, (resolve_session(reader, session_name),)) is None else ExcerptSelection()


def with_possible_selection(home: Home, request: ExportRequest) -> ExportRequest:
    """Complete the request for an exhibit with the version in the environment, and with its `required_selection`."""
    check_type("home", home, Home)
    check_type("request", request, ExportRequest)
    check_request(request)
    if not request.exhibit:
        return request
    request = replace(request, exhibit_version=request.exhibit_version or _version_in_environment())
    if request.selection is not None:
        return request
    if (selection := required_selection(home, request.session_name, request.exhibit_version)) is None:
        return request
    return replace(request, excerpt=selection, with_chunks=False)


def _version_in_environment() -> int | None:
    chosen = exhibit_version_variable()
    if chosen and chosen not in map(str, VERSIONS):
        raise UsageError(f"LUCID_EXHIBIT_VERSION must be 1, 2 or 3, but is {chosen!r}")
    return int(chosen) if chosen else None


def _prepare(home: Home, request: ExportRequest, secrets: "Secrets | None") -> tuple[PreparedBundle, NodeCaller]:
    check_type("home", home, Home)
    check_type("request", request, ExportRequest)
    check_request(request)
    prepared = prepare_bundle(
        home,
        request.session_name,
        with_chunks=request.selection is None and (request.with_chunks or request.is_playable),
        anchored=request.anchored,
        from_genesis=request.from_genesis,
    )
    caller = NodeCaller(home, request.passphrase_file)
    caller.secrets = secrets
    return prepared, caller


def _plan(caller: NodeCaller, request: ExportRequest, prepared: PreparedBundle) -> "tuple[Recording, ExcerptPlan]":
    from node.proofs.excerpt_plan import plan_excerpt  # loads the key handling and the video code
    from node.proofs.recordings import open_session

    manifest = prepared.records.manifest
    assert manifest is not None
    assert request.selection is not None
    recording = open_session(prepared.session.hex(), caller.home, caller.unlock)
    return recording, plan_excerpt(recording, manifest, request.selection)


def _before_guest(caller: NodeCaller, prepared: PreparedBundle, plan: "ExcerptPlan | None") -> int:
    from node.proofs.excerpt_admission import recorded_before_guest
    from node.proofs.recordings import open_session

    manifest = prepared.records.manifest
    if manifest is None or not manifest.participants:
        return 0
    length_ms = recorded_before_guest(open_session(prepared.session.hex(), caller.home, caller.unlock))
    return length_ms if plan is None or plan.disclosed[Stream.VIDEO][0][0] < length_ms else 0


def _excerpt(
    caller: NodeCaller, request: ExportRequest, prepared: PreparedBundle, progress: StageProgress
) -> "tuple[ExcerptPlan, memoryview]":
    from node.proofs.excerpt_export import build_excerpt
    from node.proofs.excerpt_plan import LIMIT_TEXTS

    _check_recipients(request)
    recording, plan = _plan(caller, request, prepared)
    if plan.limits and not request.accept_limits:
        limits = " ".join(LIMIT_TEXTS[limit] for limit in plan.limits)
        raise UsageError(f"this excerpt has limits ({limits}): set request.accept_limits to export it")
    return plan, build_excerpt(
        prepared,
        recording,
        plan,
        phrase=None if request.recipients else _passphrase(caller.home, request, "the excerpt"),
        recipients=request.recipients,
        directory=Path(request.out).parent,
        progress=progress,
    )


def _exhibit(
    caller: NodeCaller,
    request: ExportRequest,
    prepared: PreparedBundle,
    plan: "ExcerptPlan | None",
    proof: SizedParts,
    progress: StageProgress,
) -> "tuple[Exhibit, Iterable[bytes]]":
    from node.proofs.exhibits import prepare_exhibit, stream_exhibit  # loads the video code

    source = exportable_secret(caller.unlock(), prepared.records) if plan is None else plan.content
    exhibit = prepare_exhibit(prepared, source, progress, version=request.exhibit_version)
    return exhibit, stream_exhibit(exhibit, proof)


def check_request(request: ExportRequest) -> None:
    """Raise UsageError if a request's options conflict."""
    if request.excerpt is not None:
        check_type("excerpt", request.excerpt, ExcerptSelection)
    if request.selection is not None and (request.with_chunks or request.remarks):
        raise UsageError("chunks and remarks may hold what an excerpt withholds: omit --with-chunks and --remarks")
    if request.playable_passphrase_file is not None and request.recipients:
        raise UsageError("a bundle opens with a passphrase or with keys: remove --playable-passphrase-file or --to")
    if request.playable_passphrase_file is not None and not request.is_playable:
        raise UsageError("only a playable bundle has a passphrase: add --playable or remove --playable-passphrase-file")
    _check_page(request)


def _check_page(request: ExportRequest) -> None:
    check_choices("page", [request.page], ("beside", "embedded"))
    if request.exhibit_version not in (None, *VERSIONS):
        raise UsageError("exhibit_version must be 1, 2 or 3", ErrorId.INVALID_FIELD, field="exhibit_version")
    if request.exhibit and (request.page or request.remarks):
        raise UsageError("an exhibit holds only what its proof proves: omit --page, --in-page and --remarks")
    if request.page == "embedded" and not is_page_name(str(request.out)):
        raise UsageError(
            f"browsers recognise a web page by its extension: use --out {shell_word(f'{request.out}.html')}"
        )
    if request.remarks and request.page is None:
        raise UsageError("only the auditor's page can contain remarks: add --in-page or --page")
    if request.remarks and request.recipients:
        raise UsageError("the page can decrypt remarks only with a passphrase: use --playable instead of --to")


def is_page_name(name: str) -> bool:
    """Return whether browsers open a file of this name as a web page."""
    return name.lower().endswith((".html", ".htm"))


def _file_names(request: ExportRequest, bundle_bytes: int) -> tuple[str, str | None]:
    """Return the names of the file with the bundle and of the page."""
    name = str(request.out)
    if request.page != "embedded":
        return name, f"{name}.html" if request.page else None
    if request.may_split and not fits_in_page(bundle_bytes):
        return f"{name.rpartition('.')[0]}.tar", name
    return name, name


def _remarks(caller: NodeCaller, records: SessionRecords, *, encrypted: bool) -> Remarks:
    opening = records.opening
    session = opening.session.hex()
    entries = caller.ask(ANNOTATIONS, AnnotationsArguments(sessions=[session]))["sessions"]
    marks = caller.ask(BOOKMARKS, SessionArguments(session=session))["bookmarks"]
    secret = secret_of(caller.unlock(), records) if encrypted else None
    bookmarks = tuple((mark["position"], mark["text"]) for mark in marks)
    return Remarks(opening.session, entries[0]["label"] if entries else "", bookmarks, secret=secret)


def _handover(caller: NodeCaller, request: ExportRequest, records: SessionRecords) -> bytes:
    """Encrypt the session's secret for its recipients. Raise UsageError if there is no acceptable passphrase."""
    from node.wallet.handover import passphrase_handover, signed_handover, to_identity

    _check_recipients(request)
    secrets = caller.unlock()
    secret = exportable_secret(secrets, records)
    if request.recipients:
        recipients = [to_identity(secret, bytes.fromhex(key)) for key in dict.fromkeys(request.recipients)]
        return signed_handover(secrets.identity, records.opening, recipients)
    subject = "the exhibit" if request.exhibit else "the playable bundle"
    return passphrase_handover(secrets, records.opening, _passphrase(caller.home, request, subject), secret)


def _check_recipients(request: ExportRequest) -> None:
    from pipeline.proofs.handover_record import RECIPIENTS_MAX

    if not (request.recipients or request.playable_passphrase_file or sys.stdin.isatty()):
        subject = "an exhibit" if request.exhibit else "an excerpt" if request.selection else "a playable bundle"
        raise UsageError(
            f"{subject} needs its own passphrase (--playable-passphrase-file FILE) or the recipient's key (--to KEY)"
        )
    if len({*request.recipients}) > RECIPIENTS_MAX:
        raise UsageError(f"a bundle can have at most {RECIPIENTS_MAX} recipients: export it several times")


def _passphrase(home: Home, request: ExportRequest, subject: str) -> bytes:
    from node.wallet.passphrases import new_passphrase, refuse_vault_passphrase

    phrase = new_passphrase(request.playable_passphrase_file, subject, for_others=True)
    refuse_vault_passphrase(home, phrase)
    return phrase
