"""Opening the recording of a local session or of a bundle, with the secret that decrypts it."""

import contextlib
import os
from collections.abc import Callable
from functools import partial

from node.exits import CheckFailedError, ErrorId, UnavailableError
from node.home.data_directory import Home
from node.proofs.inputs import open_bundle_file
from node.sessions.deletions.queries import deletion_of
from node.sessions.export.playback import Recording
from node.sessions.export.verification import check_in_parallel
from node.sessions.local import LocalSessions
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.received.secret import secret_of
from node.sessions.replicas.repair_client import repair_session
from node.sessions.storage.tiers import chunks_of
from node.text.console import format_time
from node.wallet.passphrases import unlock, use_passphrase_from_others
from node.wallet.vault import Secrets
from pipeline.proofs.archive import chunk_name, entries
from pipeline.proofs.bundle import NEWER_FORMAT, ONLY_EXCERPT, Verdict, verify_bundle
from pipeline.sealing.seal import SessionKeys


def open_recording(name: str, home: Home, passphrase_file: str | None, stack: contextlib.ExitStack) -> Recording:
    """Open a local session or the session in a bundle. It stays readable until `stack` is closed."""
    if os.path.isfile(name):
        return _open_bundle(name, home, passphrase_file, stack)
    return open_session(name, home, partial(unlock, home, passphrase_file))


def open_session(name: str, home: Home, secrets: Callable[[], Secrets]) -> Recording:
    """Open a closed local session. `secrets` is called only if its recording exists."""
    with open_for_reading(home.records) as reader:
        kept = closed_session(reader, resolve_session(reader, name))
        deletion = deletion_of(reader, kept.opening.session)
    if deletion is not None:
        raise CheckFailedError(
            f"this session was deleted at {format_time(deletion.at)}: {deletion.reason or 'no reason was given'}",
            ErrorId.SESSION_DELETED,
        )
    opening = kept.opening
    manifest = kept.manifest
    files = chunks_of(home)
    assert manifest is not None
    secret = secret_of(secrets(), kept)
    gaps = manifest.gaps
    ended = manifest.ended
    repair = partial(repair_session, LocalSessions.of(home), opening.session)
    return Recording(
        opening,
        gaps,
        ended,
        kept.chunks,
        kept.heads,
        lambda chunk: files.read(chunk.file),
        secret,
        repair,
        early_end=None if manifest.complete else manifest.reason,
    )


def _open_bundle(name: str, home: Home, passphrase_file: str | None, stack: contextlib.ExitStack) -> Recording:
    """Verify a bundle and open the session in it."""
    name, file = stack.enter_context(open_bundle_file(name))
    if file.problem is not None:
        raise CheckFailedError(f"{name} cannot be opened: {file.problem}; nothing was written")
    view = file.data
    verdict = verify_bundle(view, check_in_parallel)
    if verdict.faults or verdict.opening is None or verdict.manifest is None:
        first = verdict.faults[0]
        if first.reason == NEWER_FORMAT:
            raise CheckFailedError(f"{name} cannot be opened: {NEWER_FORMAT}; nothing was written")
        if first.reason == ONLY_EXCERPT:
            raise CheckFailedError(f"{name} is an excerpt, not a whole recording: add --excerpt to accept it")
        raise CheckFailedError(
            f"{name} was changed or damaged: {first.chunk or first.part}: {first.reason}; nothing was written"
        )
    if not verdict.with_chunks:
        raise UnavailableError(
            f"{name} contains no recording: ask its owner for a bundle created with `export --playable`"
        )
    held = {entry.name: entry.data for entry in entries(view)}
    return Recording(
        verdict.opening,
        verdict.manifest.gaps,
        verdict.manifest.ended,
        verdict.chunks,
        verdict.heads,
        lambda chunk: held[chunk_name(chunk)],
        bundle_secret(verdict, name, home, passphrase_file),
        early_end=None if verdict.manifest.complete else verdict.manifest.reason,
    )


def bundle_secret(verdict: Verdict, name: str, home: Home, passphrase_file: str | None) -> bytes:
    """Return the secret that opens a bundle or an excerpt, either from the file or derived from this node's keys."""
    from node.wallet.handover import open_with_identity, open_with_passphrase

    opening = verdict.opening
    handover = verdict.handover
    assert opening is not None
    if handover is not None and not any(recipient.key for recipient in handover.recipients):
        return use_passphrase_from_others(passphrase_file, name, partial(open_with_passphrase, handover))
    closed = f"only its owner's keys can decrypt {name}: ask for a bundle created with `export --playable`"
    if not home.vault.exists():
        names = " or ".join(recipient.key.hex() for recipient in handover.recipients) if handover else ""
        raise UnavailableError(
            f"{name} is encrypted for {names}: select that node's data directory with --home" if names else closed
        )
    secrets = unlock(home, passphrase_file)
    # An excerpt has no chunks, and its secret does not derive from the owner's keys.
    if handover is not None and (secrets.identity.public != opening.identity or not verdict.with_chunks):
        return open_with_identity(handover, secrets.identity)
    secret = secrets.session_secret(opening.key_generation, opening.session)
    first = verdict.chunks[0]
    if (
        SessionKeys(opening.network, opening.session, secret).chunk(first.stream, first.index).committed
        != first.commitment
    ):
        raise CheckFailedError(closed)
    return secret
