"""Decrypts sealed chunks to the recorded stream. Each chunk is verified before any of its bytes are returned."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from pipeline.proofs.manifest import Chunk, Opening, Tail
from pipeline.sealing.seal import ChunkAuthenticationError, SessionKeys, open_sealed
from pipeline.sealing.sealed_file import Flags
from pipeline.stream import Stream

Repair = Callable[[], str]
"""Tries to replace a session's damaged or missing chunks, and returns the advice for the user if one is still bad."""


class DamagedChunkError(LucidError):
    """A chunk is missing, was modified, or cannot be decrypted with the session's key."""

    def __init__(self, chunk: str, reason: str) -> None:
        super().__init__(f"{chunk} cannot be played: {reason}")
        self.chunk = chunk
        self.reason = reason


def open_chunk(opening: Opening, chunk: Chunk, sealed: bytes | memoryview, keys: SessionKeys) -> bytes:
    """Verify and decrypt a chunk. Raises DamagedChunkError unless its hash, key and header match the listing."""
    if blake3(sealed).digest() != chunk.file:
        raise DamagedChunkError(chunk.name, "its bytes are not those that were sealed")
    key = keys.chunk(chunk.stream, chunk.index)
    if key.committed != chunk.commitment:
        raise DamagedChunkError(chunk.name, "it was sealed under another session's key")
    try:
        header, plain = open_sealed(key.key, sealed)
    except (ChunkAuthenticationError, MalformedError) as error:
        raise DamagedChunkError(chunk.name, str(error) or "it does not open under the session's key") from error
    stated = (opening.network, opening.session, chunk.stream, chunk.index, chunk.flags, chunk.gaps, chunk.plain)
    if (header.network, header.session, header.stream, header.index, header.flags, header.gaps, header.plain) != stated:
        raise DamagedChunkError(chunk.name, "its header says otherwise than the listing")
    return plain


def read_chunk(
    opening: Opening,
    chunk: Chunk,
    read: Callable[[Chunk], bytes | memoryview],
    keys: SessionKeys,
    repair: Repair | None = None,
) -> bytes:
    """Fetch, verify and decrypt a chunk. Raises DamagedChunkError if it is damaged or missing, even after `repair`."""
    if repair is not None:
        with suppress(DamagedChunkError):
            return read_chunk(opening, chunk, read, keys)
        advice = repair()
        try:
            return read_chunk(opening, chunk, read, keys)
        except DamagedChunkError as error:
            raise DamagedChunkError(error.chunk, f"{error.reason}; {advice}") from error
    try:
        sealed = read(chunk)
    except (KeyError, FileNotFoundError) as error:
        raise DamagedChunkError(chunk.name, "it is missing") from error
    except OSError as error:
        raise DamagedChunkError(chunk.name, f"it cannot be read ({error.strerror or error})") from error
    return open_chunk(opening, chunk, sealed, keys)


def holds(tail: Tail, plain: bytes, keys: SessionKeys) -> bool:
    """Return whether a chunk's plaintext starts with the bytes whose hash was signed while it was being filled."""
    if len(plain) < tail.size:
        return False
    key = keys.chunk(tail.stream, tail.index).commitment
    return blake3(memoryview(plain)[: tail.size], key=key).digest() == tail.digest


def stream_bytes(
    opening: Opening,
    chunks: Sequence[Chunk],
    stream: Stream,
    secret: bytes,
    read: Callable[[Chunk], bytes | memoryview],
    tails: Sequence[Tail] = (),
    *,
    so_far: bool = False,
    repair: Repair | None = None,
) -> Iterator[bytes]:
    """Yield a stream's plaintext one chunk at a time. Raises DamagedChunkError at the first bad or missing chunk.

    The chunks must be consecutive from index 0 and end with one flagged LAST. With `so_far`, the stream is still being
    recorded and may end with any chunk.
    """
    keys = SessionKeys(opening.network, opening.session, secret)
    tails_of = defaultdict[tuple[Stream, int], set[Tail]](set)
    for tail in tails:
        tails_of[tail.stream, tail.index].add(tail)
    index = 0
    ended = False
    for chunk in chunks:
        if chunk.stream is stream:
            if ended or chunk.index != index:
                raise DamagedChunkError(f"{stream.name.lower()}/{index}", f"{chunk.name} is listed in its place")
            plain = read_chunk(opening, chunk, read, keys, repair)
            if not all(holds(tail, plain, keys) for tail in tails_of[stream, index]):
                raise DamagedChunkError(
                    chunk.name, "its content does not match a head that was signed during the recording"
                )
            yield plain
            index = index + 1
            ended = bool(chunk.flags & Flags.LAST)
    if not ended and not so_far:
        raise DamagedChunkError(
            f"{stream.name.lower()}/{index}", "it is missing, and the previous chunk is not the stream's last"
        )


# Aliases from earlier releases.
Damaged = DamagedChunkError
