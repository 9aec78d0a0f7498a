import os
import subprocess
import sys
from pathlib import Path

import pytest
import trio
import trio.testing

from node.store import ABSENT, CommitConflictError, Put, StoreBusyError
from node.store.lmdb import LmdbStore
from node.store.reading import read_only
from tests.node.store.crash import ROOT, crash_rounds


def child(program: str, *arguments: str) -> "subprocess.Popen[str]":
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT)


async def test_concurrent_commits_share_a_transaction(tmp_path: Path) -> None:
    async with LmdbStore.open(tmp_path) as store:
        await store.commit([Put("t", (), b"")])
        before = store.transactions
        numbers: list[int] = []

        async def caller(number: int) -> None:
            for turn in range(4):
                numbers.append(await store.commit([Put("t", (number, turn), b"")]))

        async with trio.open_nursery() as nursery:
            for number in range(50):
                nursery.start_soon(caller, number)
        assert sorted(numbers) == list(range(2, 202))
        assert 4 <= store.transactions - before <= 20


async def test_conflict_does_not_affect_other_commits_in_the_transaction(tmp_path: Path) -> None:
    refused: list[int] = []
    async with LmdbStore.open(tmp_path) as store:
        await store.commit([Put("t", (3,), b"there")])
        before = store.transactions

        async def caller(number: int) -> None:
            try:
                await store.commit([Put("u", (number,), b""), Put("t", (number % 7,), b"%d" % number, expect=ABSENT)])
            except CommitConflictError:
                refused.append(number)

        async with trio.open_nursery() as nursery:
            for number in range(14):
                nursery.start_soon(caller, number)
        assert store.transactions - before <= 3
        # In each pair that writes the same row, one conflicts with the other's write in the same transaction.
        assert len(refused) == 8
        assert {3, 10} <= set(refused)
        written = [key[0] async for key, _ in store.scan("u")]
        assert written == sorted(set(range(14)) - set(refused))


async def test_map_grows_with_the_data(tmp_path: Path) -> None:
    value = os.urandom(300_000)
    async with LmdbStore.open(tmp_path, map_bytes=1 << 17) as store:
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(store.commit, [Put("t", (number,), value)])
    async with LmdbStore.open(tmp_path, map_bytes=1 << 17) as store:
        assert [row async for row in store.scan("t")] == [((number,), value) for number in range(20)]
        await store.commit([Put("u", (), value * 10)])
        assert await store.get("u", ()) == value * 10


async def test_cancelled_commit_is_atomic(tmp_path: Path) -> None:
    async with LmdbStore.open(tmp_path) as store:
        outcomes: set[bool] = set()
        for patience in range(12):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(store.commit, [Put("t", (patience,), b""), Put("u", (patience,), b"")])
                for _ in range(patience):
                    await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()
            await store.commit([])  # flushes anything the writer still had queued
            assert await store.get("t", (patience,)) == await store.get("u", (patience,))
            outcomes.add(await store.get("t", (patience,)) is None)
        assert outcomes == {True, False}


async def test_exception_in_block_propagates_unwrapped_and_releases_the_store(tmp_path: Path) -> None:
    for error in (ValueError("ours"), ExceptionGroup("ours too", [KeyError(1)])):
        with pytest.raises(type(error)) as raised:
            async with LmdbStore.open(tmp_path) as store:
                await store.commit([Put("t", (), str(error).encode())])
                raise error
        assert raised.value.args == error.args
    async with LmdbStore.open(tmp_path) as store:
        assert await store.get("t", ()) == b"ours too (1 sub-exception)"


@pytest.mark.parametrize("cancelled", [False, True])
async def test_pending_commits_finish_when_the_block_ends(cancelled: bool, tmp_path: Path) -> None:
    numbers: list[int] = []

    async def caller(store: LmdbStore, number: int) -> None:
        numbers.append(await store.commit([Put("t", (number,), bytes(1_000_000))]))

    async with trio.open_nursery() as nursery:
        with trio.CancelScope() as scope:
            async with LmdbStore.open(tmp_path, map_bytes=1 << 17) as store:
                for number in range(5):
                    nursery.start_soon(caller, store, number)
                await trio.testing.wait_all_tasks_blocked()
                if cancelled:
                    scope.cancel()
                    await trio.sleep_forever()
        with pytest.raises(trio.ClosedResourceError):
            await store.get("t", (0,))
    assert scope.cancelled_caught == cancelled
    assert sorted(numbers) == [1, 2, 3, 4, 5]
    with read_only(tmp_path) as reader:
        assert len(list(reader.scan("t"))) == 5


async def test_store_is_readable_only_by_its_owner(tmp_path: Path) -> None:
    async with LmdbStore.open(tmp_path / "store") as store:
        await store.backup(tmp_path / "copy")
    assert (tmp_path / "store").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "copy").stat().st_mode & 0o777 == 0o700
    assert {path.name for path in (tmp_path / "store").iterdir()} == {"data.mdb", "lock.mdb", "owner"}
    for path in ((tmp_path / "store" / "data.mdb"), (tmp_path / "store" / "owner"), (tmp_path / "copy" / "data.mdb")):
        assert path.stat().st_mode & 0o777 == 0o600


async def test_backups_are_consistent_during_concurrent_commits(tmp_path: Path) -> None:
    async with LmdbStore.open(tmp_path / "store") as store, trio.open_nursery() as nursery:
        await store.commit([Put("a", (0,), b""), Put("b", (0,), b"")])

        async def writer() -> None:
            number = 1
            while True:
                await store.commit([Put("a", (number,), bytes(1000)), Put("b", (number,), b"")])
                number += 1

        nursery.start_soon(writer)
        for copy in range(5):
            await store.backup(tmp_path / str(copy))
        nursery.cancel_scope.cancel()
    for copy in range(5):
        with read_only(tmp_path / str(copy)) as reader:
            rows = [key for key, _ in reader.scan("a")]
            assert rows == [key for key, _ in reader.scan("b")] == [(number,) for number in range(len(rows))]


def test_reading_a_missing_store_raises_and_creates_nothing(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError, match="there is no store"), read_only(tmp_path):
        pass
    assert list(tmp_path.iterdir()) == []


async def test_damaged_store_is_refused_with_a_fix(tmp_path: Path) -> None:
    (tmp_path / "data.mdb").write_bytes(os.urandom(1 << 16))
    with pytest.raises(OSError, match=r"cannot be opened \(.*\): `lucid-node recover` restores it"):
        async with LmdbStore.open(tmp_path):
            pass
    with pytest.raises(OSError, match="cannot be read"), read_only(tmp_path):
        pass


@pytest.mark.component
async def test_store_allows_one_writer_process_and_concurrent_readers(tmp_path: Path) -> None:
    opening = """
import sys, trio
from pathlib import Path
from node.store import StoreBusyError
from node.store.lmdb import LmdbStore
async def main():
    async with LmdbStore.open(Path(sys.argv[1]), stays=True):
        print("open", flush=True)
        input()
try:
    trio.run(main)
except StoreBusyError as busy:
    print(busy.pid, busy)
"""
    with child(opening, str(tmp_path)) as owner:
        assert owner.stdout is not None
        assert owner.stdout.readline() == "open\n"
        with pytest.raises(StoreBusyError, match=f"is open in process {owner.pid}; stop it") as busy:
            async with LmdbStore.open(tmp_path):
                pass
        assert busy.value.pid == owner.pid
        owner.kill()
    async with LmdbStore.open(tmp_path, stays=True):
        with pytest.raises(StoreBusyError, match=str(os.getpid())):
            async with LmdbStore.open(tmp_path):
                pass
        with child(opening, str(tmp_path)) as other:
            said, _ = other.communicate()
        assert said.startswith(f"{os.getpid()} the store in {tmp_path}")

    async with LmdbStore.open(tmp_path):  # a short-lived open, which others wait for
        with pytest.raises(StoreBusyError, match=str(os.getpid())):
            async with LmdbStore.open(tmp_path, patience_s=0):
                pass

    reading = """
import sys
from pathlib import Path
from node.store.reading import read_only
with read_only(Path(sys.argv[1])) as reader:
    for line in sys.stdin:
        print(len(list(reader.scan("t"))), len(reader.get("t", (int(line),)) or b""), flush=True)
"""
    async with LmdbStore.open(tmp_path, map_bytes=1 << 17) as store:
        await store.commit([Put("t", (0,), b"x")])
        with child(reading, str(tmp_path)) as reader:
            assert reader.stdin is not None
            assert reader.stdout is not None
            for number, size in ((0, 1), (1, 100), (2, 20_000_000)):  # the last outgrows the reader's map
                await store.commit([Put("t", (number,), bytes(size))])
                reader.stdin.write(f"{number}\n")
                reader.stdin.flush()
                assert reader.stdout.readline() == f"{number + 1} {size}\n"
            reader.stdin.close()


@pytest.mark.component
async def test_killed_reader_does_not_make_the_file_grow_forever(tmp_path: Path) -> None:
    """LMDB frees no page that a reader may still use, and a dead reader keeps its slot until a reader check."""
    reading = """
import lmdb, sys
with lmdb.open(sys.argv[1], readonly=True, create=False).begin() as txn:
    print("reading", flush=True)
    input()
"""
    async with LmdbStore.open(tmp_path) as store:
        await store.commit([Put("t", (), b"")])
        with child(reading, str(tmp_path)) as reader:
            assert reader.stdout is not None
            assert reader.stdout.readline() == "reading\n"
            reader.kill()
        sizes = []
        for _ in range(4):
            for _ in range(100):
                await store.commit([Put("t", (), os.urandom(20_000))])
            sizes.append((tmp_path / "data.mdb").stat().st_size)
        assert len(set(sizes)) == 1, sizes


@pytest.mark.component
def test_killed_writers_lose_nothing_acknowledged_and_leave_nothing_corrupt(tmp_path: Path) -> None:
    tally = crash_rounds(10, seed=7, where=tmp_path)
    assert tally.wrong == []
    assert tally.rounds == 10
    assert tally.acked >= 10


async def test_short_lived_writers_wait_for_each_other_and_all_commit(tmp_path: Path) -> None:
    (tmp_path / "owner").write_text(f"{2**22 + 1:10} stays\n")  # left by a daemon that was killed

    async def writer(number: int) -> None:
        for turn in range(5):
            async with LmdbStore.open(tmp_path, patience_s=60) as store:
                await store.commit([Put("t", (number, turn), b"")])

    async with trio.open_nursery() as nursery:
        for number in range(4):
            nursery.start_soon(writer, number)
    async with LmdbStore.open(tmp_path) as store:
        assert [key async for key, _ in store.scan("t")] == [(n, turn) for n in range(4) for turn in range(5)]
