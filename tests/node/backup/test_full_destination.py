"""A backup disk without a free block can still be freed, with or without the reserve that 0.4.0 did not keep."""

import errno
import os
import subprocess
import sys

import pytest

from node.backup.deletions.eraser import RESERVE
from node.objectstore.backends import DirectoryObjectStore
from node.objectstore.errors import DestinationFullError
from tests.node.backup.machines import files_in, flip_a_bit
from tests.node.backup.reports import chunks_at
from tests.system.breaking import namespace_error, within_namespaces


@pytest.fixture
def fill(disk, monkeypatch):
    """A function that shrinks the disk to what it holds."""
    put = DirectoryObjectStore.put

    def used():
        return sum(map(len, files_in(disk).values()))

    def shrink(*, has_reserve=False):
        if not has_reserve:
            (disk / RESERVE).unlink()
        capacity = used()

        def limited(store, name, data):
            if data and used() + len(data) > capacity:
                raise DestinationFullError(os.strerror(errno.ENOSPC))
            put(store, name, data)

        monkeypatch.setattr(DirectoryObjectStore, "put", limited)

    return shrink


@pytest.mark.component
@pytest.mark.parametrize(("option", "has_reserve"), [("--chunks", False), ("--no-chunks", True)])
def test_delete_erases_from_every_snapshot(machine, disk, fill, option, has_reserve):
    gone, kept = machine.record(), machine.record()
    for number in range(4):
        machine.run("label", gone, f"label {number}")
        machine.backup(option, "--append-only")
    machine.backup(option)
    fill(has_reserve=has_reserve)
    machine.run("delete", gone, "--yes")
    assert "backup.deleted_copies" not in machine.run("status").result["backup_warnings"]
    outcome, restored = machine.restore("new")
    assert (outcome.code, outcome.result["deleted"]) == (0, 1)
    assert len(chunks_at(disk)) == restored.plays(kept) == (option == "--chunks")


@pytest.mark.component
def test_backup_applies_pending_deletions_first(machine, disk, fill):
    gone = [machine.record() for _ in range(4)]
    machine.backup()
    away = disk.rename(disk.with_name("away"))
    machine.run("delete", *gone, "--yes")
    away.rename(disk)
    fill()
    new = machine.record()
    assert (machine.backup("--append-only").code, len(chunks_at(disk))) == (3, 4)
    assert (machine.backup().code, len(chunks_at(disk))) == (0, 1)
    assert machine.restore("new")[1].plays(new)


@pytest.mark.component
@pytest.mark.parametrize("is_newest_intact", [True, False])
def test_backup_prunes_only_on_the_strength_of_an_intact_snapshot(machine, disk, fill, is_newest_intact):
    machine.home.write_settings({"backup_days": 0, "backup_weeks": 0, "backup_months": 0})
    machine.backup()
    (oldest,), pieces = disk.glob("*/copies/*"), set(disk.glob("*/pieces/*/*"))
    machine.record()
    machine.backup("--append-only")
    if not is_newest_intact:
        flip_a_bit(max(set(disk.glob("*/pieces/*/*")) - pieces, key=os.path.getsize))
    fill()
    machine.record()
    assert (machine.backup().code, oldest.exists()) == (3, not is_newest_intact)


@pytest.mark.system
def test_full_tmpfs_is_freed(tmp_path):
    if why := namespace_error():
        pytest.skip(f"no disk can be mounted here: {why}")
    script = f"""
        node() {{ '{sys.executable}' -P -m node --home home "$@"; }}
        fill() {{ cat /dev/zero >>disk/rest || true; }}
        mkdir disk; mount -t tmpfs -o size=2m disk disk; head -c 300000 /dev/urandom >input
        node init --insecure-plaintext-keys; node record --input input
        node backup --to disk; rm disk/{RESERVE}
        fill; node backup forget --to disk --before now
        fill; node delete --yes last
        test -z "$(find disk/*/chunks -type f)"; test -n "$(find disk/*/deletions -type f)"
    """
    subprocess.run(within_namespaces(["sh", "-ec", script]), cwd=tmp_path, check=True)
