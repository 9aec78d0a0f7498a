"""The timestamp tokens in a data directory. They are plain files, so a recorder needs no daemon and backups copy them.

timestamps/SESSION/RECORD.AUTHORITY.tsr    a response; RECORD is opening, head-NUMBER or manifest
timestamps/pending/SESSION                 empty: the session still lacks a timestamp
"""

import hashlib
import re
import shutil
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import pack
from node.sessions.records import SessionRecords
from pipeline import durable
from pipeline.proofs import timestamps

_TOKEN_NAME: Final = re.compile(r"(opening|manifest|head)(?:-([0-9]{1,12}))?\.[0-9a-f]{16}\.tsr")


@dataclass(frozen=True, slots=True)
class StoredTimestamps:
    """The tokens of a closed session."""

    encoded: bytes | None = None
    """The content of `timestamps.cbor`, or None if there is no intact token."""
    records: timestamps.SignedRecords | None = None
    """The records that the tokens cover."""
    damaged: tuple[Path, ...] = ()
    """The files that were left out. A damaged token must not make an intact recording invalid."""

    def warnings(self) -> list[str]:
        """Return a message for each damaged file."""
        return [f"the timestamp {file} is damaged and was left out: restore it from a backup" for file in self.damaged]


@dataclass(frozen=True, slots=True)
class TimestampFiles:
    """The directory of a node's timestamps, which may not exist. Its methods block."""

    path: Path

    def has(self, session: SessionId, subject: timestamps.Subject, url: str) -> bool:
        """Return whether an authority's token for a record is stored."""
        return self._file(session, subject, url).exists()

    def add(self, session: SessionId, subject: timestamps.Subject, url: str, response: bytes) -> None:
        """Store a token durably, unless another process has stored an earlier one. Raises OSError."""
        self._create(self._file(session, subject, url), response)

    def mark_pending(self, session: SessionId) -> None:
        """Note durably that a session needs timestamps. Raises OSError."""
        self._create(self._marker(session), b"")

    def clear_pending(self, session: SessionId) -> None:
        """Note that a session has all its timestamps. Raises OSError."""
        self._marker(session).unlink(missing_ok=True)

    def pending(self) -> list[SessionId]:
        """Return the sessions that need timestamps, newest first."""
        sessions = list[tuple[int, SessionId]]()
        for marker in (self.path / "pending").glob("[0-9a-f]" * 64):
            with suppress(FileNotFoundError):
                sessions.append((marker.stat().st_mtime_ns, SessionId(bytes.fromhex(marker.name))))
        return [session for _, session in sorted(sessions, reverse=True)]

    def remove(self, session: SessionId) -> None:
        """Remove all that is stored for a session. Raises OSError."""
        self.clear_pending(session)
        with suppress(FileNotFoundError):
            shutil.rmtree(self.path / session.hex())

    def load(self, kept: SessionRecords) -> StoredTimestamps:
        """Return the tokens of a closed session, in the order of its records."""
        files = sorted((self.path / kept.opening.session.hex()).glob("*.tsr"))
        if not files or kept.manifest_bytes is None:
            return StoredTimestamps()
        records = timestamps.SignedRecords(kept.opening_bytes, kept.heads, kept.manifest_bytes)
        tokens = list[timestamps.Timestamp]()
        damaged = list[Path]()
        for file in files:
            try:
                tokens.append(_read(file, records))
            except (OSError, MalformedError):
                damaged.append(file)
        tokens.sort(key=lambda token: (token.kind, token.number))
        return StoredTimestamps(pack(timestamps.Timestamps(tuple(tokens))) if tokens else None, records, tuple(damaged))

    def _file(self, session: SessionId, subject: timestamps.Subject, url: str) -> Path:
        authority = hashlib.sha256(url.encode()).hexdigest()[:16]
        return self.path / session.hex() / f"{subject.name.replace(' ', '-')}.{authority}.tsr"

    def _marker(self, session: SessionId) -> Path:
        return self.path / "pending" / session.hex()

    def _create(self, file: Path, data: bytes) -> None:
        for directory in (self.path, file.parent):  # never create the data directory itself: its disk may be gone
            with suppress(FileExistsError):
                directory.mkdir(mode=0o700)
                durable.sync(directory.parent)
        with suppress(FileExistsError):
            durable.create(file, data)


def _read(file: Path, records: timestamps.SignedRecords) -> timestamps.Timestamp:
    """Read a token and check it against its record. Raises OSError, MalformedError."""
    from pipeline.proofs.rfc3161 import read_token

    name = _TOKEN_NAME.fullmatch(file.name)
    if name is None or file.stat().st_size > timestamps.RESPONSE_BYTES_MAX:
        raise MalformedError("the file is not a token")
    subject = timestamps.Subject(timestamps.RecordKind[name[1].upper()], int(name[2] or 0))
    return timestamps.Timestamp(*subject, read_token(file.read_bytes(), records.of(subject)).response)
