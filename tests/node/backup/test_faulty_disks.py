"""A cloned, hanging, read-only or damaged disk hides no copy from `delete`, and stops no backup to another disk."""

import builtins
import ctypes
import errno
import os
import re
import shlex
import shutil
import subprocess
import threading
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from node.backup.checks.results import find_destinations
from node.backup.passphrase import replace_passphrase
from node.backup.unplugging import ready_to_unplug
from node.backup.upkeep_jobs import back_up_job
from node.backup_destinations import strays
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.paths import BackupPaths
from node.home import disks, hanging
from node.web import folders
from pipeline import durable
from tests.node.backup.machines import listed, swap

pytestmark = pytest.mark.component


@pytest.fixture(autouse=True)
def separate_disks(monkeypatch):
    monkeypatch.setattr(disks, "is_same_disk", lambda *_paths: False)
    monkeypatch.setattr(disks, "mounted_disks", list)


def delete(machine, session):
    """Return the backups that `delete` names, each with its reason."""
    remains = machine.run("delete", session, "--yes").result["remains"]
    return {each["where"].split()[0]: each["until"] for each in remains if each["kind"] in {"backup", "append_only"}}


def chunks(disk):
    return set(disk.glob("*/chunks/*/*"))


@contextmanager
def without_privileges():
    """Make permissions apply to this thread and those that it starts, even for root."""
    libc = ctypes.CDLL(None)
    header, sets = (ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)()
    assert libc.capget(header, sets) == 0
    effective, sets[0] = sets[0], 0
    assert libc.capset(header, sets) == 0
    try:
        yield
    finally:
        sets[0] = effective
        assert libc.capset(header, sets) == 0


def run_shell(command):
    subprocess.run(["bash", "-c", command.replace("sudo ", "")], check=True, capture_output=True)


@pytest.mark.parametrize("missed", ["backup", "append-only backup", "erasure"])
def test_clone_becomes_a_destination_of_its_own(machine, disk, missed):
    first = machine.record()
    machine.run("backup", "add", disk, "--name", "Red")
    shutil.copytree(disk, disk.with_name("clone"))
    second = machine.record()
    if missed == "erasure":
        assert delete(machine, first) == {}
    else:
        machine.backup(*(["--append-only"] if "append" in missed else []))
    swap(disk, "original", "clone")
    assert "one is a clone of the other" in machine.run("backup").stderr
    assert listed(machine, "automatic") == {"Red": True, "Disk 1": True}
    assert list(delete(machine, second)) == ([] if missed == "erasure" else ["Red"])
    assert len(chunks(disk)) == (missed != "erasure")
    swap(disk, "clone", "original")
    assert machine.backup("--no-append-only")[::2] == (0, "")
    assert listed(machine, "pending_deletions") == {"Red": 0, "Disk 1": 0}


def test_delete_notices_a_clone_but_a_lost_snapshot_is_none(machine, disk):
    machine.run("backup", "add", disk, "--name", "Red")
    shutil.copytree(disk, disk.with_name("clone"))
    session = machine.record()
    machine.backup("--append-only")
    max(disk.glob("*/copies/*")).unlink()
    assert (machine.backup("--no-append-only").code, list(listed(machine, "place"))) == (0, ["Red"])
    swap(disk, "original", "clone")
    assert list(delete(machine, session)) == ["Red"]


ENTRIES = {
    "marker": "destination-*",
    "reserve": ".lucid-reserve",
    "locks": "locks",
    "own locks": "locks/*",
    "keys": "keys",
    "vault": "keys/*",
    "series": "?" * 32,
    "snapshots": "*/copies",
    "snapshot": "*/copies/*",
    "pieces": "*/pieces",
    "piece shard": "*/pieces/*",
    "piece": "*/pieces/*/*",
    "deletions": "*/deletions",
    "deletion list": "*/deletions/*/*",
    "chunks": "*/chunks",
    "chunk shard": "*/chunks/*",
    "chunk": "*/chunks/*/*",
}


def replaced_by(make):
    def damage(path, _disk):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
        make(path)

    return damage


def other_kind(path, disk):
    """Put a directory's content into a file, or a file into a directory."""
    content = b"".join(file.read_bytes() for file in (path, *path.rglob("*")) if file.is_file())
    if path.is_dir():
        replaced_by(lambda _: path.write_bytes(content))(path, disk)
    else:
        replaced_by(Path.mkdir)(path, disk)
        (path / "FILE").write_bytes(content)


def linked_elsewhere(path, disk):
    path.symlink_to(path.rename(disk.with_name("elsewhere")))


def salvaged(name):
    def damage(path, disk):
        (target := disk / name).parent.mkdir(exist_ok=True)
        if path.rename(target).is_file():
            target.write_bytes(target.read_bytes() + bytes(4096))  # padded to a cluster

    return damage


DAMAGE = {
    "other kind": other_kind,
    "fifo": replaced_by(os.mkfifo),
    "dangling link": replaced_by(lambda path: path.symlink_to("nowhere")),
    "link to itself": replaced_by(lambda path: path.symlink_to(path.name)),
    "link to its directory": replaced_by(lambda path: path.symlink_to(".")),
    "link to the content": linked_elsewhere,
    "unreadable": lambda path, _disk: path.chmod(0),
    "garbage name": lambda path, _disk: path.rename(path.with_name(os.fsdecode(b"\xe5\x01 '*`~1"))),
    "chkdsk": salvaged("FOUND.000/FILE0000.CHK"),
    "fsck.fat": salvaged("FSCK0000.REC"),
    "e2fsck": salvaged("lost+found/#1234"),
}
CASES = [(*case, Random(str(case)).choice(["delete", "backup"])) for case in product(ENTRIES, DAMAGE)]
"""Each with the command that meets the damage first."""
SAMPLE = {*(case[:2] for case in Random(85).sample(CASES, 3)), ("chunk", "other kind"), ("chunk", "garbage name")}


def follow(machine, advice):
    """Run the remedy that a message names."""
    if commands := re.findall(r"`((?:sudo |rm -r |lucid-node backup forget )[^`]*)`", advice):
        for command in dict.fromkeys(commands):
            if command.startswith("lucid-node"):
                assert machine.backup(*shlex.split(command)[2:]).code == 0
            else:
                run_shell(command)
    elif "add --init" in advice:
        machine.backup("--init")


@pytest.mark.parametrize(
    ("entry", "damage", "first"),
    [pytest.param(*case, marks=() if case[:2] in SAMPLE else pytest.mark.long) for case in CASES],
)
def test_damage_is_repaired_or_named_with_its_remedy(machine, disk, tmp_path, monkeypatch, entry, damage, first):
    if entry in {"keys", "vault"}:
        replace_passphrase(machine.home, None, b"a long test passphrase")
        (tmp_path / "phrase").write_text("a long test passphrase")
        monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "phrase"))
    if "deletion" in entry:
        delete(machine, machine.record())
    secret = machine.record()
    machine.run("backup", "add", disk, "--name", "Red")
    (chunk,) = chunks(disk)
    content = chunk.read_bytes()
    kept = machine.record()
    machine.backup()

    def has_secret():
        files = (Path(folder, name) for folder, _, names in os.walk(tmp_path) for name in names)
        outside = (file for file in files if not file.is_relative_to(machine.path) and os.path.isfile(file))
        return any(content in file.read_bytes() for file in outside)

    DAMAGE[damage](max(disk.glob(ENTRIES[entry]), key=lambda path: (chunk.is_relative_to(path), path)), disk)
    with without_privileges():
        if first == "backup":
            machine.backup()
        named = delete(machine, secret)
    assert named or not has_secret()
    with without_privileges():
        for _ in range(4):
            code, _, advice = machine.backup()
            if code == 0 and "rm -r" not in advice:
                code, _, advice = machine.backup("check", "--all")
                if code == 0:
                    break
            follow(machine, advice)
        assert code == 0, advice
    assert (has_secret(), listed(machine, "pending_deletions")) == (False, {"Red": 0})
    assert machine.restore("new")[1].plays(kept)


def test_fragments_above_the_backup_are_named_and_closed_places_mentioned(machine, disk, monkeypatch):
    monkeypatch.setattr(os.path, "ismount", lambda path: Path(path) in {disk, Path("/")})
    monkeypatch.setattr(strays, "NAMED_MAX", 1)
    session = machine.record()
    machine.run("backup", "add", disk / "lucid", "--name", "Red")
    (disk / "lost+found").mkdir(mode=0)
    (disk / "FSCK0000.REC").write_text("a letter of the owner's\n" * 50)
    for number in (1, 2):
        shutil.copy(*chunks(disk / "lucid"), disk / f"FSCK000{number}.REC")
    with without_privileges():
        for number in (1, 2):
            assert f"`rm -r {disk}/FSCK000{number}.REC`" in delete(machine, session)["Red"]
            (disk / f"FSCK000{number}.REC").unlink()
        assert f"{disk}/lost+found cannot be searched" in machine.run("delete", session, "--yes").stderr
        assert delete(machine, session) == {}


@contextmanager
def hanging_below(monkeypatch, disk, calls=("stat", "lstat", "statvfs", "open", "listdir", "scandir", "access")):
    """Make calls that name a disk block, and let a timeout pass at once, but only for a thread that is blocked."""
    blocked, released = set(), threading.Event()

    def blocking(real):
        def call(path=".", *args, **options):
            if isinstance(path, str | Path) and Path(path).is_relative_to(disk):
                if not threading.current_thread().daemon:
                    pytest.fail(f"this would hang on {path}")
                blocked.add(threading.current_thread())
                released.wait()
                raise OSError(errno.EIO, "disconnected")
            return real(path, *args, **options)

        return call

    def has_ended(thread, _timeout_s):
        while thread.is_alive() and thread not in blocked:
            thread.join(0.01)
        return not thread.is_alive()

    with monkeypatch.context() as patch:
        patch.setattr(hanging, "_has_ended", has_ended)
        for name in calls:
            patch.setattr(os, name, blocking(getattr(os, name)))
        patch.setattr(builtins, "open", blocking(open))
        try:
            yield
        finally:
            released.set()
            for thread in list(blocked):
                thread.join()


@pytest.fixture
def session(machine, disk, monkeypatch):
    """A session on Blue (`disk`), and on Red beside it."""
    monkeypatch.setattr(disks, "mounted_disks", lambda: [disk, disk.with_name("red")])
    recorded = machine.record()
    for path, name in ((disk, "Blue"), (disk.with_name("red"), "Red")):
        assert machine.run("backup", "add", path, "--name", name).code == 0
    return recorded


def test_hanging_disk_holds_up_nothing(machine, disk, session, monkeypatch):
    def targets():
        return find_destinations(machine.home.backups, machine.home.config(), 0).targets

    red = disk.with_name("red")
    with hanging_below(monkeypatch, disk):
        machine.record()
        assert "does not respond" in back_up_job(machine.home, machine.secrets, Mock(), None).problem
        assert (listed(machine, "sessions"), targets()) == ({"Blue": 1, "Red": 2}, (str(red),))
        assert listed(machine, "hanging") == {"Blue": True, "Red": False}
        for words in (["backup"], ["backup", "check"], ["backup", "--to", disk], ["backup", "add", disk]):
            code, _, stderr = machine.run(*words)
            assert (code, "does not respond" in stderr) == (3, True)
        assert ["does not respond" in str(machine.run(name).result) for name in ("status", "doctor")] == [True, True]
        assert ("does not respond" in delete(machine, session)["Blue"], len(chunks(red))) == (True, 1)
        assert [each.disk for each in folders.backup_places(machine.path)] == [red]
        assert folders.browse(str(disk), for_new_backup=True).path == disk.parent
        assert folders.restore_picker(None)["unreadable"] == {}
    assert (len(targets()), machine.run("backup").code, delete(machine, session)) == (2, 0, {})
    with hanging_below(monkeypatch, disk, ["open"]):  # it is found, and hangs when it is read or written
        code, result, _ = machine.run("backup")
    assert (code, result["name"], [row["place"] for row in result["failed"]]) == (3, "Red", [str(disk)])


def test_read_only_disk_is_named_with_its_remedy(machine, disk, session, monkeypatch):
    def create(path, *args, real=durable.create):
        if path.is_relative_to(disk):
            raise OSError(errno.EROFS, os.strerror(errno.EROFS))
        real(path, *args)

    monkeypatch.setattr(durable, "create", create)
    code, result, stderr = machine.run("backup")
    assert (code, result["name"], "read-only: reconnect it" in stderr) == (3, "Red", True)
    assert [each.name for each in ready_to_unplug(machine.home)] == ["Red"]
    assert "read-only" in delete(machine, session)["Blue"]


def test_disk_can_be_unplugged_only_with_nothing_pending(machine, disk, session, monkeypatch):
    def ready():
        return [each.name for each in ready_to_unplug(machine.home)]

    machine.record()
    assert ready() == []
    assert (machine.backup().result["can_unplug"], ready()) == (True, ["Blue"])
    with backup_lock(BackupPaths.of(machine.home)):
        assert ready() == []
    swap(disk, "away")
    delete(machine, session)
    swap(disk, "empty", "away")
    assert ready() == []
    flushed, before = set(), chunks(disk)
    monkeypatch.setattr(durable, "sync", flushed.add)
    delete(machine, session)
    assert ({chunk.parent for chunk in before - chunks(disk)} <= flushed, ready()) == (True, ["Blue"])


def test_disk_that_only_root_may_write_is_listed_with_its_remedy(machine, disk, monkeypatch):
    monkeypatch.setattr(disks, "mounted_disks", lambda: [disk])
    monkeypatch.setattr(os, "access", lambda path, _mode: Path(path) != disk)  # the real one ignores capabilities
    disk.chmod(0o555)
    with without_privileges():
        (offered,) = folders.backup_places(machine.path)
        assert f"`{offered.command}`" in machine.run("backup", "add", offered.folder).stderr
        disk.chmod(0o755)  # stands for sudo
        run_shell(offered.command)
        disk.chmod(0o555)
        assert [each.command for each in folders.backup_places(machine.path)] == [""]
        assert machine.run("backup", "add", offered.folder).code == 0


@pytest.mark.parametrize("has_uuid", [True, False])
def test_emptied_disk_is_not_mistaken_for_the_other_at_its_mount_point(machine, disk, monkeypatch, has_uuid):
    for name in ("Blue", "Red"):
        monkeypatch.setattr(disks, "volume_id", lambda path, name=name: name if has_uuid and path == disk else "")
        machine.run("backup", "add", disk, "--name", name)
        swap(disk, name)
    stderr = machine.backup().stderr
    assert ("retire Blue" in stderr, "retire Red" in stderr, "Blue or Red" in stderr) == (False, has_uuid, not has_uuid)
