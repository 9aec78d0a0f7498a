"""The result of comparing a large data directory's chunks with a destination, saved for the next run.

The comparison decodes every chunk's record, which is most of the cost of a run with nothing new. Its result is reused
only for the same inputs: the snapshot's records, the names of the local files, and the chunks at the destination.
"""

import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from blake3 import blake3

from node.backup.storage.digests import DigestTable
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.repository import SnapshotSeries
from node.store.chunks import fanout

SAVED_FROM_CHUNKS: Final = 1000
"""Fewer chunks are compared in a tenth of a second."""
_TABLES: Final = frozenset({"sessions", "manifests", "chunks", "heads", "files", "deletions"})
"""The tables that the comparison reads."""
_FORMAT: Final = b"survey 1"
"""Change this with the fields or the meaning of `SavedSurvey`."""
_NOTE: Final = "survey"


@dataclass(frozen=True, slots=True)
class SavedSurvey:
    """A comparison that found no fault and nothing to upload. IDs and digests are hexadecimal."""

    present: int
    only_there: int
    left_out: int
    incomplete: list[str]
    deleted_chunks: int
    archives: dict[str, int]
    """The digests and sizes of the pieces with the metadata archives, in order."""


class SurveyCache:
    """The saved comparison with one destination. Add all local inputs before the comparison starts."""

    def __init__(self, known: DestinationCache) -> None:
        self._known = known
        self._inputs = blake3(_FORMAT)
        self._is_readable = True

    def add_rows(self, table: str, packed: bytes) -> None:
        """Add rows of the store, or the digests of their pieces."""
        if table in _TABLES:
            self._inputs.update(packed)

    def add_files(self, roots: Iterable[Path]) -> None:
        """Add the names of the files in directories of chunks."""
        try:
            for root in roots:
                for folder in fanout.folders(root):
                    self._inputs.update(os.fsencode("\0".join([str(folder), *os.listdir(folder), ""])))
        except OSError:  # the comparison reports what that hides
            self._is_readable = False

    def add_selection(self, deleted: Iterable[bytes], *, wanted: bool) -> None:
        """Add which recordings are to be backed up."""
        self._inputs.update(b"".join([bytes([wanted]), *sorted(deleted)]))

    def load(self, stored: Mapping[SnapshotSeries, DigestTable]) -> SavedSurvey | None:
        """Return the saved result if it is intact and its inputs were the same, including the stored chunks."""
        match self._known.read_note(_NOTE):
            case [check, text] if self._is_readable and text.isascii() and check == self._check(stored, text):
                return SavedSurvey(**json.loads(text))
            case _:
                return None

    def save(self, stored: Mapping[SnapshotSeries, DigestTable], survey: SavedSurvey) -> None:
        """Save the result for the chunks that are stored at the end of a run."""
        text = json.dumps(asdict(survey))
        self._known.save_note(_NOTE, [self._check(stored, text), text])

    def _check(self, stored: Mapping[SnapshotSeries, DigestTable], text: str) -> str:
        check = blake3(self._inputs.digest() + text.encode())
        for series, table in stored.items():
            check.update(series.name.encode())
            for shard in range(256):
                check.update(b"".join(sorted(table.shard(shard))))
        return check.hexdigest()
