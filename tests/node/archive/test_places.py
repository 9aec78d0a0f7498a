"""The place of a drop: its versioning, its mount, its permissions, and a change of it."""

import os
import stat
import subprocess
import tempfile
from contextlib import closing

import pytest

from node.objectstore.backends import DirectoryObjectStore, sharing_command
from node.sessions.archive.drop import open_store
from node.sessions.archive.links import ArchiveLinks
from pipeline import durable
from tests.node.archive.steps import exchange, linked, objects
from tests.node.backup.fake_s3 import KEYS, fake_s3

pytestmark = pytest.mark.component


def test_a_bucket_with_versioning_is_named_wherever_a_deletion_is_promised(computer, office, tmp_path):
    (tmp_path / "keys").write_text("\n".join(KEYS))
    with fake_s3() as bucket:
        bucket.versioning = "Enabled"
        ann = linked(computer("ann"), office, bucket.url, "--keys-file", tmp_path / "keys")
        assert ["noncurrent versions" in machine.errors for machine in (ann, office)] == [True, True]
        session, _ = ann.record()
        exchange(ann, office)
        assert "lifecycle rule" in ann("archive", "status")["archives"][0]["warning"]
        assert not ann("archive", "remove", "Office")["drop_cleared"]
    for machine in (ann, office):
        remains = machine("delete", session, "--yes")["remains"]
        assert [(each["where"], each["versioned"]) for each in remains if each["kind"] == "drop"] == [
            (bucket.url, True)
        ]


def test_a_bucket_returns_a_parcel_that_is_larger_than_any_object_of_a_backup(computer, office, tmp_path):
    (tmp_path / "keys").write_text("\n".join(KEYS))
    with fake_s3() as bucket:
        ann = linked(computer("ann"), office, bucket.url, "--keys-file", tmp_path / "keys")
        with open_store(ann.home, ArchiveLinks(ann.home.archive).load("to", office.key)) as store, closing(store):
            store.put("large", bytes(70 << 20))
            assert len(store.get("large")) == 70 << 20


def test_nothing_is_written_into_the_mount_point_of_an_absent_share(computer, office, tmp_path):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as share:  # another file system, which no table lists
        (point := tmp_path / "share").symlink_to(share)
        ann = linked(computer("ann"), office, point)
        session, data = ann.record()
        point.unlink()
        point.mkdir()
        for machine, command in ((ann, "send"), (office, "collect")):
            assert "no disk or share is mounted" in machine("archive", command, code=1)["rounds"][0]["problem"]
        point.rmdir()
        point.symlink_to(share)
        exchange(ann, office)
    assert office.content(session) == data


def test_a_change_of_place_leaves_no_recording_in_the_old_one(ann, office, drop, tmp_path):
    session, data = ann.record()
    ann("archive", "send")
    (tmp_path / "new").mkdir()
    exchange(linked(ann, office, tmp_path / "new"), office)
    assert (objects(drop), office.content(session)) == ([], data)


def test_a_change_of_place_keeps_the_only_intact_copy(ann, office, drop, tmp_path):
    session, data = ann.record()
    ann("archive", "send")
    ann.chunk_files()[0].unlink()
    (tmp_path / "new").mkdir()
    ann("archive", "add", office.key, "--to", tmp_path / "new")
    assert "they were kept" in ann.errors
    office("archive", "collect")
    assert office.content(session) == data


def test_an_object_is_readable_for_others_as_soon_as_it_has_its_name(drop, monkeypatch):
    modes, sync = [], durable.sync
    monkeypatch.setattr(durable, "sync", lambda path: (modes.extend(map(os.stat, drop.rglob("[!.]*"))), sync(path)))
    for _ in range(2):
        DirectoryObjectStore(drop, is_shared=True).put("a/b/c", b"sealed")
    assert {stat.S_IMODE(each.st_mode) for each in modes} == {0o755, 0o644}


def test_a_round_shares_what_an_interrupted_write_has_left_private(ann, drop):
    ann.record()
    ann("archive", "send")
    for path in drop.rglob("*"):
        path.chmod(0o700 if path.is_dir() else 0o600)
    ann("archive", "send")
    assert {stat.S_IMODE(path.stat().st_mode) for path in drop.rglob("*")} == {0o755, 0o644}


def test_the_advice_for_an_unwritable_drop_takes_access_from_nobody(drop, monkeypatch):
    monkeypatch.setattr(os, "access", lambda *_: False)
    error = DirectoryObjectStore(drop, is_shared=True).write_error(PermissionError(13, "denied", str(drop / "a")))
    assert sharing_command(drop) in str(error)
    drop.chmod(0o750)
    before = drop.stat()
    subprocess.run(sharing_command(drop).removeprefix("sudo "), shell=True, check=True)
    assert (drop.stat().st_uid, drop.stat().st_mode & before.st_mode) == (before.st_uid, before.st_mode)


def test_unusable_places_and_limits_name_their_cause(ann, office):
    assert (
        "not speak smb: mount the share"
        in ann("archive", "add", office.key, "--to", "smb://files/drop", code=2)["error"]
    )
    with pytest.raises(SystemExit, match="2"):
        ann("archive", "add", office.key, "--to", "drop", "--limit", "9" * 5000)
