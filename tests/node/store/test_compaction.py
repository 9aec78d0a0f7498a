"""Compaction reclaims freed space, is crash-safe, and never runs while another process reads the store."""

import fcntl
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from node.store import Delete, Put
from node.store import compaction as module
from node.store.lmdb import LmdbStore

pytestmark = pytest.mark.component
ROWS = {(number,): bytes([number]) * 5_000 for number in range(40)}
READER = "import lmdb, sys; env = lmdb.open(sys.argv[1], readonly=True); print('reads', flush=True); sys.stdin.read()"


@pytest.fixture
async def freed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A store with most of its rows deleted."""
    monkeypatch.setattr(module, "WORTH_BYTES", 1 << 20)
    folder = tmp_path / "store"
    async with LmdbStore.open(folder) as store:
        await store.commit([Put("gone", (number,), bytes(50_000)) for number in range(100)])
        await store.commit([Put("stay", key, value) for key, value in ROWS.items()])
        await store.commit([Delete("gone", (number,)) for number in range(100)])
    return folder


async def open_and_check(folder: Path, *, stays: bool = True) -> int:
    """Open the store as a daemon does, check its rows and write one more. Return the file size before the write."""
    async with LmdbStore.open(folder, stays=stays) as store:
        size = (folder / "data.mdb").stat().st_size
        assert {key: value async for key, value in store.scan("stay")} == ROWS
        await store.commit([Put("new", (1,), b"")])
    async with LmdbStore.open(folder) as store:
        assert (store.count("stay"), store.count("new")) == (len(ROWS), 1)
    return size


async def test_only_a_long_lived_open_compacts_the_store(freed: Path) -> None:
    assert await open_and_check(freed, stays=False) > 5_000_000
    assert await open_and_check(freed) < 500_000
    assert sorted(path.name for path in freed.iterdir()) == ["data.mdb", "lock.mdb", "owner"]


async def test_compaction_is_skipped_with_a_reader_or_a_full_disk(freed: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with subprocess.Popen([sys.executable, "-c", READER, str(freed)], stdin=-1, stdout=-1) as reader:
        assert reader.stdout is not None
        assert reader.stdout.readline()
        assert await open_and_check(freed) > 5_000_000
        reader.communicate(b"")
    with monkeypatch.context() as full:
        full.setattr(module, "SPARE_BYTES", 1 << 60)
        assert await open_and_check(freed) > 5_000_000
    assert await open_and_check(freed) < 500_000


@pytest.mark.parametrize("steps", range(5))
async def test_crash_at_any_step_loses_nothing(freed: Path, monkeypatch: pytest.MonkeyPatch, steps: int) -> None:
    left = [steps]

    def dying(step: Callable[..., Any]) -> Callable[..., Any]:
        def tried(*args: Any, **options: Any) -> Any:
            left[0] -= 1
            if left[0] < 0:
                raise SystemExit
            return step(*args, **options)

        return tried

    with monkeypatch.context() as mortal:
        mortal.setattr(module, "sync", dying(module.sync))
        mortal.setattr(module, "successor_of", dying(module.successor_of))
        mortal.setattr(fcntl, "lockf", dying(fcntl.lockf))
        mortal.setattr(Path, "replace", dying(Path.replace))
        try:
            async with LmdbStore.open(freed, stays=True):
                pass
        except SystemExit:
            pass
    assert await open_and_check(freed) < 500_000
