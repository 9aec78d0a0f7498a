"""Known damage is never called backed up, legal holds outlast restores, and advice names the cause."""

import pytest

from node.backup.restores.target import prepare_target
from node.backup_destinations.registry import load_receipts
from node.health.check_home import check_backup, records, records_and_redo_log
from node.sessions.deletions.queries import DUE
from node.store import Put
from tests.node.alerts.stored_rows import commit
from tests.node.backup.machines import flip_a_bit
from tests.node.backup.reports import chunks_at, printed

pytestmark = pytest.mark.component


@pytest.mark.parametrize("damaged", ["*/chunks/*/*", "*/[cp][hi]*s/*/*"], ids=["chunks", "chunks and pieces"])
def test_failed_sample_checks_every_chunk(machine, disk, damaged, monkeypatch):
    monkeypatch.setattr("node.backup.checks.read_back.SAMPLE_BYTES", 1)
    sessions = [machine.record() for _ in range(3)]
    machine.backup()
    assert "2 of 3 chunks decrypted" in printed(machine, "backup", "check", *machine.to)
    for file in disk.glob(damaged):
        flip_a_bit(file)
    assert [machine.backup(*words).code for words in (["check"], [])] == [1, 0]
    assert all(map(machine.restore("new")[1].plays, sessions))


def test_chunk_that_is_damaged_in_both_places_is_not_backed_up(machine, disk):
    machine.record()
    machine.backup()
    for folder in (disk, machine.path):
        flip_a_bit(*chunks_at(folder))
    intact = bytes.fromhex(machine.record())
    machine.backup()
    assert f"at {disk} is damaged too" in machine.run("scrub").stderr
    for words in ([], [], ["check"], []):
        assert load_receipts(machine.home.backups)[0].complete == {intact}
        assert machine.backup(*words).code == 1


def test_restore_drops_a_pending_checkpoint_and_the_trusted_block(machine):
    home = machine.home
    home.sync.mkdir()
    files = (home.accepted_checkpoint, home.offered_checkpoint, home.trusted_block)
    for file in files:
        file.write_bytes(b"of another chain")
    prepare_target(home, "snapshot")
    assert not any(file.exists() for file in files)


def test_older_snapshot_gains_the_unreleased_holds(machine):
    held, released = machine.record(), machine.record()
    first = machine.backup().result["snapshot"]
    unaware = machine.clone("unaware")
    machine.run("hold", held, released, "--reason", "a case")
    machine.backup("--append-only")
    machine.run("hold", released, "--release")
    machine.backup("--append-only")
    unaware.backup()
    _, restored = machine.restore("new", "--snapshot", first)
    assert "a case" in str(restored.run("sessions").result)
    assert [restored.run("delete", session, "--yes").code for session in (held, released)] == [1, 0]
    restored.run("hold", held, "--release")
    restored.backup()
    assert restored.backup("forget", "--before", "2200-01").code == 0


def test_only_force_forgets_the_last_snapshot_with_a_hold(machine):
    session = machine.record()
    first = machine.backup().result["snapshot"]
    twin = machine.clone("twin")
    twin.run("hold", session)
    held = twin.backup().result["snapshot"]
    machine.run("delete", session, "--yes")
    machine.backup("--append-only")
    assert machine.restore("first", "--snapshot", first)[1].plays(session)
    for words in (["--before", "2200-01"], ["--snapshot", held]):
        code, _, stderr = machine.backup("forget", *words)
        assert (code, f"{session[:12]} on legal hold" in stderr) == (1, True)
    machine.backup()
    assert machine.restore("new", "--snapshot", held)[1].plays(session)
    assert machine.backup("forget", "--snapshot", held, "--force").result["forgotten"] == 1


@pytest.mark.parametrize("mode", ["--append-only", "--no-append-only"])
def test_session_deleted_elsewhere_is_explained_and_counted(machine, monkeypatch, mode):
    monkeypatch.setattr("node.home.disks.is_same_disk", lambda *_: False)
    gone, _ = machine.record(), machine.record()
    machine.backup(mode)
    machine.clone("twin").run("delete", gone, "--yes")
    cause = f"({gone[:12]}) deleted on another machine"
    assert cause in machine.backup(mode).stderr
    assert any(cause in finding.message for finding in check_backup(machine.home))
    listed = machine.backup("list", "--keys", machine.home.vault).result["copies"]
    for counts in (*listed, machine.restore("new")[0].result):
        assert (counts["sessions"], counts["deleted"], counts["chunks"]) == (2, 1, 1)
    machine.run("hold", gone)
    machine.backup(mode)
    assert not list(check_backup(machine.home))


def test_advice_names_the_last_destination(machine, disk):
    machine.backup()
    assert f"--to {disk}" in str(machine.run("backup"))
    assert f"--from {disk}" in str(machine.run("backup", "check"))
    disk.rename(disk.with_name("away"))
    machine.backup()
    assert f"backup --to {disk}`" in printed(machine, "status")


def test_retention_notice_leaves_out_a_session_held_since(machine):
    sessions = machine.record(), machine.record()
    machine.run("hold", sessions[0])
    commit(machine.home, [Put(DUE, (bytes.fromhex(session),), bytes(16)) for session in sessions])
    assert "1 session will be deleted" in printed(machine, "status")
    assert any("will delete 1 session " in finding.message for finding in records(machine.home))


def test_moved_destination_counts_once(machine, disk):
    machine.record()
    machine.backup()
    moved = disk.rename(disk.with_name("moved"))
    machine.run("backup", "--to", moved)
    assert [receipt.title for receipt in load_receipts(machine.home.backups) if receipt.complete] == [str(moved)]


def test_damaged_snapshot_points_to_an_older_one(machine, disk):
    session = machine.record()
    first = machine.backup().result["snapshot"]
    older = {*disk.glob("*/pieces/*/*")}
    machine.record()
    machine.backup("--append-only")
    for file in {*disk.glob("*/pieces/*/*")} - older:
        flip_a_bit(file)
    assert "--snapshot" in machine.restore("new")[0].stderr
    assert machine.restore("new", "--snapshot", first)[1].plays(session)


def test_doctor_notices_lost_chunk_files(machine):
    machine.record()
    assert not [*records_and_redo_log(machine.home)]
    for file in chunks_at(machine.path):
        file.unlink()
    assert [finding.code for finding in records_and_redo_log(machine.home)] == ["sessions.damaged"]
