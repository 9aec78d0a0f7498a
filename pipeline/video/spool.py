"""A temporary file for plaintext that is too large for memory. It has no name, and its key exists only in memory."""

import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from consensus.errors import LucidError

_NONCE_BYTES: Final = 12


class SpoolError(LucidError):
    """The temporary file cannot be created or written."""

    def __init__(self, directory: Path, cause: OSError) -> None:
        super().__init__(f"a temporary file in {directory} cannot be written")
        self.cause = cause


class Spool:
    """Encrypted parts that are appended once and can then be read any number of times. Raises SpoolError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._cipher = ChaCha20Poly1305(ChaCha20Poly1305.generate_key())
        self._sizes = list[int]()
        try:
            self._file = tempfile.TemporaryFile(dir=directory)  # noqa: SIM115 - closed by `close`
        except OSError as error:
            raise SpoolError(directory, error) from error

    def close(self) -> None:
        """Delete the file."""
        with suppress(OSError):  # closing repeats a write that has failed
            self._file.close()

    def append(self, part: bytes) -> None:
        """Encrypt and store a part."""
        sealed = self._cipher.encrypt(len(self._sizes).to_bytes(_NONCE_BYTES), part, None)
        try:
            self._file.write(sealed)
            self._file.flush()
        except OSError as error:
            raise SpoolError(self._directory, error) from error
        self._sizes.append(len(sealed))

    def parts(self) -> Iterator[bytes]:
        """Yield the parts from the start."""
        offset = 0
        for number, size in enumerate(self._sizes):
            self._file.seek(offset)
            yield self._cipher.decrypt(number.to_bytes(_NONCE_BYTES), self._file.read(size), None)
            offset += size
