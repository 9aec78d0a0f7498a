"""Checks take turns through a backup, stay within their limits, and repair or report what they find."""

import errno
import os
from pathlib import Path
from random import Random

import pytest

from consensus.time_units import DAY_MS
from node.alerts.rules import RULES
from node.backup.checks import read_back
from node.backup.checks.read_back import BackedUpChunk, ReadBack
from node.backup.checks.restore_test import check_and_repair
from node.backup.checks.results import CheckScope, check_summary, is_check_due, load_check
from node.backup.options import BackupOptions
from node.backup.source import BackupSource
from node.backup_destinations.registry import load_receipts
from node.exits import UnavailableError
from node.objectstore.backends import DirectoryObjectStore, store_at
from node.wallet.vault import seal_vault
from pipeline.clock import wall_ms
from tests.node.backup.machines import flip_a_bit
from tests.node.backup.reports import chunks_at, printed, problems

pytestmark = pytest.mark.component
START = 20_000 * DAY_MS
CHUNK = 50_000_000


class Schedule:
    """Daily checks of chunks that are never stored."""

    def __init__(self, folder, monkeypatch, budget=None):
        self.folder, self.monkeypatch, self.budget = folder, monkeypatch, budget
        self.random = Random(1)
        self.chunks = []

    def add(self, count):
        self.chunks += [BackedUpChunk(b"", "", None, self.random.randbytes(32).hex(), CHUNK) for _ in range(count)]

    def check(self, day, damaged=(), records=0):
        self.monkeypatch.setattr(read_back, "wall_ms", lambda: START + day * DAY_MS)
        check, read = ReadBack(self.folder, CheckScope.DAILY, self.budget), set()
        check.keep_only(self.chunks, 0)
        check.read(
            lambda: [chunk for chunk in self.chunks if not (chunk in read and chunk in damaged)],
            lambda chunk: read.add(chunk) or chunk not in damaged,
            records,
            lambda *_: None,
        )
        check.save("", None, records + len(read) * CHUNK)
        return read


@pytest.mark.parametrize(("connected", "period"), [(1, 1), (7, 14), (1, 14), (14, 28)])
def test_growing_disk_is_covered_in_30_days(tmp_path, monkeypatch, connected, period):
    schedule, last_read, total = Schedule(tmp_path, monkeypatch), {}, 0
    schedule.add(150)
    for day in range(75):
        assert all(day - last_read[chunk] < 30 for chunk in last_read)
        if day % period < connected:
            schedule.add(2)
            read = schedule.check(day)
            last_read |= dict.fromkeys(read, day)
            total += len(read)
            assert len(last_read) == len(schedule.chunks)
    assert total < 7 * len(schedule.chunks)


@pytest.mark.parametrize("records", [0, CHUNK // 3, 5 * CHUNK])
def test_bucket_keeps_its_budget_and_takes_turns(tmp_path, monkeypatch, records):
    schedule, runs = Schedule(tmp_path, monkeypatch, 2 * CHUNK), []
    schedule.add(100)
    for day in range(30):
        if load_check(tmp_path)["next_at"] <= START + day * DAY_MS:
            runs.append(schedule.check(day, records=records))
    count = sum(map(len, runs))
    assert len(set().union(*runs)) == count >= 30
    assert count * CHUNK + len(runs) * records <= 30 * schedule.budget


@pytest.mark.parametrize(("budget", "count"), [(None, 100), (2 * CHUNK, 21)])
def test_damage_widens_the_daily_check(tmp_path, monkeypatch, budget, count):
    schedule = Schedule(tmp_path, monkeypatch)
    schedule.add(100)
    schedule.check(0)
    schedule.budget = budget
    assert len(schedule.check(1, damaged=schedule.chunks[:1])) == count


def test_long_check_resumes_and_a_wrong_clock_hides_nothing(tmp_path, monkeypatch):
    schedule = Schedule(tmp_path, monkeypatch)
    schedule.add(8)
    schedule.check(3650)
    monkeypatch.setattr(read_back, "RUN_S", 0)
    for done, chunk in enumerate(schedule.chunks, 1):
        assert (schedule.check(0), load_check(tmp_path)["owed"]) == ({chunk}, (8 - done) * CHUNK)


def daily(machine, progress=lambda *_: None, **options):
    store = store_at(str(machine.to[1]), str(machine.to[-1]), None)
    try:
        source = BackupSource.of(machine.home)
        return check_and_repair(source, machine.secrets, store, BackupOptions(**options), CheckScope.DAILY, progress)
    finally:
        store.close()


def receipt(machine):
    return load_receipts(machine.home.backups)[0]


def summary(machine, days=0):
    return check_summary(machine.home.backups, receipt(machine).key, wall_ms() + days * DAY_MS)


def is_due(machine, days=0):
    return is_check_due(machine.home.backups, receipt(machine).key, wall_ms() + days * DAY_MS)


@pytest.fixture
def sessions(machine):
    recorded = [machine.record() for _ in range(3)]
    assert machine.backup().code == 0
    return recorded


@pytest.mark.usefixtures("sessions")
def test_samples_take_turns_and_coverage_is_shown(machine, disk, monkeypatch):
    monkeypatch.setattr(read_back, "SAMPLE_BYTES", 1)
    assert "not checked yet" in printed(machine, "status")
    assert [machine.backup("check").result["check"]["percent"] for _ in range(2)] == [66, 100]
    machine.record()
    machine.backup()
    assert "passed; 75 % read back in the last 30 days" in printed(machine, "status")
    assert summary(machine, days=31)["percent"] == 0
    assert [is_due(machine), daily(machine).faults, is_due(machine)] == [True, (), False]
    assert (is_due(machine, days=1), is_due(machine, days=-400)) == (True, True)
    flip_a_bit(chunks_at(disk)[0])
    assert 1 in [machine.backup("check").code for _ in range(3)]
    (check,) = machine.run("status").result["backup_checks"]
    assert (check["outcome"], check["percent"], is_due(machine)) == ("failed", 75, True)


@pytest.mark.parametrize(
    ("pattern", "harm"),
    [
        ("*/chunks/*/*", flip_a_bit),
        ("*/chunks/*/*", Path.unlink),
        ("*/chunks/*/*", lambda file: file.write_bytes(b"")),
        ("*/[cp][hi]*s/*/*", flip_a_bit),
        ("*/copies/*", flip_a_bit),
    ],
)
def test_daily_check_repairs(machine, disk, sessions, monkeypatch, pattern, harm):
    monkeypatch.setattr(read_back, "SAMPLE_BYTES", 1)
    daily(machine)
    for file in (files := list(disk.glob(pattern))):
        harm(file)
    assert daily(machine).faults == ()
    assert summary(machine).items() >= {"outcome": "repaired", "repaired": len(files), "percent": 100}.items()
    assert (len(receipt(machine).complete), problems(machine)) == (3, set())
    assert all(map(machine.restore("new")[1].plays, sessions))


def test_daily_check_repairs_the_vault(machine, disk, monkeypatch):
    machine.backup()
    monkeypatch.setattr(type(machine), "secrets", machine.secrets)
    machine.home.vault.write_bytes(vault := seal_vault(machine.secrets, b"a passphrase"))
    daily(machine)
    flip_a_bit(*disk.glob("keys/*"))
    assert (daily(machine).faults, vault in map(Path.read_bytes, disk.glob("keys/*"))) == ((), True)


@pytest.mark.usefixtures("sessions")
def test_bad_sector_that_stays_is_not_protection(machine, disk, monkeypatch):
    bad, advise = chunks_at(disk)[0], os.posix_fadvise

    def read_medium(descriptor, *args):
        if Path(f"/proc/self/fd/{descriptor}").resolve() == bad:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        advise(descriptor, *args)

    monkeypatch.setattr(os, "posix_fadvise", read_medium)
    assert len(daily(machine).faults) == 1
    assert "replace that disk" in machine.backup().stderr
    assert (len(receipt(machine).complete), summary(machine)["outcome"], is_due(machine)) == (2, "failed", False)
    assert "backup.check_failed" in problems(machine) & {code for rule in RULES for code in rule.codes}
    monkeypatch.setattr(os, "posix_fadvise", advise)
    assert (daily(machine).faults, len(receipt(machine).complete)) == ((), 3)


@pytest.mark.usefixtures("sessions")
def test_records_that_the_disk_keeps_damaging_are_not_protection(machine, disk, monkeypatch):
    for file in disk.glob("*/pieces/*/*"):
        flip_a_bit(file)
    assert machine.backup("check").code == 1
    put = DirectoryObjectStore.put
    monkeypatch.setattr(
        DirectoryObjectStore,
        "put",
        lambda store, name, data: put(store, name, data[:: -1 if "/pieces/" in name else 1]),
    )
    assert (machine.backup().code, receipt(machine).complete) == (1, set())
    assert "backup.check_failed" in problems(machine)


@pytest.mark.usefixtures("sessions")
def test_unplugging_during_a_check_is_not_damage(machine, disk, monkeypatch):
    get = DirectoryObjectStore.get

    def unplug(store, name):
        if "/chunks/" in name and not disk.with_name("away").exists():
            disk.rename(disk.with_name("away"))
            disk.mkdir()
        return get(store, name)

    monkeypatch.setattr(DirectoryObjectStore, "get", unplug)
    with pytest.raises(UnavailableError, match="disconnected"):
        daily(machine)
    assert (len(receipt(machine).complete), summary(machine)["outcome"], list(disk.iterdir())) == (3, "none", [])


def test_bucket_waits_until_its_budget_has_paid_for_the_records_too(cloud):
    cloud.record()
    cloud.backup()
    assert daily(cloud, check_bytes=2000).faults == ()
    assert (is_due(cloud, days=11), is_due(cloud, days=100)) == (False, True)


def test_new_chunks_behind_fuse_count_after_the_next_mount_or_two_days(machine, disk, sessions, monkeypatch):
    monkeypatch.setattr(read_back, "fuse_mounted_at", lambda _root: 0.0)
    assert daily(machine).faults == ()
    assert summary(machine).items() >= {"percent": 0, "is_unfinished": False}.items()
    source, store = BackupSource.of(machine.home), DirectoryObjectStore(disk)
    full = check_and_repair(source, machine.secrets, store, BackupOptions(), CheckScope.FULL, lambda *_: None)
    assert (full.cached, full.chunks, summary(machine)["percent"]) == (full.stored, full.stored, 0)

    old = chunks_at(disk)[0]
    os.utime(old, (old.stat().st_mtime - read_back.CACHED_S - 1,) * 2)
    daily(machine)
    assert summary(machine)["chunks_read"] == 1
    monkeypatch.setattr(read_back, "fuse_mounted_at", lambda _root: wall_ms() / 1000 + 10)
    assert (daily(machine).cached, summary(machine)["percent"]) == (0, 100)
