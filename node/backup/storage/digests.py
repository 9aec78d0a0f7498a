"""A compact table of digests: a million chunks take 20 MB, where a dict of their names takes 250 MB."""

import re
import struct
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

_KEY_BYTES: Final = 16
"""The prefix of a digest that is stored. All digests here are BLAKE3 hashes, so 128 bits do not collide."""
_ENTRY_BYTES: Final = _KEY_BYTES + 4
_ENTRY: Final = re.compile(b".{%d}" % _ENTRY_BYTES, re.DOTALL)
_SIZE_MAX: Final = (1 << 32) - 1


class DigestTable:
    """A mapping from digests to sizes. `entries` is the output of `dump`."""

    def __init__(self, entries: bytes | memoryview = b"") -> None:
        self._buckets = defaultdict[int, bytearray](bytearray)
        for (entry,) in struct.iter_unpack(f"{_ENTRY_BYTES}s", entries):
            self._buckets[_number(entry)] += entry

    def __len__(self) -> int:
        return sum(map(len, self._buckets.values())) // _ENTRY_BYTES

    def __contains__(self, digest: object) -> bool:
        return isinstance(digest, bytes) and self.get(digest) is not None

    def get(self, digest: bytes) -> int | None:
        """Return the size that is stored for a digest, or None."""
        bucket = self._buckets.get(_number(digest))
        if bucket is None or (at := _find(bucket, digest)) < 0:
            return None
        return int.from_bytes(bucket[at + _KEY_BYTES : at + _ENTRY_BYTES], "big")

    def put(self, digest: bytes, size: int = 0) -> None:
        """Store a size for a digest, replacing an earlier one."""
        self.discard(digest)
        self._buckets[_number(digest)].extend(digest[:_KEY_BYTES] + min(size, _SIZE_MAX).to_bytes(4, "big"))

    def discard(self, digest: bytes) -> None:
        """Remove a digest if it is present."""
        bucket = self._buckets.get(_number(digest))
        if bucket is not None and (at := _find(bucket, digest)) >= 0:
            del bucket[at : at + _ENTRY_BYTES]

    def entries(self) -> Iterator[tuple[bytes, int]]:
        """Yield the stored prefix of each digest, and its size."""
        for bucket in self._buckets.values():
            for at in range(0, len(bucket), _ENTRY_BYTES):
                middle = at + _KEY_BYTES
                yield bytes(bucket[at:middle]), int.from_bytes(bucket[middle : at + _ENTRY_BYTES], "big")

    def dump(self) -> bytes:
        """Serialise the table."""
        return b"".join(self._buckets.values())

    def shard(self, first_byte: int) -> list[bytes]:
        """Return the serialised entries whose digests start with a byte, in no particular order."""
        numbers = range(first_byte << 6, (first_byte + 1) << 6)
        return _ENTRY.findall(b"".join([self._buckets.get(number, b"") for number in numbers]))

    def matches(self, first_byte: int, names: list[str], sizes: list[int] | None) -> bool:
        """Return whether the digests that start with a byte are exactly these names, with any given sizes."""
        keys = [name[: 2 * _KEY_BYTES] for name in names]
        if sizes is None:
            return set(keys) == {entry[:_KEY_BYTES].hex() for entry in self.shard(first_byte)}
        expected = {f"{key}{size:08x}" for key, size in zip(keys, sizes, strict=True)}
        return expected == set(map(bytes.hex, self.shard(first_byte)))


def _number(digest: bytes | memoryview) -> int:
    return digest[0] << 6 | digest[1] >> 2


def _find(bucket: bytearray, digest: bytes) -> int:
    at = bucket.find(key := digest[:_KEY_BYTES])
    while at > 0 and at % _ENTRY_BYTES:
        at = bucket.find(key, at + 1)
    return at
