"""Writes the excerpt that a plan describes, and checks it as its auditor will before anyone gets it."""

import mmap
import tempfile
from collections.abc import Sequence
from pathlib import Path

from consensus.encoding import MalformedError
from node.exits import CheckFailedError, UnavailableError, reason
from node.files.zip_stream import SizedParts
from node.proofs.bundles import PreparedBundle
from node.proofs.excerpt_plan import ExcerptPlan
from node.proofs.progress import StageProgress, no_progress
from node.sessions.export.playback import Recording
from node.wallet.handover import to_identity, to_passphrase
from pipeline.excerpts.container import read_excerpt, write_excerpt
from pipeline.excerpts.content import open_excerpt
from pipeline.proofs.handover_record import Recipient
from pipeline.sealing.restore import DamagedChunkError
from pipeline.sealing.seal import SessionKeys

_PIECE_BYTES = 1 << 20


def build_excerpt(
    prepared: PreparedBundle,
    recording: Recording,
    plan: ExcerptPlan,
    *,
    phrase: bytes | None = None,
    recipients: Sequence[str] = (),
    directory: Path | None = None,
    progress: StageProgress = no_progress,
) -> memoryview:
    """Return an excerpt for a passphrase, or else for public keys in hex. Blocks; raises CommandError.

    It is mapped from an unnamed file in `directory`, which disappears with the last reference to it.
    """
    excerpt_secret = b""

    def encrypt(secret: bytes) -> list[Recipient]:
        nonlocal excerpt_secret
        excerpt_secret = secret
        if phrase is not None:
            return [to_passphrase(prepared.session, secret, phrase)]
        return [to_identity(secret, bytes.fromhex(key)) for key in dict.fromkeys(recipients)]

    keys = SessionKeys(recording.opening.network, prepared.session, recording.secret)
    try:
        with tempfile.TemporaryFile(dir=directory) as file:
            for part in write_excerpt(b"".join(prepared.parts()), plan.ranges, keys, recording.decrypt_chunk, encrypt):
                file.write(part)
                progress("proved", min(file.tell(), plan.size), plan.size)
            file.flush()
            written = memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
        _check(written, excerpt_secret, plan)
    except (MalformedError, DamagedChunkError) as error:
        raise CheckFailedError(
            f"the excerpt would fail verification ({error}), so nothing was exported: "
            "check the session with `lucid-node verify SESSION --with-keys`"
        ) from error
    except OSError as error:
        raise UnavailableError(
            f"the excerpt cannot be written in {directory or tempfile.gettempdir()}: {reason(error)}"
        ) from error
    return written


def _check(written: memoryview, secret: bytes, plan: ExcerptPlan) -> None:
    if open_excerpt(read_excerpt(written), secret).runs != plan.content.runs:
        raise MalformedError("it differs from its preview")


def in_pieces(excerpt: memoryview) -> SizedParts:
    """Return an excerpt in pieces that are small enough to copy."""
    pieces = (bytes(excerpt[start : start + _PIECE_BYTES]) for start in range(0, len(excerpt), _PIECE_BYTES))
    return SizedParts(pieces, len(excerpt))
