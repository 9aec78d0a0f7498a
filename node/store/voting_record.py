"""Marks a voting record that may lack votes. The node then follows the rules for a restored voter."""

from dataclasses import replace
from pathlib import Path
from typing import Final

from consensus.machine.signatory import SILENCE
from consensus.machine.signing_journal import FRESH
from consensus.records import pack
from node.store import redofile
from node.store.rows import row_key

_UNDATED: Final = replace(FRESH, target_hour=1 << 40)
"""A suspension without an end. `Signatory.start` moves its end to the epoch after the next start."""


def doubt_voting_record(redo: Path) -> None:
    """Append a suspension to the redo log, so that no replay can finish without it. Raises NoSpaceError, OSError."""
    header, size = redofile.header_and_size(redo)
    rows = {row_key("journal", SILENCE): pack(_UNDATED)}
    entry = redofile.encode_entry(header, rows.items())
    with redo.open("rb") as log:
        log.seek(max(0, size - len(entry)))
        if log.read() != entry:  # a node that cannot start comes here every few seconds
            redofile.append(redo, header, rows)
