"""Marks a voting record that may lack votes. The node then follows the rules for a restored voter."""

from pathlib import Path

from consensus.machine.signatory import IN_DOUBT, SILENCE
from node.store import Put, Store, redofile
from node.store.rows import row_key


async def doubt_stored_votes(store: Store) -> None:
    """Put a suspension in a store from which the redo log is about to be written. Raises NoSpaceError, OSError."""
    await store.commit([Put("journal", SILENCE, IN_DOUBT)])


def doubt_voting_record(redo: Path) -> None:
    """Append a suspension to the redo log, so that no replay can finish without it. Raises NoSpaceError, OSError."""
    header, size = redofile.header_and_size(redo)
    rows = {row_key("journal", SILENCE): IN_DOUBT}
    entry = redofile.encode_entry(header, rows.items())
    with redo.open("rb") as log:
        log.seek(max(0, size - len(entry)))
        if log.read() != entry:  # a node that cannot start comes here every few seconds
            redofile.append(redo, header, rows)
