"""Scrubbing: check that every sealed chunk exists and matches its hash."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypedDict

from consensus.ids import Digest
from node.sessions.local import LocalSessions
from node.sessions.read_home import is_outdated, open_for_reading, records_of
from node.sessions.records import sessions
from node.store.chunks.files import Damage
from node.store.reading import Reader


class ChunkFault(TypedDict):
    """A damaged or missing chunk."""

    file: str
    chunk: str
    reason: str


@dataclass(frozen=True, slots=True)
class ScrubResult:
    """The outcome of a scrub."""

    chunks: int
    size: int
    faults: tuple[ChunkFault, ...]
    unreached: int
    """The number of offloaded chunks whose destination could not be reached."""
    is_outdated: bool
    """Whether the store is missing the newest records, whose chunks were therefore not checked."""
    orphans: int
    """The number of sealed files that no record refers to."""
    orphan_bytes: int

    @property
    def is_complete(self) -> bool:
        """Whether every chunk was checked."""
        return not self.unreached and not self.is_outdated


def scrub(local: LocalSessions, progress: Callable[[int, int], None] = lambda _done, _total: None) -> ScrubResult:
    """Read and check all chunks. Blocks; raises CommandError if the records cannot be read."""
    files = local.open_chunks()
    with open_for_reading(local.records) as reader:

        def is_known(digest: Digest) -> bool:
            return reader.get("files", (digest,)) is not None

        damages = list(files.scrub(progress))
        count = 0
        for key, _ in reader.scan("files"):
            count, digest = count + 1, Digest(bytes(key[0]))  # type: ignore[arg-type]
            if not files.has(digest) and is_known(digest):  # otherwise its session has just been deleted
                damages.append(Damage(files.path(digest), digest, "missing"))
        faults = _describe(reader, damages)
        orphans = [files.size(digest) for digest in files.digests() if not is_known(digest)]
        is_behind = is_outdated(local.records, reader)
    return ScrubResult(count, files.usage(), faults, files.unreached, is_behind, len(orphans), sum(orphans))


def _describe(reader: Reader, damages: Sequence[Damage]) -> tuple[ChunkFault, ...]:
    owners = dict.fromkeys((damage.digest for damage in damages), "unknown session")
    for session in sessions(reader):
        for chunk in records_of(reader, session).chunks:
            if chunk.file in owners:
                owners[chunk.file] = f"{session.hex()[:12]} {chunk.name}"
    return tuple(ChunkFault(file=str(each.path), chunk=owners[each.digest], reason=each.reason) for each in damages)
