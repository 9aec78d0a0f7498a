"""Pruning deletes only data that is proven to be unwanted or to be stored in a retained snapshot."""

import shutil
import time
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest

from node.backup_destinations.repository import SnapshotSeries
from node.exits import UnavailableError
from node.objectstore.backends import DirectoryObjectStore
from tests.node.backup.fake_s3 import FakeS3, Reply, Request, error, etag
from tests.node.backup.machines import Machine, files_in, flip_a_bit
from tests.torn_writes import torn_ends

pytestmark = pytest.mark.component
DAY_NS = 86_400 * 10**9
GARBLED = Reply(200, bytes(100), etag(bytes(100)))
"""A response that the S3 client cannot distinguish from a real object."""


@pytest.mark.parametrize(("rotations", "recorded_since"), [(0, 0), (0, 1), (1, 0), (2, 2)])
def test_snapshot_with_locally_lost_records_is_retained(machine: Machine, rotations: int, recorded_since: int) -> None:
    lost = machine.record()
    good = machine.backup("--chunks").result["snapshot"]
    machine.lose_records()
    for _ in range(rotations):
        machine.run("keys", "rotate")
    for _ in range(recorded_since):
        machine.record()
    for _ in range(2):
        code, _, stderr = machine.backup("--chunks")
        assert (code, f"--snapshot {good}" in stderr) == (1, True)
    assert len(machine.snapshots()) == 2
    # Without newer sessions the older snapshot is the complete one. With them, no snapshot is.
    outcome, restored = machine.restore("default")
    assert (outcome.code, outcome.result["snapshot"] == good) == ((1, False) if recorded_since else (0, True))
    if recorded_since:
        assert f"--snapshot {good}" in outcome.stderr
        outcome, restored = machine.restore("named", "--snapshot", good)
    assert (outcome.code, restored.plays(lost)) == (0, True)


def test_forget_by_date_keeps_the_only_record_of_a_session(machine: Machine) -> None:
    machine.record()
    good = machine.backup().result["snapshot"]
    machine.lose_records()
    machine.backup()
    code, result, stderr = machine.backup("forget", "--before", "2200-01")
    assert (code, result["forgotten"], f"--snapshot {good}" in stderr) == (1, 0, True)
    assert machine.backup("forget", "--snapshot", "123").code == 2
    assert machine.backup("forget", "--snapshot", *machine.snapshots()).code == 2, "none would remain"
    assert machine.backup("forget", "--snapshot", good).result["forgotten"] == 1
    assert machine.backup().code == 0


def test_forget_removes_nothing_while_newest_snapshot_is_incomplete(machine: Machine, disk: Path) -> None:
    with patch("time.time_ns", return_value=time.time_ns() - DAY_NS):
        machine.backup()
    before = files_in(disk).keys()
    machine.home.torrc.write_text("# changed\n")
    machine.backup()
    (new,) = (name for name in files_in(disk).keys() - before if "/pieces/" in name)
    (disk / new).unlink()
    assert (machine.backup("forget", "--before", "2200-01").code, len(machine.snapshots())) == (1, 2)


def test_two_machines_with_the_same_keys_prune_only_their_own_snapshots(machine: Machine) -> None:
    first = machine.backup("--chunks").result["snapshot"]
    twin = machine.clone("twin")
    assert twin.backup("--chunks").code == 0
    assert first in machine.snapshots(), "although the twin's snapshot has all that it has"
    sessions = machine.record(), twin.record()
    for _ in range(2):
        newest = [one.backup("--chunks").result["snapshot"] for one in (machine, twin)]
    assert machine.snapshots() == newest
    twin.run("keys", "rotate")
    assert twin.backup("--chunks").code == 1
    drill = machine.backup("drill", "--all").result
    assert (drill["chunks"], drill["absent"]) == (1, 0), "the rotation on the twin took nothing from this machine"
    assert "newer master key" in drill["faults"][-1]
    assert twin.restore("ours", "--snapshot", newest[0])[1].plays(sessions[0])
    assert twin.restore("theirs")[1].plays(sessions[1])


def test_snapshots_of_a_lost_machine_stay_until_they_are_forgotten(machine: Machine, disk: Path) -> None:
    session = machine.record()
    machine.backup("--chunks")
    former = disk / SnapshotSeries.of(machine.secrets).name
    _, successor = machine.restore("successor")
    successor.run("keys", "rotate")
    code, _, stderr = successor.backup("--chunks")
    assert (code, len(successor.snapshots()), "forget --before now" in stderr) == (0, 2, True)
    assert successor.backup("forget", "--before", "now").result["forgotten"] == 1
    assert successor.backup("--chunks")[::2] == (0, "")
    assert (files_in(former), successor.restore("again")[1].plays(session)) == ({}, True)


def test_old_series_stays_until_every_new_chunk_is_read_back(cloud: Machine, server: FakeS3) -> None:
    session = cloud.record()
    cloud.backup("--chunks")
    former = {name for name in server.objects if name.startswith(SnapshotSeries.of(cloud.secrets).name)}
    shutil.rmtree(cloud.home.chunks)
    cloud.run("keys", "rotate")
    assert cloud.backup("--no-chunks").code == 0
    assert former <= server.objects.keys(), "the new snapshot is of the records alone"
    assert cloud.restore("meanwhile")[1].plays(session)

    new = f"{SnapshotSeries.of(cloud.secrets).name}/chunks/"
    server.intercept = lambda request: GARBLED if request.method == "GET" and request.key.startswith(new) else None
    assert cloud.backup("--chunks").code == 1
    assert former <= server.objects.keys()
    server.intercept = lambda _request: None
    assert cloud.backup("--chunks").code == 0
    assert former.isdisjoint(server.objects)
    assert cloud.restore("afterwards")[1].plays(session)


@pytest.mark.parametrize("kind", ["copies", "pieces", "chunks"])
@pytest.mark.parametrize("garbled", [1, 1000])
def test_garbled_reads_delete_nothing(cloud: Machine, server: FakeS3, kind: str, garbled: int) -> None:
    session = cloud.record()
    cloud.backup("--chunks")
    shutil.rmtree(cloud.home.chunks)
    before, pages = dict(server.objects), [GARBLED] * garbled
    server.intercept = lambda request: (
        pages.pop() if pages and request.method == "GET" and f"/{kind}/" in request.key else None
    )
    assert cloud.backup("drill", "--all").code == (0 if garbled == 1 else 1)
    assert server.objects == before
    server.intercept = lambda _request: None
    code, result, _ = cloud.backup("--chunks")
    assert (code, result["sent"], cloud.restore("new")[1].plays(session)) == (0, 0, True)


def test_temporarily_unreadable_snapshot_keeps_its_pieces(cloud: Machine, server: FakeS3) -> None:
    twin = cloud.clone("twin")
    twin.home.torrc.write_text("# the twin's\n")
    twin.backup()
    before = dict(server.objects)
    server.intercept = lambda request: (
        GARBLED if request.method == "GET" and request.key in before and "/copies/" in request.key else None
    )
    code, _, stderr = cloud.backup()
    assert (code, "could not be read" in stderr, before.items() <= server.objects.items()) == (0, True, True)


@pytest.mark.parametrize("fate", [flip_a_bit, Path.unlink])
def test_records_of_other_sessions_stay_without_an_intact_snapshot(machine: Machine, disk: Path, fate) -> None:
    twin = machine.clone("twin")
    session = twin.record()
    theirs = twin.backup("--chunks").result["snapshot"]
    (snapshot,) = disk.glob("*/copies/*")
    intact = snapshot.read_bytes()
    fate(snapshot)
    assert "forget --force" in machine.backup("--chunks").stderr
    assert machine.restore("lacking")[0].code == (1 if fate is flip_a_bit else 0)
    snapshot.write_bytes(intact)  # as when a file synchroniser delivers it late
    assert machine.restore("whole", "--snapshot", theirs)[1].plays(session)
    fate(snapshot)
    assert machine.backup("forget", "--force").code == 0
    assert machine.backup("--chunks")[::2] == (0, "")


@pytest.mark.parametrize("how", ["option", "setting", "unannounced"])
def test_backups_are_complete_without_delete_permission(cloud: Machine, server: FakeS3, how: str) -> None:
    def write_once(request: Request) -> Reply | None:
        is_refused = request.method == "DELETE" or (request.method == "PUT" and request.key in server.objects)
        return error(403, "AccessDenied") if is_refused else None

    server.intercept = write_once
    if how == "setting":
        cloud.home.write_settings({"backup_append_only": True})
    option = ["--append-only"] if how == "option" else []
    deleted, kept = cloud.record(), cloud.record()
    assert cloud.backup("--chunks", *option).code == 0
    cloud.run("delete", deleted, "--yes")
    cloud.run("keys", "rotate")
    code, result, stderr = cloud.backup("--chunks", *option)
    assert (code, result["removed"], "1 chunk of deleted sessions" in stderr) == (0, 0, True)
    assert ("--append-only" in stderr) == (how == "unannounced")
    assert cloud.backup("drill", *option).code == 0
    assert cloud.restore("new", *option)[1].plays(kept)
    assert cloud.backup("forget", "--before", "now", *option).code == 2
    assert any(request.method == "DELETE" for request in server.requests) == (how == "unannounced")

    server.intercept = lambda _request: None  # an administrator's credentials
    assert cloud.backup("--chunks", "--no-append-only")[::2] == (0, "")
    assert [sum(part in name for name in server.objects) for part in ("/copies/", "/chunks/", "locks/")] == [1, 1, 0]


def test_torn_list_of_own_snapshots_is_reported_once_and_loses_no_name(machine: Machine) -> None:
    machine.backup()
    (file,) = machine.home.backups.glob("written-*")
    record = file.read_bytes()
    for end in torn_ends(record, record):
        file.write_bytes(file.read_bytes() + end)
        code, _, stderr = machine.backup()
        assert (code, "unreadable byte" in stderr) == (0, True)
    assert "unreadable" not in machine.backup().stderr
    assert len(set(file.read_text().split())) == len(torn_ends(record, record)) + 2


@pytest.mark.parametrize("work", ["backup", pytest.param("new key", marks=pytest.mark.long), "forget"])
def test_run_that_stops_after_any_change_is_completed_by_the_next(machine: Machine, disk: Path, work: str) -> None:
    machine.home.write_settings({"backup_days": 1, "backup_weeks": 0, "backup_months": 0})
    session = machine.record()
    machine.backup()
    words = ("forget", "--before", "now") if work == "forget" else ()
    if work == "new key":
        machine.run("keys", "rotate")
    elif work == "forget":
        machine.clone("twin").backup()
    saved = {path: shutil.copytree(path, disk.with_name(f"saved-{path.name}")) for path in (disk, machine.path)}

    def stopping(method, changes, allowed):
        def change(self, name, *data):
            if (number := next(changes)) <= allowed:
                method(self, name, *data)
            if number >= allowed:
                raise UnavailableError("the power is off")

        return change

    for allowed in count():
        for path, copy in saved.items():
            shutil.rmtree(path)
            shutil.copytree(copy, path)
        changes = count()
        broken = {name: stopping(getattr(DirectoryObjectStore, name), changes, allowed) for name in ("put", "remove")}
        with patch.multiple(DirectoryObjectStore, **broken):
            if machine.backup(*words).code == 0:
                break
        assert machine.backup(*words).code == 0
        left = [len([*disk.glob(pattern)]) for pattern in ("*/copies/*", "*/chunks/*/*", "locks/*/*")]
        assert (left, machine.restore(f"new-{allowed}")[1].plays(session)) == ([1, 1, 0], True), allowed
    assert allowed > 2
