"""Deleted sessions leave every snapshot, nothing else does, and a restore never brings them back unannounced."""

import shutil
import subprocess
import sys
import time
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.ids import Digest, SessionId
from consensus.records import pack
from node.backup.deletions.erasure import erase_from_backups
from node.backup.runs import create
from node.backup.storage.contents import rows_in
from node.backup.upkeep import ERASURE
from node.backup_destinations.registry import load_receipts
from node.backup_destinations.repository import SnapshotSeries
from node.exits import UnavailableError
from node.health.upkeep_catalog import UPKEEP
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.deletions.deletion import SessionDeleter, wait_for_deletion
from node.sessions.index import metadata_archive
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing, open_store
from node.sessions.replicas.placement import NO_SEED, Placement
from node.sessions.storage.tiers import chunks_of
from node.store import Delete, Put
from node.store.reading import read_only
from node.upkeep.job_process import run_in_child
from pipeline.clock import wall_ms
from pipeline.proofs.deletion import Cause
from tests.node.alerts.stored_rows import commit
from tests.node.backup.fake_s3 import FakeS3
from tests.node.backup.machines import Machine, files_in, flip_a_bit
from tests.node.carving import carve

pytestmark = pytest.mark.component


def readable(machine: Machine, disk: Path) -> bytes:
    """Return all that the keys reveal in the pieces at a destination, whether or not a snapshot refers to them."""
    store = DirectoryObjectStore(disk)
    values = [
        value
        for series in SnapshotSeries.all_of(machine.secrets)
        for name in series.objects(store, "pieces")
        for key, value in rows_in(series.get(store, name))
        if not key.startswith(b"Fadmin-log/")
    ]
    return b"".join(values) + carve(machine.secrets.masters, values)


def record_with_parts(machine: Machine, word: str) -> str:
    """Record a session that has `word` in its label, journal, timestamp and metadata archive."""
    session = machine.record()
    assert machine.run("label", session, f"{word} label").code == 0
    for directory, name in (("journals", "0.damaged"), ("timestamps", "opening"), ("timestamps", "manifest")):
        (machine.path / directory / session).mkdir(parents=True, exist_ok=True)
        (machine.path / directory / session / name).write_text(f"{word} {directory}")
    archive = f"{word} archive".encode()
    file = metadata_archive.name(archive)
    placement = Placement(SessionId(bytes.fromhex(session)), 0, file, len(archive), 0, NO_SEED, (Digest(bytes(32)),))

    async def place() -> None:
        async with open_store(machine.home) as store:
            chunks_of(machine.home).put(file, memoryview(archive))
            await store.commit([Put("files", (file,), b""), Put("placements", (file,), pack(placement))])

    trio.run(place)
    return session


def parts_in(data: bytes, word: str) -> int:
    return sum(f"{word} {part}".encode() in data for part in ("label", "journals", "timestamps", "archive"))


def delete_unplugged(machine: Machine, disk: Path, session: str) -> None:
    away = disk.rename(disk.with_name("away"))
    machine.run("delete", session, "--yes")
    (result,) = erase_from_backups(machine.home, machine.secrets)
    assert (result.remaining, result.is_temporary) == ({bytes.fromhex(session)}, True)
    away.rename(disk)


def state_of(machine: Machine, session: str) -> str:
    return next(row["state"] for row in machine.run("sessions").result["sessions"] if row["session"] == session)


def back_up_while_open(machine: Machine, session: str, *options: str) -> str:
    """Take a snapshot yesterday, without the records that close a session."""
    key = (bytes.fromhex(session),)
    with read_only(machine.home.store) as reader:
        manifest = reader.get("manifests", key)
    assert manifest is not None
    commit(machine.home, [Delete("manifests", key)])
    with patch("time.time_ns", return_value=time.time_ns() - 86_400 * 10**9):
        snapshot = str(machine.backup(*options).result["snapshot"])
    commit(machine.home, [Put("manifests", key, manifest)])
    return snapshot


def test_delete_erases_every_part_from_open_held_and_former_snapshots(machine: Machine, disk: Path) -> None:
    gone, kept = record_with_parts(machine, "erased"), record_with_parts(machine, "spared")
    machine.run("hold", gone, "--reason", "a case")
    back_up_while_open(machine, gone)
    machine.run("keys", "rotate")
    machine.backup("--no-chunks")
    snapshots = machine.snapshots()
    assert (len(snapshots), parts_in(readable(machine, disk), "erased")) == (2, 4)
    machine.run("hold", gone, "--release")
    assert machine.run("delete", gone, "--yes").code == 0
    left = readable(machine, disk)
    assert (parts_in(left, "erased"), parts_in(left, "spared"), len([*disk.glob("*/chunks/*/*")])) == (0, 4, 1)
    (receipt,) = load_receipts(machine.home.backups)
    assert receipt.present == receipt.complete == {bytes.fromhex(kept)}
    for snapshot in snapshots:
        outcome, restored = machine.restore(snapshot, "--snapshot", snapshot)
        assert (outcome.code, state_of(restored, gone), restored.plays(kept)) == (0, "deleted", True)
        assert restored.run("verify", gone).code == machine.run("verify", gone).code
    assert (machine.backup()[::2], machine.backup("check", "--all").code) == ((0, ""), 0)
    assert machine.backup().result["sent"] == 0


def test_erasure_interrupted_at_any_write_keeps_snapshots_whole_and_resumes(machine: Machine, disk: Path) -> None:
    gone, kept = record_with_parts(machine, "erased"), record_with_parts(machine, "spared")
    back_up_while_open(machine, gone)
    delete_unplugged(machine, disk, gone)
    saved = {path: shutil.copytree(path, disk.with_name(f"saved-{path.name}")) for path in (disk, machine.home.backups)}
    series, store = SnapshotSeries.of(machine.secrets), DirectoryObjectStore(disk)

    def failing(method, changes, allowed):
        def change(self, name, *data):
            if not name.startswith("locks/") and next(changes) >= allowed:
                raise UnavailableError("unplugged")
            method(self, name, *data)

        return change

    for allowed in count():
        for path, copy in saved.items():
            shutil.rmtree(path)
            shutil.copytree(copy, path)
        changes = count()
        broken = {name: failing(getattr(DirectoryObjectStore, name), changes, allowed) for name in ("put", "remove")}
        with patch.multiple(DirectoryObjectStore, **broken):
            if not erase_from_backups(machine.home, machine.secrets)[0].remaining:
                break
        for _ in range(2):
            for name in series.list_snapshots(store):
                assert all(series.get(store, series.object_of(piece)) for piece in series.read(store, name).pieces)
            assert not erase_from_backups(machine.home, machine.secrets)[0].remaining
        left = readable(machine, disk)
        assert (parts_in(left, "erased"), parts_in(left, "spared")) == (0, 4)
    assert (allowed > 8, machine.restore("new")[1].plays(kept)) == (True, True)


@pytest.mark.parametrize("known_from", ["tombstone", "later snapshot", "nothing"])
def test_restore_applies_deletions_of_append_only_destination(machine: Machine, disk: Path, known_from: str) -> None:
    gone = record_with_parts(machine, "erased")
    first = back_up_while_open(machine, gone, "--append-only")
    before = files_in(disk)
    machine.run("delete", gone, "--yes")
    assert "append-only" in erase_from_backups(machine.home, machine.secrets)[0].message
    assert before.items() <= files_in(disk).items()
    (tombstones,) = disk.glob("*/deletions/*/*")
    if known_from == "later snapshot":
        machine.backup("--append-only")
        tombstones.unlink()
    elif known_from == "nothing":
        flip_a_bit(tombstones)
    outcome, restored = machine.restore("new", "--snapshot", first)
    if known_from == "nothing":
        assert "deletions may not have been applied" in outcome.stderr
        assert [machine.backup(*words, "--append-only").code for words in (["check"], [], ["check"])] == [1, 0, 0]
        return
    files = [data for name, data in files_in(restored.path).items() if not name.startswith(("admin-log", "ballast"))]
    assert parts_in(b"".join(files) + carve(machine.secrets.masters, files), "erased") == 0
    assert (outcome.code, state_of(restored, gone), files_in(restored.home.chunks)) == (0, "deleted", {})


def test_second_machine_neither_undoes_a_deletion_nor_breaks_rewritten_snapshots(machine: Machine, disk: Path) -> None:
    gone, kept = record_with_parts(machine, "erased"), machine.record()
    first = machine.backup().result["snapshot"]
    twin = machine.clone("twin")
    twin.backup()
    machine.run("delete", gone, "--yes")
    code, _, stderr = twin.backup()
    assert (code, "deleted on another machine" in stderr, parts_in(readable(machine, disk), "erased")) == (0, True, 0)
    assert load_receipts(twin.home.backups)[0].complete == {bytes.fromhex(kept)}
    assert machine.restore("new", "--snapshot", first)[1].plays(kept)


@pytest.mark.parametrize("is_deleted_first", [False, True])
def test_hold_on_second_machine_keeps_its_backup(machine: Machine, disk: Path, *, is_deleted_first: bool) -> None:
    session = machine.record()
    machine.backup()
    twin = machine.clone("twin")
    if is_deleted_first:
        machine.run("delete", session, "--yes")
    twin.run("hold", session, "--reason", "a case")
    held = twin.backup().result["snapshot"]
    machine.run("delete", session, "--yes")
    assert "legal hold" in machine.backup().stderr
    assert twin.restore("new", "--snapshot", held)[1].plays(session)
    twin.run("hold", session, "--release")
    twin.backup()
    assert (machine.backup()[::2], [*disk.glob("*/chunks/*/*")]) == ((0, ""), [])


def test_deletion_during_a_backup_is_applied_by_that_backup(machine: Machine, disk: Path) -> None:
    gone = record_with_parts(machine, "erased")
    store_vault = create.store_vault

    def delete_meanwhile(*args):
        command = [sys.executable, "-m", "node", "--home", machine.path, "delete", gone, "--yes"]
        said = subprocess.run(command, capture_output=True, text=True, check=False)
        assert "a backup is running" in said.stdout + said.stderr
        return store_vault(*args)

    with patch.object(create, "store_vault", delete_meanwhile):
        assert machine.backup().code == 0
    assert (parts_in(readable(machine, disk), "erased"), [*disk.glob("*/chunks/*/*")]) == (0, [])
    assert not load_receipts(machine.home.backups)[0].present


def test_deletion_removes_what_an_interrupted_first_backup_uploaded(machine: Machine, disk: Path) -> None:
    gone = record_with_parts(machine, "erased")
    with patch.object(create, "store_vault", side_effect=UnavailableError("unplugged")):
        machine.backup()
    assert parts_in(readable(machine, disk), "erased") == 4
    machine.run("delete", gone, "--yes")
    assert (parts_in(readable(machine, disk), "erased"), [*disk.glob("*/chunks/*/*")]) == (0, [])


def test_deletion_reaches_a_bucket_that_was_named_with_options(cloud: Machine, server: FakeS3) -> None:
    gone, _ = cloud.record(), cloud.record()
    cloud.backup()
    cloud.run("delete", gone, "--yes")
    assert sum("/chunks/" in name for name in server.objects) == 1


def test_scheduler_erases_in_a_child_process(machine: Machine, disk: Path) -> None:
    session = machine.record()
    machine.backup()
    delete_unplugged(machine, disk, session)
    outcome = trio.run(run_in_child, UPKEEP.program, machine.home, ERASURE, machine.secrets, lambda *_: None)
    assert [(row["place"], row["remaining"]) for row in outcome.result] == [(str(disk), [])]
    assert not outcome.obstacle
    assert not [*disk.glob("*/chunks/*/*")]


def test_deletion_wakes_the_task_that_erases(machine):
    session = bytes.fromhex(machine.record())

    async def delete():
        async with (
            open_for_writing(machine.home, machine.home.config(), machine.secrets) as opened,
            trio.open_nursery() as nursery,
        ):
            deleter = SessionDeleter(opened.library, Annotations(opened.store, opened.chunks, opened.secrets), wall_ms)
            nursery.start_soon(wait_for_deletion)
            await wait_all_tasks_blocked()
            assert nursery.child_tasks
            await deleter.commit(session, Cause.OWNER, "")
            await wait_all_tasks_blocked()
            assert not nursery.child_tasks

    trio.run(delete)
