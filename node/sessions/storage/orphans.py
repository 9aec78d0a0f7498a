"""Orphans: local sealed files that no record refers to. They are kept, reported, and imported again where possible.

    chunk              its session, stream and index are unencrypted; recovery appends it to the session's records
    metadata archive   holds all records of its session, and decrypts only with that session's secret

A file that cannot be imported is kept, because the store or the network may provide its records later. `lucid-node
delete` frees the space. See pipeline/sealing/recovery and node/sessions/index/metadata_archive.
"""

import mmap
import os
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, SessionId
from node.exits import UnavailableError
from node.sessions.calls import OrphanSummary
from node.sessions.deletions.queries import UNKNOWN
from node.store import CommitConflictError, Delete, Put, Store
from node.store.chunks.files import ChunkFiles
from node.wallet.vault import Secrets
from pipeline.sealing.recovery import SealedFiles
from pipeline.sealing.sealed_file import parse
from pipeline.stream import Stream

TRIED_MAX: Final = 1000
"""The number of session secrets tried on one archive, starting with the sessions closest to it in time."""


class OrphanFile(NamedTuple):
    """A sealed file without a record. Only a chunk has a `session`."""

    file: Digest
    size: int
    written: float
    session: SessionId | None = None
    position: tuple[Stream, int] | None = None


def describe(files: ChunkFiles, digest: Digest) -> OrphanFile | None:
    """Read the header of a sealed file; return None if the file is not on this disk."""
    try:
        status = os.stat(files.path(digest))
    except FileNotFoundError:
        return None
    nameless = OrphanFile(digest, status.st_size, status.st_mtime)
    if not status.st_size:
        return nameless
    try:
        with (
            files.path(digest).open("rb") as file,
            mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as view,
            memoryview(view) as sealed,
        ):
            header, _ = parse(sealed)
    except (OSError, MalformedError):
        return nameless
    return nameless._replace(session=header.session, position=(header.stream, header.index))


async def find_orphans(store: Store, files: ChunkFiles) -> list[OrphanFile]:
    """Return the sealed files that have no record in the store."""
    digests = files.digests()
    unknown = list[Digest]()
    while batch := await trio.to_thread.run_sync(lambda: list(islice(digests, 4096))):
        unknown += [digest for digest in batch if store.peek("files", (digest,)) is None]
    orphans = await trio.to_thread.run_sync(lambda: [describe(files, digest) for digest in unknown])
    return [orphan for orphan in orphans if orphan is not None]


def sealed_of(session: SessionId, orphans: Iterable[OrphanFile]) -> SealedFiles:
    """Return a session's chunk files that have no database record, in the form that crash recovery uses."""
    sealed: dict[tuple[Stream, int], list[Digest]] = {}
    for orphan in orphans:
        if orphan.session == session and orphan.position is not None:
            sealed.setdefault(orphan.position, []).append(orphan.file)
    return sealed


async def import_metadata_archives(
    store: Store, files: ChunkFiles, secrets: Secrets, orphans: Sequence[OrphanFile]
) -> list[SessionId]:
    """Restore the records of sessions whose metadata archives are among the orphans, and return those sessions."""
    lost: dict[SessionId, float] = {}
    for orphan in orphans:
        if orphan.session is not None and await store.get("sessions", (orphan.session,)) is None:
            lost[orphan.session] = max(orphan.written, lost.get(orphan.session, 0.0))
    back = []
    for orphan in sorted((orphan for orphan in orphans if orphan.session is None), key=lambda orphan: -orphan.written):
        near = sorted(lost, key=lambda session, at=orphan.written: abs(lost[session] - at))[:TRIED_MAX]  # type: ignore[misc]
        opened = await trio.to_thread.run_sync(_decrypt_archive, files, orphan, secrets, near) if near else None
        if opened is None:
            continue
        session, rows = opened
        try:
            await store.commit([*rows, Put("files", (orphan.file,), b"")])
        except CommitConflictError:
            continue  # an older archive of a session that is restored already
        del lost[session]
        back.append(session)
    return back


def _decrypt_archive(
    files: ChunkFiles, orphan: OrphanFile, secrets: Secrets, sessions: Iterable[SessionId]
) -> tuple[SessionId, list[Put]] | None:
    """Decrypt a file as the metadata archive of one of these sessions, and return the session and its rows."""
    from node.sessions.index import metadata_archive  # it loads the replication protocol, and orphans are rare

    if orphan.size > metadata_archive.BYTES_MAX:
        return None
    try:
        data = files.read(orphan.file)
    except (KeyError, OSError):
        return None
    for session in sessions:
        for generation in reversed(range(len(secrets.masters))):
            try:
                archive = metadata_archive.unseal(data, session, secrets.session_secret(generation, session))
            except (MalformedError, UnavailableError):
                continue
            return session, metadata_archive.rows(archive, session)
    return None


async def save_orphan_totals(store: Store, orphans: Sequence[OrphanFile]) -> None:
    """Store the number and size of the orphans, so that they can be reported without a scan."""
    now = encode([len(orphans), sum(orphan.size for orphan in orphans)]) if orphans else None
    if await store.get(UNKNOWN, ()) != now:
        await store.commit([Delete(UNKNOWN, ()) if now is None else Put(UNKNOWN, (), now)])


def orphans_json(orphans: Sequence[OrphanFile]) -> OrphanSummary:
    """Return the summary of the orphans for --json."""
    sessions = sorted({orphan.session.hex() for orphan in orphans if orphan.session is not None})
    return {"files": len(orphans), "bytes": sum(orphan.size for orphan in orphans), "sessions": sessions}
