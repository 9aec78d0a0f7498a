"""Import: add the recording in someone's playable bundle to the library."""

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from node.exits import CheckFailedError, CommandError, ErrorId, UnavailableError, UsageError, explain_os_errors
from node.files.input_files import read_input
from node.network_spec.network_file import FILE_BYTES_MAX
from node.proofs.exhibit_input import release_pages
from node.proofs.inputs import open_bundle_file
from node.proofs.progress import StageProgress, no_progress
from node.sessions.local_fallback import NodeCaller
from node.sessions.received.intake import IncomingSession, Intake, take_in, verify_records
from node.wallet.handover import open_with_passphrase, to_identity
from node.wallet.passphrases import public_node_id
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.bundle import Verdict
from pipeline.proofs.handover_record import Recipient
from pipeline.proofs.manifest import Chunk


@dataclass(frozen=True, slots=True)
class ImportRequest:
    """The file to import."""

    file: Path | str
    """A playable bundle in any packaging, such as the auditor's page or the ZIP file of an exhibit."""
    passphrase: Callable[[], bytes]
    """Returns the file's passphrase. It is not called for a bundle that is encrypted for this node's key."""
    network: Path | str | None = None
    """The file of the network that anchored the session. The library keeps it."""
    title: str = ""
    """What errors call the file (default: its name)."""


def import_bundle(caller: NodeCaller, request: ImportRequest, *, progress: StageProgress = no_progress) -> Intake:
    """Verify a playable bundle, and add its session to the library. Blocks; raises CommandError."""
    caller.home.check()
    network = read_input(request.network, FILE_BYTES_MAX, "network file") if request.network else b""
    with open_bundle_file(str(request.file)) as (name, file):
        try:
            version = _version(name)
            if file.problem is not None:
                raise CheckFailedError(file.problem, ErrorId.IMPORT_NOT_PLAYABLE)
            verdict = verify_records(file.data)
            holder = _holder(caller, verdict, request.passphrase)
            sealed = {entry.name: entry.data for entry in entries(file.data)}

            def read(chunk: Chunk) -> memoryview:
                return sealed.get(chunk_name(chunk), memoryview(b""))

            def after_batch(done: int, total: int) -> None:
                # Chunks are checked and then written from the file's own pages. A private copy would double the time.
                if _version(name) != version:
                    raise UnavailableError("it has changed during the import: wait until it is complete, and try again")
                release_pages(file.data)
                progress("imported", done, total)

            return take_in(caller, IncomingSession(verdict, holder, read, network), after_batch)
        except CommandError as error:
            kind = next((kind for kind in (CheckFailedError, UsageError) if isinstance(error, kind)), UnavailableError)
            raise kind(f"{request.title or Path(request.file).name} was not imported: {error}") from error


def _version(name: str) -> tuple[int, int]:
    with explain_os_errors(f"{name} cannot be read"):
        status = os.stat(name)
    return status.st_size, status.st_ctime_ns


def _holder(caller: NodeCaller, verdict: Verdict, passphrase: Callable[[], bytes]) -> Recipient:
    """Return the bundle's secret, sealed to this node's identity."""
    me = public_node_id(caller.home) or caller.unlock().identity.public
    export = f"ask its owner for a bundle from `lucid-node export SESSION --out FILE --to {me.hex()}`"
    if verdict.handover is None or not verdict.with_chunks:
        raise UnavailableError(f"it is a proof that cannot be played: {export}", ErrorId.IMPORT_NOT_PLAYABLE)
    recipients = {recipient.key: recipient for recipient in verdict.handover.recipients}
    if me in recipients:
        return recipients[me]
    if b"" not in recipients:
        raise CheckFailedError(f"it is encrypted for another node: {export}", ErrorId.IMPORT_NOT_PLAYABLE)
    return to_identity(open_with_passphrase(verdict.handover, passphrase()), me)
