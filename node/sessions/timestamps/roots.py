"""The root certificates for timestamps that a user supplies."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from consensus.encoding import MalformedError
from node.exits import UsageError
from node.files.input_files import read_input

if TYPE_CHECKING:
    from pipeline.proofs.rfc3161 import Certificate

FILE_BYTES_MAX: Final = 1_000_000


def load_roots(files: Sequence[str]) -> "list[Certificate]":
    """Return the certificates in PEM or DER files. Raises UsageError, UnavailableError."""
    roots: list[Certificate] = []
    for file in files:
        from pipeline.proofs.rfc3161 import read_roots

        try:
            roots += read_roots(read_input(file, FILE_BYTES_MAX, "certificate file"))
        except MalformedError as error:
            raise UsageError(f"{file} is not a certificate file: {error}") from None
    return roots
