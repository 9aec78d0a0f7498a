"""A full disk: the ballast is released first; after that the daemon waits and reports the condition."""

from collections.abc import Sequence
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from node.store import Delete, Put
from node.store import disk_full as module
from node.store.disk_full import BALLAST_BYTES, BallastStore, create_ballast
from node.testbed.doubles.memory_store import MemoryStore
from pipeline.stores import NoSpaceError, free_bytes


class SmallDiskStore(MemoryStore):
    """A store that is full until the ballast is deleted, and then for `refuses` more commits."""

    def __init__(self, ballast: Path) -> None:
        super().__init__()
        self.ballast, self.refuses, self.is_small = ballast, 0, False

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        if self.is_small and (self.ballast.exists() or self.refuses > 0):
            self.refuses -= not self.ballast.exists()
            raise NoSpaceError("full")
        return await super().commit(ops)


async def open_stores(folder: Path, said: list[str] | None) -> tuple[SmallDiskStore, BallastStore]:
    store = SmallDiskStore(folder / "ballast")
    on_full = None if said is None else said.append
    patient = await BallastStore.open_with_ballast(store, folder / "redo", folder / "ballast", on_full)
    store.is_small = True
    return store, patient


async def test_ballast_is_released_before_a_commit_fails(tmp_path: Path) -> None:
    store, patient = await open_stores(tmp_path, None)
    assert (tmp_path / "ballast").stat().st_blocks * 512 >= BALLAST_BYTES
    await patient.commit([Put("sessions", (1,), b"")])
    assert not (tmp_path / "ballast").exists()
    store.refuses = 1
    with pytest.raises(NoSpaceError):
        await patient.commit([Put("sessions", (2,), b"")])
    assert [key async for key, _ in patient.scan("sessions")] == [(1,)]


async def test_daemon_waits_for_space_and_reports_it_once(tmp_path: Path, autojump_clock: MockClock) -> None:
    said: list[str] = []
    store, patient = await open_stores(tmp_path, said)
    (tmp_path / "ballast").unlink()
    for count in (3, 2):
        store.refuses, began = count, trio.current_time()
        await patient.commit([Put("blocks", (count,), b"")])
        assert trio.current_time() - began == count * module.WAIT_S
    assert said == ["full", "full"]


async def test_store_opens_on_a_full_disk(tmp_path: Path) -> None:
    (tmp_path / "ballast").write_bytes(b"")
    store = SmallDiskStore(tmp_path / "ballast")
    store.is_small = True
    await BallastStore.open_with_ballast(store, tmp_path / "redo", tmp_path / "ballast")
    assert store.peek("redo", ()) is not None


def test_no_ballast_is_created_when_space_is_low(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert free_bytes(tmp_path / "not" / "there") > 0
    monkeypatch.setattr(module, "LEAST_BYTES", 1 << 60)
    create_ballast(tmp_path / "ballast")
    assert not (tmp_path / "ballast").exists()
