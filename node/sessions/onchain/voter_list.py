"""The list of trusted voter sets: a text file with which an auditor verifies bundles that do not start at the genesis.

    lucid-voters 1
    # comments
    FINGERPRINT  # from epoch 168

The auditor's page (pipeline/proofs/page/network.mjs) reads the same format.
"""

import re
from collections.abc import Iterable
from typing import Final

from consensus.ids import Digest
from node.exits import UsageError
from node.files.input_files import read_input

HEADER: Final = "lucid-voters 1"
FILE_BYTES_MAX: Final = 32 << 20
"""Enough for the most handovers that a proof can hold."""
_FINGERPRINT: Final = re.compile("[0-9a-fA-F]{64}")


def format_voter_list(sets: Iterable[tuple[int, Digest]], comments: Iterable[str]) -> str:
    """Return the text of a list, given each voter set's first epoch and fingerprint."""
    lines = [f"{fingerprint.hex()}  # from epoch {epoch}" for epoch, fingerprint in sets]
    return "\n".join([HEADER, *(f"# {comment}" for comment in comments), *lines, ""])


def load_trusted_voters(argument: str) -> frozenset[Digest]:
    """Return the fingerprints in a list file, or the single one that `argument` is.

    Raise UsageError if the file is not such a list, and UnavailableError if it cannot be read.
    """
    if _FINGERPRINT.fullmatch(argument):
        return frozenset({Digest(bytes.fromhex(argument))})
    text = read_input(argument, FILE_BYTES_MAX, "list of voter sets").decode(errors="replace")
    entries = [entry for line in text.split("\n") if (entry := line.partition("#")[0].strip())]
    if entries[:1] != [HEADER] or not entries[1:] or not all(map(_FINGERPRINT.fullmatch, entries[1:])):
        raise UsageError(
            f"{argument} is not a list of voter sets: create one with "
            "`lucid-node checkpoint show CHECKPOINT --voters-out FILE`"
        )
    return frozenset(Digest(bytes.fromhex(entry)) for entry in entries[1:])
