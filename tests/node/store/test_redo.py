"""The redo log brings a lost, emptied or outdated store up to date."""

import errno
import os
import shutil
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.accounts.transfer_api import COINS
from node.chain.outbox_rows import OPEN, OUTBOX
from node.store import ABSENT, CommitConflictError, Delete, Key, Put, Store, redofile
from node.store import redo as module
from node.store.integrity import is_behind
from node.store.lmdb import LmdbStore
from node.store.redo import LoggedStore
from node.store.rows import row_key
from pipeline.stores import NoSpaceError
from tests.examples import examples

SEEN = ("sessions", "holds")


@asynccontextmanager
async def opened(folder: Path) -> AsyncIterator[LoggedStore]:
    async with LmdbStore.open(folder / "store", map_bytes=1 << 22) as store:
        yield await LoggedStore.open(store, folder / "redo")


async def rows(store: Store, *tables: str) -> dict[tuple[str, Key], bytes]:
    return {(table, key): value for table in tables or SEEN async for key, value in store.scan(table)}


@pytest.mark.parametrize("is_rewritten", [False, True])
async def test_rebuilt_store_remembers_its_transfers(tmp_path, is_rewritten):
    async with opened(tmp_path) as store:
        await store.commit([Put(OUTBOX, (COINS, b"name"), b"transfer"), Put(OUTBOX, (b"session", OPEN), b"anchor")])
        if is_rewritten:
            await store.drop_history()
    shutil.rmtree(tmp_path / "store")
    async with opened(tmp_path) as store:
        assert await rows(store, OUTBOX) == {(OUTBOX, (COINS, b"name")): b"transfer"}


CHANGES = st.builds(
    Put, st.sampled_from([*SEEN, "blocks"]), st.sampled_from([(1,), (2,), (b"",)]), st.binary(max_size=3)
)
REMOVALS = st.builds(Delete, st.sampled_from(SEEN), st.sampled_from([(1,), (2,), (b"",)]))
COMMITS = st.lists(
    st.lists(CHANGES | REMOVALS, min_size=1, max_size=3, unique_by=lambda op: (op.table, op.key)), max_size=8
)


@settings(max_examples=examples(40), deadline=None)
@given(COMMITS, COMMITS, st.sampled_from(["older", "emptied", "deleted"]))
async def test_outdated_or_lost_store_is_restored_to_its_latest_state(
    before: list[list[Put | Delete]], after: list[list[Put | Delete]], how: str
) -> None:
    with TemporaryDirectory() as name:
        folder = Path(name)
        async with opened(folder) as store:
            for ops in before:
                await store.commit(ops)
        shutil.copytree(folder / "store", folder / "copy")
        async with opened(folder) as store:
            for ops in after:
                await store.commit(ops)
            expected = await rows(store)
        if how == "older":
            shutil.rmtree(folder / "store")
            shutil.move(folder / "copy", folder / "store")
        elif how == "emptied":
            (folder / "store" / "data.mdb").write_bytes(b"")
        else:
            shutil.rmtree(folder / "store")
        for _ in range(2):
            async with opened(folder) as store:
                assert await rows(store) == expected
        assert not store.restored


async def test_store_is_behind_only_if_it_misses_logged_rows(tmp_path: Path) -> None:
    async with opened(tmp_path) as store:
        assert not is_behind(store.peek, tmp_path / "redo")
        await store.commit([Put("sessions", (1,), b"one"), Put("blocks", (1,), b"one")])
        assert not is_behind(store.peek, tmp_path / "redo")
    shutil.copytree(tmp_path / "store", tmp_path / "copy")
    async with opened(tmp_path) as store:
        assert not store.restored
        await store.commit([Put("blocks", (2,), b"from peers")])
        assert not is_behind(store.peek, tmp_path / "redo")
        await store.commit([Put("sessions", (2,), b"two"), Delete("sessions", (1,))])
    async with LmdbStore.open(tmp_path / "copy") as old:
        assert is_behind(old.peek, tmp_path / "redo")
        assert not is_behind(old.peek, tmp_path / "nowhere")
        again = await LoggedStore.open(old, tmp_path / "redo")
        assert again.restored == {"sessions": 2}
        assert await rows(again, "sessions", "blocks") == {("sessions", (2,)): b"two", ("blocks", (1,)): b"one"}


async def test_new_log_includes_existing_rows(tmp_path: Path) -> None:
    async with LmdbStore.open(tmp_path / "store") as plain:
        await plain.commit([Put("sessions", (1,), b"released"), Put("blocks", (1,), b"")])
    async with opened(tmp_path) as store:
        assert not store.restored
    shutil.rmtree(tmp_path / "store")
    async with opened(tmp_path) as store:
        assert await rows(store, "sessions", "blocks") == {("sessions", (1,)): b"released"}


async def test_failed_commit_leaves_no_trace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with opened(tmp_path) as store:
        await store.commit([Put("sessions", (1,), b"one")])
        size = (tmp_path / "redo").stat().st_size
        with pytest.raises(CommitConflictError):
            await store.commit([Put("sessions", (1,), b"two", ABSENT)])
        assert (tmp_path / "redo").stat().st_size == size

        def full(descriptor: int, data: memoryview) -> int:
            if len(data) > 9:
                return write(descriptor, data[:9])
            raise OSError(errno.ENOSPC, "no space")

        write = os.write
        with monkeypatch.context() as patch, pytest.raises(NoSpaceError):
            patch.setattr(os, "write", full)
            await store.commit([Put("sessions", (3,), b"a row of more than nine bytes")])
        assert (tmp_path / "redo").stat().st_size == size
        await store.commit([Put("sessions", (4,), b"four")])
        assert not is_behind(store.peek, tmp_path / "redo")
    shutil.rmtree(tmp_path / "store")
    async with opened(tmp_path) as store:
        assert await rows(store) == {("sessions", (1,)): b"one", ("sessions", (4,)): b"four"}


async def test_commit_is_atomic_at_every_crash_point(tmp_path: Path) -> None:
    """Cover the disk state before the log entry, with every prefix of it, with all of it, and after the commit."""
    async with opened(tmp_path) as store:
        await store.commit([Put("sessions", (1,), b"one")])
    shutil.copytree(tmp_path, tmp_path / "before")
    async with opened(tmp_path) as store:
        await store.commit([Put("sessions", (2,), b"two"), Put("holds", (2,), b"")])
    whole, base = (tmp_path / "redo").read_bytes(), len((tmp_path / "before" / "redo").read_bytes())
    for size in range(base, len(whole) + 1):
        killed = tmp_path / "killed"
        shutil.copytree(tmp_path / "before", killed)
        (killed / "redo").write_bytes(whole[:size])
        async with opened(killed) as store:
            count = len(await rows(store))
            assert count == (3 if size == len(whole) else 1)
            await store.commit([Put("sessions", (9,), b"nine")])
        shutil.rmtree(killed / "store")
        async with opened(killed) as store:
            assert len(await rows(store)) == count + 1
        shutil.rmtree(killed)


async def test_damaged_entry_does_not_affect_other_entries(tmp_path: Path) -> None:
    async with opened(tmp_path) as store:
        for number in range(5):
            await store.commit([Put("sessions", (number,), b"LUCR" * 9)])
    data = bytearray((tmp_path / "redo").read_bytes())
    data[data.index(b"LUCR" * 9)] ^= 1
    (tmp_path / "redo").write_bytes(data)
    shutil.rmtree(tmp_path / "store")
    async with opened(tmp_path) as store:
        assert [key for _, key in await rows(store)] == [(1,), (2,), (3,), (4,)]


async def test_grown_log_is_rewritten_and_keeps_deletions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "GROWN_BYTES", 4000)
    async with opened(tmp_path) as store:
        await store.commit([Put("holds", (1,), b"")])
    shutil.copytree(tmp_path / "store", tmp_path / "copy")
    async with opened(tmp_path) as store:
        await store.commit([Delete("holds", (1,))])
        for number in range(200):
            await store.commit([Put("journal", (1,), b"%d" % number * 20)])
        assert (tmp_path / "redo").stat().st_size < 8000
        assert not is_behind(store.peek, tmp_path / "redo")
    async with LmdbStore.open(tmp_path / "copy") as old:
        assert await rows(await LoggedStore.open(old, tmp_path / "redo"), "holds", "journal") == {
            ("journal", (1,)): b"199" * 20
        }


async def test_deleted_log_is_recreated(tmp_path: Path) -> None:
    async with opened(tmp_path) as store:
        await store.commit([Put("sessions", (1,), b"one")])
        (tmp_path / "redo").unlink()
        await store.commit([Put("sessions", (2,), b"two")])
    shutil.rmtree(tmp_path / "store")
    async with opened(tmp_path) as store:
        assert len(await rows(store)) == 2


async def test_crash_recovery_replays_only_missing_entries(tmp_path: Path) -> None:
    async with opened(tmp_path) as store:
        await store.commit([Put("sessions", (number,), b"old") for number in range(100)])
    header, size = redofile.header_and_size(tmp_path / "redo")
    _, longer = redofile.append(tmp_path / "redo", header, {row_key("sessions", (100,)): b"new"})
    async with LmdbStore.open(tmp_path / "store") as plain:
        await plain.write_raw({row_key("sessions", (0,)): b"would be undone by a replay from the start"})
    async with opened(tmp_path) as store:
        assert store.restored == {"sessions": 1}
        assert not is_behind(store.peek, tmp_path / "redo")
    assert size < longer
    assert redofile.header_and_size(tmp_path / "redo") == (header, longer), "the file is not rewritten"


async def test_older_copy_of_the_log_does_not_undo_later_commits(tmp_path: Path) -> None:
    async with opened(tmp_path) as store:
        await store.commit([Put("journal", (), b"first vote")])
        older = (tmp_path / "redo").read_bytes()
        await store.commit([Put("journal", (), b"second vote")])
    (tmp_path / "redo").write_bytes(older)
    for _ in range(2):
        async with opened(tmp_path) as store:
            assert store.peek("journal", ()) == b"second vote"
        shutil.rmtree(tmp_path / "store")


async def test_log_stays_bounded_on_a_node_that_restarts_often(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "GROWN_BYTES", 4000)
    for number in range(30):
        async with opened(tmp_path) as store:
            await store.commit([Put("journal", (), bytes([number]) * 500)])
        assert (tmp_path / "redo").stat().st_size <= 4000


async def test_log_of_current_rows_is_not_rewritten(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "GROWN_BYTES", 4000)
    async with opened(tmp_path) as store:
        header, _ = redofile.header_and_size(tmp_path / "redo")
        for number in range(20):
            await store.commit([Put("sessions", (number,), bytes(500))])
    assert redofile.header_and_size(tmp_path / "redo")[0] == header


async def test_large_commits_cause_a_rewrite_only_once_most_rows_are_outdated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "GROWN_BYTES", 4000)
    async with opened(tmp_path) as store:
        header, _ = redofile.header_and_size(tmp_path / "redo")
        is_rewritten = []
        for version in range(5):
            for first in range(0, 2000, 500):
                await store.commit([Put("replicas", (first + at,), bytes([version]) * 200) for at in range(500)])
            is_rewritten.append(redofile.header_and_size(tmp_path / "redo")[0] != header)
    assert (is_rewritten[:3], is_rewritten[4]) == ([False] * 3, True)


async def test_a_rewrite_that_fails_does_not_fail_the_commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(_descriptor: int) -> None:
        raise OSError(errno.ENOSPC, "no space")

    monkeypatch.setattr(module, "GROWN_BYTES", 4000)
    async with opened(tmp_path) as store:
        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", full)
            for number in range(20):
                await store.commit([Put("journal", (), bytes(500)), Put("sessions", (number,), b"", ABSENT)])
        assert not is_behind(store.peek, tmp_path / "redo")
    assert sorted(os.listdir(tmp_path)) == ["redo", "store"]


async def test_replay_and_rewrite_memory_is_bounded_by_the_batch_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    value, count = bytes(20_000), 400
    async with opened(tmp_path) as store:
        for first in range(0, count, 10):
            await store.commit([Put("sessions", (number,), value) for number in range(first, first + 10)])
    monkeypatch.setattr(redofile, "BATCH_BYTES", 100_000)
    for lose in (lambda: shutil.rmtree(tmp_path / "store"), (tmp_path / "redo").unlink):
        lose()
        tracemalloc.start()
        try:
            async with opened(tmp_path) as store:
                assert store.count("sessions") == count
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert peak < count * len(value) / 2


async def test_an_interrupted_rebuild_continues_after_its_last_batch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with opened(tmp_path) as store:
        for number in range(6):
            await store.commit([Put("sessions", (number,), b"")])
    shutil.rmtree(tmp_path / "store")
    starts, real = list[int](), redofile.read_batch

    def interrupted(file: Path, start: int) -> tuple[redofile.RowChanges, int]:
        starts.append(start)
        if len(starts) == 4:
            raise InterruptedError
        return real(file, start)

    monkeypatch.setattr(redofile, "BATCH_ROWS", 1)
    monkeypatch.setattr(redofile, "read_batch", interrupted)
    with pytest.raises(InterruptedError):
        async with opened(tmp_path):
            pass
    async with opened(tmp_path) as store:
        assert store.count("sessions") == 6
    assert starts[4] == starts[3]
