"""Stored session records: they round-trip, duplicates are rejected, and damage is reported and contained."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from consensus.encoding import MalformedError
from consensus.ids import Millis, SessionId
from consensus.records import pack
from node.sessions.export.proof_bundle import proofs
from node.sessions.records import SessionRecords, StoreLedger, load, load_open, sessions
from node.store import CommitConflictError, Key, Put
from node.testbed.doubles.memory_store import MemoryStore
from pipeline.proofs.bundle import verify
from pipeline.proofs.manifest import Manifest, sign
from pipeline.stream import Stream
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import STARTED, Made, seal, small, terms


class Rows:
    """A read-only snapshot of a store."""

    def __init__(self, rows: dict[str, list[tuple[Key, bytes]]]) -> None:
        self.rows = rows

    def get(self, table: str, key: Key) -> bytes | None:
        return dict(self.rows[table]).get(key)

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[Key, bytes]]:
        assert start is None
        assert limit is None
        rows = reversed(self.rows[table]) if reverse else self.rows[table]
        return ((key, value) for key, value in rows if key[: len(prefix)] == prefix)

    def count(self, table: str) -> int:
        return len(self.rows[table])


async def snapshot_of(store: MemoryStore) -> Rows:
    tables = ("sessions", "chunks", "files", "heads", "manifests", "summaries", "received")
    return Rows({table: [row async for row in store.scan(table)] for table in tables})


async def load_session(store: MemoryStore, made: Made) -> SessionRecords:
    records = load(await snapshot_of(store), made.opening.session)
    assert records is not None
    return records


async def test_stored_session_loads_as_the_same_evidence() -> None:
    store, one, two = MemoryStore(), small(), small("two")
    await store_session(store, one)
    await store_session(store, two)
    for made in (one, two):
        records = await load_session(store, made)
        assert records.evidence(made.read) == made.evidence(read=made.read)
        assert verify(records.evidence(made.read)).valid
        assert (records.opening, records.manifest, records.chunks) == (made.opening, made.manifest, made.chunks)
        assert proofs(records.chunks) == made.parts()["proofs.cbor"]
    assert load(await snapshot_of(store), SessionId(bytes(32))) is None
    files = [key async for key, _ in store.scan("files")]
    assert sorted(files) == sorted((chunk.file,) for made in (one, two) for chunk in made.chunks)


async def test_many_chunks_and_heads_keep_their_order() -> None:
    store = MemoryStore()
    many = seal(terms(streams=(Stream.VIDEO,)), {Stream.VIDEO: [bytes([n % 256]) for n in range(300)]})
    await store_session(store, many)
    assert (await load_session(store, many)).chunks == many.chunks
    assert [head.body for head in (await load_session(store, many)).heads] == list(map(pack, many.heads))


async def test_duplicate_records_are_rejected() -> None:
    store, made = MemoryStore(), small()
    await store_session(store, made)
    ledger, network = StoreLedger(store, made.opening.session), made.opening.network
    before = await load_session(store, made)
    other = replace(made.manifest, complete=False)
    for again in (
        ledger.opened(sign(made.opening, made.terms.identity, network)),
        ledger.sealed(made.chunks[0], ()),
        ledger.closed(sign(other, made.terms.ephemeral, network)),
    ):
        with pytest.raises(CommitConflictError):
            await again
    assert await load_session(store, made) == before


async def test_load_open_returns_sessions_without_manifest_for_recovery() -> None:
    store, done, left = MemoryStore(), small(), small("two")
    await store_session(store, done)
    await store_session(store, left, close=False)
    (records,) = await load_open(store)
    interrupted = records.interrupted()
    assert interrupted.opening == left.opening
    assert interrupted.chunks == left.chunks
    assert sorted(interrupted.gaps, key=lambda gap: (gap.stream, gap.offset)) == list(left.manifest.gaps)
    assert [head.body for head in interrupted.heads] == list(map(pack, left.heads))
    assert records.manifest is None
    with pytest.raises(ValueError, match="an open session has no manifest"):
        records.evidence(None)


async def test_sessions_are_listed_by_start_time() -> None:
    store = MemoryStore()
    times = {}
    for number, name in enumerate(("c", "a", "b")):
        made = small(name)
        opening = replace(made.opening, started=Millis(STARTED - number))
        await store_session(store, replace(made, terms=replace(made.terms, opening=opening)), close=False)
        times[opening.session] = opening.started
    listed = sessions(await snapshot_of(store))
    assert [times[session] for session in listed] == [STARTED - 2, STARTED - 1, STARTED]


async def test_damaged_opening_is_a_fault_and_hides_no_session() -> None:
    store, hurt, sound = MemoryStore(), small(), small("two")
    await store_session(store, hurt)
    await store_session(store, sound)
    opening = bytearray(hurt.parts()["opening.cbor"])
    opening[2] ^= 1
    await store.commit([Put("sessions", (hurt.opening.session,), bytes(opening))])
    assert {*sessions(await snapshot_of(store))} == {hurt.opening.session, sound.opening.session}
    assert verify((await load_session(store, sound)).evidence(None)).valid
    assert [fault.part for fault in verify((await load_session(store, hurt)).evidence(None)).faults] == ["opening"]


@pytest.mark.parametrize("table", ["sessions", "chunks", "heads", "manifests"])
async def test_every_flipped_byte_of_a_stored_record_is_malformed_or_a_fault(table: str) -> None:
    """The exception is a chunk's copy of its gaps: the manifest has them too, and only recovery reads the copy."""
    store, both = MemoryStore(), {Stream.VIDEO: [b"frame"], Stream.AUDIT: [b"line"]}
    made = seal(terms(), both, {(Stream.AUDIT, 0): 1})
    await store_session(store, made)
    rows = await snapshot_of(store)
    key, value = rows.rows[table][-1]
    unread = gaps_range(value) if table == "chunks" else range(0)
    for at in range(len(value)):
        changed = value[:at] + bytes([value[at] ^ 4]) + value[at + 1 :]
        with_it = Rows(rows.rows | {table: [*rows.rows[table][:-1], (key, changed)]})
        try:
            records = load(with_it, made.opening.session)
            assert records is not None
            valid = verify(records.evidence(made.read)).valid
        except MalformedError:
            continue
        assert valid == (at in unread), at


def gaps_range(row: bytes) -> range:
    """Return the byte range of the gaps in a chunk row."""
    return range(row.index(b"\x64gaps\x81") + 6, row.index(b"\x65chunk"))


@pytest.mark.parametrize("table", ["chunks", "heads"])
async def test_missing_moved_or_foreign_row_is_a_fault(table: str) -> None:
    store, made, other = MemoryStore(), small(), small("two")
    await store_session(store, made)
    await store_session(store, other)
    rows = await snapshot_of(store)
    mine = [row for row in rows.rows[table] if row[0][0] == made.opening.session]
    theirs = [row for row in rows.rows[table] if row[0][0] == other.opening.session]
    for at in range(len(mine)):
        swapped = [*mine[:at], (mine[at][0], mine[at - 1][1]), *mine[at + 1 :]]
        for changed in (
            mine[:at] + mine[at + 1 :],
            swapped,
            [*mine[:at], (mine[at][0], theirs[at][1]), *mine[at + 1 :]],
        ):
            records = load(Rows(rows.rows | {table: changed}), made.opening.session)
            assert records is not None
            assert not verify(records.evidence(made.read)).valid


async def test_a_manifest_of_another_session_is_a_fault() -> None:
    store, made, other = MemoryStore(), small(), small("two")
    await store_session(store, made, close=False)
    await store.commit([Put("manifests", (made.opening.session,), other.signed_manifest())])
    records = await load_session(store, made)
    assert isinstance(records.manifest, Manifest)
    assert not verify(records.evidence(made.read)).valid
