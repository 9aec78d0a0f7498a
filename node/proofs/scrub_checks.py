"""The checks of `scrub`: one for each part of a session that can be checked. They change nothing."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from node.admin_log.verification import verify_folder
from node.home.data_directory import Home
from node.search.index_files import SearchIndexFiles
from node.sessions import parts
from node.sessions.deletions.queries import DELETIONS
from node.sessions.export.proof_bundle import record_faults
from node.sessions.index.entry_view import INDEX
from node.sessions.local import LocalSessions
from node.sessions.onchain.verdict import anchors_of
from node.sessions.read_home import records_of
from node.store import redofile
from node.store.chunks.files import Damage
from node.store.chunks.tiers import TieredChunks
from node.store.index import body_name
from node.store.integrity import REDO
from node.store.reading import Reader
from node.wallet.vault import Secrets


@dataclass(frozen=True, slots=True)
class DamagedPart:
    """A part of a session that is damaged or missing."""

    part: parts.SessionPart
    file: Path
    reason: str
    session: SessionId | None = None
    digest: Digest | None = None
    """The hash of the sealed file, if it is one."""
    chunk: str = ""

    @property
    def title(self) -> str:
        """The session and the part, as messages name them."""
        if self.session is None:
            return "unknown session" if self.part is parts.CHUNKS else self.part.name
        return f"{self.session.hex()[:12]} {self.chunk or self.part.name}"


def check_sealed_files(files: TieredChunks, reader: Reader, progress: Callable[[int, int], None]) -> list[Damage]:
    """Return the sealed files that do not match their hashes, or that have a record and are missing."""
    damages = list(files.scrub(progress))
    for key, _ in reader.scan("files"):
        digest = Digest(bytes(key[0]))  # type: ignore[arg-type]
        if not files.has(digest) and reader.get("files", key) is not None:  # else its session has just been deleted
            damages.append(Damage(files.path(digest), digest, "missing"))
    return damages


def check_sessions(local: LocalSessions, reader: Reader, damages: list[Damage]) -> Iterator[DamagedPart]:
    """Check each session's records, anchors and timestamps, and find the sessions of the damaged sealed files."""
    owners = dict[Digest | None, tuple[SessionId | None, str]]((damage.digest, (None, "")) for damage in damages)
    for key, _ in reader.scan("sessions"):
        session = SessionId(bytes(key[0]))  # type: ignore[arg-type]
        try:
            records = records_of(reader, session)
        except MalformedError as error:
            yield DamagedPart(parts.RECORDS, local.records.store, str(error), session)
            continue
        owners |= {chunk.file: (session, chunk.name) for chunk in records.chunks if chunk.file in owners}
        if records.manifest_bytes is None:
            continue
        anchors, _missing = anchors_of(local, session, reader)
        _level, faults = record_faults(local, records, anchors, reader.get(DELETIONS, key))
        if faults:
            part = parts.ANCHORS if faults[0].part == "anchors" else parts.RECORDS
            yield DamagedPart(part, local.records.store, faults[0].reason, session)
            continue  # timestamps can be compared only with intact records
        for file in local.timestamps.load(records).damaged:
            yield DamagedPart(parts.TIMESTAMPS, file, "not a valid timestamp of its record", session)
    for damage in damages:
        owner, chunk = owners[damage.digest]
        yield DamagedPart(parts.CHUNKS, damage.path, damage.reason, owner, damage.digest, chunk)


def check_annotations(home: Home, reader: Reader) -> Iterator[DamagedPart]:
    """Check the updates of the session index. Each is stored under its hash, so this needs no keys."""
    if any(key != (body_name(body),) for key, body in reader.scan(INDEX)):
        yield DamagedPart(parts.ANNOTATIONS, home.store, "an update does not match its hash")


def check_redo_log(home: Home, reader: Reader) -> Iterator[DamagedPart]:
    """Check every entry of the redo log. Raises OSError."""
    if redofile.is_damaged(home.redo, reader.get(REDO, ())):
        reason = "an entry does not match its checksum" if home.redo.exists() else "missing"
        yield DamagedPart(parts.REDO_LOG, home.redo, reason)


def check_admin_log(home: Home) -> Iterator[DamagedPart]:
    """Check the administrative log. Raises OSError."""
    if faults := verify_folder(home.admin_log, home.node_id).faults:
        yield DamagedPart(parts.ADMIN_LOG, home.admin_log, faults[0])


def check_search_index(home: Home, secrets: Secrets) -> Iterator[DamagedPart]:
    """Decrypt every file of the search index. Raises OSError."""
    files = SearchIndexFiles(home.search, secrets.masters)
    for session in filter(files.is_damaged, sorted(home.search.sessions())):
        yield DamagedPart(parts.SEARCH_INDEX, home.search.of(session), "a file is missing or damaged", session)
