"""Chunk encryption: key derivation with HKDF-BLAKE2b, nonce derivation, and XChaCha20-Poly1305.

    session secret ── Extract(salt = session id) ─ PRK ─┬─ "lucid/chunk/v1" ‖ stream ‖ index  → key ‖ commitment key
                                                        ├─ "lucid/nonce/v1"                   → nonce key
                                                        ├─ "lucid/cut/v1"                     → seed of the chunk sizes
                                                        └─ "lucid/journal/v1" ‖ stream ‖ index → journal key

The session secret is derived from the owner's vault (`Secrets.session_secret` in node.wallet.vault).

The nonce is a keyed hash of the payload, so sealing is deterministic. If an index is sealed twice (after a crash, or
after a rollback to a snapshot), the nonce differs unless the data is identical. A chunk without a journal is never
sealed again, so it skips that pass and uses a random nonce (see `nonce_entropy`).

XChaCha20 is implemented as HChaCha20 plus OpenSSL's ChaCha20-Poly1305. The output is identical to libsodium's, and it
is three times as fast. Source: docs/internals/architecture.md; RFC 5869 over HMAC-BLAKE2b-512; draft-irtf-cfrg-xchacha.
"""

import hashlib
import hmac
import os
import struct
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import ClassVar, Final

from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.ciphers.algorithms import ChaCha20
from cryptography.hazmat.primitives.hashes import BLAKE2b
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand
from cryptography.hazmat.primitives.poly1305 import Poly1305

from consensus.errors import LucidError
from consensus.ids import Digest, Network, SessionId
from pipeline.sealing.chunk import Plaintext, decompress, in_memory, pack
from pipeline.sealing.sealed_file import HEADER_BYTES, OVERHEAD, TAG_BYTES, Flags, Header, parse
from pipeline.stream import Stream

_POSITION: Final = struct.Struct(">BQ")
_CLOCKS: Final = struct.Struct(">QQ")
_LENGTHS: Final = struct.Struct("<QQ")
_TWO_ROWS: Final = struct.Struct("<8I")
_SAMPLE_BYTES: Final = 4096
_U32: Final = 0xFFFFFFFF
_NONCE_BYTES: Final = 24
PIECE_BYTES: Final = 256 << 10
"""The amount sealed in one step, small enough to stay in one core's cache."""


class ChunkAuthenticationError(LucidError):
    """A chunk failed authentication: it was modified, or belongs to another position or session."""


def extract(salt: bytes, secret: bytes) -> bytes:
    """Compute HKDF-Extract with HMAC-BLAKE2b-512. The result has 64 bytes."""
    return hmac.new(salt, secret, hashlib.blake2b).digest()


def expand(prk: bytes, info: bytes, size: int) -> bytes:
    """Compute HKDF-Expand with HMAC-BLAKE2b-512."""
    return HKDFExpand(BLAKE2b(64), size, info).derive(prk)


@dataclass(frozen=True, slots=True)
class ChunkKey:
    """The encryption key and the commitment key of one chunk. Sharing them discloses only that chunk."""

    key: bytes = field(repr=False)
    commitment: bytes = field(repr=False)

    @property
    def committed(self) -> Digest:
        """BLAKE3 of the commitment key. It is part of the Merkle leaf, because the AEAD alone is not key-committing."""
        return Digest(blake3(self.commitment).digest())


@dataclass(frozen=True)
class SessionKeys:  # no slots: cached_property needs a dict
    """The keys derived from one session's secret."""

    network: Network
    session: SessionId
    secret: bytes = field(repr=False)

    @cached_property
    def _prk(self) -> bytes:
        return extract(self.session, self.secret)

    @cached_property
    def nonce_key(self) -> bytes:
        """The 32-byte key of the hash that derives nonces."""
        return expand(self._prk, b"lucid/nonce/v1", 32)

    @cached_property
    def cut_seed(self) -> bytes:
        """The 32-byte seed from which chunk sizes are derived."""
        return expand(self._prk, b"lucid/cut/v1", 32)

    def chunk(self, stream: Stream, index: int) -> ChunkKey:
        """Derive the encryption key and the commitment key of a chunk."""
        both = expand(self._prk, b"lucid/chunk/v1" + _POSITION.pack(stream, index), 64)
        return ChunkKey(both[:32], both[32:])

    def journal(self, stream: Stream, index: int) -> tuple[bytes, bytes]:
        """Derive the encryption key and the check key of a chunk's journal, 32 bytes each."""
        both = expand(self._prk, b"lucid/journal/v1" + _POSITION.pack(stream, index), 64)
        return both[:32], both[32:]

    def nonce(self, header: Header, payload: memoryview | bytes) -> bytes:
        """Derive a 24-byte nonce: BLAKE3-keyed(nonce key, associated data ‖ payload)."""
        return blake3(header.associated(), key=self.nonce_key).update(payload).digest(length=_NONCE_BYTES)


def hchacha20(key: bytes, nonce: bytes) -> bytes:
    """Derive the 32-byte HChaCha20 subkey of a 32-byte key and a 16-byte nonce (draft-irtf-cfrg-xchacha §2.2).

    The subkey is the first and the last row of ChaCha20's state after its rounds. A block of the key stream is that
    state plus the initial one, whose first and last rows are the constant and the nonce. Subtracting them lets OpenSSL
    run the rounds, which is twenty times as fast as Python.
    """
    block = Cipher(ChaCha20(key, nonce), mode=None).encryptor().update(bytes(64))
    sums = _TWO_ROWS.unpack(block[:16] + block[48:])
    initial = _TWO_ROWS.unpack(b"expand 32-byte k" + nonce)
    return _TWO_ROWS.pack(*[(word - added) & _U32 for word, added in zip(sums, initial, strict=True)])


def _cipher(key: bytes, nonce: bytes) -> tuple[ChaCha20Poly1305, bytes]:
    return ChaCha20Poly1305(hchacha20(key, nonce[:16])), bytes(4) + nonce[16:]


def encrypt_into(key: bytes, nonce: bytes, plain: memoryview | bytes, associated: bytes, out: memoryview) -> None:
    """Encrypt with XChaCha20-Poly1305 and a 24-byte nonce into `out`, which must be 16 bytes longer than `plain`."""
    cipher, short = _cipher(key, nonce)
    cipher.encrypt_into(short, plain, associated, out)


def encrypt(key: bytes, nonce: bytes, plain: memoryview | bytes, associated: bytes) -> bytes:
    """Encrypt with XChaCha20-Poly1305 and a 24-byte nonce."""
    cipher, short = _cipher(key, nonce)
    return cipher.encrypt(short, plain, associated)


def decrypt(key: bytes, nonce: bytes, sealed: memoryview | bytes, associated: bytes) -> bytes:
    """Decrypt with XChaCha20-Poly1305. Raises ChunkAuthenticationError."""
    cipher, short = _cipher(key, nonce)
    try:
        return cipher.decrypt(short, sealed, associated)
    except InvalidTag:
        raise ChunkAuthenticationError from None


@dataclass(frozen=True, slots=True)
class RecordKey:
    """Keys for encrypting records other than chunks as nonce ‖ XChaCha20-Poly1305, with a keyed hash as the nonce."""

    OVERHEAD: ClassVar = _NONCE_BYTES + TAG_BYTES
    key: bytes = field(repr=False)
    nonce_key: bytes = field(repr=False)

    @classmethod
    def derive(cls, salt: bytes, secret: bytes, label: bytes) -> "RecordKey":
        """Derive both keys from a secret. `label` separates the purposes."""
        both = expand(extract(salt, secret), label, 64)
        return cls(both[:32], both[32:])

    def seal(self, plain: bytes, associated: bytes) -> bytes:
        """Encrypt deterministically. The result is OVERHEAD bytes longer than `plain`."""
        nonce = blake3(plain, key=self.nonce_key).digest(length=_NONCE_BYTES)
        return nonce + encrypt(self.key, nonce, plain, associated)

    def open(self, sealed: bytes, associated: bytes) -> bytes:
        """Decrypt `sealed`, which must have at least OVERHEAD bytes. Raises ChunkAuthenticationError."""
        return decrypt(self.key, sealed[:_NONCE_BYTES], memoryview(sealed)[_NONCE_BYTES:], associated)

    def open_into(self, sealed: bytes, associated: bytes, out: memoryview) -> memoryview:
        """Decrypt like `open`, but into the start of a reusable buffer, which takes half the time."""
        cipher, short = _cipher(self.key, sealed[:_NONCE_BYTES])
        plain = out[: len(sealed) - self.OVERHEAD]
        try:
            cipher.decrypt_into(short, memoryview(sealed)[_NONCE_BYTES:], associated, plain)
        except InvalidTag:
            raise ChunkAuthenticationError from None
        return plain


def seal_pieces(
    out: memoryview, key: bytes, header: Header, nonce: bytes, pieces: Iterable[memoryview]
) -> tuple[int, Digest]:
    """Encrypt a payload into `out`, and return the size and BLAKE3 of the sealed file.

    The ciphertext is identical to that of `encrypt`. Each piece is encrypted, authenticated and hashed while it is in
    the CPU cache, which is 10 % cheaper than three passes over memory.
    """
    cipher = Cipher(ChaCha20(hchacha20(key, nonce[:16]), bytes(8) + nonce[16:]), mode=None).encryptor()
    tag = Poly1305(cipher.update(bytes(64))[:32])
    associated = header.associated()
    tag.update(associated + bytes(-len(associated) % 16))
    out[:HEADER_BYTES] = header.spell(nonce)
    file = blake3(out[:HEADER_BYTES])
    end = HEADER_BYTES
    for piece in pieces:
        done = out[end : end + len(piece)]
        cipher.update_into(piece, done)
        tag.update(done)
        file.update(done)
        end += len(piece)
    size = end - HEADER_BYTES
    tag.update(bytes(-size % 16) + _LENGTHS.pack(len(associated), size))
    out[end : end + TAG_BYTES] = tag.finalize()
    file.update(out[end : end + TAG_BYTES])
    return end + TAG_BYTES, Digest(file.digest())


def _pieces(payload: Plaintext) -> Iterator[memoryview]:
    """Split a payload into blocks that are aligned in the sealed file, so that BLAKE3 hashes whole subtrees."""
    at = 0
    end = PIECE_BYTES - HEADER_BYTES
    while at < payload.size:
        yield payload.read(at, min(end, payload.size) - at)
        at = end
        end = end + PIECE_BYTES


def nonce_entropy(payload: Plaintext) -> bytes:
    """Return a unique input for a nonce: a hash of random bytes, the clocks and three samples of the payload.

    A virtual machine restored with its memory can repeat its random bytes. The nanosecond clocks and the recorded data
    still differ.
    """
    hasher = blake3(os.urandom(32) + _CLOCKS.pack(time.time_ns(), time.perf_counter_ns()))
    for at in (0, payload.size // 2, max(0, payload.size - _SAMPLE_BYTES)):
        hasher.update(payload.read(at, min(_SAMPLE_BYTES, payload.size - at)))
    return hasher.digest()


def seal(
    out: memoryview,
    keys: SessionKeys,
    position: tuple[Stream, int],
    plain: Plaintext,
    *,
    last: bool,
    gaps: int,
    draw: bool = False,
    is_padded: bool = False,
) -> tuple[int, Digest]:
    """Seal a chunk into `out`, and return the size and BLAKE3 of the sealed file.

    `out` must hold the plaintext length plus OVERHEAD. The result is deterministic unless `draw` is set, which uses a
    random nonce and saves a pass over the payload. The GIL is held only for microseconds at a time.
    A chunk that `is_padded` is always compressed, because samples of it can miss the filler.
    """
    packed = pack(plain, always=is_padded or position[0] is Stream.AUDIT)
    payload = plain if packed is None else in_memory(memoryview(packed))
    flags = (Flags.LAST if last else Flags.NONE) | (Flags.RAW if packed is None else Flags.NONE)
    header = Header(keys.network, keys.session, *position, flags, gaps, plain.size)
    nonce = keys.nonce(header, nonce_entropy(payload) if draw else payload.read(0, payload.size))
    return seal_pieces(out, keys.chunk(*position).key, header, nonce, _pieces(payload))


def seal_into(
    out: memoryview, keys: SessionKeys, stream: Stream, index: int, plain: memoryview, *, last: bool, gaps: int
) -> int:
    """Seal an in-memory plaintext deterministically into `out`, and return the size of the sealed file."""
    return seal(out, keys, (stream, index), in_memory(plain), last=last, gaps=gaps)[0]


def open_sealed(key: bytes, sealed: memoryview | bytes) -> tuple[Header, bytes]:
    """Decrypt a sealed chunk, and return its header and plaintext.

    Raises MalformedError for an invalid format, and ChunkAuthenticationError if authentication fails.
    """
    header, nonce = parse(sealed)
    payload = decrypt(key, nonce, memoryview(sealed)[HEADER_BYTES:], header.associated())
    return header, payload if header.flags & Flags.RAW else decompress(payload, header.plain)


__all__ = [
    "OVERHEAD",
    "TAG_BYTES",
    "ChunkKey",
    "SessionKeys",
    "Unauthentic",
    "decrypt",
    "encrypt_into",
    "open_sealed",
    "seal",
    "seal_into",
]


# Aliases from earlier releases.
Unauthentic = ChunkAuthenticationError
