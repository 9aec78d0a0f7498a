"""A finding about one backup destination carries its name."""

import pytest

from node.backup_destinations.outcomes import save_check, update_backup_status
from node.backup_destinations.registry import all_destinations
from node.health.check_home import check_backup
from node.health.status import protection_status
from node.home import disks
from tests.node.backup.machines import swap

pytestmark = pytest.mark.component


def test_each_disk_gets_its_own_finding(machine, disk, monkeypatch):
    def named(code):
        return sorted(finding.destination for finding in check_backup(machine.home) if finding.code == code)

    monkeypatch.setattr(disks, "is_same_disk", lambda *_paths: True)
    monkeypatch.setattr(disks, "mounted_disks", list)
    session = machine.record()
    assert machine.run("backup", "add", disk, "--name", "Blue").code == 0
    swap(disk, "blue")
    assert machine.run("backup", "add", disk, "--name", "Red").code == 0
    state = machine.home.backups
    keys = {destination.name: destination.key for destination in all_destinations(state)}

    assert named("backup.same_disk") == ["Blue", "Red"]
    warning = protection_status(machine.home)["backup_warnings"]["backup.same_disk"]
    assert ("Blue" in warning, "Red" in warning) == (True, True)
    machine.run("delete", session, "--yes")
    assert named("backup.deleted_copies") == ["Blue"]
    save_check(state, keys["Red"], "a chunk is damaged")
    assert named("backup.check_failed") == ["Red"]
    for name, trouble in (("Blue", "the disk is full"), ("Red", "the disk is read-only")):
        update_backup_status(state, keys[name], tried=2**50, trouble=trouble)
    assert named("backup.failed") == ["Blue", "Red"]


def test_a_second_disk_makes_up_for_a_backup_on_the_same_one(machine, disk, tmp_path, monkeypatch):
    near = tmp_path / "near"
    near.mkdir()
    monkeypatch.setattr(disks, "is_same_disk", lambda path, *_others: path.is_relative_to(near))
    monkeypatch.setattr(disks, "mounted_disks", list)
    machine.record()
    for place, is_warned in ((near, True), (disk, False)):
        assert machine.run("backup", "add", place, "--name", place.name).code == 0
        assert ("backup.same_disk" in protection_status(machine.home)["backup_warnings"]) == is_warned
