"""The records of sessions in the store: writing them during a recording, and loading them, also after a crash.

table       key                       value
sessions    session                   the signed opening
chunks      session, stream, index    the chunk's entry and its gaps
files       digest                    empty: the file belongs to a session
heads       session, number           the signed head
manifests   session                   the signed manifest; absent while the session is open
written     session                   the wall-clock time of its recorder's last record (node/sessions/deletions/age)
holds       session                   empty: it is on legal hold (node/sessions/index/annotations)
summaries   started, session          the summary for listings (node/sessions/summaries)
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Annotated, ClassVar, Final, Protocol

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, SessionId
from consensus.records import Most, pack, unpack
from node.sessions import summaries
from node.sessions.received.rows import RECEIVED, SessionOrigin, read_received
from node.sessions.summaries import Summary, build_summary, read_row
from node.store import ABSENT, Delete, Key, Put, Store
from pipeline.proofs.bundle import Evidence, Read
from pipeline.proofs.manifest import (
    GAPS_MAX,
    Chunk,
    GapNote,
    Listing,
    Manifest,
    Opening,
    Signed,
    open_opening,
    order,
    pack_heads,
)
from pipeline.proofs.wording import CLOCK_BEHIND
from pipeline.stores import Interrupted

if TYPE_CHECKING:
    from node.store.reading import Reader

HOLDS: Final = "holds"
WRITTEN: Final = "written"
UNKNOWN_TIME: Final = 0
"""The time in WRITTEN of a session that no trustworthy clock has seen yet."""
BATCH: Final = 500
"""The number of summaries that are written in one commit."""


@dataclass(frozen=True, slots=True)
class Row:
    """The stored record of a chunk."""

    VERSION: ClassVar = 1
    chunk: Chunk
    gaps: Annotated[tuple[GapNote, ...], Most(GAPS_MAX)]


@dataclass(frozen=True, slots=True)
class StoreLedger:
    """A sink that writes a session's records to the store. A record passed as `packed` is not encoded again."""

    store: Store
    session: SessionId
    now: Callable[[], Millis] | None = None
    """The wall clock, if the records come from a recorder. A later recovery says nothing about the session's age."""

    async def _commit(self, rows: list[Put]) -> None:
        await self.store.commit(rows if self.now is None else [*rows, written_row(self.session, self.now())])

    async def opened(self, opening: Signed, packed: bytes | None = None) -> None:
        """Store the opening. Raises CommitConflictError if the session ID exists already."""
        row = Summary(self.session, opened_at(opening), None, ()).row()
        await self._commit([Put("sessions", (self.session,), packed or pack(opening), ABSENT), row])

    async def sealed(self, chunk: Chunk, gaps: Sequence[GapNote], packed: bytes | None = None) -> None:
        """Store a chunk's record. Raises CommitConflictError if its index exists already."""
        key = (self.session, int(chunk.stream), chunk.index)
        row = Put("chunks", key, packed or pack(Row(chunk, tuple(gaps))), ABSENT)
        await self._commit([row, Put("files", (chunk.file,), b"")])

    async def headed(self, head: Signed, packed: bytes | None = None) -> None:
        """Store a head under the next number."""
        number = 0
        async for key, _ in self.store.scan("heads", (self.session,), reverse=True, limit=1):
            number = int(key[1]) + 1
        await self._commit([Put("heads", (self.session, number), packed or pack(head), ABSENT)])

    async def closed(self, manifest: Signed, packed: bytes | None = None) -> None:
        """Store the manifest. Raises CommitConflictError if the session is closed already."""
        record = packed or pack(manifest)
        ops = [Put("manifests", (self.session,), record, ABSENT)]
        with suppress(MalformedError):  # `verify` reports damaged records
            if (kept := await load_one(self.store, self.session)) is not None:
                ops.append(replace(kept, manifest_bytes=record).summary().row())
        if has_wrong_clock(record):
            await self.store.commit([*ops, written_row(self.session, UNKNOWN_TIME)])
        else:
            await self._commit(ops)


def has_wrong_clock(signed_manifest: bytes) -> bool:
    """Return whether a manifest says that the clock was behind when its session began."""
    if CLOCK_BEHIND.encode() in signed_manifest:  # decoding is slow
        with suppress(MalformedError):
            incidents = unpack(Manifest, unpack(Signed, signed_manifest).body).incidents
            return any(incident.what == CLOCK_BEHIND for incident in incidents)
    return False


def written_row(session: SessionId, at: int) -> Put:
    """Return the row that says when a session was last written."""
    return Put(WRITTEN, (session,), at.to_bytes(8, "big"))


@dataclass(frozen=True, slots=True)
class SessionRecords:
    """All records of one session."""

    opening_bytes: bytes
    manifest_bytes: bytes | None
    rows: tuple[Row, ...]
    heads: tuple[Signed, ...]
    received: SessionOrigin | None = None
    """None for a session that this node recorded."""

    @property
    def holder(self) -> bytes | None:
        """The key of this node, if it received the session."""
        return None if self.received is None else self.received.holder.key

    @property
    def opening(self) -> Opening:
        """The opening; its signature is not verified."""
        return open_opening(unpack(Signed, self.opening_bytes))

    @property
    def manifest(self) -> Manifest | None:
        """The manifest of a closed session; its signature is not verified."""
        if self.manifest_bytes is None:
            return None
        return unpack(Manifest, unpack(Signed, self.manifest_bytes).body)

    @property
    def chunks(self) -> tuple[Chunk, ...]:
        """The chunks, ordered by stream and index."""
        return order([row.chunk for row in self.rows])

    def summary(self) -> Summary:
        """Return the summary for listings."""
        return build_summary(self.opening, self.manifest, self.chunks)

    def interrupted(self) -> Interrupted:
        """Return the input for crash recovery."""
        return Interrupted(self.opening, self.chunks, [gap for row in self.rows for gap in row.gaps], self.heads)

    def evidence(self, read: Read | None) -> Evidence:
        """Return the input for verification. The session must be closed."""
        if self.manifest_bytes is None:
            raise ValueError("an open session has no manifest")
        return Evidence(
            self.opening_bytes, pack_heads(self.heads), pack(Listing(self.chunks)), self.manifest_bytes, read
        )


class RowSource(Protocol):
    """The blocking, read-only interface of a store, implemented by node/store/reading."""

    def get(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row, or None."""

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterable[tuple[Key, bytes]]:
        """Iterate over rows like `Store.scan`."""

    def count(self, table: str) -> int:
        """Return the number of rows in a table."""


def _decode_records(
    opening: bytes, manifest: bytes | None, rows: Iterable[bytes], heads: Iterable[bytes], received: bytes | None
) -> SessionRecords:
    return SessionRecords(
        opening,
        manifest,
        tuple(unpack(Row, row) for row in rows),
        tuple(unpack(Signed, head) for head in heads),
        read_received(received),
    )


def load(reader: RowSource, session: SessionId, *, with_heads: bool = True) -> SessionRecords | None:
    """Return a session's records, or None if there is no such session. Raises MalformedError if they are damaged."""
    opening = reader.get("sessions", (session,))
    if opening is None:
        return None
    rows = [value for _, value in reader.scan("chunks", (session,))]
    heads = [value for _, value in reader.scan("heads", (session,))] if with_heads else []
    return _decode_records(opening, reader.get("manifests", (session,)), rows, heads, reader.get(RECEIVED, (session,)))


async def load_one(store: Store, session: SessionId, *, with_heads: bool = True) -> SessionRecords | None:
    """Return a session's records from the store that this process owns, or None if there is no such session.

    The heads are most of a long session's records, and its summary does not need them.
    """
    opening = await store.get("sessions", (session,))
    if opening is None:
        return None
    rows = [value async for _, value in store.scan("chunks", (session,))]
    heads = [value async for _, value in store.scan("heads", (session,))] if with_heads else []
    manifest, received = await store.get("manifests", (session,)), await store.get(RECEIVED, (session,))
    return _decode_records(opening, manifest, rows, heads, received)


async def load_open(store: Store) -> list[SessionRecords]:
    """Return the sessions without a manifest, such as interrupted ones, from the store that this process owns."""
    unclosed = store.count("sessions") - store.count("manifests")
    records = dict[SessionId, SessionRecords]()
    # An open session is nearly always among the newest, so the search ends after a few rows however many sessions there
    # are.
    for table in (summaries.TABLE, "sessions"):
        async for key, _ in store.scan(table, reverse=True):
            if len(records) == unclosed:
                break
            session = _id(key[-1])
            if store.peek("manifests", (session,)) is None and (kept := await load_one(store, session)) is not None:
                records[session] = kept
    return [records[session] for session in sorted(records)]


def has_recording(get: Callable[[str, Key], bytes | None], session: SessionId) -> bool:
    """Return whether a store, whose rows `get` reads, has a session that is not deleted."""
    return get("sessions", (session,)) is not None and get("deletions", (session,)) is None


def has_own_recording(get: Callable[[str, Key], bytes | None], session: SessionId) -> bool:
    """Like `has_recording`, but only for a session that this node recorded."""
    return has_recording(get, session) and get(RECEIVED, (session,)) is None


async def held_sessions(store: Store) -> set[SessionId]:
    """Return the sessions on legal hold; needs no keys."""
    return {SessionId(bytes(key[0])) async for key, _ in store.scan(HOLDS)}  # type: ignore[arg-type]


async def held_files(store: Store) -> set[Digest]:
    """Return the chunks of all sessions on legal hold; needs no keys."""
    digests = set[Digest]()
    for session in sorted(await held_sessions(store)):
        async for _, value in store.scan("chunks", (session,)):
            try:
                digests.add(unpack(Row, value).chunk.file)
            except MalformedError:
                continue  # `verify` reports the damaged row; the other chunks are still protected
    return digests


def sessions(reader: RowSource) -> list[SessionId]:
    """Return the IDs of all sessions by start time, beginning with those whose opening is damaged."""
    return [session for _, session, _ in _summary_rows(reader)][::-1]


def newest(
    reader: RowSource, before: int | None = None, wanted: Callable[[SessionId], bool] = lambda _session: True
) -> Iterator[Summary]:
    """Yield session summaries lazily, newest first. Raises MalformedError for a damaged session.

    `before` selects the sessions that started before that time. Nothing is read for a session that `wanted` rejects.
    """
    for started, session, value in _summary_rows(reader, before):
        if not wanted(session):
            continue
        summary = read_row((started, session), value)
        if summary is None:
            kept = load(reader, session)
            if kept is None:
                continue  # deleted by a release that does not know this table
            summary = kept.summary()
        yield summary


def _summary_rows(reader: RowSource, before: int | None = None) -> Iterator[tuple[Millis, SessionId, bytes]]:
    """Yield the start time, ID and encoded summary of each session, newest first."""
    scan = reader.scan(summaries.TABLE, start=None if before is None else (max(0, before),), reverse=True)
    rows = ((Millis(int(key[0])), _id(key[1]), value) for key, value in scan)
    if reader.count(summaries.TABLE) == reader.count("sessions"):
        yield from rows
        return
    kept = {session: (started, session, value) for started, session, value in rows}
    openings = ((_id(key[0]), value) for key, value in reader.scan("sessions"))
    every = sorted((kept.get(session) or (opened_at(value), session, b"") for session, value in openings), reverse=True)
    yield from (row for row in every if before is None or row[0] < before)


def all_summary_rows(reader: "Reader") -> Iterator[tuple[int, bytes, bytes]]:
    """Iterate quickly over the start time, ID and encoded summary of every session, oldest first."""
    if reader.count(summaries.TABLE) == reader.count("sessions"):
        return reader.scan_ids(summaries.TABLE)
    return reversed([*_summary_rows(reader)])


async def summarise(store: Store) -> None:
    """Create the missing summaries, as needed for a store of an older release or a restored one."""
    if store.count(summaries.TABLE) == store.count("sessions"):
        return
    known = {_id(key[1]): key async for key, _ in store.scan(summaries.TABLE)}
    ops = list[Put | Delete]()
    async for key, opening in store.scan("sessions"):
        session = _id(key[0])
        if known.pop(session, None) is None:
            summary = Summary(session, opened_at(opening), None, ())
            with suppress(MalformedError):
                kept = await load_one(store, session)
                summary = summary if kept is None else kept.summary()
            ops.append(summary.row())
        if len(ops) >= BATCH:
            await store.commit(ops)
            ops.clear()
    await store.commit([*ops, *(Delete(summaries.TABLE, key) for key in known.values())])


def _id(part: int | str | bytes) -> SessionId:
    assert isinstance(part, bytes)
    return SessionId(part)


def opened_at(opening: Signed | bytes) -> Millis:
    """Return a session's start time, or 0 if its opening is damaged."""
    try:
        return open_opening(opening if isinstance(opening, Signed) else unpack(Signed, opening)).started
    except MalformedError:
        return Millis(0)  # `verify` reports it, and it must not affect the other sessions


def sessions_in(reader: "Reader | None", table: str) -> set[SessionId]:
    """Return the sessions that have a row in a table whose key is the session ID alone."""
    return set() if reader is None else {SessionId(session) for _, session, _ in reader.scan_ids(table)}


def sessions_missing_records(reader: "Reader") -> set[SessionId]:
    """Return the undeleted sessions with no opening, or fewer chunk records or heads than their manifests state."""
    expected = {"chunks": Counter[object](), "heads": Counter[object]()}
    for key, value in reader.scan("manifests"):
        with suppress(MalformedError):  # such a manifest matches no earlier snapshot, which is therefore kept
            manifest = unpack(Manifest, unpack(Signed, value).body)
            expected["chunks"][key[0]], expected["heads"][key[0]] = manifest.chunk_count, manifest.heads
    lacking = expected["chunks"].keys() - sessions_in(reader, "sessions")
    for table, counts in expected.items():
        if counts.total() != reader.count(table) or len(counts) != reader.count("sessions"):
            lacking.update(counts - Counter(key[0] for key, _ in reader.scan(table)))
    return (sessions_in(reader, "manifests") & lacking) - sessions_in(reader, "deletions") if lacking else set()
