"""The file of an excerpt: a bundle of layout 4, whose chunk files hold disclosures, sealed under a fresh secret.

Nothing in it is signed afresh, and the session's secret is not in it. Source: docs/internals/formats.md, "Excerpt".
"""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from consensus.encoding import MalformedError
from consensus.records import pack, unpack, unpack_array
from pipeline.excerpts.disclosure import ByteRange, Disclosure, disclose, proving_tails
from pipeline.proofs.archive import (
    ANCHORS,
    CHUNKS,
    HANDOVER,
    RECORDS,
    TIMESTAMPS,
    VERSION_NAME,
    VERSION_READ,
    Entry,
    chunk_name,
    entries,
    excerpt_files,
    excerpt_layout,
    layout,
)
from pipeline.proofs.bundle import Fault, Verdict, verify_bundle
from pipeline.proofs.handover_record import Handover, Recipient
from pipeline.proofs.manifest import Chunk, Listing, Opening, Signed
from pipeline.proofs.repacked import encode_bundle
from pipeline.sealing.seal import ChunkAuthenticationError, SessionKeys, open_sealed, seal_into
from pipeline.sealing.sealed_file import OVERHEAD, Flags, Header, parse
from pipeline.stream import Stream

StreamRanges = Mapping[Stream, Sequence[tuple[int, int]]]
"""The start and stop of each range of bytes, as offsets in its stream."""


@dataclass(frozen=True, slots=True)
class SealedExcerpt:
    """An excerpt whose content has not been decrypted or proved yet."""

    records: Verdict
    """The verdict on the container and the session's records alone. Its `handover` is not signed."""
    files: Mapping[Chunk, memoryview]

    def decrypt(self, chunk: Chunk, secret: bytes) -> Disclosure:
        """Return a chunk's disclosure, unchecked. Raises MalformedError."""
        opening = self.records.opening
        assert opening is not None
        key = SessionKeys(opening.network, opening.session, secret).chunk(chunk.stream, chunk.index).key
        try:
            return unpack(Disclosure, open_sealed(key, self.files[chunk])[1])
        except ChunkAuthenticationError:
            raise MalformedError("it does not open under the excerpt's key") from None


def chunk_offsets(chunks: Sequence[Chunk]) -> dict[Chunk, int]:
    """Return the offset of each listed chunk in its stream."""
    ends = dict.fromkeys(Stream, 0)
    offsets = {}
    for chunk in chunks:
        offsets[chunk] = ends[chunk.stream]
        ends[chunk.stream] += chunk.plain
    return offsets


def ranges_by_chunk(chunks: Sequence[Chunk], ranges: StreamRanges) -> dict[Chunk, list[ByteRange]]:
    """Divide ranges among the chunks that they touch. Ranges that overlap or touch are joined."""
    ordered = {stream: sorted(ranges.get(stream, ())) for stream in Stream}
    divided = dict[Chunk, list[ByteRange]]()
    for chunk, offset in chunk_offsets(chunks).items():
        for first, after in ordered[chunk.stream]:
            start, stop = max(0, first - offset), min(chunk.plain, after - offset)
            if start < stop:
                parts = divided.setdefault(chunk, [])
                if parts and start <= parts[-1].stop:
                    parts[-1] = ByteRange(parts[-1].start, max(stop, parts[-1].stop))
                else:
                    parts.append(ByteRange(start, stop))
    return divided


def write_excerpt(
    bundle: bytes,
    ranges: StreamRanges,
    keys: SessionKeys,
    plaintext: Callable[[Chunk], bytes],
    recipients: Callable[[bytes], Sequence[Recipient]],
    random: Callable[[int], bytes] = os.urandom,
) -> Iterator[bytes | memoryview]:
    """Yield an excerpt of the session in `bundle`, which needs no chunks. One chunk is in memory at a time.

    `plaintext` is called once for each chunk that a range touches, and `recipients` encrypts the excerpt's fresh
    secret. Raises MalformedError for a range that no head covers.
    """
    files = {entry.name: bytes(entry.data) for entry in entries(memoryview(bundle))}
    tails = proving_tails(unpack_array(Signed, files["heads.cbor"], "heads.cbor"))
    divided = ranges_by_chunk(unpack(Listing, files["listing.cbor"]).chunks, ranges)
    fresh = SessionKeys(keys.network, keys.session, random(32))
    files[HANDOVER] = pack(Handover(keys.session, tuple(recipients(fresh.secret))))
    added = [name for name in (ANCHORS, HANDOVER, TIMESTAMPS) if name in files]
    files[VERSION_NAME] = excerpt_layout(added)

    def sealed(chunk: Chunk) -> Entry:
        position = chunk.stream, chunk.index
        plain = pack(disclose(keys.chunk(*position).commitment, plaintext(chunk), tails.get(position), divided[chunk]))
        out = memoryview(bytearray(len(plain) + OVERHEAD))
        size = seal_into(out, fresh, *position, memoryview(plain), last=False, gaps=len(divided))
        return Entry(chunk_name(chunk), out[:size])

    records = [Entry(name, memoryview(files[name])) for name in (VERSION_NAME, *RECORDS, *added)]
    return encode_bundle(chain(records, map(sealed, divided)))


def is_excerpt(archive: memoryview) -> bool:
    """Return whether an unpacked file starts as an excerpt."""
    return _declared_files(archive) is not None


def read_excerpt(archive: memoryview) -> SealedExcerpt:
    """Check everything in an excerpt that needs no key. Problems are returned as faults of its `records`."""
    added = _declared_files(archive)
    if added is None:
        return SealedExcerpt(Verdict((Fault("bundle", "this is not an excerpt"),)), {})
    verdict = Verdict(())
    try:
        listed = list(entries(archive))
        verdict = _verify_records(listed, added)
        return _check_files(verdict, listed, added)
    except MalformedError as error:
        return SealedExcerpt(replace(verdict, faults=(*verdict.faults, Fault("bundle", str(error)))), {})


def _declared_files(archive: memoryview) -> tuple[str, ...] | None:
    try:
        first = next(entries(archive), None)
    except MalformedError:
        return None
    return excerpt_files(bytes(first.data[:VERSION_READ])) if first and first.name == VERSION_NAME else None


def _verify_records(listed: Sequence[Entry], added: Sequence[str]) -> Verdict:
    """Verify the bundle without chunks from which the excerpt was made."""
    version = Entry(VERSION_NAME, memoryview(layout([name for name in added if name != HANDOVER])))
    records = [entry for entry in listed[1:] if entry.name != HANDOVER and not entry.name.startswith(CHUNKS)]
    return verify_bundle(memoryview(b"".join(encode_bundle([version, *records]))))


def _check_files(verdict: Verdict, listed: Sequence[Entry], added: Sequence[str]) -> SealedExcerpt:
    if verdict.opening is None:
        return SealedExcerpt(verdict, {})
    files = {entry.name: entry.data for entry in listed}
    chunks = {chunk: files[chunk_name(chunk)] for chunk in verdict.chunks if chunk_name(chunk) in files}
    expected = [VERSION_NAME, *RECORDS, *added, *map(chunk_name, chunks)]
    if not chunks or [entry.name for entry in listed] != expected:
        raise MalformedError("the excerpt's files are missing, unexpected or out of order")
    _check_headers(verdict.opening, chunks)
    handover = unpack(Handover, bytes(files[HANDOVER]))
    if handover.session != verdict.opening.session or not handover.recipients:
        raise MalformedError("the excerpt's key belongs to another session or has no recipients")
    return SealedExcerpt(replace(verdict, handover=handover), chunks)


def _check_headers(opening: Opening, files: Mapping[Chunk, memoryview]) -> None:
    for chunk, sealed in files.items():
        header, _ = parse(sealed)
        if header.gaps != len(files):
            raise MalformedError(f"the excerpt has {len(files)} chunks, but was exported with {header.gaps}")
        position = opening.network, opening.session, chunk.stream, chunk.index
        if header != Header(*position, header.flags & Flags.RAW, header.gaps, header.plain):
            raise MalformedError(f"the header of {chunk.name} was changed")
