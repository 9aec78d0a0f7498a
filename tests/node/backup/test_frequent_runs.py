"""A run with nothing new reuses the last comparison, misses no change, and leaves older snapshots alone."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from random import Random
from unittest.mock import Mock, patch

import pytest
import trio

from consensus.time_units import DAY_MS
from node.backup.runs import create, recordings, tables
from node.backup.storage import contents, listing
from node.sessions.open_home import open_store
from node.store import Delete, Put
from node.store.lmdb import LmdbStore
from node.store.reading import read_only
from pipeline.clock import wall_ms
from tests.bench.largebackup import add_blocks, grow
from tests.node.backup.machines import Machine, files_in, flip_a_bit

pytestmark = pytest.mark.component


@pytest.fixture
def surveys(monkeypatch: pytest.MonkeyPatch) -> Iterator[Mock]:
    """Treat every data directory as large, and count the comparisons of all chunks."""
    monkeypatch.setattr(recordings, "SAVED_FROM_CHUNKS", 0)
    monkeypatch.setattr(listing, "SMALL_OBJECTS", 0)
    monkeypatch.setattr(tables, "LARGE_ROWS", 1)
    survey = recordings.RecordingBackup.survey
    with patch.object(recordings.RecordingBackup, "survey", autospec=True, side_effect=survey) as spy:
        yield spy


def test_notes_settings_and_blocks_are_backed_up_without_a_comparison(machine: Machine, surveys: Mock) -> None:
    session = machine.record()
    first, again = machine.backup().result, machine.backup().result
    assert (again["sent"], again["bytes"], again["chunks"]) == (0, first["bytes"], first["chunks"])
    machine.home.write_settings({"backup_days": 9})
    trio.run(add_blocks, machine.home)
    assert machine.run("label", session, "invoice").code == 0
    assert (machine.backup("--chain").code, surveys.call_count) == (0, 1)
    _, restored = machine.restore("new")
    assert restored.plays(session)
    assert restored.home.config().backup_days == 9
    assert "invoice" in str(restored.run("sessions").result)


def test_new_sessions_options_keys_and_deletions_are_noticed(machine: Machine, disk: Path, surveys: Mock) -> None:
    def chunks_after_backup(*options: str) -> set[Path]:
        first = machine.backup(*options)
        surveys.reset_mock()
        again = machine.backup(*options)
        assert (first.code, again.code, surveys.called) == (0, 0, False)
        assert all(first.result[name] == again.result[name] for name in ("chunks", "left_out", "bytes"))
        return set(disk.glob("*/chunks/*/*"))

    machine.record()
    assert not chunks_after_backup("--no-chunks")
    assert (kept := chunks_after_backup("--chunks"))
    session = machine.record()
    assert chunks_after_backup() > kept
    away = disk.rename(disk.with_name("away"))
    assert machine.run("delete", session, "--yes").code == 0
    away.rename(disk)
    assert chunks_after_backup("--append-only") > kept
    assert chunks_after_backup("--no-append-only") == kept
    assert machine.run("keys", "rotate").code == machine.backup().code == 0
    assert len(chunks_after_backup() - kept) == len(kept)


@pytest.mark.usefixtures("surveys")
def test_lost_and_truncated_objects_are_replaced(machine: Machine, disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    trio.run(grow, machine.home, range(3))
    machine.backup()
    machine.backup()
    chunk = min(disk.glob("*/chunks/*/*"))
    for file in [chunk, *disk.glob("*/pieces/*/*")]:
        file.unlink()
        assert (machine.backup().code, file.exists()) == (0, True)
    chunk.write_bytes(b"")
    monkeypatch.setattr(create, "wall_ms", lambda: wall_ms() + DAY_MS)
    assert machine.backup().code == 0
    assert files_in(machine.restore("new")[1].home.chunks) == files_in(machine.home.chunks)


@pytest.mark.usefixtures("surveys")
def test_damage_is_repaired_and_local_losses_are_reported_every_time(machine: Machine, disk: Path) -> None:
    async def lose_a_head() -> None:
        async with open_store(machine.home) as store:
            await store.commit([Delete("heads", key) for key, _ in store.peek_rows("heads", (), None, 1)])

    session = machine.record()
    machine.backup()
    for chunk in disk.glob("*/chunks/*/*"):
        flip_a_bit(chunk)
    machine.backup("check", "--all")
    assert machine.backup().code == 0
    assert machine.restore("new")[1].plays(session)
    for chunk in machine.home.chunks.glob("*/*"):
        chunk.unlink()
    assert all("missing from this node" in str(machine.backup().result["warnings"]) for _ in range(2))
    trio.run(lose_a_head)
    assert all("are lost" in str(machine.backup().result["faults"]) for _ in range(2))


@pytest.mark.usefixtures("surveys")
def test_a_large_table_is_read_again_after_any_change(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_sent(key: int, value: bytes, *, is_logged: bool = True) -> bool:
        async def put() -> None:
            async with open_store(machine.home) if is_logged else LmdbStore.open(machine.home.store) as store:
                await store.commit([Put("earned", (key,), value)])

        trio.run(put)
        return bool(machine.backup().result["sent"])

    assert is_sent(1, b"a")
    older = machine.clone("older").home
    assert is_sent(1, b"b")
    shutil.copytree(older.store, machine.home.store, dirs_exist_ok=True)
    shutil.copy(older.redo, machine.home.redo)
    assert is_sent(1, b"c"), "the log has the same ID and length as at the last backup"
    assert is_sent(2, b"d", is_logged=False)
    assert not is_sent(2, b"e", is_logged=False), "only damage changes a row in this way, and the table is not read"
    monkeypatch.setattr(create, "wall_ms", lambda: wall_ms() + tables.REUSED_MS)
    assert machine.backup().result["sent"]
    with read_only(machine.restore("new")[1].home.store) as reader:
        assert [value for _, value in reader.scan("earned")] == [b"c", b"e"]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_frequent_runs_replace_only_each_other(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, is_damaged: bool
) -> None:
    def back_up_at(day: int, minute: int = 0) -> str:
        monkeypatch.setattr(create, "wall_ms", lambda: (21_000 + day) * DAY_MS + minute * 60_000)
        return str(machine.backup().result["snapshot"])

    machine.home.write_settings({"backup_days": 3, "backup_weeks": 0, "backup_months": 0})
    *older, intact = (back_up_at(day) for day in range(3))
    if is_damaged:
        machine.home.access.write_bytes(b"damaged")
        older.append(intact)
    *_, newest = (back_up_at(2, minute) for minute in range(1, 6))
    assert machine.snapshots() == [*older, newest]


def test_batches_of_records_give_the_same_pieces_as_single_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"PIECE_BYTES_MIN": 1000, "PIECE_BYTES_MAX": 5000, "_ENDS": 64}.items():
        monkeypatch.setattr(contents, name, value)
    random = Random(1)
    expected, pieces = list[bytes](), list[bytes]()
    single, batched = contents.PieceWriter(expected.append), contents.PieceWriter(pieces.append)
    for _ in range(300):
        rows = [(random.randbytes(8), random.randbytes(random.randrange(80))) for _ in range(random.randrange(20))]
        batched.add_records(rows)
        for key, data in rows:
            single.add(contents.RECORD + key, data)
    assert len(expected) > 20
    assert pieces == expected
