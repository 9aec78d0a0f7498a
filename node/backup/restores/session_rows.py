"""The rows of a snapshot that a library lacks, sorted by session."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.backup.deletions.rewriting import SEALED_FILE, SESSION_FILE, session_of
from node.backup.storage.contents import FILE, RECORD, path_from_key, record_key, split_record_key
from node.backup.storage.inventory import END, WITH_RECORDINGS, SessionInventory
from node.backup_destinations.destination import Destination, parse_destinations
from node.backup_destinations.registry import NAMED_DESTINATIONS
from node.sessions import parts
from node.sessions.deletions.authority import is_binding
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.index.entry_view import INDEX
from node.sessions.onchain.former_rows import FORMER
from node.sessions.received.rows import RECEIVED
from node.sessions.records import Row
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, Placement

Rows = dict[bytes, bytes]


@dataclass(frozen=True, slots=True)
class MissingSession:
    """One session's records and small files, by their keys in the snapshot."""

    records: Rows = field(default_factory=dict)
    files: Rows = field(default_factory=dict)


class MissingRows:
    """A snapshot without the sessions in `present`. Reading it raises MalformedError and the errors of `rows`."""

    def __init__(self, rows: Iterable[tuple[bytes, bytes]], present: Collection[bytes], network_file: Path) -> None:
        self._present = present
        self.sessions = defaultdict[SessionId, MissingSession](MissingSession)
        self.index = Rows()
        self.inventory = SessionInventory()
        self._deletions = dict[SessionId, bytes]()
        self._received = dict[SessionId, bytes]()
        self.chunks = dict[Digest, SessionId]()
        """The chunks of all sessions, since the library may have a session's records without its recording."""
        self.destinations = list[Destination]()
        self.with_recordings = False
        self.is_other_network = False
        """Whether the snapshot's anchors and replicas belong to a network that the library is not in."""
        self._network_file = network_file
        self._owners = dict[bytes, SessionId]()
        self._of_sealed_files = list[tuple[bytes, bytes, bytes]]()
        """The digest, key and value of the rows that name only a sealed file, whose session is known later."""
        for key, value in rows:
            self.inventory.observe(key, value)
            if key.startswith(FILE):
                self._add_file(key, value)
            elif key.startswith(RECORD):
                self._add_record(key, value)
            elif key == END:
                self.with_recordings = value == WITH_RECORDINGS
        self.deleted = {one for one, signed in self._deletions.items() if is_binding(signed, self._received.get(one))}
        self.never_arrived = self._deletions.keys() - self.deleted
        self.inventory.sessions |= dict.fromkeys(self.never_arrived, b"")  # an older snapshot may have more of them
        for file, key, value in self._of_sealed_files:
            self._keep(self._owners.get(file), key, value)
        for session in [*self.sessions]:
            if record_key("sessions", (session,)) not in self.sessions[session].records:
                del self.sessions[session]

    def _keep(self, session: SessionId | None, key: bytes, value: bytes) -> None:
        if session is not None and session not in self._present:
            kept = self.sessions[session]
            (kept.files if key.startswith(FILE) else kept.records)[key] = value

    def _add_file(self, key: bytes, value: bytes) -> None:
        network = self._network_file
        if owned := SESSION_FILE.match(key[len(FILE) :]):
            self._keep(SessionId(bytes.fromhex(owned[1].decode())), key, value)
        elif sealed := SEALED_FILE.fullmatch(key[len(FILE) :]):
            self._of_sealed_files.append((bytes.fromhex(sealed[3].decode()), key, value))
        elif key == FILE + NAMED_DESTINATIONS.pattern.encode():
            with suppress(ValueError):  # the destination then gets a default name
                self.destinations = parse_destinations(value)
        elif path_from_key(network.parent, key) == network:
            self.is_other_network = not network.exists() or network.read_bytes() != value

    def _add_record(self, encoded: bytes, value: bytes) -> None:
        table, key = split_record_key(encoded)
        session = session_of(table, key)
        if table == INDEX:
            self.index[encoded] = value
        elif table in parts.RECORDS.tables and session is not None:
            self._keep(session, encoded, value)
            if table == DELETIONS:
                self._deletions[session] = value
            elif table == RECEIVED:
                self._received[session] = value
            elif table == "chunks":
                file = unpack(Row, value).chunk.file
                self.chunks[file] = self._owners[file] = session
        elif (table == "files" or (table, *key[:1]) == (CATALOG, "parts")) and isinstance(key[-1], bytes):
            self._of_sealed_files.append((key[-1], encoded, value))
        elif table == FORMER and key[1:2] == ("evidence",):
            self._keep(session_of(table, key[2:]), encoded, value)
        elif table == PLACEMENTS and not self.is_other_network:
            placement = unpack(Placement, value)
            self._owners[placement.chunk] = placement.session
            self._keep(placement.session, encoded, value)
        elif table in (DOSSIERS, CATALOG, "evidence") and not self.is_other_network:
            self._keep(session, encoded, value)
