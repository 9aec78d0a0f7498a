"""Session summaries, stored beside the records so that a listing reads one row per session.

    table       key                value
    summaries   started, session   CBOR [version, fields …] of a closed session; empty if only the records have them

Summaries are derived from the signed records and prove nothing. If a row is missing, empty or of another version, the
records are read instead. Rows that an older release did not write are created when the store is opened for writing
(node/sessions/records).
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from consensus.encoding import MalformedError, decode, encode
from consensus.ids import NO_NETWORK, Digest, Millis, Network, SessionId
from node.store import Key, Put
from pipeline.proofs.manifest import Chunk, Manifest, Opening

TABLE: Final = "summaries"
_VERSION: Final = 1


class Summary(NamedTuple):
    """The frequently needed facts about a session. They do not change once it is closed."""

    session: SessionId
    started: Millis
    complete: bool | None
    """Whether the recording is complete; None while the session is open."""
    files: tuple[Digest, ...]
    """The file digests of its chunks, ordered by stream and index."""
    ended: Millis | None = None
    bytes_in: int = 0
    bytes_out: int = 0
    gaps: int = 0
    root: Digest | None = None
    codec: str = ""
    network: Network = NO_NETWORK

    def row(self) -> Put:
        """Return the row that stores the summary."""
        return Put(TABLE, (self.started, self.session), b"" if self.complete is None else self._encode())

    def _encode(self) -> bytes:
        figures = [
            self.complete,
            self.ended,
            self.bytes_in,
            self.bytes_out,
            self.gaps,
            self.root,
            self.codec,
            self.network,
        ]
        return encode([_VERSION, b"".join(self.files), *figures])


def overlaps(started: int, ended: int, begin: int, end: int | None) -> bool:
    """Return whether a session was running at some time from `begin` until before `end`."""
    return ended >= begin and (end is None or started < end)


def build_summary(opening: Opening, manifest: Manifest | None, chunks: Sequence[Chunk]) -> Summary:
    """Build the summary of a session from its records. The chunks must be in order."""
    return Summary(
        opening.session,
        opening.started,
        None if manifest is None else manifest.complete,
        tuple([chunk.file for chunk in chunks]),
        None if manifest is None else manifest.ended,
        sum([chunk.plain for chunk in chunks]),
        sum([chunk.size for chunk in chunks]),
        0 if manifest is None else len(manifest.gaps),
        None if manifest is None else manifest.root,
        opening.codec,
        opening.network,
    )


def read_row(key: Key, value: bytes) -> Summary | None:
    """Decode the summary in a row, or return None if the records must be read instead."""
    match key, _figures(value):
        case (
            (int(started), bytes(session)),
            [
                1,
                bytes(files),
                bool(complete),
                int(ended),
                int(plain),
                int(size),
                int(gaps),
                bytes(root),
                str(codec),
                network,
            ],
        ) if isinstance(network, bytes):
            names = tuple([Digest(files[at : at + 32]) for at in range(0, len(files), 32)])
            whose = SessionId(session)
            at = Millis(started)
            return Summary(
                whose, at, complete, names, Millis(ended), plain, size, gaps, Digest(root), codec, Network(network)
            )
        case _:
            return None


def _figures(value: bytes) -> object:
    try:
        return decode(value) if value else None
    except MalformedError:
        return None
