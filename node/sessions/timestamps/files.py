"""The timestamp tokens in a data directory. They are plain files, so a recorder needs no daemon and backups copy them.

timestamps/SESSION/RECORD.AUTHORITY.tsr    a response; RECORD is opening, head-NUMBER or manifest
timestamps/pending/SESSION                 empty: the session still lacks a timestamp
"""

import hashlib
import re
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol
from urllib.parse import urlsplit

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import pack
from node.exits import CommandError, explain_os_errors
from node.sessions.records import SessionRecords
from node.sessions.timestamps.roots import load_roots
from pipeline import durable
from pipeline.proofs import timestamps

if TYPE_CHECKING:
    from pipeline.proofs.rfc3161 import Certificate, Token

_TOKEN_NAME: Final = re.compile(r"(opening|manifest|head)(?:-([0-9]{1,12}))?\.[0-9a-f]{16}\.tsr")


class TimestampSettings(Protocol):
    """The settings that decide which tokens a node stores."""

    @property
    def timestamp_authorities(self) -> str:
        """The authorities' URLs, separated by spaces."""

    @property
    def timestamp_roots(self) -> str:
        """The file with their root certificates, or nothing."""


@dataclass(frozen=True, slots=True)
class StoredTimestamps:
    """The tokens of a closed session."""

    encoded: bytes | None = None
    """The content of `timestamps.cbor`, or None if there is no intact token."""
    records: timestamps.SignedRecords | None = None
    """The records that the tokens cover."""
    damaged: tuple[Path, ...] = ()
    """The files that need a new token. Unreadable ones are left out, so that the recording stays valid."""

    def warnings(self) -> list[str]:
        """Return a message for each damaged file."""
        return [
            f"the timestamp {file} is damaged or has lost its trusted root: repair it with `lucid-node scrub`"
            for file in self.damaged
        ]


@dataclass(frozen=True, slots=True)
class TimestampFiles:
    """The directory of a node's timestamps, which may not exist. Its methods block."""

    path: Path
    config: Callable[[], TimestampSettings] | None = None
    """Returns the node's settings. Only their roots reveal damage to the certificates in a token."""

    def own_roots(self) -> "list[Certificate]":
        """Return the certificates in record.timestamp_roots. Raises CommandError."""
        file = "" if self.config is None else self.config().timestamp_roots
        return load_roots([file] if file else [])

    def has(self, session: SessionId, subject: timestamps.Subject, url: str, record: bytes) -> bool:
        """Return whether an authority's token for a record is stored and intact."""
        file = self.file(session, subject, url)
        try:
            return not self._has_lost_root(file, _read(file, record))
        except (OSError, MalformedError):
            return False

    def add(self, session: SessionId, subject: timestamps.Subject, url: str, record: bytes, response: bytes) -> None:
        """Store a token durably, unless another process has stored an earlier, intact one. Raises OSError."""
        file = self.file(session, subject, url)
        try:
            old = _read(file, record)
        except FileNotFoundError:
            self._create(file, response)
        except MalformedError:
            durable.replace(file, response)
        else:
            if self._has_lost_root(file, old):
                # It is kept under another name, because it proves an earlier time if only the roots have changed.
                self._create(self.file(session, subject, old.response.hex()), old.response)
                durable.replace(file, response)

    def is_valid_token(self, name: str, response: bytes, kept: SessionRecords) -> bool:
        """Return whether `load` would accept a response, such as a backup's copy, as the file called `name`."""
        from pipeline.proofs.rfc3161 import read_token

        if len(response) > timestamps.RESPONSE_BYTES_MAX:
            return False
        records = timestamps.SignedRecords(kept.opening_bytes, kept.heads, kept.manifest_bytes or b"")
        try:
            return not self._has_lost_root(Path(name), read_token(response, records.of(_subject_of(Path(name)))))
        except MalformedError:
            return False

    def stamped_heads(self, session: SessionId) -> list[timestamps.Subject]:
        """Return the heads that have a token file, whether it is intact or not."""
        files = _list_files(self.path / session.hex(), "head-*.tsr")
        return sorted({_subject_of(file) for file in files if _TOKEN_NAME.fullmatch(file.name)})

    def is_pending(self, session: SessionId) -> bool:
        """Return whether a session needs timestamps."""
        return self._marker(session).exists()

    def mark_pending(self, session: SessionId) -> None:
        """Note durably that a session needs timestamps. Raises OSError."""
        self._create(self._marker(session), b"")

    def clear_pending(self, session: SessionId) -> None:
        """Note that a session has all its timestamps. Raises OSError."""
        self._marker(session).unlink(missing_ok=True)

    def pending(self) -> list[SessionId]:
        """Return the sessions that need timestamps, in the order of their IDs."""
        markers = _list_files(self.path / "pending", "[0-9a-f]" * 64)
        return [SessionId(bytes.fromhex(marker.name)) for marker in markers]

    def remove(self, session: SessionId) -> None:
        """Remove all that is stored for a session. Raises OSError."""
        self.clear_pending(session)
        with suppress(FileNotFoundError):
            shutil.rmtree(self.path / session.hex())

    def load(self, kept: SessionRecords) -> StoredTimestamps:
        """Return the tokens of a closed session, in the order of its records."""
        files = _list_files(self.path / kept.opening.session.hex(), "*.tsr")
        if not files or kept.manifest_bytes is None:
            return StoredTimestamps()
        records = timestamps.SignedRecords(kept.opening_bytes, kept.heads, kept.manifest_bytes)
        tokens = list[timestamps.Timestamp]()
        damaged = list[Path]()
        for file in files:
            try:
                subject = _subject_of(file)
                token = _read(file, records.of(subject))
            except (OSError, MalformedError):
                damaged.append(file)
                continue
            tokens.append(timestamps.Timestamp(*subject, token.response))
            if self._has_lost_root(file, token):
                damaged.append(file)
        tokens.sort(key=lambda token: (token.kind, token.number))
        return StoredTimestamps(pack(timestamps.Timestamps(tuple(tokens))) if tokens else None, records, tuple(damaged))

    def file(self, session: SessionId, subject: timestamps.Subject, url: str) -> Path:
        """Return the path of an authority's token for a record."""
        return self.path / session.hex() / f"{subject.name.replace(' ', '-')}{_suffix(url)}"

    def _has_lost_root(self, file: Path, token: "Token") -> bool:
        """Return whether a configured authority's token is untrusted. It was trusted when it was stored."""
        from pipeline.proofs.rfc3161 import pinned_roots, trusted_root

        if self.config is None:
            return False
        try:
            suffixes = tuple(map(_suffix, self.config().timestamp_authorities.split()))
            return file.name.endswith(suffixes) and trusted_root(token, [*self.own_roots(), *pinned_roots()]) is None
        except CommandError:
            return False  # unreadable settings or roots say nothing about the token

    def _marker(self, session: SessionId) -> Path:
        return self.path / "pending" / session.hex()

    def _create(self, file: Path, data: bytes) -> None:
        for directory in (self.path, file.parent):  # never create the data directory itself: its disk may be gone
            with suppress(FileExistsError):
                directory.mkdir(mode=0o700)
                durable.sync(directory.parent)
        with suppress(FileExistsError):
            durable.create(file, data)


def authority_hosts(settings: TimestampSettings) -> list[str]:
    """Return the distinct hosts of the configured authorities."""
    return [*dict.fromkeys(urlsplit(url).hostname or url for url in settings.timestamp_authorities.split())]


def _list_files(directory: Path, pattern: str) -> list[Path]:
    """Raise UnavailableError for an unreadable directory, which `glob` would take for an empty one."""
    with explain_os_errors(f"{directory} cannot be read"), suppress(FileNotFoundError):
        return sorted(file for file in directory.iterdir() if file.match(pattern))
    return []


def _suffix(url: str) -> str:
    return f".{hashlib.sha256(url.encode()).hexdigest()[:16]}.tsr"


def _subject_of(file: Path) -> timestamps.Subject:
    name = _TOKEN_NAME.fullmatch(file.name)
    if name is None:
        raise MalformedError("the file is not a token")
    return timestamps.Subject(timestamps.RecordKind[name[1].upper()], int(name[2] or 0))


def _read(file: Path, record: bytes) -> "Token":
    """Read a token and check it against its record. Raises OSError, MalformedError."""
    from pipeline.proofs.rfc3161 import read_token

    if file.stat().st_size > timestamps.RESPONSE_BYTES_MAX:
        raise MalformedError("the file is not a token")
    return read_token(file.read_bytes(), record)
