"""The division of a disk between a node's own needs and replicas."""

import os
from pathlib import Path

import pytest

from node.files.failures import report_failure
from node.health import check_system
from node.home.data_directory import Home
from node.sessions.storage import disk_budget
from node.sessions.storage.disk_budget import HEADROOM_BYTES, budgeted_replicas
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.store.chunks.replicas import RESERVE_BYTES
from node.store.compaction import has_space

GB = 10**9


def write_database(folder, size):
    folder.mkdir(exist_ok=True)
    with (folder / "data.mdb").open("wb") as file:
        file.truncate(size)


@pytest.fixture
def free(tmp_path, monkeypatch):
    """The free bytes of two disks of 100 GB."""
    free = {"card": 10 * GB, "usb": 50 * GB}

    def disk_of(path):
        return "usb" if Path(path).resolve().is_relative_to(tmp_path / "usb") else "card"

    def statvfs(path):
        return os.statvfs_result((1, 1, 100 * GB, free[disk_of(path)], free[disk_of(path)], 0, 0, 0, 0, 255))

    (tmp_path / "usb").mkdir()
    monkeypatch.setattr(os, "statvfs", statvfs)
    monkeypatch.setattr(disk_budget, "shares_space", lambda first, second: disk_of(first) == disk_of(second))
    return free


@pytest.fixture
def home(tmp_path):
    home = Home(tmp_path / "home")
    home.create()
    write_database(home.chain, 3 * GB)
    return home


def findings(home):
    return {finding.code: finding for finding in check_system.disk(home)}


def test_replicas_leave_space_for_recording_and_pruning(home, free):
    replicas = budgeted_replicas(home)
    free["card"] -= replicas.available_space()
    assert not replicas.has_space(1)
    free["card"] -= HEADROOM_BYTES
    assert has_space(home.chain, 3 * GB)
    assert (replicas.spare(), replicas.is_nearly_full()) == (-HEADROOM_BYTES, False)
    write_database(home.chain / "next", 2 * GB)
    free["card"] -= 2 * GB
    assert replicas.spare() == -HEADROOM_BYTES, "a copy in progress is not counted twice"
    free["card"] = RESERVE_BYTES // 4
    assert replicas.is_nearly_full()


def test_second_disk_has_its_own_budget(home, free, tmp_path):
    home.write_settings({"replicas_at": str(tmp_path / "usb"), "replicas_gb": 40})
    replicas = budgeted_replicas(home)
    space = {"disk_free": 50 * GB, "home_disk_free": 10 * GB, "replica_room": 50 * GB - RESERVE_BYTES}
    assert replicas.disk(home.path) == space
    assert (findings(home), check_system.default_offer_gb(home)) == ({}, 10)
    home.chunks.symlink_to(tmp_path / "usb")
    assert replicas.spare() == 50 * GB - RESERVE_BYTES - HEADROOM_BYTES
    free["usb"] = 30 * GB
    assert str(tmp_path / "usb") in str(findings(home)["quota.promised"])
    report_failure(home.path, DISK_FAILURE, "missing")
    assert findings(home) == {}


def test_doctor_says_when_pruning_has_no_space(home, free):
    free["card"] = 2 * GB
    assert "pruning" in str(findings(home)["disk.low"])


def test_space_is_shared_within_a_file_system(tmp_path):
    assert disk_budget.shares_space(tmp_path, tmp_path / "not" / "yet")
    assert not disk_budget.shares_space(tmp_path, Path("/proc"))
