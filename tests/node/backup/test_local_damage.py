"""Damaged or unwritable files of backups and storage are reported, and never pass for absent ones."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.outcomes import SCRUB, save_check
from node.backup_destinations.paths import BackupPaths
from node.files.failures import kind_of, load_failures
from node.health.check_home import check_state_files, records_and_redo_log
from node.search import indexer
from node.sessions.open_home import open_store
from node.sessions.storage import offload
from node.sessions.storage.tiers import chunks_of, offload_settings
from tests.node.backup.machines import files_in

pytestmark = pytest.mark.component


def deny(monkeypatch, method, denied):
    """Refuse one operation on one path, which permissions would not do for root."""
    original = getattr(Path, method)

    def checked(path, *args, **kwargs):
        if path == denied:
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return original(path, *args, **kwargs)

    monkeypatch.setattr(Path, method, checked)


def offload_round(machine):
    """Run the daemon's offload task until it first waits."""

    async def run():
        home = machine.home
        async with open_store(home) as store:
            task = offload.ChunkOffloader(offload_settings(home), machine.secrets.identity_seed, store, chunks_of(home))
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(offload, "trio", Mock(wraps=trio, sleep=Mock(side_effect=EOFError)))
                with pytest.raises(EOFError):
                    await task.run(Mock())

    trio.run(run)
    return load_failures(machine.path)


@pytest.fixture
def offloaded(machine, disk):
    session = machine.record()
    machine.home.write_settings({"store_chunks_to": str(disk), "store_chunks_here_gb": 0})
    assert not offload_round(machine)
    return session


@pytest.mark.parametrize("damage", [Path.unlink, lambda file: os.truncate(file, 100)], ids=["removed", "truncated"])
def test_scrub_finds_and_rewrites_a_lost_redo_log(machine, damage):
    session = machine.record()
    damage(machine.home.redo)
    assert "redo.damaged" in [finding.code for finding in records_and_redo_log(machine.home)]
    assert machine.run("scrub", "--no-repair").code == 1
    assert machine.run("scrub").code == 0
    (machine.home.store / "data.mdb").unlink()
    assert machine.run("recover").code == 0
    assert machine.plays(session)


def test_status_and_backup_continue_without_a_readable_redo_log(machine, monkeypatch):
    session = machine.record()
    deny(monkeypatch, "open", machine.home.redo)
    assert machine.run("status").result["records_behind"]
    assert machine.backup().code == 1
    assert machine.restore("restored")[1].plays(session)


def test_recover_leaves_a_store_with_wrong_permissions_in_place(machine, monkeypatch):
    machine.record()
    deny(monkeypatch, "open", machine.home.store / "data.mdb")
    assert machine.run("recover").code == 3
    assert not list(machine.home.store.glob("*damaged*"))


def test_unreadable_directories_do_not_pass_for_empty_ones(machine, monkeypatch):
    session = machine.record()
    machine.home.jobs.mkdir(exist_ok=True)
    deny(monkeypatch, "iterdir", machine.home.timestamps / session)
    deny(monkeypatch, "iterdir", machine.home.jobs)
    assert machine.run("scrub").code == 3
    assert machine.run("delete", session, "--yes").code == 3


def test_damaged_backup_state_is_named_and_stops_no_backup(machine):
    machine.record()
    assert machine.backup().code == 0
    state = machine.home.backups
    save_check(state, SCRUB, "damage")
    tables = [state / name for name in ("access", "destinations", "failed-checks")]
    files = [*tables, state / "account", *state.glob("receipts/*"), *state.glob("copies/*/*-copies-*")]
    for file in files:
        file.write_bytes(b'{"a": 1}')
    findings = str(list(check_state_files(machine.home)))
    assert all(f"`rm {file}`" in findings for file in files)
    assert machine.backup().code == 0
    for file in tables:
        assert file.read_bytes() == b'{"a": 1}'
        file.unlink()
    assert machine.backup().code == 0
    assert not list(check_state_files(machine.home))


def test_nothing_is_erased_while_any_destination_may_be_append_only(machine, disk):
    session = machine.record()
    assert machine.backup().code == 0
    before = files_in(disk)
    (machine.home.backups / "access").write_bytes(b"")
    assert "backups/access is damaged" in str(machine.run("delete", session, "--yes").result)
    assert files_in(disk) == before


def test_failed_writes_are_reported_until_a_backup_stores_them(machine, monkeypatch):
    machine.record()
    replace = os.replace

    def failing(source, target):
        if Path(target).is_relative_to(machine.home.backups):
            raise OSError(errno.EIO, "I/O error")
        replace(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", failing)
        assert machine.backup().code == 0
        save_check(machine.home.backups, SCRUB, "damage")
    expected = {"backup-access", "backup-destinations", "backup-receipt", "backup-status", "check-result"}
    activities = {kind_of(activity) for activity in load_failures(machine.path)}
    assert activities == expected | {"backup-lock", "backup-covered"}
    assert machine.backup().code == 0
    assert not load_failures(machine.path)


@pytest.mark.parametrize("damage", [Path.unlink, lambda file: os.truncate(file, 0)], ids=["removed", "emptied"])
def test_a_copy_recovers_its_marker_and_notes(machine, disk, offloaded, damage):
    copy = machine.clone("copy")
    assert not offload_round(copy)
    before = files_in(disk), files_in(copy.home.moved)
    damage(copy.home.tier_marker)
    assert not offload_round(copy)
    damage(min(copy.home.moved.glob("??/*")))
    assert copy.run("scrub").code == 0
    assert (files_in(disk), files_in(copy.home.moved)) == before
    assert copy.plays(offloaded)


def test_failed_offloading_and_removal_are_reported_until_they_succeed(machine, disk, offloaded):
    away = disk.rename(disk.with_name("away"))
    machine.run("delete", offloaded, "--yes")
    assert offload_round(machine).keys() == {"offload"}
    away.rename(disk)
    note = min(machine.home.moved.glob("??/*.gone"))
    note.write_bytes(b"")
    assert f"`rm {note}`" in offload_round(machine)["offload-removal"]
    note.unlink()
    assert not offload_round(machine)


def test_failed_compaction_is_reported_until_it_succeeds(machine, monkeypatch):
    async def start():
        async with open_store(machine.home, stays=True):
            return list(load_failures(machine.path))

    monkeypatch.setattr("node.store.lmdb.compact_store", Mock(side_effect=[OSError(errno.EIO, "I/O error"), None]))
    assert [trio.run(start), trio.run(start)] == [["compaction"], []]


def test_failed_indexing_is_reported_until_it_succeeds(machine, monkeypatch):
    monkeypatch.setattr(indexer, "receive_keys", Mock(return_value=machine.secrets))
    monkeypatch.setattr(os, "nice", Mock())
    machine.home.search.path.touch()
    assert indexer.main(str(machine.path), "0") == 3
    assert load_failures(machine.path).keys() == {"search-index"}
    machine.home.search.path.unlink()
    indexer.main(str(machine.path), "0")
    assert not load_failures(machine.path)


@pytest.mark.parametrize("kind", ["damaged", "covered", "lock"])
def test_an_unusable_cache_is_reported_and_stops_nothing(machine, kind):
    cache = DestinationCache(BackupPaths.of(machine.home), Mock(title="/disk"))
    machine.home.backups.mkdir(exist_ok=True)
    (obstacle := machine.home.backups / "copies").touch()
    cache.save_note(kind, ["name"])
    assert [kind_of(activity) for activity in load_failures(machine.path)] == [f"backup-{kind}"]
    assert cache.cached_snapshots() == set()
    assert str(obstacle) in str(list(check_state_files(machine.home)))
    obstacle.unlink()
    cache.save_note(kind, ["name"])
    assert not load_failures(machine.path)
