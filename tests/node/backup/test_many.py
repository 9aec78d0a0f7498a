"""Backup of a data directory whose snapshot has many pieces and whose chunks are listed shard by shard."""

from pathlib import Path

import pytest
import trio

from node.backup.options import BackupOptions
from node.backup.runs.create import back_up
from node.backup.source import BackupSource
from node.backup.storage import contents, listing
from node.objectstore.backends import DirectoryObjectStore
from tests.bench.largebackup import CHUNKS_EACH, grow
from tests.node.backup.machines import Machine, files_in, flip_a_bit

pytestmark = pytest.mark.component
SESSIONS = 60


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(contents, "PIECE_BYTES_MIN", 1)
    monkeypatch.setattr(contents, "_ENDS", 16)
    monkeypatch.setattr(listing, "_SHARD_OBJECTS", -1)


class RecordingStore(DirectoryObjectStore):
    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.fetched, self.listed = list[str](), list[int]()

    def get(self, name: str) -> bytes:
        self.fetched.append(name)
        return super().get(name)

    def names(self, prefix: str) -> dict[str, int]:
        names = super().names(prefix)
        self.listed.append(sum("/chunks/" in name for name in names))
        return names


def test_backup_reads_only_changed_inventory_pieces_and_restores_fully(machine: Machine, disk: Path) -> None:
    trio.run(grow, machine.home, range(SESSIONS))
    assert machine.backup("--chunks").result["chunks"] == SESSIONS * CHUNKS_EACH
    for new in (0, 1):
        trio.run(grow, machine.home, range(SESSIONS, SESSIONS + new))
        store = RecordingStore(disk)
        made = back_up(
            BackupSource.of(machine.home), machine.secrets, store, BackupOptions(chunks=True), lambda *_: None
        )
        assert (made.faults, made.warnings, bool(made.sent), len(made.copy.pieces) > 100) == ((), (), bool(new), True)
        assert sum("/pieces/" in name for name in store.fetched) <= new
        assert max(store.listed) < 20
        assert len(list(disk.glob("*/pieces/*/*"))) == len(set(made.copy.pieces))
    outcome, restored = machine.restore("new")
    assert (outcome.code, outcome.result["sessions"]) == (0, SESSIONS + 1)
    assert files_in(restored.home.chunks) == files_in(machine.home.chunks)


def test_a_snapshot_with_a_damaged_inventory_is_compared_by_its_records(machine: Machine, disk: Path) -> None:
    trio.run(grow, machine.home, range(SESSIONS))
    made = back_up(
        BackupSource.of(machine.home),
        machine.secrets,
        DirectoryObjectStore(disk),
        BackupOptions(chunks=False),
        lambda *_: None,
    )
    flip_a_bit(next(disk.glob(f"*/pieces/*/{made.copy.pieces[0].hex()}")))
    machine.lose_records()
    trio.run(grow, machine.home, range(1))  # recreates the first session
    code, _, stderr = machine.backup()
    assert (code, f"{SESSIONS - 1} sessions of snapshot" in stderr, len(machine.snapshots())) == (1, True, 2)
