"""Streaming export of a closed session as a proof bundle (pipeline/proofs/archive), for a file or a download."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from blake3 import blake3

from consensus import merkle
from consensus.encoding import encode
from node.exits import CheckFailedError, reason
from node.sessions.local import LocalSessions
from node.sessions.onchain.verdict import anchored_level, anchoring_network, first_voters
from node.sessions.records import SessionRecords
from pipeline.proofs.archive import FORWARDED, VERSION_NAME, chunk_name, end, header, layout, padding
from pipeline.proofs.bundle import Fault, verify, with_deletion
from pipeline.proofs.manifest import Chunk, render
from pipeline.sealing.restore import Repair
from pipeline.stores import ChunkSource


def check_records(local: LocalSessions, kept: SessionRecords, anchors: bytes | None, deletion: bytes | None) -> str:
    """Verify the records of a bundle as its recipient will, without the chunks, and return its anchoring level.

    Raises CheckFailedError.
    """
    level, faults = record_faults(local, kept, anchors, deletion)
    if faults:
        raise CheckFailedError(
            f"the records of session {kept.opening.session.hex()[:12]} are damaged ({faults[0].reason}), "
            "so nothing was "
            "exported: restore them from a backup"
        )
    return level


def record_faults(
    local: LocalSessions, kept: SessionRecords, anchors: bytes | None, deletion: bytes | None
) -> tuple[str, list[Fault]]:
    """Return the anchoring level of a closed session's stored records, and the damage in them."""
    level = "none"
    verdict = replace(verify(kept.evidence(None)), anchors=anchors)
    if deletion is not None:
        verdict = with_deletion(verdict, deletion, kept.holder)
    # An incident that the manifest itself records is part of the session's history, and is exported with it.
    faults = [fault for fault in verdict.faults if fault.part != "incident"]
    if not faults and anchors is not None:
        first = first_voters(anchors)
        terms = anchoring_network(local, anchors, kept.opening.network)
        anchored = anchored_level(verdict, terms, trusted=None if first is None else {first})
        level = anchored.level
        faults += [] if anchored.fault is None else [anchored.fault]
    return level, faults


def deletion_in_proof(kept: SessionRecords, deletion: bytes | None) -> bytes | None:
    """Return the deletion that a session's proof contains, given the one in the library.

    A verifier accepts only the recorder's, which does not count while this library has its own copy.
    """
    if deletion is None or kept.received is None:
        return deletion
    return kept.received.source_deletion or None


def intact_chunk(chunks: ChunkSource, chunk: Chunk, repair: Repair | None = None) -> bytes:
    """Read a chunk and check its hash, with one attempt to repair it. Raises CheckFailedError, UnavailableError."""
    try:
        if blake3(data := chunks.read(chunk.file)).digest() == chunk.file:
            return data
        problem = "is damaged in this data directory"
    except KeyError:
        problem = "is missing from this data directory"
    except OSError as error:
        problem = f"cannot be read ({reason(error)})"
    if repair is None:
        raise CheckFailedError(f"{chunk.name} {problem}, so no bundle with chunks was created")
    advice = repair()
    try:
        return intact_chunk(chunks, chunk)
    except CheckFailedError as error:
        raise CheckFailedError(f"{error}: {advice}") from None


def bundle(
    kept: SessionRecords, added: Mapping[str, bytes], chunks: ChunkSource | None, repair: Repair | None = None
) -> Iterator[bytes]:
    """Yield a bundle: the session's records, the `added` optional files, and the chunks if a source is given.

    Raises the errors of `intact_chunk`.
    """
    evidence = kept.evidence(None)
    manifest = kept.manifest
    assert manifest is not None
    records = {
        VERSION_NAME: layout([name for name in added if name != FORWARDED]),
        "opening.cbor": evidence.opening,
        "heads.cbor": evidence.heads,
        "listing.cbor": evidence.listing,
        "proofs.cbor": proofs(kept.chunks),
        "manifest.cbor": evidence.manifest,
        "manifest.json": render(kept.opening, manifest).encode(),
        **added,
    }
    for name, data in records.items():
        yield from _entry(name, data)
    if chunks is not None:
        for chunk in kept.chunks:
            yield from _entry(chunk_name(chunk), intact_chunk(chunks, chunk, repair))
    yield end()


def bundle_size(kept: SessionRecords, added: Mapping[str, bytes], *, with_chunks: bool) -> int:
    """Return the size of a bundle in bytes, without reading its chunks."""
    chunks = kept.chunks if with_chunks else ()
    sealed = sum(len(header(chunk_name(chunk), chunk.size)) + chunk.size + len(padding(chunk.size)) for chunk in chunks)
    return sum(map(len, bundle(kept, added, None))) + sealed


def proofs(chunks: Sequence[Chunk]) -> bytes:
    """Return the inclusion proofs of all chunks in the bundle encoding."""
    return encode([list(proof) for proof in merkle.prove_all([chunk.leaf() for chunk in chunks])])


def _entry(name: str, data: bytes) -> tuple[bytes, bytes, bytes]:
    return header(name, len(data)), data, padding(len(data))
