"""Each disk and bucket keeps its own contents and pending deletions, wherever it is mounted."""

import shutil
import time
from pathlib import Path

import pytest

from node.backup.deletions.erasure import erase_from_backups
from node.backup.runs.rotation import back_up_connected
from node.backup_destinations.manage import add_destination
from node.backup_destinations.registry import FILE_NAME, all_destinations, backup_targets, connected_disks
from node.health.check_home import check_backup
from node.health.status import protection_status
from node.home import disks
from node.objectstore.backends import DirectoryObjectStore
from tests.node.backup.fake_s3 import FakeS3
from tests.node.backup.machines import Machine, files_in, listed, swap

pytestmark = pytest.mark.component


@pytest.fixture(autouse=True)
def separate_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disks, "is_same_disk", lambda *_paths: False)
    monkeypatch.setattr(disks, "mounted_disks", list)


def delete(machine: Machine, session: str) -> list[str]:
    """Return the backups that `delete` names."""
    remains = machine.run("delete", session, "--yes").result["remains"]
    return [each["where"] for each in remains if each["kind"] in {"backup", "append_only"}]


def chunks(disk: Path) -> int:
    return len(list(disk.glob("*/chunks/*/*")))


def back_up(machine: Machine) -> list[str]:
    """Run an automatic backup, and return each destination's name or error."""
    runs = back_up_connected(machine.home, machine.secrets)
    return [run.result.destination.name if run.result else run.error for run in runs]


@pytest.fixture
def session(machine: Machine, disk: Path) -> str:
    """A session on the disk Blue, which is away, and on Red, which has taken its place."""
    recorded = machine.record()
    assert machine.run("backup", "add", disk, "--name", "Blue")[::2] == (0, "")
    swap(disk, "blue")
    assert machine.run("backup", "add", disk, "--name", "Red")[::2] == (0, "")
    return recorded


def test_absent_disk_is_named_until_it_returns(machine: Machine, disk: Path, session: str) -> None:
    machine.record()
    assert back_up(machine) == ["Red"]
    assert listed(machine, "sessions") == {"Blue": 1, "Red": 2}
    assert delete(machine, session) == [f"Blue ({disk})"]
    assert listed(machine, "pending_deletions") == {"Blue": 1, "Red": 0}
    assert protection_status(machine.home)["backup_warnings"]["backup.deleted_copies"].startswith("Blue")
    assert [machine.run("backup", "check", "--from", name).code for name in ("Blue", "red")] == [3, 0]
    assert [check["outcome"] for check in listed(machine, "check").values()] == ["none", "passed"]
    swap(disk, "red", "blue")
    assert (listed(machine, "connected"), chunks(disk)) == ({"Blue": True, "Red": False}, 1)
    erase_from_backups(machine.home, machine.secrets)
    status = protection_status(machine.home)
    assert (chunks(disk), status["backup_warnings"], status["protection"]["backed_up"]) == (0, {}, 1)


@pytest.mark.usefixtures("session")
def test_empty_mount_point_is_left_alone(machine: Machine, disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    swap(disk, "red")
    add_destination(machine.home, machine.home.config(), DirectoryObjectStore(disk), "Green")
    swap(disk, "green")  # before its first backup
    assert (back_up(machine), protection_status(machine.home)["backup_warnings"]) == ([], {})
    assert machine.run("backup").code == 3
    with monkeypatch.context() as unmounted:
        unmounted.setattr(disks, "is_same_disk", lambda *_paths: True)
        assert machine.run("backup", "add", disk).code == 3
    assert (files_in(disk), listed(machine, "sessions")) == ({}, {"Blue": 1, "Green": 0, "Red": 1})
    swap(disk, "empty", "green")
    assert (back_up(machine), list(disk.glob("new-*"))) == (["Green"], [])


@pytest.mark.usefixtures("session")
def test_forgetting_a_snapshot_changes_only_the_receipt_of_its_disk(machine: Machine) -> None:
    machine.record()
    newest = machine.backup("--append-only").result["snapshot"]
    assert machine.backup("forget", "--snapshot", newest, "--force").code == 0
    assert listed(machine, "sessions") == {"Blue": 1, "Red": 1}


def test_disk_is_found_at_another_mount_point(
    machine: Machine, disk: Path, session: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    (mount := disk.with_name("USB1")).mkdir()
    moved = disk.with_name("blue").rename(mount / disk.name)
    monkeypatch.setattr(disks, "mounted_disks", lambda: [mount])
    code, result, _ = machine.run("backup")
    places = {"Blue": str(moved), "Red": str(disk)}
    assert (code, {row["name"]: row["place"] for row in result["destinations"]}) == (0, places)
    assert (delete(machine, session), chunks(moved), listed(machine, "place")) == ([], 0, places)


def test_retired_disk_protects_nothing_but_is_still_named(machine: Machine, disk: Path, session: str) -> None:
    machine.record()
    back_up(machine)
    assert machine.run("backup", "retire", disk).code == 2, "the path is ambiguous"
    assert machine.run("backup", "retire", "Red", "--destroyed", "--yes").code == 2, "it is connected"
    assert machine.run("backup", "retire", "Red").code == 0
    assert (back_up(machine), protection_status(machine.home)["protection"]["backed_up"]) == ([], 1)
    machine.run("backup", "retire", "Blue")
    assert (machine.home.config().backup_to, delete(machine, session), chunks(disk)) == ("", [f"Blue ({disk})"], 1)
    machine.run("backup", "retire", "Blue", "--destroyed", "--yes")
    assert machine.run("backup", "add", disk).code == 0
    assert (delete(machine, session), listed(machine, "automatic")) == ([], {"Red": True})


def test_names_are_unique_and_reach_a_restored_node(machine: Machine, disk: Path, session: str) -> None:
    for name in ("red", " ", "a/b", "\x1b[2J", "x" * 65):
        assert machine.run("backup", "rename", "Blue", name).code == 2
    assert machine.run("backup", "rename", "Blue", "Büro").code == 0
    back_up(machine)
    _, restored = machine.restore("new", "--replace-original")
    assert delete(restored, session) == [f"Büro ({disk})"]
    assert listed(restored, "pending_deletions") == {"Büro": 1, "Red": 0}
    swap(disk, "red", "blue")
    assert (delete(restored, session), chunks(disk)) == ([], 0)


@pytest.mark.parametrize("lost", ["list", "marker"])
def test_receipts_stay_with_their_disks_after_a_loss(machine: Machine, disk: Path, session: str, lost: str) -> None:
    (machine.home.backups / FILE_NAME if lost == "list" else next(disk.glob("destination-*"))).unlink()
    assert (len(delete(machine, session)), chunks(disk)) == (1, 0)
    assert list(listed(machine, "pending_deletions").values()) == [1, 0]


def test_disk_that_an_earlier_release_forgot_is_recognised(machine: Machine, disk: Path) -> None:
    session = machine.record()
    machine.backup()
    swap(disk, "first")
    shutil.rmtree(machine.home.backups)
    machine.backup()
    (machine.home.backups / FILE_NAME).unlink()  # 0.4.0 knows only the marker and the receipt of the last disk
    assert list(connected_disks(machine.home.backups).values()) == [str(disk)]
    swap(disk, "second", "first")
    assert (delete(machine, session), chunks(disk)) == ([f"Disk 1 ({disk})"], 0)


def test_copy_of_a_backup_becomes_a_destination_of_its_own(machine: Machine, disk: Path) -> None:
    session = machine.record()
    machine.run("backup", "add", disk)
    copy = shutil.copytree(disk, disk.with_name("copy"))
    assert machine.run("backup", "--to", copy).code == 0
    assert list(backup_targets(machine.home.backups, str(disk)).values()) == [str(disk)], "it was not added"
    swap(disk, "first", "copy")
    assert (delete(machine, session), chunks(disk)) == ([f"Disk 1 ({disk})"], 0)


def test_copy_on_another_file_system_is_not_taken_for_the_absent_original(
    machine: Machine, disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    session = machine.record()
    monkeypatch.setattr(disks, "volume_id", lambda _path: "1111-1111")
    machine.run("backup", "add", disk, "--name", "Small")
    shutil.copytree(disk, disk.with_name("large"))
    swap(disk, "small", "large")
    monkeypatch.setattr(disks, "volume_id", lambda _path: "2222-2222")
    assert machine.run("backup", "add", disk, "--name", "Large").code == 0
    assert (delete(machine, session), chunks(disk)) == ([f"Small ({disk})"], 0)


def test_bucket_keeps_its_own_options_and_failure(cloud: Machine, server: FakeS3, disk: Path) -> None:
    session = cloud.record()
    cloud.run("backup", "add", disk)
    assert cloud.run("backup", "add", *cloud.to[1:], "--append-only", "--name", "Cloud").code == 0
    assert (delete(cloud, session), chunks(disk)) == ([f"Cloud ({server.url})"], 0)
    assert back_up(cloud) == ["Disk 1", "Cloud"]
    assert any("/chunks/" in name for name in server.objects)
    server.objects.clear()
    code, result, _ = cloud.run("backup")
    assert (code, result["place"], [row["place"] for row in result["failed"]]) == (3, str(disk), [server.url])
    assert cloud.run("backup", "--to", disk).code == 0
    assert protection_status(cloud.home)["backup_warnings"]["backup.failed"].startswith("Cloud")
    cloud.run("backup", "retire", "Disk 1")
    assert (cloud.home.config().backup_to, cloud.home.config().backup_append_only) == (server.url, True)
    assert cloud.run("backup", "add", "Cloud").code == 0, "adding it again starts over"
    assert cloud.run("backup", "add", disk.with_name("another")).code == 0
    assert [each.name for each in all_destinations(cloud.home.backups) if each.append_only] == ["Cloud"]


@pytest.mark.usefixtures("session")
def test_disk_that_never_returns_is_reported_until_it_is_retired(machine, monkeypatch):
    def late():
        return [finding.message for finding in check_backup(machine.home) if finding.code == "backup.disk_away"]

    real = time.time_ns
    monkeypatch.setattr("time.time_ns", lambda: real() + 31 * 86_400 * 10**9)
    assert back_up(machine) == ["Red"]
    (warning,) = late()
    assert warning.endswith("has had no backup for 31 days: connect it, or run `lucid-node backup retire Blue`")
    machine.run("backup", "retire", "Blue")
    assert late() == []
