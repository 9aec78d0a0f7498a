"""A set of rows with hashes as keys that is too large for memory, in nameless files, which no crash leaves behind.

    key ──→ Bloom filter of a fixed size ── perhaps known ──→ search the keys with the same first byte

The filter only saves reading: every answer is exact.
"""

import mmap
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Final

FILTER_BYTES: Final = 32 << 20
"""With the 11 million rows of ten years, about one new key in a thousand needs a search."""
BUFFER_BYTES: Final = 32 << 10
"""Each of the 512 files is created only when it exceeds this size, so a small set needs no disk."""
_KEY: Final = 32
_LENGTH: Final = 4
_BITS: Final = [1 << byte % 64 for byte in range(256)]


class RowSpool:
    """Rows that are added in any order and read in the order of their keys. Methods raise OSError.

    `folder` is where the files are kept (default: the system's temporary directory).
    """

    def __init__(self, folder: Path | None) -> None:
        self._filter = memoryview(mmap.mmap(-1, FILTER_BYTES, mmap.MAP_PRIVATE)).cast("Q")
        directory = None if folder is None else str(folder)
        self._keys, self._values = (
            [SpooledTemporaryFile(BUFFER_BYTES, dir=directory) for _ in range(256)]  # noqa: SIM115 - see `close`
            for _ in range(2)
        )
        self.size = 0
        """The total length of the values."""

    def close(self) -> None:
        """Delete the files."""
        self._filter.release()
        for file in (*self._keys, *self._values):
            with suppress(OSError):  # a full disk refuses the rest of a buffer, which is not needed any more
                file.close()

    def _bits(self, key: bytes) -> tuple[int, int]:
        """Return the index of a key's word in the filter, and the key's bits in that word."""
        index = int.from_bytes(key[1:5], "big") % len(self._filter)
        return index, _BITS[key[5]] | _BITS[key[6]] | _BITS[key[7]] | _BITS[key[8]] | _BITS[key[9]]

    def add(self, key: bytes, value: bytes = b"") -> None:
        """Add a row with a new key. Without a value, only the key is kept."""
        index, bits = self._bits(key)
        self._filter[index] |= bits
        self._keys[key[0]].write(key)
        if value:
            self._values[key[0]].write(len(value).to_bytes(_LENGTH, "big") + value)
            self.size += len(value)

    def __contains__(self, key: bytes) -> bool:
        if len(key) != _KEY:
            return False
        index, bits = self._bits(key)
        if self._filter[index] & bits != bits:
            return False
        self._keys[key[0]].seek(0)
        keys = self._keys[key[0]].read()
        at = keys.find(key)
        while at > 0 and at % _KEY:
            at = keys.find(key, at + 1)
        return at >= 0

    def drain(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows, which must all have values, in order. Their disk space is freed meanwhile."""
        for keys, values in zip(self._keys, self._values, strict=True):
            rows = []
            with keys, values:
                keys.seek(0)
                values.seek(0)
                while key := keys.read(_KEY):
                    rows.append((key, values.read(int.from_bytes(values.read(_LENGTH), "big"))))
            yield from sorted(rows)
