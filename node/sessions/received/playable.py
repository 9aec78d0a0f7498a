"""Whether a session can be played here now. An archive signs a receipt for a recording only then."""

from collections.abc import Iterable

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.exits import CheckFailedError
from node.sessions.keys.key_restore_test import derives_keys_of
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading
from node.sessions.records import has_recording, load
from node.store.chunks.files import ChunkFiles
from node.store.reading import has_store
from node.wallet.vault import Secrets
from pipeline.proofs.bundle import find_chunk_fault, verify
from pipeline.proofs.manifest import Chunk, Opening


def is_intact(files: ChunkFiles, opening: Opening, chunk: Chunk) -> bool:
    """Read a chunk, and return whether it is as its record says. Raises UnavailableError if its storage is away."""
    try:
        return find_chunk_fault(opening, chunk, files.read(chunk.file)) is None
    except (KeyError, OSError):
        return False


def are_intact(files: ChunkFiles, opening: Opening, chunks: Iterable[Chunk]) -> bool:
    """Return whether `is_intact` holds for all chunks."""
    return all(is_intact(files, opening, chunk) for chunk in chunks)


def is_playable(local: LocalSessions, secrets: Secrets, session: SessionId, *, read_offloaded: bool = True) -> bool:
    """Return whether a session's records verify, its key fits, and each chunk reads back. Blocks; raises CommandError.

    Without `read_offloaded`, a chunk at `store.chunks_to` counts as intact: it was read back when it was moved there.
    """
    if not has_store(local.records.store):
        return False
    with open_for_reading(local.records) as reader:
        try:
            kept = load(reader, session) if has_recording(reader.get, session) else None
            if kept is None or kept.manifest_bytes is None or not derives_keys_of(secrets, kept):
                return False
        except (MalformedError, CheckFailedError):
            return False
    if any(fault.part != "incident" for fault in verify(kept.evidence(None)).faults):
        return False
    files = local.open_chunks()
    unread = [one for one in kept.chunks if read_offloaded or files.is_local(one.file) or not files.has(one.file)]
    return are_intact(files, kept.opening, unread)
