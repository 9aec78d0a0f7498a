"""The service may use every destination, and follows the disks that come and go there."""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from node.appliance import granted_paths
from node.appliance.granted_paths import grant_for
from node.appliance.service import describe_service
from node.appliance.unit import Reach, unit
from node.backup_destinations import registry
from node.backup_destinations.destination import Destination
from node.home.data_directory import Home
from node.home.disks import is_same_disk, volume_id

pytestmark = pytest.mark.component


@pytest.fixture
def home(tmp_path: Path) -> Home:
    home = Home(tmp_path / "home")
    home.create()
    home.backups.mkdir(exist_ok=True)
    return home


def test_every_listed_destination_is_granted(home: Home) -> None:
    bucket = "http://127.0.0.1:9000/copies"
    places = ("/media/ann/100% red/lucid", "/run/media/bob/blue/lucid", "/media/x\ny/lucid", bucket)
    registry.save_destinations(home.backups, [Destination(each, each, [each], is_added=True) for each in places])
    registry.remember_destination(home.backups, bucket, replace(home.config(), backup_keys_file="/etc/passwd"))
    home.settings.write_text(
        '[tor]\nmode = "system"\ncontrol = "/run/tor/control"\n[store]\nchunks_to = "/media/large/old"\n'
        '[record]\ntimestamp_roots = "/run/user/7/roots.pem"\n[tron]\nnodes = "https://tron.example,key-file=/run/user/7/key"\n'
    )
    described = describe_service(home, "root", closed=False)
    assert [*map(str, described.writes)] == ["/media/ann", "/media/large", "/run/media/bob"]
    assert [*map(str, described.reads)] == ["/etc/passwd", "/run/user/7/key", "/run/user/7/roots.pem"]
    assert described.awaited == (Path("/media/large/old"),)
    assert described.reach is Reach.LOOPBACK
    lines = unit(replace(described, home=Path("/srv/lucid"))).splitlines()
    assert {'ReadWritePaths="-/media/root"', 'BindReadOnlyPaths="-/dev/disk"'} <= {*lines}
    assert not [line for line in lines if line.startswith("ProcSubset=")]


@pytest.mark.parametrize(
    ("state", "granted"),
    [("mounted", "disk"), ("unmounted", "disk"), ("mount point removed", "disk"), ("no disk", "disk/a/lucid")],
)
def test_disk_is_granted_whole_whether_or_not_it_is_there(
    home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, granted: str
) -> None:
    point, is_mount = tmp_path / "disk", os.path.ismount
    monkeypatch.setattr(granted_paths, "is_hidden", lambda _path: False)
    if state != "mount point removed":
        (point if state == "unmounted" else point / "a/lucid").mkdir(parents=True)
    if state == "mounted":
        monkeypatch.setattr(os.path, "ismount", lambda path: path == point or is_mount(path))
        monkeypatch.setattr(granted_paths, "mounted_disks", lambda: [point])
    assert grant_for(home, point / "a/lucid") == tmp_path / granted


@pytest.mark.parametrize(("point", "granted"), [("ann/disk", "ann/disk"), ("ann", "ann/disk/lucid")])
def test_disk_in_a_home_is_granted_but_not_the_home(
    home: Home, monkeypatch: pytest.MonkeyPatch, point: str, granted: str
) -> None:
    monkeypatch.setattr("node.home.mounts.missing_mount", lambda _path: Path("/home", point))
    assert grant_for(home, Path("/home", "ann/disk/lucid")) == Path("/home", granted)


def test_volume_is_identified_without_its_device_file(tmp_path: Path) -> None:
    device = tmp_path.stat().st_dev
    (links := tmp_path / "dev/disk/by-uuid").mkdir(parents=True)
    for uuid, name, number in (
        ("1", "unplugged", ""),
        ("2", "sda1", "4000:1"),
        ("3", "sdb1", f"{os.major(device)}:{os.minor(device)}"),
    ):
        (links / uuid).symlink_to(f"../../{name}")
        if number:
            (tmp_path / "sys/class/block" / name).mkdir(parents=True)
            (tmp_path / "sys/class/block" / name / "dev").write_text(f"{number}\n")
    assert volume_id(tmp_path, tmp_path) == "3"


def test_encrypted_volume_is_followed_without_its_device_file(tmp_path: Path) -> None:
    for name, label in (("dm-0", "first"), ("dm-1", "second")):
        for part in ("dm", "slaves"):
            (tmp_path / "sys/class/block" / name / part).mkdir(parents=True)
        (tmp_path / "sys/class/block" / name / "dm/name").write_text(f"{label}\n")
        (tmp_path / "sys/class/block" / name / "slaves/sda").symlink_to("../../sda")
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/mounts").write_text("/dev/mapper/first /proc btrfs rw\n/dev/mapper/second /dev btrfs rw\n")
    assert is_same_disk(Path("/proc"), Path("/dev"), tmp_path)
