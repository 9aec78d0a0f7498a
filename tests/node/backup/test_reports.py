"""What commands and the log say about backups, deletions and damage is true, and leaves out no failure."""

import re

import pytest

from node.backup.storage.inventory import SessionInventory
from node.backup_destinations.registry import load_receipts
from node.health.check_home import records
from node.store import Delete
from node.store.reading import read_only
from node.wallet.vault import seal_vault
from tests.node.alerts.stored_rows import commit
from tests.node.backup.machines import flip_a_bit
from tests.node.backup.reports import chunks_at, printed, problems

pytestmark = pytest.mark.component


def test_snapshot_with_lost_records_does_not_replace_a_whole_one(machine):
    session = machine.record()
    machine.backup()
    with read_only(machine.home.store) as reader:
        rows = [Delete("chunks", key) for key, _ in reader.scan("chunks")]
    commit(machine.home, rows)
    assert [machine.backup(*words).code for words in ([], [], ["check"])] == [1, 1, 1]
    assert not load_receipts(machine.home.backups)[0].complete
    assert machine.restore("newest", "--snapshot", machine.snapshots()[-1])[0].code == 1
    assert machine.restore("best")[1].plays(session)


def test_restored_node_knows_its_other_destinations(machine, disk, tmp_path):
    session = machine.record()
    (other := tmp_path / "other").mkdir()
    machine.run("backup", "--to", other)
    machine.backup("--append-only")
    _, restored = machine.restore("restored")
    remains = restored.run("delete", session, "--yes").result["remains"]
    assert (len(chunks_at(disk)), chunks_at(other)) == (1, [])
    assert str(disk) in [one["where"] for one in remains]
    assert "unknown_backups" in [one["kind"] for one in remains]


@pytest.mark.parametrize("has_mount_point", [False, True])
def test_unplugged_disk_is_reported(machine, disk, has_mount_point):
    session, _ = machine.record(), machine.record()
    machine.backup()
    away = disk.rename(disk.with_name("away"))
    if has_mount_point:
        disk.mkdir()
    machine.run("delete", session, "--yes")
    machine.backup()
    assert problems(machine) == {"backup.failed", "backup.deleted_copies"}
    away.replace(disk)
    assert machine.backup("check").code == 0
    assert load_receipts(machine.home.backups)[0].complete
    machine.backup()
    assert not problems(machine)


def test_failed_check_and_damage_are_reported_until_repaired(machine, disk):
    machine.record()
    machine.backup()
    flip_a_bit(*chunks_at(disk))
    machine.backup("check")
    assert problems(machine) == {"backup.check_failed"}
    machine.backup()
    flip_a_bit(*chunks_at(machine.path))
    machine.run("scrub", "--no-repair")
    assert problems(machine) == {"sessions.damaged"}
    machine.run("scrub")
    assert not problems(machine)


def test_partial_deletion_is_logged_and_counted(machine, tmp_path):
    held, gone = machine.record(), machine.record()
    machine.run("hold", held)
    for outcome in ("succeeded", "refused"):
        assert machine.run("delete", "--last", "2", "--yes").code == 1
        (log,) = machine.home.admin_log.rglob("*.jsonl")
        assert outcome in [line for line in log.read_text().splitlines() if '"delete"' in line][-1]
    assert printed(machine, "verify", gone).startswith("DELETED")
    assert "sessions   1: 1 only" in printed(machine, "status")
    assert printed(machine, "backup", *machine.to).startswith("1 session is backed up")
    for words in (["check"], ["restore", tmp_path / "new", "--keys", machine.home.vault]):
        assert "1 session and the signed records of 1 deleted" in printed(machine, "backup", *words, *machine.to)


def test_session_without_a_manifest_is_not_called_backed_up(machine, monkeypatch):
    machine.record()
    monkeypatch.setattr(SessionInventory, "closed", lambda _self: frozenset())
    text = printed(machine, "backup", *machine.to)
    assert text.startswith("0 sessions are backed up")
    assert "1 session has not ended" in text


def test_likely_misunderstandings_get_a_notice(machine, tmp_path):
    session = machine.record()
    assert "looks like a session ID" in machine.run("label", session, session[:12])[2]
    assert "backup restore" in machine.run("restore", "--all")[2]
    machine.run("export", session, "--out", tmp_path / "proof.tar")
    assert printed(machine, "verify", tmp_path / "proof.tar").startswith("RECORDS ONLY")
    for snapshot, is_old in [(machine.backup("--append-only").result["snapshot"], old) for old in (True, False)]:
        assert ("not the newest" in machine.restore(f"{is_old}", "--snapshot", snapshot)[0][2]) is is_old


@pytest.mark.parametrize("harm", [flip_a_bit, lambda file: file.write_bytes(b"")], ids=["changed", "emptied"])
def test_damaged_vault_in_a_backup_is_reported_until_the_next_backup(machine, disk, tmp_path, monkeypatch, harm):
    (phrase := tmp_path / "phrase").write_text("a passphrase")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(phrase))
    machine.home.vault.write_bytes(seal_vault(machine.secrets, phrase.read_bytes()))
    machine.backup()
    harm(next(disk.glob("keys/*")))
    assert (machine.backup("check").code, problems(machine)) == (1, {"backup.check_failed"})
    machine.backup()
    assert (machine.backup("check").code, problems(machine)) == (0, set())


def test_overdue_sessions_are_counted_up_to_a_limit(machine, monkeypatch):
    for _ in range(3):
        machine.record()
    machine.home.write_settings({"retention": "30 days"})
    monkeypatch.setattr("node.health.status.wall_ms", lambda: 1 << 50)
    for limit, start in ((4, "3 sessions are overdue"), (2, "at least 2 sessions are overdue")):
        monkeypatch.setattr("node.health.status.OVERDUE_MAX", limit)
        (finding,) = records(machine.home)
        assert finding.message.startswith(start)


def test_advice_about_a_missing_chunk_needs_no_network(machine):
    session = machine.record()
    chunks_at(machine.path)[0].unlink()
    for words in (["verify", session], ["scrub"], ["status"], ["sessions"], ["report"]):
        assert not re.search("replica|chain|storage node", printed(machine, *words)), words
