"""Machines that share a destination exclude each other, despite clock skew and aborted runs."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest

from node.backup.options import BackupOptions
from node.backup.runs.create import back_up
from node.backup.source import BackupSource
from node.backup.storage import locks
from node.backup.storage.locks import DestinationLocks, LockedError, LockLostError
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.marker import DestinationKey
from node.backup_destinations.paths import BackupPaths
from node.exits import UnavailableError
from node.objectstore.backends import DirectoryObjectStore
from tests.node.backup.machines import Machine, clock_off_by, files_in

pytestmark = pytest.mark.component


def locks_of(machine: Machine, disk: Path, *, append_only: bool = False) -> DestinationLocks:
    return DestinationLocks(
        DirectoryObjectStore(disk), DestinationKey.of(machine.secrets), None, append_only=append_only
    )


@contextmanager
def locked_elsewhere(machine: Machine, disk: Path, minutes: int = 0) -> Iterator[DestinationLocks]:
    """Hold the write lock as another machine whose clock is off by `minutes`."""
    theirs = locks_of(machine, disk)
    with ExitStack() as stack:
        with clock_off_by(minutes), patch.object(locks, "_system", lambda: "another machine"):
            stack.enter_context(theirs.writing())
        yield theirs


def test_second_machine_is_locked_out_even_after_key_rotation(machine: Machine, disk: Path) -> None:
    machine.backup()
    with locked_elsewhere(machine, disk):
        machine.run("keys", "rotate")
        before = files_in(disk)
        for words in ([], ["--append-only"], ["forget", "--before", "now"]):
            code, _, stderr = machine.backup(*words)
            assert (code, "backup unlock --all" in stderr) == (3, True)
        assert (machine.backup("unlock").code, machine.restore("new")[0].code) == (1, 0)
        assert files_in(disk) == before
    assert (machine.backup().code, files_in(disk / "locks")) == (0, {})


@pytest.mark.parametrize("option", ["--append-only", "--no-append-only"])
@pytest.mark.parametrize("how", ["expired", "unlocked"])
def test_process_whose_lock_was_removed_cannot_continue_or_renew(
    machine: Machine, disk: Path, how: str, option: str
) -> None:
    with locked_elsewhere(machine, disk, -31 if how == "expired" else 0) as theirs:
        if how == "unlocked":
            assert machine.backup("unlock", "--all", option).result["removed"] == 1
        assert machine.backup(option).code == 0
        for step in (theirs.renew, theirs.confirm, theirs.check_before_delete):
            with pytest.raises(LockLostError):
                step()
        assert machine.backup(option).code == 0


@pytest.mark.parametrize("append_only", [False, True])
def test_a_renewed_lock_does_not_expire(machine: Machine, disk: Path, append_only: bool) -> None:
    theirs = locks_of(machine, disk, append_only=append_only)
    with theirs.writing():
        for minutes in range(5, 60, 5):  # past renewal 10, which sorts before 9 as text
            with clock_off_by(minutes):
                theirs.renew()
        with clock_off_by(82):
            assert machine.backup().code == 3
    assert (machine.backup().code, files_in(disk / "locks")) == (0, {})


@pytest.mark.parametrize("fault", ["from the future", "unreadable"])
def test_lock_without_a_usable_time_expires_unless_renewed(machine: Machine, disk: Path, fault: str) -> None:
    with locked_elsewhere(machine, disk, 10_000_000):
        if fault == "unreadable":
            next(disk.glob("locks/*/*")).write_bytes(b"")
        for minutes, code in ((0, 3), (29, 3), (31, 0)):
            with clock_off_by(minutes):
                assert machine.backup().code == code


def test_the_lock_of_a_dead_process_or_an_earlier_boot_expires_at_once(machine: Machine, disk: Path) -> None:
    with subprocess.Popen(["true"]) as ended:
        ended.wait()
    with ExitStack() as stack:
        with patch("os.getpid", return_value=ended.pid):
            stack.enter_context(locks_of(machine, disk).writing())
        assert machine.backup().code == 0
    store = DirectoryObjectStore(disk)
    earlier = DestinationLocks(
        store, DestinationKey.of(machine.secrets), DestinationCache(BackupPaths.of(machine.home), store)
    )
    with ExitStack() as stack:
        with patch.object(locks, "_system", lambda: "the boot before the power cut"):
            stack.enter_context(earlier.writing())
        assert machine.backup().code == 0


@pytest.mark.parametrize("reader", ["check", "add-sessions", "restore"])
def test_read_lock_of_an_earlier_boot_binds_only_other_directories(machine: Machine, disk: Path, reader: str) -> None:
    session = machine.record()
    machine.backup()
    twin = machine.clone("twin")
    with (
        patch.object(locks, "_system", lambda: "the boot before the power cut"),
        patch.object(DestinationLocks, "_remove"),
    ):
        if reader == "restore":
            _, machine = machine.restore("new")
        else:
            assert machine.run("backup", reader, "--to" if reader == "check" else "--from", disk).code == 0
    for each, is_kept in ((twin, True), (machine, False)):
        assert each.run("delete", session, "--yes").code == 0
        assert (bool(files_in(disk / "locks")), any(disk.glob("*/chunks/*/*"))) == (is_kept, is_kept)


def test_only_one_of_two_concurrent_runs_gets_the_lock(
    machine: Machine, disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("time.sleep", lambda _seconds: None)
    with ExitStack() as stack:

        class Overtaken(DirectoryObjectStore):
            def put(self, name: str, data: bytes) -> None:
                stack.enter_context(locks_of(machine, disk).writing())
                super().put(name, data)

        with pytest.raises(LockedError):
            stack.enter_context(DestinationLocks(Overtaken(disk), DestinationKey.of(machine.secrets), None).writing())
        assert len(files_in(disk / "locks")) == 1


def test_nothing_is_deleted_while_a_restore_reads(machine: Machine, disk: Path) -> None:
    machine.backup()
    with locks_of(machine, disk).reading():
        code, result, stderr = machine.backup()
        assert (code, result["removed"], "is reading" in stderr) == (0, 0, True)
    assert (machine.backup().code, len(machine.snapshots())) == (0, 1)


def test_backup_suspended_during_another_writes_no_broken_snapshot(machine: Machine, disk: Path) -> None:
    twin = machine.clone("twin")
    machine.home.torrc.write_text("# in a piece that the twin takes for a leftover\n")

    def sleep_at_the_end(done: int, total: int) -> None:
        if done == total:
            with clock_off_by(45):
                assert twin.backup().code == 0

    with pytest.raises(UnavailableError):
        back_up(
            BackupSource.of(machine.home),
            machine.secrets,
            DirectoryObjectStore(disk),
            BackupOptions(),
            sleep_at_the_end,
        )
    assert len(machine.snapshots()) == 1
    assert (machine.backup().code, machine.backup("drill").code, twin.backup("drill").code) == (0, 0, 0)


def test_disk_unplugged_during_backup_leaves_no_snapshot_in_mount_point(machine: Machine, disk: Path) -> None:
    machine.record()
    machine.backup("--no-chunks")

    def unplug_at_the_end(done: int, total: int) -> None:
        if done == total:
            disk.rename(disk.with_name("unplugged"))
            disk.mkdir()

    with pytest.raises(LockLostError):
        back_up(
            BackupSource.of(machine.home),
            machine.secrets,
            DirectoryObjectStore(disk),
            BackupOptions(chunks=True),
            unplug_at_the_end,
        )
    assert machine.backup("--chunks").code == 3
