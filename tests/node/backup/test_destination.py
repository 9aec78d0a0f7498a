"""Destinations are recognised and stay usable in everyday states. Exit code 0 means a complete backup or restore."""

import shutil
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from node.backup.runs import pieces, recordings
from node.backup.storage import listing
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.repository import SnapshotSeries
from tests.node.backup.fake_s3 import FakeS3
from tests.node.backup.machines import Machine, files_in, flip_a_bit

pytestmark = pytest.mark.component


@pytest.mark.parametrize("spelling", ["disk", "link", "disk/../disk"])
def test_an_emptied_mount_point_is_refused_until_init(machine: Machine, disk: Path, spelling: str) -> None:
    session = machine.record()
    machine.backup("--chunks")
    disk.rename(disk.with_name("unplugged"))
    disk.mkdir()
    disk.with_name("link").symlink_to(disk)
    machine = replace(machine, to=("--to", disk.parent / spelling))
    for _ in range(2):
        code, _, stderr = machine.backup("--chunks")
        assert (code, "--init" in stderr) == (3, True)
    assert [machine.backup(*words).code for words in (["drill"], ["forget", "--before", "now"])] == [3, 3]
    assert list(disk.iterdir()) == []
    assert machine.backup("--chunks", "--init")[::2] == (0, "")
    assert machine.backup("--chunks")[::2] == (0, "")
    assert machine.restore("new")[1].plays(session)


def test_bucket_that_lost_its_snapshots_is_refused_with_or_without_marker(cloud: Machine, server: FakeS3) -> None:
    cloud.backup()
    server.objects = {name: data for name, data in server.objects.items() if name.startswith("destination-")}
    assert (len(server.objects), cloud.backup().code) == (1, 3)
    server.objects.clear()
    assert (cloud.backup().code, server.objects) == (3, {})


def test_restored_node_recognises_its_destination(machine: Machine, disk: Path) -> None:
    machine.backup()
    _, restored = machine.restore("new")
    disk.rename(disk.with_name("unplugged"))
    disk.mkdir()
    assert (restored.backup().code, list(disk.iterdir())) == (3, [])


def test_two_disks_can_alternate_at_one_mount_point(machine: Machine, disk: Path) -> None:
    def swap() -> None:
        disk.rename(disk.with_name("hand"))
        disk.with_name("shelf").rename(disk)
        disk.with_name("hand").rename(disk.with_name("shelf"))

    disk.with_name("shelf").mkdir()
    machine.backup("--chunks")
    swap()
    session = machine.record()
    machine.backup("--chunks", "--init")
    swap()
    code, _, stderr = machine.backup("--chunks")
    assert (code, stderr) == (0, "")
    assert machine.restore("new")[1].plays(session)


def test_foreign_files_are_ignored_and_preserved(machine: Machine, disk: Path) -> None:
    session = machine.record()
    machine.backup("--chunks")
    for path in [path for path in disk.rglob("*") if path.is_file()]:
        for suffix in (" (1)", ".sync-conflict-20261231-ABCDEFG", "~"):
            shutil.copy(path, path.with_name(path.name + suffix))
    (disk / "keys").mkdir()
    for folder in [disk, *(path for path in disk.rglob("*") if path.is_dir())]:
        (folder / "@eaDir").mkdir()
        for name in ("Thumbs.db", ".DS_Store", "notes.txt", "@eaDir/0123456789abcdef"):
            (folder / name).write_text("not Lucid's")
        (folder / "dangling").symlink_to("nowhere")
    foreign = {name: data for name, data in files_in(disk).items() if data == b"not Lucid's" or name[-1] in ")G~"}
    (chunk,) = disk.glob(f"*/chunks/*/{'?' * 64}")
    leftovers = [chunk.with_name(f".{chunk.name}.4711.tmp"), chunk.with_name(".0123456789abcdef.tmp")]
    for path in leftovers:
        path.write_bytes(b"half")
    chunk.write_bytes(b"")  # as a power cut can leave it on exFAT

    code, result, stderr = machine.backup("--chunks")
    assert (code, result["chunks"], stderr, any(path.exists() for path in leftovers)) == (0, 1, "", False)
    machine.run("keys", "rotate")
    for words in (["--chunks"], ["drill", "--all"], ["forget", "--before", "now", "--force"], ["unlock"]):
        assert machine.backup(*words)[::2] == (0, "")
    assert machine.restore("new")[1].plays(session)
    assert foreign.items() <= files_in(disk).items()


def test_a_missing_recording_is_a_fault_unless_the_backup_has_it(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine.record()
    machine.backup("--chunks")
    lost = {machine.record(), machine.record()}
    shutil.rmtree(machine.home.chunks)
    machine.home.chunks.mkdir()  # an empty mount point
    code, result, stderr = machine.backup("--chunks")
    assert (code, len(result["faults"]), all(session in stderr for session in lost)) == (1, 2, True)
    assert "1 chunk is in the backup but missing from this node" in stderr
    assert (machine.backup("drill").code, machine.restore("new")[0].code) == (1, 1)
    monkeypatch.setattr(recordings, "FAULTS_MAX", 1)
    assert machine.backup("--chunks").result["faults"][1:] == ["and 1 more fault"]
    assert machine.backup("--no-chunks").code == 0, "the records are complete"


@pytest.mark.parametrize("name", ["chunks", "policies"])
def test_directory_on_an_unmounted_disk_is_a_fault(machine: Machine, tmp_path: Path, name: str) -> None:
    machine.record()
    machine.home.policies.mkdir()
    (machine.home.policies / "office").write_text("view only\n")
    (machine.path / name).rename(tmp_path / "elsewhere")
    (machine.path / name).symlink_to(tmp_path / "elsewhere")
    assert machine.backup("--chunks").code == 0
    assert (machine.restore("new")[1].home.policies / "office").read_text() == "view only\n"
    (tmp_path / "elsewhere").rename(tmp_path / "unplugged")
    code, _, stderr = machine.backup("--chunks")
    assert (code, "mount its disk" in stderr) == (1, True)


def test_missing_or_outdated_records_fail_the_backup(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine.record()
    shutil.copytree(machine.home.store, tmp_path / "older")
    machine.record()
    shutil.rmtree(machine.home.store)
    assert machine.backup().code == 3
    (tmp_path / "older").rename(machine.home.store)
    monkeypatch.setattr("time.sleep", lambda _seconds: None)
    code, _, stderr = machine.backup()
    assert (code, "lucid-node recover" in stderr) == (1, True)
    machine.home.redo.unlink()
    code, _, stderr = machine.backup("--chunks")
    assert (code, "1 sealed chunk" in stderr) == (1, True)


@pytest.mark.parametrize("kind", ["chunks", "pieces"])
def test_missing_object_fails_restore_and_check_and_is_uploaded_again(
    cloud: Machine, server: FakeS3, kind: str
) -> None:
    session = cloud.record()
    cloud.backup("--chunks")
    name = min(name for name in server.objects if f"/{kind}/" in name)
    del server.objects[name]
    assert cloud.restore("lacking")[0].code == 1
    assert (cloud.backup("--chunks").code, name in server.objects) == (0, True)
    assert cloud.restore("whole")[1].plays(session)
    del server.objects[name]
    assert cloud.backup("drill").code == 1


def test_a_damaged_chunk_without_an_intact_source_stays_a_fault(machine: Machine, disk: Path) -> None:
    machine.record()
    machine.backup("--chunks")
    (stored,), (local,) = disk.glob("*/chunks/*/*"), machine.home.chunks.glob("*/*")
    intact = local.read_bytes()
    flip_a_bit(stored)
    local.unlink()
    assert machine.backup("drill").code == 1
    assert [machine.backup(option).code for option in ("--chunks", "--no-chunks", "--chunks")] == [1, 0, 1]
    assert stored.exists()
    local.write_bytes(intact)
    assert (machine.backup("--chunks").code, machine.backup("drill").code) == (0, 0)


def test_large_bucket_is_relisted_only_when_the_cache_may_be_stale(
    cloud: Machine, server: FakeS3, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lists_everything() -> bool:
        server.requests.clear()
        assert cloud.backup("--chunks").code == 0
        return any(request.target.endswith("%2Fchunks%2F") for request in server.requests)

    monkeypatch.setattr(listing, "SMALL_OBJECTS", 1)
    cloud.record()
    assert [lists_everything(), lists_everything()] == [True, True]
    cloud.record()
    assert [lists_everything(), lists_everything()] == [True, False]
    cloud.backup("drill")
    assert [lists_everything(), lists_everything()] == [True, False]
    cloud.clone("twin").backup("--chunks")
    assert [lists_everything(), lists_everything()] == [True, False]
    before = {name for name in server.objects if "/chunks/" in name}
    server.objects = {name: data for name, data in server.objects.items() if name not in before}
    assert (lists_everything(), before <= server.objects.keys()) == (True, True)
    monkeypatch.setattr(listing, "CACHED_MS", 0)
    assert lists_everything()


def test_records_are_uploaded_directly_without_space_to_spool(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    session = machine.record()
    monkeypatch.setattr(pieces, "SPOOL_FREE_BYTES", 1 << 62)
    assert machine.backup("--chunks").code == 0
    assert machine.restore("new")[1].plays(session)


def test_restore_that_was_cut_off_while_writing_its_marker_can_be_repeated(machine: Machine) -> None:
    session = machine.record()
    machine.backup()
    machine.at("new").path.mkdir()
    (leftover := machine.at("new").path / ".restoring.4711.tmp").touch()
    outcome, new = machine.restore("new")
    assert (outcome.code, new.plays(session), leftover.exists()) == (0, True, False)


def test_leftover_restore_marker_does_not_allow_overwriting(machine: Machine, disk: Path) -> None:
    machine.backup()
    _, restored = machine.restore("new")
    (snapshot,) = disk.glob("*/copies/*")
    restored.home.restoring.write_text(snapshot.relative_to(disk).as_posix())  # killed at its very last step
    session = restored.record()
    assert (machine.restore("new")[0].code, restored.plays(session)) == (2, True)


@pytest.mark.parametrize("rotations", [1, 3])
def test_keys_exported_after_rotation_restore_an_earlier_backup(machine: Machine, rotations: int) -> None:
    session = machine.record()
    machine.backup("--chunks")
    for _ in range(rotations):
        machine.run("keys", "rotate")
    outcome, restored = machine.restore("new")
    assert (outcome.code, restored.plays(session), restored.secrets) == (0, True, machine.secrets)
    assert machine.backup("drill", "--all").result["chunks"] == 1


def test_restore_with_outdated_keys_warns_of_newer_snapshots(machine: Machine) -> None:
    machine.record()
    machine.backup("--chunks")
    old = machine.clone("old")
    machine.run("keys", "rotate")
    machine.record()
    machine.backup("--no-chunks")  # so that the former backup stays
    outcome, _ = old.restore("stale")
    assert (outcome.code, outcome.result["sessions"], "newer master key" in outcome.stderr) == (1, 1, True)


def test_passphrase_restore_selects_the_newest_stored_keys(
    machine: Machine, disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "passphrase").write_text("correct horse battery staple\n")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "passphrase"))
    former = SnapshotSeries.of(machine.secrets).name
    machine, plain = machine.at("closed"), machine
    machine.run("keys", "import", plain.home.vault)
    session = machine.record()
    machine.backup("--chunks")
    machine.run("keys", "rotate")
    assert machine.backup("drill").code == 1, "the destination does not have the new key yet"
    twin = machine.clone("twin")
    account = machine.run("keys", "rotate", "--account").result["account"]
    codes = [node.backup("--no-chunks").code for node in (machine, twin)]
    assert codes == [0, 0], "the twin has not heard of the new account"
    (disk / "keys" / ("0" * 32)).write_text("not a vault")
    assert (disk / "keys" / former).exists()
    assert machine.at("none").backup("restore", tmp_path / "new").code == 0
    shown = machine.at("new").run("keys", "show").result
    assert (shown["generations"], shown["account"], machine.at("new").plays(session)) == (2, account, True)


def test_commands_after_interrupted_restore_explain_how_to_finish(machine: Machine) -> None:
    session = machine.record()
    machine.backup("--chunks")
    with patch("node.backup.restores.restore._fetch_chunks", side_effect=KeyboardInterrupt):
        _, half = machine.restore("new")
    for words in (["status"], ["init", "--insecure-plaintext-keys"], ["keys", "import", machine.home.vault]):
        code, _, stderr = half.run(*words)
        assert (code != 0, "was interrupted" in stderr) == (True, True)
    assert not any("lucid-node init" in one["mend"] for one in half.run("doctor").result["findings"])
    assert machine.restore("new")[1].plays(session)


def test_check_and_restore_report_a_second_nodes_sessions_alike(machine: Machine) -> None:
    twin = machine.clone("twin")
    for one in (twin, machine):
        one.record()
        one.backup("--chunks")
    code, result, _ = machine.backup("drill")
    assert (code, result["faults"]) == (1, machine.restore("new")[0].result["faults"])


def test_backup_that_does_not_protect_recordings_warns(machine: Machine) -> None:
    machine.record()
    machine.backup("--no-chunks")
    code, result, _ = machine.backup("drill")
    assert (code, "--chunks" in result["faults"][0], result["same_disk"]) == (1, True, True)
    (inside := machine.path / "copy").mkdir()
    assert "inside the data directory" in machine.run("backup", "--to", inside).result["warnings"][0]


def test_doctor_reports_incomplete_backup_but_not_a_lock_conflict(machine: Machine) -> None:
    def is_reported() -> bool:
        return "backup.late" in [one["code"] for one in machine.run("doctor").result["findings"]]

    machine.record()
    machine.backup("--no-chunks")
    with backup_lock(BackupPaths.of(machine.home)):
        assert machine.backup().code == 3
    assert (machine.run("status").result["backup"]["trouble"], is_reported()) == ("", False)
    shutil.rmtree(machine.home.chunks)
    assert (machine.backup("--chunks").code, is_reported()) == (1, True)


def test_check_accepts_missing_recordings_only_if_the_settings_leave_them_out(machine: Machine) -> None:
    machine.record()
    machine.backup("--no-chunks")
    assert machine.backup("check").code == 1
    machine.home.write_settings({"backup_chunks": False})
    code, _, stderr = machine.backup("check")
    assert (code, "cannot restore every recording" in stderr) == (0, True)
