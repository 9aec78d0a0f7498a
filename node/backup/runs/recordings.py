"""A comparison of local sealed chunks with a destination: which are stored, which to upload, and which are lost."""

from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.backup.runs.surveys import SAVED_FROM_CHUNKS, SavedSurvey
from node.backup.storage.contents import PieceWriter, file_key
from node.backup.storage.digests import DigestTable
from node.backup.storage.workers import as_finished
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.repository import OVERHEAD, ObjectChangedError, SnapshotSeries
from node.exits import reason
from node.home import mounts
from node.home.layout import Journals
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import ObjectNotFoundError
from node.sessions.deletions.authority import never_arrived
from node.sessions.deletions.queries import DELETIONS
from node.sessions.recording.journal_lock import is_recording
from node.sessions.records import Row
from node.store.chunks.files import ChunkFiles
from node.store.chunks.tiers import ChunksUnavailableError, TieredChunks
from node.store.reading import Reader
from node.text.console import format_count
from pipeline.proofs.manifest import Chunk

FAULTS_MAX: Final = 100


class FaultReport:
    """Messages about missing or damaged data. Beyond FAULTS_MAX they are only counted."""

    def __init__(self) -> None:
        self._messages = list[str]()
        self.count = 0

    def add(self, message: str) -> None:
        """Add a message."""
        self.count += 1
        if len(self._messages) < FAULTS_MAX:
            self._messages.append(message)

    def messages(self) -> list[str]:
        """Return the messages, and one more with the number of those that are not shown."""
        rest = self.count - len(self._messages)
        return sorted(self._messages) + ([f"and {format_count(rest, 'more fault')}"] if rest else [])


class UnreadableError(LucidError):
    """No source has an intact copy of a chunk."""


class RecordingBackup:
    """The recordings of one backup run.

    `files` includes offloaded chunks, and `stored` lists the chunk
    objects of each series, starting with the current one.
    """

    def __init__(
        self,
        paths: BackupPaths,
        files: TieredChunks,
        journals: Journals,
        reader: Reader | None,
        store: ObjectStore,
        stored: dict[SnapshotSeries, DigestTable],
        deleted: set[SessionId],
    ) -> None:
        self._paths = paths
        self._journals = journals
        self._reader = reader
        self._store = store
        self._files = files
        self.stored = stored
        self._series, *self._former = stored
        self._deleted = deleted
        self.never_arrived = never_arrived(reader) - deleted
        self._skipped = deleted | self.never_arrived
        self._chunk_files = DigestTable()
        self._pending = list[bytes]()
        """Sessions with chunks to upload. Their rows are read again, so that no list of chunks is in memory."""
        self.present = 0
        """Chunks that the destination holds, under any key."""
        self.pending_bytes = 0
        self.only_there = 0
        """Chunks that the destination holds and this node has lost."""
        self.faults = FaultReport()
        self.incomplete = set[bytes]()
        """Sessions with a chunk that the destination does not hold."""
        self._saved: SavedSurvey | None = None
        self._has_unrecorded = False

    def reuse(self, saved: SavedSurvey) -> None:
        """Take over the result of an earlier run with the same inputs, instead of calling `survey`."""
        self._saved = saved
        self.present = saved.present
        self.only_there = saved.only_there
        self.pending_bytes = saved.left_out
        self.incomplete = set(map(bytes.fromhex, saved.incomplete))

    def reusable(self, archives: dict[str, int], *, wanted: bool) -> SavedSurvey | None:
        """Return what `survey` would find after this run, unless that is cheap or saved, or something is left to do."""
        if self._saved is not None:
            return replace(self._saved, deleted_chunks=self.count_deleted()) if self.may_hold_deleted else None
        is_settled = not (self.faults.count or self._has_unrecorded or (wanted and self.incomplete))
        if not is_settled or len(self._chunk_files) < SAVED_FROM_CHUNKS:
            return None
        incomplete = sorted(session.hex() for session in self.incomplete)
        left_out = 0 if wanted else self.pending_bytes
        return SavedSurvey(self.present, self.only_there, left_out, incomplete, self.count_deleted(), archives)

    @property
    def may_hold_deleted(self) -> bool:
        """False if an earlier run has shown that no chunk of a deleted session is stored."""
        return self._saved is None or self._saved.deleted_chunks > 0

    def _chunks(self, sessions: Iterable[bytes] | None = None) -> Iterator[tuple[bytes, Chunk | None]]:
        """Yield the chunks of all or some sessions; None stands for a damaged record."""
        if self._reader is None:
            return
        for prefix in [()] if sessions is None else ((session,) for session in sessions):
            for key, value in self._reader.scan("chunks", prefix):
                assert isinstance(key[0], bytes)
                try:
                    yield key[0], unpack(Row, value).chunk
                except MalformedError:
                    yield key[0], None

    def count_chunks(self, sessions: Iterable[bytes]) -> int:
        """Return the number of chunks that some sessions have."""
        return sum(1 for _ in self._chunks(sessions))

    def survey(self, sessions: Container[bytes], *, wanted: bool, has_network: bool) -> None:
        """Compare the snapshot's chunks with the destination. With `wanted`, a lost chunk is a fault."""
        fix = "`lucid-node scrub` looks for it in the other backups"
        if has_network:
            fix = "`lucid-node restore --all` fetches it from storage nodes"
        for session, chunk in self._chunks():
            if chunk is None:
                self.incomplete.add(session)
                self.faults.add(
                    f"a record of session {session.hex()} is damaged: `lucid-node verify SESSION` shows which"
                )
                continue
            self._chunk_files.put(chunk.file)
            if session in self._skipped or session not in sessions:
                continue
            is_current = self._is_stored(self._series, chunk)
            is_there = is_current or any(self._is_stored(series, chunk) for series in self._former)
            is_here = (wanted or not is_current) and self._files.has(chunk.file)
            if not is_there and not wanted:
                self.incomplete.add(session)
            self.present += is_there
            self.only_there += wanted and is_there and not is_here
            if not is_current and (is_here or is_there):
                self.pending_bytes += chunk.size + OVERHEAD
                if self._pending[-1:] != [session]:
                    self._pending.append(session)
            elif wanted and not is_there:
                self._report_lost(session, chunk, f"is missing from this node: {fix}")

    def _is_stored(self, series: SnapshotSeries, chunk: Chunk) -> bool:
        return self.stored[series].get(series.chunk_id(chunk.file)) == chunk.size + OVERHEAD

    def _report_lost(self, session: bytes, chunk: Chunk, why: str) -> None:
        assert self._reader is not None
        self.incomplete.add(session)
        if self._reader.get(DELETIONS, (session,)) is None:  # else it was deleted during this run
            self.faults.add(f"{chunk.name} of session {session.hex()} {why}")

    def write_metadata_archives(self, pieces: PieceWriter) -> None:
        """Add the sealed files that are not chunks, so that a restored node can repair its archives' replicas."""
        files = ChunkFiles(self._paths.chunks)
        for key, _ in () if self._reader is None else self._reader.scan("files"):
            file = Digest(bytes(key[0]))  # type: ignore[arg-type]
            if file not in self._chunk_files and files.has(file):
                try:
                    pieces.add(
                        file_key(self._paths.root, files.path(file)), _read_intact(file, [partial(files.read, file)])
                    )
                except UnreadableError as error:
                    self.faults.add(f"a metadata archive {error}")
        pieces.end()

    def upload(self) -> Iterator[tuple[int, bool]]:
        """Upload the chunks missing from the current series. Yield each one's size, and whether it was stored."""
        todo = (
            (session, chunk)
            for session, chunk in self._chunks(self._pending)
            if chunk is not None and not self._is_stored(self._series, chunk)
        )
        for session, chunk, is_new, failure in as_finished(self._upload, todo):
            if failure:
                self._report_lost(session, chunk, failure)
            elif failure is not None:
                self.stored[self._series].put(self._series.chunk_id(chunk.file), chunk.size + OVERHEAD)
                self.present += is_new
            if failure is None:
                self.incomplete.add(session)
            else:
                yield chunk.size + OVERHEAD, not failure

    def _upload(self, item: tuple[bytes, Chunk]) -> tuple[bytes, Chunk, bool, str | None]:
        """Upload one chunk.

        The last two results are whether no former series has the chunk, and the failure message (None if `survey`
        reported it already).
        """
        session, chunk = item
        former = [series for series in self._former if self._is_stored(series, chunk)]
        sources = [partial(self._files.read, chunk.file)] if self._files.has(chunk.file) else []
        sources += [partial(series.get, self._store, series.chunk(chunk.file)) for series in former]
        if not sources:
            return session, chunk, False, None
        try:
            self._series.put(self._store, self._series.chunk(chunk.file), _read_intact(chunk.file, sources))
            if self._series.chunk_id(chunk.file) in self.stored[self._series]:  # the disk has damaged it before
                self._series.get(self._store, self._series.chunk(chunk.file))
        except UnreadableError as error:
            return session, chunk, False, str(error)
        except (ObjectNotFoundError, ObjectChangedError):
            return session, chunk, False, f"cannot be repaired at {self._store.title}: replace that disk"
        return session, chunk, not former, ""

    def storage_faults(self) -> list[str]:
        """Report an unmounted recordings disk, and chunks that cannot be backed up because they have no record."""
        folder = self._paths.chunks
        if (point := mounts.missing_mount(folder)) is not None:
            return [f"the recordings in {folder} are on a disk that is not mounted at {point}: mount it"]
        if folder.is_symlink() and not folder.exists():
            return [f"the recordings in {folder} link to {folder.readlink()}, which does not exist: mount its disk"]
        try:
            count = 0 if self._saved else sum(map(self._is_unrecorded_chunk, ChunkFiles(folder).digests()))
        except OSError as error:
            return [f"the recordings in {folder} cannot be listed: {reason(error)}"]
        if not count:
            return []
        fix = "`lucid-node recover` imports them, or says how to restore their records"
        return [f"{format_count(count, 'sealed chunk')} in {folder} without a record: {fix}"]

    def _is_unrecorded_chunk(self, file: Digest) -> bool:
        if file in self._chunk_files or (self._reader and self._reader.get("files", (file,)) is not None):
            return False
        from node.sessions.storage.orphans import describe  # it imports trio, which most backups do not need

        stray = describe(self._files, file)
        self._has_unrecorded |= stray is not None and stray.session is not None  # a fault once its recorder has died
        if stray is None or stray.session is None or is_recording(self._journals.of(stray.session)):
            return False
        return not (self._reader and self._reader.get("files", (file,)) is not None)  # its recorder may just have ended

    def count_deleted(self) -> int:
        """Return the number of stored chunks whose sessions have a signed deletion and no legal hold."""
        return sum(
            chunk is not None and series.chunk_id(chunk.file) in table
            for _, chunk in self._chunks(sorted(self._deleted) if self.may_hold_deleted else ())
            for series, table in self.stored.items()
        )

    def find_never_arrived(self) -> dict[SessionId, bool]:
        """Return the sessions that never arrived here and have chunks at the destination, and whether all are there."""
        found = dict[SessionId, bool]()
        for session in sorted(self.never_arrived):
            chunks = (chunk for _, chunk in self._chunks([session]) if chunk is not None)
            if any(stored := [any(self._is_stored(series, chunk) for series in self.stored) for chunk in chunks]):
                found[session] = all(stored)
        return found

    def stored_under(self, series: SnapshotSeries) -> Iterator[Chunk]:
        """Yield this node's chunks that are backed up under one master key, except those of deleted sessions."""
        if len(table := self.stored[series]):
            for session, chunk in self._chunks():
                if chunk is not None and session not in self._skipped and series.chunk_id(chunk.file) in table:
                    yield chunk

    def is_current(self, chunk: Chunk) -> bool:
        """Return whether a chunk is backed up under the current master key."""
        return self._is_stored(self._series, chunk)


def _read_intact(file: Digest, sources: Iterable[Callable[[], bytes]]) -> bytes:
    """Return a chunk from the first source that has it as it was sealed, so that bit rot never enters a backup.

    Raises UnreadableError, and UnavailableError if the destination is unreachable.
    """
    why = ""
    for read in sources:
        try:
            if blake3(data := read()).digest() == file:
                return data
            why = "is damaged: `lucid-node scrub` names its file and how to repair it"
        except (KeyError, ObjectNotFoundError):
            why = "is gone"
        except (ChunksUnavailableError, ObjectChangedError) as error:
            why = f"cannot be read: {error}"
        except OSError as error:
            why = f"cannot be read: {reason(error)}"
    raise UnreadableError(why)
