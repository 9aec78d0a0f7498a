"""Chunk keys by HKDF-BLAKE2b, the nonce rule, and XChaCha20-Poly1305 over a chunk.

    session secret ── Extract(salt = session id) ─ PRK ─┬─ "lucid/chunk/v1" ‖ stream ‖ index  → key ‖ commitment key
                                                        ├─ "lucid/nonce/v1"                   → nonce key
                                                        ├─ "lucid/cut/v1"                     → seed of the cuts
                                                        └─ "lucid/journal/v1" ‖ stream ‖ index → journal key

The session secret follows from the owner's vault (node/wallet/vault, `Secrets.session_secret`).
The nonce is a keyed hash of what is sealed: the same input seals the same way, and an index that is sealed twice (after
a crash, or by a machine rolled back to a snapshot) meets another nonce unless the bytes are the same. What no journal
holds is never sealed again, and is spared that pass: its nonce is drawn (see `drawn`). XChaCha20 is run as HChaCha20 plus
OpenSSL's ChaCha20-Poly1305: byte-identical to libsodium's, and three times as fast.
Source: docs/architecture.md; RFC 5869 over HMAC-BLAKE2b-512; draft-irtf-cfrg-xchacha.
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
from pipeline.sealing.chunk import Plain, decompress, in_memory, pack
from pipeline.sealing.sealed_file import HEADER_BYTES, OVERHEAD, TAG_BYTES, Flags, Header, parse
from pipeline.stream import Stream

_POSITION: Final = struct.Struct(">BQ")
_CLOCKS: Final = struct.Struct(">QQ")
_LENGTHS: Final = struct.Struct("<QQ")
_SAMPLE_BYTES: Final = 4096
_U32: Final = 0xFFFFFFFF
_NONCE_BYTES: Final = 24
PIECE_BYTES: Final = 256 << 10
"""What is sealed at a time: it stays in the cache of one core while it is worked on."""


class ChunkAuthenticationError(LucidError):
    """The chunk does not open under its key: it was changed, or it belongs to another place or session."""


def extract(salt: bytes, secret: bytes) -> bytes:
    """HKDF-Extract over HMAC-BLAKE2b-512, 64 bytes."""
    return hmac.new(salt, secret, hashlib.blake2b).digest()


def expand(prk: bytes, info: bytes, size: int) -> bytes:
    """HKDF-Expand over HMAC-BLAKE2b-512."""
    return HKDFExpand(BLAKE2b(64), size, info).derive(prk)


@dataclass(frozen=True, slots=True)
class ChunkKey:
    """What opens one chunk, and may be handed to whoever shall see just that one."""

    key: bytes = field(repr=False)
    commitment: bytes = field(repr=False)

    @property
    def committed(self) -> Digest:
        """BLAKE3 of the commitment key, a part of the Merkle leaf: an AEAD alone would open under a false key too."""
        return Digest(blake3(self.commitment).digest())


@dataclass(frozen=True)
class SessionKeys:  # no slots: cached_property needs a dict
    """Everything that one session's secret yields."""

    network: Network
    session: SessionId
    secret: bytes = field(repr=False)

    @cached_property
    def _prk(self) -> bytes:
        return extract(self.session, self.secret)

    @cached_property
    def nonce_key(self) -> bytes:
        """Keys the hash that makes nonces; 32 bytes."""
        return expand(self._prk, b"lucid/nonce/v1", 32)

    @cached_property
    def cut_seed(self) -> bytes:
        """Keys the draw of the cuts; 32 bytes."""
        return expand(self._prk, b"lucid/cut/v1", 32)

    def chunk(self, stream: Stream, index: int) -> ChunkKey:
        """The key and the commitment key of one chunk."""
        both = expand(self._prk, b"lucid/chunk/v1" + _POSITION.pack(stream, index), 64)
        return ChunkKey(both[:32], both[32:])

    def journal(self, stream: Stream, index: int) -> tuple[bytes, bytes]:
        """The sealing key and the checking key of the journal that holds a chunk while it is open; 32 bytes each."""
        both = expand(self._prk, b"lucid/journal/v1" + _POSITION.pack(stream, index), 64)
        return both[:32], both[32:]

    def nonce(self, header: Header, payload: memoryview | bytes) -> bytes:
        """BLAKE3-keyed(nonce key, associated data ‖ payload), 24 bytes."""
        return blake3(header.associated(), key=self.nonce_key).update(payload).digest(length=_NONCE_BYTES)


def hchacha20(key: bytes, nonce: bytes) -> bytes:
    """HChaCha20: the 32-byte subkey of a 32-byte key and a 16-byte nonce (draft-irtf-cfrg-xchacha §2.2); ~70 µs."""
    state = list(struct.unpack("<16I", b"expand 32-byte k" + key + nonce))

    def quarter(a: int, b: int, c: int, d: int) -> None:
        for x, y, z, turn in ((a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7)):
            state[x] = (state[x] + state[y]) & _U32
            mixed = state[z] ^ state[x]
            state[z] = (mixed << turn | mixed >> (32 - turn)) & _U32

    for _ in range(10):
        for at in range(4):
            quarter(at, 4 + at, 8 + at, 12 + at)
        for at in range(4):
            quarter(at, 4 + (at + 1) % 4, 8 + (at + 2) % 4, 12 + (at + 3) % 4)
    return struct.pack("<8I", *state[:4], *state[12:])


def _cipher(key: bytes, nonce: bytes) -> tuple[ChaCha20Poly1305, bytes]:
    return ChaCha20Poly1305(hchacha20(key, nonce[:16])), bytes(4) + nonce[16:]


def encrypt_into(key: bytes, nonce: bytes, plain: memoryview | bytes, associated: bytes, out: memoryview) -> None:
    """XChaCha20-Poly1305 of plain into out, which is 16 bytes longer; nonce of 24 bytes."""
    cipher, short = _cipher(key, nonce)
    cipher.encrypt_into(short, plain, associated, out)


def encrypt(key: bytes, nonce: bytes, plain: memoryview | bytes, associated: bytes) -> bytes:
    """XChaCha20-Poly1305 of plain; nonce of 24 bytes."""
    cipher, short = _cipher(key, nonce)
    return cipher.encrypt(short, plain, associated)


def decrypt(key: bytes, nonce: bytes, sealed: memoryview | bytes, associated: bytes) -> bytes:
    """The plain bytes, or Unauthentic."""
    cipher, short = _cipher(key, nonce)
    try:
        return cipher.decrypt(short, sealed, associated)
    except InvalidTag:
        raise ChunkAuthenticationError from None


@dataclass(frozen=True, slots=True)
class RecordKey:
    """Seals records other than chunks: nonce ‖ XChaCha20-Poly1305, the nonce being a keyed hash of what is sealed."""

    OVERHEAD: ClassVar = _NONCE_BYTES + TAG_BYTES
    key: bytes = field(repr=False)
    nonce_key: bytes = field(repr=False)

    @classmethod
    def derive(cls, salt: bytes, secret: bytes, label: bytes) -> "RecordKey":
        """Both keys, out of a secret, for what the label names."""
        both = expand(extract(salt, secret), label, 64)
        return cls(both[:32], both[32:])

    def seal(self, plain: bytes, associated: bytes) -> bytes:
        """OVERHEAD bytes more than plain; the same for the same."""
        nonce = blake3(plain, key=self.nonce_key).digest(length=_NONCE_BYTES)
        return nonce + encrypt(self.key, nonce, plain, associated)

    def open(self, sealed: bytes, associated: bytes) -> bytes:
        """The plain bytes; sealed has at least OVERHEAD bytes. Raises Unauthentic."""
        return decrypt(self.key, sealed[:_NONCE_BYTES], memoryview(sealed)[_NONCE_BYTES:], associated)

    def open_into(self, sealed: bytes, associated: bytes, out: memoryview) -> memoryview:
        """As `open`, into the beginning of a buffer that is used again: half the time of a new one. Raises Unauthentic."""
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
    """Seal a payload into out, and give how many bytes of it the file takes, and the file's BLAKE3.

    Byte-identical to `encrypt` of the whole payload. Each piece is enciphered, authenticated and hashed while the
    processor's cache holds it: a tenth cheaper than three passes over memory.
    """
    cipher = Cipher(ChaCha20(hchacha20(key, nonce[:16]), bytes(8) + nonce[16:]), mode=None).encryptor()
    tag, associated = Poly1305(cipher.update(bytes(64))[:32]), header.associated()
    tag.update(associated + bytes(-len(associated) % 16))
    out[:HEADER_BYTES] = header.spell(nonce)
    file, end = blake3(out[:HEADER_BYTES]), HEADER_BYTES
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


def _pieces(payload: Plain) -> Iterator[memoryview]:
    """A payload in pieces that end where the file's own pieces do, so that BLAKE3 meets whole subtrees."""
    at, end = 0, PIECE_BYTES - HEADER_BYTES
    while at < payload.size:
        yield payload.read(at, min(end, payload.size) - at)
        at, end = end, end + PIECE_BYTES


def drawn(payload: Plain) -> bytes:
    """What makes a nonce that was never met before: random bytes, the clocks, and three samples of what is sealed.

    A virtual machine that is put back with its memory can repeat its randomness; it meets another nanosecond then, and
    other bytes, in which a recording differs everywhere.
    """
    hasher = blake3(os.urandom(32) + _CLOCKS.pack(time.time_ns(), time.perf_counter_ns()))
    for at in (0, payload.size // 2, max(0, payload.size - _SAMPLE_BYTES)):
        hasher.update(payload.read(at, min(_SAMPLE_BYTES, payload.size - at)))
    return hasher.digest()


def seal(
    out: memoryview,
    keys: SessionKeys,
    place: tuple[Stream, int],
    plain: Plain,
    *,
    last: bool,
    gaps: int,
    draw: bool = False,
) -> tuple[int, Digest]:
    """Seal a chunk into out, and give how many bytes of it the file takes, and the file's BLAKE3.

    `out` holds at least the plain length + OVERHEAD bytes. The same arguments give the same bytes, unless the nonce is to
    be drawn, which spares a pass over the payload. Releases the GIL for all but microseconds at a time.
    """
    packed = pack(plain, always=place[0] is Stream.AUDIT)
    payload = plain if packed is None else in_memory(memoryview(packed))
    flags = (Flags.LAST if last else Flags.NONE) | (Flags.RAW if packed is None else Flags.NONE)
    header = Header(keys.network, keys.session, *place, flags, gaps, plain.size)
    nonce = keys.nonce(header, drawn(payload) if draw else payload.read(0, payload.size))
    return seal_pieces(out, keys.chunk(*place).key, header, nonce, _pieces(payload))


def seal_into(
    out: memoryview, keys: SessionKeys, stream: Stream, index: int, plain: memoryview, *, last: bool, gaps: int
) -> int:
    """`seal` for plain bytes in memory: how many bytes of out the sealed chunk takes. The same arguments, the same bytes."""
    return seal(out, keys, (stream, index), in_memory(plain), last=last, gaps=gaps)[0]


def open_sealed(key: bytes, sealed: memoryview | bytes) -> tuple[Header, bytes]:
    """The header and the plain bytes of a sealed chunk.

    Raises Malformed for what is not in the format, Unauthentic for what does not open under the key.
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


# Names of earlier releases.
Unauthentic = ChunkAuthenticationError
