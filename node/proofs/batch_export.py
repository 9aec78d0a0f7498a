"""Batch export: one export for each of several sessions, with an index of their names, dates and hashes.

A session that fails does not stop the others. The index names it with the reason, and is written last.
"""

import hashlib
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import NodeId, SessionId
from node.exits import CommandError, reason
from node.files.zip_stream import SizedParts, ZipEntry, least_bytes_of, zip_parts
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.device_notes import device_in
from node.sessions.export.file_names import export_name
from node.sessions.read_home import open_for_reading
from node.sessions.records import load
from node.store.reading import Reader
from node.text.csv_files import Cell, Value, encode_csv
from pipeline.proofs.fingerprint import fingerprint
from pipeline.sealing.restore import DamagedChunkError
from pipeline.video.fmp4 import MalformedVideoError

INDEX: Final = "index.csv"
CHECKSUMS: Final = "SHA256SUMS"
FAILURES: Final = "NOT EXPORTED.txt"
_COLUMNS: Final = (
    *("number", "status", "file", "session", "workstation", "guests", "label", "started", "ended"),
    *("ended_early", "bytes", "sha256", "fingerprint", "problem"),
)
_FAULTS: Final = (CommandError, OSError, MalformedError, DamagedChunkError, MalformedVideoError)
"""What a damaged, incomplete or unreadable recording can raise."""


class ExportedFile(NamedTuple):
    """A file's name and content."""

    name: str
    parts: Iterable[bytes]


class FileDigest(NamedTuple):
    """A file that was exported completely."""

    name: str
    size: int
    sha256: str


@dataclass(frozen=True, slots=True)
class BatchEntry:
    """What the index says about a session. Only the first three fields are known without its records."""

    session: str
    label: str = ""
    started: int | None = None
    ended: int | None = None
    recorder: str = ""
    """The ID of the node that recorded it."""
    recorder_name: str = ""
    fingerprint: str = ""
    guests: tuple[str, ...] = ()
    has_ended_early: bool = False
    """Whether a crash or a failure has ended the recording."""

    @property
    def workstation(self) -> str:
        """The owner's name for the recorder, or else the start of its ID."""
        return self.recorder_name or self.recorder[:12]


@dataclass(frozen=True, slots=True)
class BatchOutcome:
    """The result for one session."""

    entry: BatchEntry
    files: list[FileDigest] = field(default_factory=list)
    problem: str = ""
    """Why it was not exported; empty if it was."""


SessionExporter = Callable[[BatchEntry, str], Iterable[ExportedFile]]
"""A function that exports one session as files whose names start with the given stem. It raises CommandError."""


def describe_batch(home: Home, sessions: Iterable[BatchEntry]) -> list[BatchEntry]:
    """Complete the entries from the sessions' records, and sort them by time. Blocks; raises CommandError."""
    names = PeerNames(home.names)
    with open_for_reading(home.records) as reader:
        entries = [_described(reader, names, entry) for entry in sessions]
    return sorted(entries, key=lambda entry: (entry.started or 0, entry.session))


def _described(reader: Reader, names: PeerNames, entry: BatchEntry) -> BatchEntry:
    session = SessionId(bytes.fromhex(entry.session))
    try:
        if (records := load(reader, session, with_heads=False)) is None:
            return entry
        opening, manifest = records.opening, records.manifest
    except MalformedError:  # its export fails with the reason
        return entry
    keys = dict.fromkeys(guest.key.hex() for guest in manifest.participants) if manifest else {}
    device = device_in(records.manifest_bytes)
    return BatchEntry(
        entry.session,
        entry.label,
        opening.started,
        manifest.ended if manifest else None,
        opening.identity.hex(),
        names.get(opening.identity.hex()),
        fingerprint(NodeId(opening.identity)),
        (device,) if device else tuple(names.get(key) or key[:12] for key in keys),
        manifest is not None and not manifest.complete,
    )


class BatchExport:
    """One run over sessions that `describe_batch` has described. `on_outcome` is called after each of them.

    `locale` decides how the index separates its columns.
    """

    def __init__(
        self,
        entries: Sequence[BatchEntry],
        export_one: SessionExporter,
        locale: str = "en",
        on_outcome: Callable[[BatchOutcome], None] = lambda _outcome: None,
    ) -> None:
        self._entries = entries
        self._export_one = export_one
        self._locale = locale
        self._on_outcome = on_outcome
        self.outcomes = list[BatchOutcome]()

    def session_files(self) -> Iterator[ExportedFile]:
        """Export the sessions, one at a time. Read each file to its end before requesting the next. Blocks."""
        for entry, stem in zip(self._entries, _distinct_stems(self._entries), strict=True):
            digests, problems = list[FileDigest](), list[str]()
            try:
                for file in self._export_one(entry, stem):
                    parts = SizedParts(_hashed(file, digests, problems), least_bytes_of(file.parts))
                    yield ExportedFile(file.name, parts)
            except _FAULTS as error:
                problems.append(_describe(error))
            self.outcomes.append(BatchOutcome(entry, digests, "; ".join(problems)))
            self._on_outcome(self.outcomes[-1])

    def index_files(self) -> Iterator[ExportedFile]:
        """Yield the files that describe the outcomes, with the index last."""
        if failed := [outcome for outcome in self.outcomes if outcome.problem]:
            lines = [f"{len(failed)} of {len(self.outcomes)} sessions could not be exported:", ""]
            lines += [f"{name_entry(outcome.entry)}: {outcome.problem}" for outcome in failed]
            yield ExportedFile(FAILURES, ["".join(f"{line}\n" for line in lines).encode(errors="replace")])
        sums = [f"{file.sha256}  {file.name}\n" for outcome in self.outcomes for file in outcome.files]
        yield ExportedFile(CHECKSUMS, ["".join(sums).encode()])
        rows = [row for number, outcome in enumerate(self.outcomes, 1) for row in _rows(number, outcome)]
        yield ExportedFile(INDEX, [encode_csv(_COLUMNS, rows, self._locale)])

    def as_zip(self) -> Iterator[bytes]:
        """Stream all files as one ZIP file."""
        now = time.localtime()
        files = (file for group in (self.session_files, self.index_files) for file in group())
        return zip_parts(ZipEntry(file.name, now, file.parts) for file in files)


def name_entry(entry: BatchEntry) -> str:
    """Name a session for a message."""
    facts = ", ".join(filter(None, [entry.workstation, _time(entry.started)]))
    return f"session {entry.session[:12]}" + (f" ({facts})" if facts else "")


def _distinct_stems(entries: Sequence[BatchEntry]) -> list[str]:
    """Name the sessions' files. They are numbered if two that started in the same minute would have the same name."""
    stems = [export_name(entry.started or 0, f"{entry.recorder_name} {entry.label}") for entry in entries]
    if len({stem.casefold() for stem in stems}) == len(stems):
        return stems
    digits = max(2, len(str(len(stems))))
    return [f"{number:0{digits}} {stem}" for number, stem in enumerate(stems, 1)]


def _hashed(file: ExportedFile, digests: list[FileDigest], problems: list[str]) -> Iterator[bytes]:
    """Pass on a file's content. A stream cannot take back the start of a file that fails, so that is reported."""
    digest, size = hashlib.sha256(), 0
    try:
        for part in file.parts:
            digest.update(part)
            size += len(part)
            yield part
    except _FAULTS as error:
        problems.append(f"{file.name} is incomplete: {_describe(error)}")
    else:
        digests.append(FileDigest(file.name, size, digest.hexdigest()))


def _describe(error: Exception) -> str:
    return reason(error) if isinstance(error, OSError) else str(error)


def _time(ms: int | None) -> Value | None:
    return None if ms is None else Value(f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}")


def _rows(number: int, outcome: BatchOutcome) -> list[dict[str, Cell]]:
    """Return a row for each file of a session, or one without a file."""
    entry = outcome.entry
    row: dict[str, Cell] = {
        "number": number,
        "status": "failed" if outcome.problem else "exported",
        "session": entry.session,
        "workstation": entry.workstation,
        "guests": ", ".join(entry.guests),
        "label": entry.label,
        "ended_early": "yes" if entry.has_ended_early else "",
        "started": _time(entry.started),
        "ended": _time(entry.ended),
        "fingerprint": entry.fingerprint,
        "problem": outcome.problem,
    }
    return [row | {"file": file.name, "bytes": file.size, "sha256": file.sha256} for file in outcome.files] or [row]
