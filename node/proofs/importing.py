"""Import: add the recording in someone's playable bundle to the library."""

import contextlib
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, NamedTuple

from node.control.client import NoDaemonError, ask
from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError, explain_os_errors
from node.files.input_files import read_input
from node.network_spec.network_file import FILE_BYTES_MAX
from node.proofs.exhibit_check import faults_beside_proof, version_of
from node.proofs.exhibit_input import GivenExhibit, names_exhibit, open_exhibit
from node.proofs.inputs import check_not_special, check_pages, open_bundle_file, runs_in_browser
from node.proofs.progress import StageProgress, no_progress
from node.sessions.keys.key_calls import SESSION_KEY, SessionKeyArguments
from node.sessions.local_fallback import NodeCaller
from node.sessions.received.intake import IncomingSession, Intake, take_in, verify_records
from node.wallet.handover import open_with_identity, open_with_passphrase, to_identity
from node.wallet.passphrases import public_node_id
from pipeline.exhibits.names import PROOF, exhibit_directory
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.bundle import Fault, Verdict
from pipeline.proofs.handover_record import Recipient
from pipeline.proofs.manifest import Chunk
from pipeline.proofs.mapped_files import release_pages
from pipeline.proofs.packaging import Unpacked
from pipeline.proofs.released_pages import PageCheck
from pipeline.proofs.repacked import PackagingCause, PackagingError


@dataclass(frozen=True, slots=True)
class ImportRequest:
    """The file to import."""

    file: Path | str
    """A playable bundle in any packaging, such as the auditor's page, or the ZIP file or directory of an exhibit."""
    passphrase: Callable[[], bytes]
    """Returns the file's passphrase. It is not called for a bundle that is encrypted for this node's key."""
    network: Path | str | None = None
    """The file of the network that anchored the session. The library keeps it."""
    title: str = ""
    """What errors call the file (default: its name)."""


@dataclass(frozen=True, slots=True)
class ImportResult:
    """The session that was imported, and the verdict on the files that came with its proof."""

    intake: Intake
    page: PageCheck | None = None
    exhibit: Literal["matches", "changed", "not_compared"] | None = None
    """None if the file is no exhibit. One that is packed in another archive is not compared."""
    exhibit_faults: tuple[Fault, ...] = ()

    @property
    def warning(self) -> str:
        """The most serious doubt about the other files: "changed", "not_compared", "page", or empty for none."""
        if self.exhibit in {"changed", "not_compared"}:
            return self.exhibit
        return "page" if self.page is not None and not self.page.is_released else ""


class _Source(NamedTuple):
    name: str
    """The file from which the bundle is read."""
    version: tuple[int, int]
    """Its size and the time of its last change."""
    file: Unpacked
    exhibit: GivenExhibit | None = None


def import_bundle(caller: NodeCaller, request: ImportRequest, *, progress: StageProgress = no_progress) -> ImportResult:
    """Verify a playable bundle, and add its session to the library. Blocks; raises CommandError.

    A changed exhibit or page around an intact proof is reported in the result: the recording is the true one.
    """
    caller.home.check()
    network = read_input(request.network, FILE_BYTES_MAX, "network file") if request.network else b""
    with _open_source(request) as source:
        verdict = verify_records(source.file.data)
        holder, secret = _open_handover(caller, verdict, request.passphrase)
        intake = _take_in(caller, source, IncomingSession(verdict, holder, _reader(source.file), network), progress)
        if source.exhibit is None:
            is_in_exhibit = exhibit_directory({*source.file.members, *source.file.others}) is not None
            return ImportResult(intake, check_pages(source.file), "not_compared" if is_in_exhibit else None)
        try:
            faults = faults_beside_proof(source.exhibit, verdict, secret or _secret(caller, verdict), progress)
        except PackagingError as error:  # damage in a ZIP file shows only when its member is read
            faults = (Fault("packaging", str(error)),)
        return ImportResult(intake, None, "changed" if faults else "matches", faults)


@contextlib.contextmanager
def _open_source(request: ImportRequest) -> Iterator[_Source]:
    """Open a bundle or an exhibit. Name the file in every error that follows from its content."""
    name = str(request.file)
    check_not_special(name)
    refusal = f"{request.title or Path(name).name} was not imported"
    with contextlib.ExitStack() as stack:
        try:
            source = _unpack(name, stack)
        except PackagingError as error:
            raise _packaging_refusal(f"{refusal}: {error}", error.cause) from error
        try:
            yield source
        except CommandError as error:
            kind = next((kind for kind in (CheckFailedError, UsageError) if isinstance(error, kind)), UnavailableError)
            raise kind(f"{refusal}: {error}") from error


def _packaging_refusal(message: str, cause: PackagingCause) -> CheckFailedError:
    match cause:
        case PackagingCause.PACKED:
            return CheckFailedError(message, ErrorId.IMPORT_PACKED)
        case PackagingCause.NO_PROOF:
            return CheckFailedError(message, ErrorId.IMPORT_NO_PROOF)
        case PackagingCause.NEWER:
            return CheckFailedError(message, ErrorId.IMPORT_NEWER)
        case PackagingCause.DAMAGED:
            return CheckFailedError(message, ErrorId.IMPORT_DAMAGED)


def _unpack(name: str, stack: contextlib.ExitStack) -> _Source:
    """Return the bundle in a file or directory. Raises PackagingError, UnavailableError."""
    if names_exhibit(name) and not runs_in_browser(name):
        given = stack.enter_context(open_exhibit(name))
        version_of(given)  # refuses a newer version
        if PROOF not in given.files:
            raise PackagingError(f"the exhibit has no {PROOF}: ask for the original")
        name = os.path.join(name, PROOF) if os.path.isdir(name) else name
        return _Source(name, _version(name), Unpacked(given.proof), given)
    if os.path.isdir(name):
        raise UnavailableError(f"{name} is a directory, but no exhibit: import each of its files by itself")
    name, file = stack.enter_context(open_bundle_file(name))
    if file.problem is not None:
        raise PackagingError(file.problem, file.cause or PackagingCause.DAMAGED)
    return _Source(name, _version(name), file)


def _reader(file: Unpacked) -> Callable[[Chunk], memoryview]:
    sealed = {entry.name: entry.data for entry in entries(file.data)}

    def read(chunk: Chunk) -> memoryview:
        release_pages(file.data)
        return sealed.get(chunk_name(chunk), memoryview(b""))

    return read


def _take_in(caller: NodeCaller, source: _Source, incoming: IncomingSession, progress: StageProgress) -> Intake:
    def after_batch(done: int, total: int) -> None:
        # Chunks are checked and then written from the file's own pages. A private copy would double the time.
        if _version(source.name) != source.version:
            raise UnavailableError("it has changed during the import: wait until it is complete, and try again")
        progress("imported", done, total)

    return take_in(caller, incoming, after_batch)


def _version(name: str) -> tuple[int, int]:
    with explain_os_errors(f"{name} cannot be read"):
        status = os.stat(name)
    return status.st_size, status.st_ctime_ns


def _open_handover(
    caller: NodeCaller, verdict: Verdict, passphrase: Callable[[], bytes]
) -> tuple[Recipient, bytes | None]:
    """Return the bundle's secret, sealed to this node's identity, and also unsealed if a passphrase has opened it."""
    me = public_node_id(caller.home) or caller.unlock().identity.public
    export = f"ask its owner for a bundle from `lucid-node export SESSION --out FILE --to {me.hex()}`"
    if verdict.handover is None or not verdict.with_chunks:
        raise UnavailableError(f"it is a proof that cannot be played: {export}", ErrorId.IMPORT_NOT_PLAYABLE)
    recipients = {recipient.key: recipient for recipient in verdict.handover.recipients}
    if me in recipients:
        return recipients[me], None
    if b"" not in recipients:
        raise CheckFailedError(f"it is encrypted for another node: {export}", ErrorId.IMPORT_NOT_PLAYABLE)
    secret = open_with_passphrase(verdict.handover, passphrase())
    return to_identity(secret, me), secret


def _secret(caller: NodeCaller, verdict: Verdict) -> bytes:
    """Return the secret of a bundle for this node's key. A running node gives it only once it has the session."""
    assert verdict.handover is not None
    asked = SessionKeyArguments(session=verdict.handover.session.hex())
    try:
        return bytes.fromhex(ask(caller.home.path, SESSION_KEY, asked)["secret"])
    except NoDaemonError:
        return open_with_identity(verdict.handover, caller.unlock().identity)
