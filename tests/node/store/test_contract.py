"""The Store and Chunks contracts, run against every engine so that the fakes match the real ones."""

import os
import tempfile
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from pathlib import Path

import pytest
import trio
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ids import Digest
from node.store import ABSENT, ANY, Chunks, CommitConflictError, Delete, Key, LegalHoldError, Put, Store
from node.store.chunks.files import ChunkFiles
from node.store.lmdb import LmdbStore
from node.store.migrate import STORE_ID
from node.store.mongodb.mongo import MongoStore
from node.store.mongodb.mongorows import MongoRows
from node.store.reading import PAGE_BYTES, PAGE_ROWS
from node.store.redo import LoggedStore
from node.store.rows import KEY_BYTES_MAX, encode, row_key
from node.testbed.doubles.memory_store import MemoryStore
from pipeline.stores import NoSpaceError
from tests import mongod
from tests.examples import examples
from tests.node.store.memory_chunks import MemoryChunks
from tests.node.store.sample_rows import many_rows

pytestmark = pytest.mark.usefixtures("shared_cluster")

Engine = Callable[[Path], AbstractAsyncContextManager[Store]]


@asynccontextmanager
async def lmdb(path: Path) -> AsyncIterator[Store]:
    async with LmdbStore.open(path, map_bytes=1 << 24) as store:
        yield store


@asynccontextmanager
async def memory(path: Path) -> AsyncIterator[Store]:
    store = MemoryStore.from_backup(path) if path.exists() else MemoryStore()
    yield store
    await store.aclose()


@asynccontextmanager
async def logged(path: Path) -> AsyncIterator[Store]:
    """Open a store that also writes the tables used by the tests to the redo log."""
    async with LmdbStore.open(path, map_bytes=1 << 24) as store:
        yield await LoggedStore.open(store, path.with_name(f"{path.name}.redo"), frozenset({"t", "t\0"}))


@asynccontextmanager
async def mongo(path: Path) -> AsyncIterator[Store]:
    """Open a MongoDB store, with an empty database if the store is new."""
    with closing(MongoRows.at(mongod.shared().format(f"contract{os.getpid()}"))) as rows:
        if not path.exists():
            rows.clear()
            rows.begin(b"contract", 0)
            async with LmdbStore.open(path) as copy:
                await copy.write_raw({STORE_ID: b"contract"})
        async with MongoStore.over(rows, path, map_bytes=1 << 24) as store:
            yield store


in_cluster = pytest.param(mongo, marks=[pytest.mark.component, pytest.mark.extended])
every_engine = pytest.mark.parametrize("engine", [lmdb, memory, logged, in_cluster])
every_reader = pytest.mark.parametrize("engine", [lmdb, memory, logged])  # the MongoDB store reads through LMDB


async def rows(scan: AsyncIterator[tuple[Key, bytes]]) -> list[tuple[Key, bytes]]:
    return [row async for row in scan]


PARTS = st.sampled_from([0, 1, b"", "a", "a\0"])
KEYS = st.lists(PARTS, max_size=2).map(tuple)
TABLES = st.sampled_from(["t", "t", "t\0"])
VALUES = st.sampled_from([b"", b"1"])
EXPECT = st.just(ANY) | st.just(ANY) | st.just(ABSENT) | VALUES
OPS = st.builds(Put, TABLES, KEYS, VALUES, EXPECT) | st.builds(Delete, TABLES, KEYS, EXPECT)
COMMITS = st.lists(st.lists(OPS, max_size=6, unique_by=lambda op: (op.table, encode(op.key))), max_size=12)
SCANS = st.tuples(TABLES, st.just(()) | KEYS, st.none() | KEYS, st.booleans(), st.none() | st.integers(0, 3))


def expected_scan(
    model: dict[tuple[str, Key], bytes], table: str, prefix: Key, start: Key | None, reverse: bool, limit: int | None
) -> list[tuple[Key, bytes]]:
    """Return the rows that Store.scan must yield for this model."""
    rows = sorted((row for row in model.items() if row[0][0] == table), key=lambda row: encode(row[0][1]))
    if reverse:
        rows.reverse()
    within = [(key, value) for (_, key), value in rows if key[: len(prefix)] == prefix]
    if start is not None:
        edge = encode(start)
        within = [row for row in within if (encode(row[0]) <= edge if reverse else encode(row[0]) >= edge)]
    return within[:limit]


@every_engine
@settings(max_examples=examples(60), deadline=None)
@given(COMMITS, st.lists(SCANS, min_size=10, max_size=20))
async def test_store_is_a_sorted_table_with_atomic_commits(
    engine: Engine,
    commits: list[list[Put | Delete]],
    scans: list[tuple[str, Key, Key | None, bool, int | None]],
) -> None:
    model: dict[tuple[str, Key], bytes] = {}
    with tempfile.TemporaryDirectory() as folder:
        async with engine(Path(folder, "store")) as store:
            done = await store.commit([])
            for ops in commits:
                fits = all(
                    op.expect is ANY or model.get((op.table, op.key)) == (None if op.expect is ABSENT else op.expect)
                    for op in ops
                )
                try:
                    sequence = await store.commit(ops)
                except CommitConflictError:
                    assert not fits
                    continue
                done += 1
                assert fits
                assert sequence == done
                for op in ops:
                    if isinstance(op, Put):
                        model[op.table, op.key] = op.value
                    else:
                        model.pop((op.table, op.key), None)
            for (table, key), value in model.items():
                assert store.peek(table, key) == value
                assert await store.get(table, key) == value
            assert store.peek("t", ("nobody's",)) is None
            assert [store.count(table) for table in ("t", "t\0")] == [
                sum(row[0] == table for row in model) for table in ("t", "t\0")
            ]
            for scan in scans:
                assert await rows(store.scan(*scan)) == expected_scan(model, *scan)


@every_reader
async def test_a_scan_longer_than_a_page_misses_nothing_in_either_direction(engine: Engine, tmp_path: Path) -> None:
    async with engine(tmp_path / "store") as store:
        many: list[tuple[Key, bytes]] = [((i,), b"") for i in range(2 * PAGE_ROWS + 1)]
        large: list[tuple[Key, bytes]] = [((b"x" * 400, i), bytes([i]) * (PAGE_BYTES // 3)) for i in range(7)]
        full = b"y" * (KEY_BYTES_MAX - len(row_key("full", (b"", 0))))
        longest: list[tuple[Key, bytes]] = [((full, i), b"") for i in range(2 * PAGE_ROWS + 1)]
        for table, expected in (("many", many), ("large", large), ("full", longest)):
            await store.commit([Put(table, *row) for row in expected])
        for table, expected in (("many", many), ("large", large), ("full", longest)):
            assert await rows(store.scan(table)) == expected
            assert await rows(store.scan(table, reverse=True)) == expected[::-1]
            for at, (key, _) in enumerate(expected[:3]):
                assert await rows(store.scan(table, key)) == expected[at : at + 1]
                assert await rows(store.scan(table, start=key, reverse=True)) == expected[: at + 1][::-1]
                assert await rows(store.scan(table, start=(*key, 0))) == expected[at + 1 :]
        assert await rows(store.scan("many", limit=PAGE_ROWS + 1)) == many[: PAGE_ROWS + 1]


@pytest.mark.component
@pytest.mark.parametrize("engine", [lmdb, memory, logged, in_cluster])
async def test_the_contract_holds_for_100_000_rows_with_keys_of_mixed_lengths(engine: Engine, tmp_path: Path) -> None:
    """The rows are checked in a store that was rebuilt from the engine's durable form: MongoDB, or the redo log."""
    model, path = many_rows(100_000), tmp_path / "store"
    items = list(model.items())
    async with engine(path) as store:
        for at in range(0, len(items), 10_000):
            await store.commit([Put(table, key, value, ABSENT) for (table, key), value in items[at : at + 10_000]])
        changed, deleted = items[::97], items[1::97]
        with pytest.raises(CommitConflictError):
            await store.commit([*(Delete(*row) for row, _ in changed), Put(*deleted[0][0], b"", ABSENT)])
        ops: list[Put | Delete] = [Put(*row, b"changed", value) for row, value in changed]
        last = await store.commit([*ops, *(Delete(*row, value) for row, value in deleted)])
        model = model | {row: b"changed" for row, _ in changed}
        for row, _ in deleted:
            del model[row]
        if engine is memory:
            await store.backup(path)
    if engine in (logged, mongo):
        (path / "data.mdb").unlink()
        async with LmdbStore.open(path) as copy:
            await copy.write_raw({STORE_ID: b"contract"})
    async with engine(path) as store:
        for table in ("t", "t\0") if engine is logged else ("t", "t\0", "a-much-longer-name", "zz"):
            expected = expected_scan(model, table, (), None, False, None)
            assert await rows(store.scan(table)) == expected
            assert store.count(table) == len(expected)
            middle = len(expected) // 2
            backwards = store.scan(table, start=expected[middle][0], reverse=True, limit=5000)
            assert await rows(backwards) == expected[middle : middle - 5000 : -1]
            assert await rows(store.scan(table, (32,))) == [row for row in expected if row[0][0] == 32]
            assert [store.peek(table, key) for key, _ in expected[::50]] == [value for _, value in expected[::50]]
        assert [row for row, _ in deleted if store.peek(*row) is not None] == []
        assert engine is logged or await store.commit([]) == last + 1
        if isinstance(store, MongoStore):
            store._rows.drop()  # far quicker than the next test's `clear`


@every_reader
async def test_scan_may_be_abandoned_or_overlap_with_writes(engine: Engine, tmp_path: Path) -> None:
    async with engine(tmp_path / "store") as store:
        await store.commit([Put("t", (i,), b"") for i in range(3 * PAGE_ROWS)])
        async for _ in store.scan("t"):
            break
        seen: list[Key] = []
        async for key, _ in store.scan("t"):
            seen.append(key)
            if len(seen) % PAGE_ROWS == 1:
                await store.commit([Delete("t", each) for each in seen if each[0] not in (0, PAGE_ROWS)])
        assert seen == [(i,) for i in range(3 * PAGE_ROWS)]
        assert len(await rows(store.scan("t"))) < PAGE_ROWS + 2


@every_engine
async def test_only_one_concurrent_put_expecting_absence_succeeds(engine: Engine, tmp_path: Path) -> None:
    won: list[int] = []
    lost: list[tuple[str, Key]] = []
    async with engine(tmp_path / "store") as store:

        async def race(number: int) -> None:
            try:
                await store.commit([Put("lock", (), b"%d" % number, expect=ABSENT), Put("trace", (number,), b"")])
            except CommitConflictError as conflict:
                lost.append((conflict.table, conflict.key))
            else:
                won.append(number)

        async with trio.open_nursery() as nursery:
            for number in range(8):
                nursery.start_soon(race, number)
        assert len(won) == 1
        assert lost == [("lock", ())] * 7
        assert await store.get("lock", ()) == b"%d" % won[0]
        assert [key for key, _ in await rows(store.scan("trace"))] == [(won[0],)]


@every_engine
async def test_a_commit_cannot_change_a_row_twice(engine: Engine, tmp_path: Path) -> None:
    async with engine(tmp_path / "store") as store:
        with pytest.raises(ValueError, match="the same row twice"):
            await store.commit([Put("t", (1,), b""), Delete("t", (1,))])


@pytest.mark.parametrize("engine", [lmdb, memory])  # the logged store's backup is the LMDB one
async def test_backup_is_a_point_in_time_copy(engine: Engine, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    async with engine(tmp_path / "store") as store:
        await store.commit([Put("t", (i,), b"%d" % i) for i in range(100)])
        before = await rows(store.scan("t"))
        await store.backup(copy)
        number = await store.commit([Delete("t", (5,)), Put("t", (100,), b"")])
        with pytest.raises(FileExistsError):
            await store.backup(copy)
    async with engine(copy) as restored:
        assert await rows(restored.scan("t")) == before
        assert await restored.commit([]) == number


@every_engine
async def test_closed_store_raises_on_every_operation(engine: Engine, tmp_path: Path) -> None:
    async with engine(tmp_path / "store") as store:
        await store.commit([Put("t", (1,), b"")])
        await store.aclose()
        await store.aclose()
        with pytest.raises(trio.ClosedResourceError):
            await store.get("t", (1,))
        with pytest.raises(trio.ClosedResourceError):
            store.peek("t", (1,))
        with pytest.raises(trio.ClosedResourceError):
            await store.commit([Put("t", (2,), b"")])
        with pytest.raises(trio.ClosedResourceError):
            await rows(store.scan("t"))
        with pytest.raises(trio.ClosedResourceError):
            await store.backup(tmp_path / "copy")


@pytest.fixture(params=["files", "memory"])
def chunks(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[[int], Chunks]:
    def make(quota_bytes: int) -> Chunks:
        if request.param == "files":
            return ChunkFiles(tmp_path / "chunks", quota_bytes=quota_bytes)
        return MemoryChunks(quota_bytes=quota_bytes)

    return make


def named(data: bytes) -> tuple[Digest, memoryview]:
    return Digest(blake3(data).digest()), memoryview(data)


def test_chunks_round_trip(chunks: Callable[[int], Chunks]) -> None:
    kept = chunks(0)
    absent, _ = named(b"absent")
    assert list(kept.digests()) == []
    sealed = dict(named(bytes([i]) * (i * 1000)) for i in range(9))
    for digest, data in sealed.items():
        kept.put(digest, data)
        kept.put(digest, data)
    for digest, data in sealed.items():
        assert kept.read(digest) == data
        assert kept.size(digest) == len(data)
        assert kept.has(digest)
    assert list(kept.digests()) == sorted(sealed)
    assert kept.usage() == sum(map(len, sealed.values()))
    assert not kept.has(absent)
    for call in (kept.read, kept.size):
        with pytest.raises(KeyError):
            call(absent)


def test_deleting_a_chunk_frees_its_space(chunks: Callable[[int], Chunks]) -> None:
    kept = chunks(1000)
    first, data = named(b"1" * 600)
    second, other = named(b"2" * 600)
    kept.put(first, data)
    with pytest.raises(NoSpaceError, match="600 of 1000 bytes: raise the quota"):
        kept.put(second, other)
    assert list(kept.digests()) == [first]
    kept.put(first, data)  # needs no additional space
    last, end = named(b"3" * 600)
    kept.put(last, end, reserve=True)
    assert kept.usage() == 1200
    kept.delete(last)
    kept.delete(first)
    kept.delete(first)
    assert not kept.has(first)
    kept.put(second, other)
    assert kept.usage() == 600


def test_held_chunk_cannot_be_deleted_until_released(chunks: Callable[[int], Chunks]) -> None:
    kept = chunks(0)
    (held, data), (free, other) = named(b"held"), named(b"free")
    kept.put(held, data)
    kept.put(free, other)
    kept.hold([held])
    kept.delete(free)
    with pytest.raises(LegalHoldError, match="legal hold: release the hold first"):
        kept.delete(held)
    assert (list(kept.digests()), kept.usage()) == ([held], 4)
    kept.hold([])
    kept.delete(held)
    assert (list(kept.digests()), kept.usage()) == ([], 0)


def test_many_threads_may_put_the_same_chunks(chunks: Callable[[int], Chunks]) -> None:
    kept = chunks(0)
    sealed = [named(bytes([i]) * 5000) for i in range(8)]
    with ThreadPoolExecutor(8) as pool:
        for _ in pool.map(lambda each: kept.put(*each), sealed * 6):
            pass
    assert list(kept.digests()) == sorted(digest for digest, _ in sealed)
    assert kept.usage() == 8 * 5000
