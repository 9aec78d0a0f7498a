"""Which computer wrote a snapshot. Snapshots of releases up to 0.4.0 do not say.

"H"     the first row: 01 if the data directory was a trial restore, else 00 ‖ the host name
"""

import os
from contextlib import suppress
from typing import Final, NamedTuple

from node.backup.storage.contents import PieceWriter, rows_in
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries, fetch_piece
from node.objectstore.backends import ObjectStore

_ORIGIN: Final = b"H"


class Origin(NamedTuple):
    """The writer of a snapshot."""

    computer: str = ""
    is_trial: bool = False


def write_origin(pieces: PieceWriter, *, is_trial: bool) -> None:
    """Write this computer's row, directly before the inventory."""
    pieces.add(_ORIGIN, bytes([is_trial]) + os.fsencode(os.uname().nodename))


def read_origin(store: ObjectStore, series: SnapshotSeries, copy: HomeCopy) -> Origin:
    """Return the writer of a snapshot, as far as it can be read. Raises UnavailableError."""
    with suppress(ObjectChangedError):  # whoever reads the snapshot's sessions reports that
        for piece in copy.pieces[:1]:
            key, value = next(rows_in(fetch_piece(series, store, series.object_of(piece))))
            if key == _ORIGIN:
                return Origin(value[1:].decode(errors="replace"), is_trial=value[0] != 0)
    return Origin()
