"""What the records tell of deletions, and of files that are in none, for commands that only read.

Source: node/sessions/deletions/deletion, retention, strays.
"""

from collections.abc import Mapping
from typing import Any, Final

from consensus.encoding import decode
from consensus.ids import SessionId
from node.console import counted, size
from node.sessions.records import Reading
from pipeline.proofs.deletion import Deletion, read_deletion

DELETIONS: Final = "deletions"
LEAVING: Final = "leaving"
"""The files whose replicas are to be withdrawn."""
UNKNOWN: Final = "unknown"
"""The table whose one row tells of sealed files without a record."""
DUE: Final = "due"
"""Of sessions that the owner's retention will delete (node/sessions/deletions/retention)."""


def deletion_of(reader: Reading, session: SessionId) -> Deletion | None:
    """The deletion of a session, None for one that was not deleted."""
    signed = reader.get(DELETIONS, (session,))
    return None if signed is None else read_deletion(signed)


def settled(row: Mapping[str, Any], found: Deletion | None) -> dict[str, Any]:
    """How safe a session is (node/sessions/replicas/placement.safety), once it may be deleted: then nothing is owed or missing."""
    if found is None:
        return dict(row)
    return {**row, "state": "deleted", "here": 0, "missing": 0, "replicated": 0, "copies": 0, "owed": 0, "filed": False}


def noted(reader: Reading) -> tuple[int, int]:
    """How many strays there were when somebody last looked, and their bytes."""
    match decode(reader.get(UNKNOWN, ()) or b"\x80"):
        case [int(files), int(size)]:
            return files, size
        case _:
            return 0, 0


def unknown_kept(files: int, count: int) -> str:
    """A sentence on so many sealed files without a record, of so many bytes, with what can be done."""
    return (
        f"{counted(files, 'sealed file')} ({size(count)}) in no record, and kept: a running node looks for the "
        "records in the network, `lucid-node delete --unknown` frees the room"
    )
