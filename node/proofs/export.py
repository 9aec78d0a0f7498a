"""Export: write a session as a proof bundle that a third party can verify and, optionally, play."""

import contextlib
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from consensus.ids import Digest, SessionId
from node.exits import UsageError
from node.files.output_files import output
from node.home.data_directory import Home
from node.proofs.bundles import BundleWarnings, prepare_bundle
from node.proofs.progress import StageProgress, no_progress
from node.request_fields import check_choices
from node.sessions.export.proof_page import fits_in_page, page_beside, page_with
from node.sessions.onchain.verdict import first_voters
from pipeline.proofs.manifest import Opening

if TYPE_CHECKING:
    from node.wallet.vault import Secrets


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
    """The file with the vault's passphrase, which only a playable bundle needs."""

    @property
    def is_playable(self) -> bool:
        """Whether the bundle includes the session key."""
        return self.playable or bool(self.recipients)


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


def export(
    home: Home, request: ExportRequest, *, secrets: "Secrets | None" = None, progress: StageProgress = no_progress
) -> ExportResult:
    """Write a closed session's proof bundle. Blocks; raises CommandError.

    Only a playable bundle needs the node's `secrets`. Without them, the vault is unlocked as the commands do it.
    """
    check_choices("page", [request.page], ("beside", "embedded"))
    if request.playable_passphrase_file is not None and request.recipients:
        raise UsageError("a bundle opens with a passphrase or with keys: remove --playable-passphrase-file or --to")
    if request.playable_passphrase_file is not None and not request.playable:
        raise UsageError("only a playable bundle has a passphrase: add --playable or remove --playable-passphrase-file")
    name = str(request.out)
    if request.page == "embedded" and not is_page_name(name):
        raise UsageError(f"browsers recognise a web page by its extension: use --out {name}.html")
    prepared = prepare_bundle(
        home,
        request.session if isinstance(request.session, str) else request.session.hex(),
        with_chunks=request.with_chunks or request.is_playable,
        anchored=request.anchored,
        from_genesis=request.from_genesis,
    )
    opening = prepared.records.opening
    handover = _handover(home, request, opening, secrets) if request.is_playable else None
    total = prepared.size(handover)
    bundle, page = _file_names(request, total)
    with contextlib.ExitStack() as stack:
        if page is not None and page != bundle:
            stack.enter_context(output(page, mode=0o644)).write(page_beside(Path(bundle).name))
        out = stack.enter_context(output(bundle))
        parts = prepared.parts(handover)
        for part in [page_with(parts)] if page == bundle else parts:
            out.write(part)
            progress("exported", min(out.tell(), total), total)
        size = out.tell()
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
    )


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


def _handover(home: Home, request: ExportRequest, opening: Opening, secrets: "Secrets | None") -> bytes:
    """Encrypt the session's secret for its recipients. Raise UsageError if there is no acceptable passphrase."""
    from node.wallet.handover import own_session_secret, passphrase_handover, to_identity
    from node.wallet.passphrases import new_passphrase, refuse_vault_passphrase, unlock
    from pipeline.proofs.handover_record import RECIPIENTS_MAX, Handover, sign_handover

    if not (request.recipients or request.playable_passphrase_file or sys.stdin.isatty()):
        raise UsageError(
            "a playable bundle needs its own passphrase (--playable-passphrase-file FILE) or the recipient's key "
            "(--to KEY)"
        )
    secrets = secrets or unlock(home, request.passphrase_file)
    secret = own_session_secret(secrets, opening)
    keys = dict.fromkeys(request.recipients)
    if len(keys) > RECIPIENTS_MAX:
        raise UsageError(f"a bundle can have at most {RECIPIENTS_MAX} recipients: export it several times")
    if keys:
        recipients = tuple(to_identity(secret, bytes.fromhex(key)) for key in keys)
        return sign_handover(Handover(opening.session, recipients), secrets.identity, opening)
    phrase = new_passphrase(request.playable_passphrase_file, "the playable bundle", for_others=True)
    refuse_vault_passphrase(home, phrase)
    return passphrase_handover(secrets, opening, phrase)
