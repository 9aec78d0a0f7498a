"""The files of the search index. All that they contain is compressed first and then encrypted.

    search/SESSION/summary    the progress of indexing, and a Bloom filter for each part
    search/SESSION/NUMBER     a part: the entries of some minutes, folded for comparison and as they were
    search/revision           changes after each write, so that a searcher knows when to look for new summaries

Source: docs/internals/formats.md.
"""

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from consensus.encoding import MalformedError, decode, encode
from consensus.ids import SessionId
from node.files.state_file import OnDamage, StateFile
from node.home.layout import SearchDirectory
from node.search.matching import FOLDING, GUEST_DIGITS, SearchQuery, fold_with_variants, gram_filter
from node.store.index_entry import key_id
from pipeline import durable
from pipeline.sealing.chunk import compress, decompress
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey

_LABEL: Final = b"lucid/search/v1"
INDEXING: Final = "search-index"
"""The activity under which a failure of background indexing is reported."""
SEARCH_REVISION: Final = StateFile(
    "search/revision", bytes, OnDamage.REBUILD, "searching is slower, and indexing may fail"
)
_SUMMARY: Final = "summary"
_KEY_ID_BYTES: Final = 8
_SALT_BYTES: Final = 16


class SearchEntry(NamedTuple):
    """An audit event, or the text that appeared on screen at one moment."""

    ms: int
    """The position in the recording."""
    kind: str
    text: str
    guest: str = ""
    guest_name: str = ""

    def folded(self) -> str:
        """Return the text that a query is compared with."""
        if self.kind == "screen":
            return fold_with_variants(self.text, on_screen=True)
        return fold_with_variants(f"{self.text} {self.guest_name} {self.guest[:GUEST_DIGITS]}")


@dataclass(frozen=True, slots=True)
class IndexedSession:
    """The summary of one session's index."""

    zero: int = 0
    """The time of the recording's start, from which entries count."""
    has_events: bool = False
    screen_ms: int | None = 0
    """The position in the video from which the screen still has to be read; None if nothing is left."""
    problem: str = ""
    filters: tuple[bytes, ...] = ()
    folding: int = FOLDING
    languages: str = ""
    """The languages in which the screen was read; empty if reading has not begun."""

    def lacks(self, languages: Sequence[str]) -> bool:
        """Return whether the screen was read without one of these languages.

        Additional ones do not count, or a daemon and a command in different locales would undo each other's work.
        """
        return bool(self.languages) and not set(languages) <= set(self.languages.split())

    @property
    def is_finished(self) -> bool:
        """Whether another attempt could add nothing."""
        return self.has_events and self.screen_ms is None


def encode_part(entries: Sequence[SearchEntry]) -> tuple[bytes, bytes]:
    """Return the Bloom filter and the content of a part."""
    folded = "\n".join(entry.folded() for entry in entries)
    plain = f"{folded}\n{json.dumps(entries, ensure_ascii=False)}".encode(errors="replace")
    packed = compress(memoryview(plain), always=True)
    return gram_filter(folded), (len(plain) if packed else 0).to_bytes(4, "big") + (packed or plain)


class SearchIndexFiles:
    """The encrypted files of a search index. They are written under the newest master key. Its methods block."""

    def __init__(self, directory: SearchDirectory, masters: Sequence[bytes]) -> None:
        self.directory = directory
        self._keys = {key_id(master): RecordKey.derive(_LABEL, master, _LABEL) for master in masters}
        self._newest = key_id(masters[-1])

    def revision(self) -> bytes | None:
        """Return a value that changes whenever a summary has been written, or None if it is absent or unreadable."""
        return SEARCH_REVISION.read(self.directory.revision)

    def stamp(self, session: SessionId) -> tuple[int, int, int] | None:
        """Return a value that changes with a session's summary, or None if it has none."""
        try:
            status = os.stat(self._path(session, _SUMMARY))
        except FileNotFoundError:
            return None
        return status.st_ino, status.st_size, status.st_mtime_ns

    def summary(self, session: SessionId) -> IndexedSession | None:
        """Return a session's summary. Return None if it is missing or damaged, so that the session is indexed."""
        try:
            fields = decode(self._read(session, _SUMMARY))
        except MalformedError:
            return None
        if isinstance(fields, list) and len(fields) == 5:
            fields += [1, "eng"]  # release 0.3.0 stored neither, and read English by default
        match fields:
            case [int(zero), bool(events), int() | None as ms, str(problem), list(filters), int(folding), str(read_in)]:
                bits = tuple(each for each in filters if isinstance(each, bytes))
                return IndexedSession(zero, events, ms, problem, bits, folding, read_in)
            case _:
                return None

    def is_damaged(self, session: SessionId) -> bool:
        """Return whether a session's summary, or a part that it lists, cannot be read or decrypted."""
        try:
            if (summary := self.summary(session)) is None:
                return self.stamp(session) is not None
            for number in range(len(summary.filters)):
                self._read(session, str(number))
        except (MalformedError, OSError):
            return True
        return False

    def write_summary(self, session: SessionId, summary: IndexedSession) -> None:
        """Store a summary, which makes the parts that it lists searchable. Raises OSError."""
        progress = summary.zero, summary.has_events, summary.screen_ms, summary.problem
        fields = encode([*progress, [*summary.filters], summary.folding, summary.languages])
        self._write(session, _SUMMARY, fields)
        self.directory.touch()

    def write_part(self, session: SessionId, number: int, content: bytes) -> None:
        """Store the content from `encode_part`. Raises OSError."""
        self._write(session, str(number), content)

    def find_in_part(self, session: SessionId, number: int, query: SearchQuery) -> list[SearchEntry]:
        """Return the entries of a part that match. Raises MalformedError if the part is missing or damaged."""
        folded, stored = self._read_part(session, number)
        lines = folded.split("\n") if query.matches(folded, on_screen=True) else []
        indexes = [at for at, line in enumerate(lines) if query.matches(line, on_screen=True)]
        entries = json.loads(stored) if indexes else []
        hits = [(SearchEntry(*entries[at]), lines[at]) for at in indexes]
        return [entry for entry, line in hits if entry.kind == "screen" or query.matches(line)]

    def fold_again(self, session: SessionId, summary: IndexedSession) -> None:
        """Apply the current folding to a session's index, which needs no OCR. Raises MalformedError or OSError."""
        filters = []
        for number in range(len(summary.filters)):
            bits, content = encode_part([SearchEntry(*row) for row in json.loads(self._read_part(session, number)[1])])
            self.write_part(session, number, content)
            filters.append(bits)
        self.write_summary(session, replace(summary, filters=tuple(filters), folding=FOLDING))

    def _read_part(self, session: SessionId, number: int) -> tuple[str, bytes]:
        """Return the folded lines of a part, and its entries in JSON."""
        content = self._read(session, str(number))
        size = int.from_bytes(content[:4], "big")
        plain = decompress(content[4:], size) if size else content[4:]
        folded, _, entries = plain.rpartition(b"\n")
        return folded.decode(), entries

    def _path(self, session: SessionId, name: str) -> str:
        return f"{self.directory.path}/{session.hex()}/{name}"  # pathlib would take longer than reading the file

    def _read(self, session: SessionId, name: str) -> bytes:
        try:
            with open(self._path(session, name), "rb", buffering=0) as file:
                data = file.read()
            key = self._keys.get(data[:_KEY_ID_BYTES])
            if key is None or len(data) < _KEY_ID_BYTES + RecordKey.OVERHEAD:
                raise MalformedError("the file is truncated, or was written under an unknown key")
            return key.open(data[_KEY_ID_BYTES:], _LABEL + session + name.encode())[_SALT_BYTES:]
        except (FileNotFoundError, ChunkAuthenticationError) as error:
            raise MalformedError("the file is missing or damaged") from error

    def _write(self, session: SessionId, name: str, plain: bytes) -> None:
        # The nonce is a hash of the plaintext, so without the salt two sessions with the same text would share it.
        sealed = self._keys[self._newest].seal(os.urandom(_SALT_BYTES) + plain, _LABEL + session + name.encode())
        durable.replace(self.directory.of(session) / name, self._newest + sealed)
