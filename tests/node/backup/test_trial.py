"""A restored data directory erases nothing elsewhere until it replaces its original, and keeps its backups."""

import io
from pathlib import Path
from unittest.mock import AsyncMock, Mock, patch

import pytest
import trio

from consensus.ids import Digest, SessionId
from node.alerts import Alert, load_alerts, queue_alert
from node.alerts.state import HealthState, load_health_state, store_health_state
from node.backup.restores.trial import replace_original
from node.backup.upkeep import ERASURE
from node.backup.upkeep_jobs import back_up_job, erasure_job
from node.backup_destinations.registry import load_receipts
from node.cli import main
from node.health.check_home import check_backup
from node.health.lost_files import find_losses
from node.health.status import protection_status, stored_status
from node.overlay.replica_protocol.host_messages import WithdrawChunk
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.queries import LEAVING
from node.sessions.deletions.worker import DeletionWorker
from node.sessions.index.annotations import Annotations
from node.sessions.keys.key_restore_test import load_key_test
from node.sessions.open_home import open_for_writing
from node.sessions.storage.offload import ChunkOffloader
from node.sessions.storage.tiers import offload_settings
from node.store import Put
from node.text.console import Console
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.proofs.deletion import Cause
from tests.node.backup.machines import Machine, clock_off_by, files_in, move_away, swap

pytestmark = pytest.mark.component


@pytest.fixture
def session(machine: Machine) -> str:
    recorded = machine.record()
    assert machine.backup().code == 0
    return recorded


@pytest.fixture
def trial(machine: Machine, session: str) -> Machine:
    """A restore by a script that gave no answer."""
    restored = machine.at("trial")
    outcome = machine.backup("restore", restored.path, "--keys", machine.home.vault)
    assert outcome.result.get("trial"), outcome.stderr
    return restored


def trial_findings(machine: Machine) -> list[str]:
    return [code for code in protection_status(machine.home)["backup_warnings"] if "trial" in code]


def test_lock_is_removed_even_if_its_renewer_ends_first(machine: Machine, disk: Path, monkeypatch) -> None:
    monkeypatch.setattr("node.backup.storage.locks.DestinationLocks._renew_until", lambda _self, _stop: None)
    assert machine.backup().code == 0
    assert [*disk.glob("locks/*/*")] == []


def test_deletion_waits_for_the_answer(machine: Machine, trial: Machine, session: str, disk: Path) -> None:
    before = files_in(disk)
    remains = trial.run("delete", session, "--yes").result["remains"]
    assert any(str(disk) in row["where"] and "replace-original" in row["until"] for row in remains)
    code, _, stderr = trial.backup()
    assert (code, f"still exists at {machine.path}" in stderr) == (0, True)
    assert trial.backup("forget", "--before", "now", "--force").code == 2
    assert trial.run("backup", "replace-original").code == 2, "erasing needs a confirmation"
    assert before.items() <= files_in(disk).items()
    assert machine.restore("new")[1].plays(session)
    assert trial.run("backup", "replace-original", "--yes").result["deleted"] == [session]
    assert not [name for name in files_in(disk) if "/chunks/" in name]
    assert (trial.backup().code, trial_findings(trial)) == (0, [])


def test_unanswered_restore_backs_up_without_displacing(machine: Machine, trial: Machine, disk: Path) -> None:
    (original,) = machine.snapshots()
    trial.home.write_settings({"backup_days": 1, "backup_weeks": 0, "backup_months": 0})
    assert trial.backup().code == 0
    assert machine.restore("first")[0].result["snapshot"] == original
    before = files_in(disk)
    later = trial.record()
    assert trial.backup().code == 0
    assert before.items() <= files_in(disk).items()
    assert machine.restore("second")[1].plays(later)
    newest = machine.backup().result["snapshot"]
    assert machine.restore("third")[0].result["snapshot"] == newest
    trial.run("delete", machine.run("sessions").result["sessions"][0]["session"], "--yes")
    move_away(machine)
    code, _, stderr = trial.backup()
    assert (code, "since the restore" in stderr, trial_findings(trial)) == (0, True, ["backup.trial_undecided"])
    assert trial.restore("fourth")[0].result["snapshot"] == newest, "the trial's deletion must not displace it"


@pytest.mark.parametrize("mode", ["--no-append-only", "--append-only"])
def test_script_without_an_answer_carries_on(machine: Machine, trial: Machine, session: str, disk: Path, mode: str):
    original = move_away(machine)
    code, _, stderr = trial.backup(mode)
    assert (code, "is assumed to replace its original" in stderr, trial_findings(trial)) == (0, True, [])
    if mode == "--no-append-only":
        assert trial.backup("forget", "--before", "now").result["forgotten"] == 1
    assert trial.run("delete", session, "--yes").code == 0
    assert trial.restore("first")[1].plays(session)
    later = trial.record()
    assert trial.backup(mode).code == 0
    outcome, restored = trial.restore("second")
    assert (outcome.code, restored.plays(later), restored.plays(session)) == (0, True, False)
    assert (original.run("backup", "add-sessions", "--from", disk).code, original.plays(session)) == (1, True)
    assert "acted as its replacement" in original.backup(mode).stderr
    assert "backup.replaced" in protection_status(original.home)["backup_warnings"]
    assert original.restore("third")[1].plays(session)
    assert ["is in use again" in trial.backup(mode).stderr for _ in range(2)] == [True, False]
    assert sum("is in use again" in each.alert.says for each in load_alerts(trial.home, "json")) == 1
    assert not trial.restore("fourth")[1].plays(later)
    assert "backup.diverged" in protection_status(trial.home)["backup_warnings"]
    assert trial.run("backup", "replace-original", "--yes").code == 0
    assert trial.backup(mode).code == 0
    assert "backup.diverged" not in protection_status(trial.home)["backup_warnings"]
    outcome, restored = trial.restore("fifth")
    assert (outcome.code, restored.plays(later)) == (0, True)


def test_restored_directory_has_lost_no_file_before_its_first_backup(machine: Machine, trial: Machine, session: str):
    move_away(machine)
    assert trial.backup("forget", "--before", "now").code == 0
    assert trial.run("delete", session, "--yes").code == 0
    assert not [*find_losses(trial.home)]


def test_implied_answer_keeps_earlier_deletions(machine: Machine, trial: Machine, session: str, disk: Path) -> None:
    (first,) = machine.snapshots()
    move_away(machine)
    trial.run("delete", session, "--yes")
    code, _, stderr = trial.backup()
    assert (code, "keeps 1 deleted session" in stderr) == (0, True)
    assert trial.backup("forget", "--before", "now", "--force").code == 1
    assert trial_findings(trial) == ["backup.trial_undecided"]
    assert trial.restore("old", "--trial", "--snapshot", first)[1].plays(session)
    assert trial.run("backup", "replace-original", "--yes").result == {"was_trial": True, "deleted": [session]}
    assert ([*disk.glob("*/chunks/*/*")], trial_findings(trial)) == ([], [])


@pytest.mark.parametrize("rotates", [False, True])
def test_pruning_keeps_the_last_snapshot_with_a_session_of_the_original(machine, trial, session, rotates) -> None:
    move_away(machine)
    assert trial.backup().code == 0
    assert trial.backup("forget", "--before", "now").result["forgotten"] == 1
    trial.run("delete", session, "--yes")
    if rotates:
        assert trial.run("keys", "rotate").code == 0
    assert [trial.backup().code for _ in range(2)] == [0, 0]
    assert (trial.backup("forget", "--before", "now", "--force").code, len(trial.snapshots())) == (1, 2)
    assert trial.backup("check").code == 0
    assert trial.restore("new")[1].plays(session)


def test_assumed_replacement_erases_only_its_own_sessions(machine: Machine, disk: Path) -> None:
    with clock_off_by(60):
        inherited = machine.record()
    machine.backup()
    copy = machine.at("copy")
    machine.backup("restore", copy.path, "--keys", machine.home.vault)
    move_away(machine)
    with clock_off_by(120):
        own = copy.record()
        assert copy.backup().code == 0
        remains = copy.run("delete", own, inherited, "--yes").result["remains"]
    assert [row["what"] for row in remains if row["kind"] == "unconfirmed"] == [f"1 session ({inherited[:12]})"]
    _, new = copy.restore("new")
    assert (new.plays(inherited), new.plays(own), len([*disk.glob("*/chunks/*/*")])) == (True, False, 1)


def test_confirmation_makes_the_erasure_due(machine: Machine, trial: Machine, session: str, disk: Path) -> None:
    move_away(machine)
    trial.backup()
    trial.run("delete", session, "--yes")
    inputs = Mock(home=trial.home, sessions={"deleted": 1})
    before = ERASURE.trigger(inputs)
    replace_original(trial.home.backups)  # all that the web UI does, or a command that is cut off
    assert ERASURE.trigger(inputs) != before
    erasure_job(trial.home, trial.secrets)
    assert not [*disk.glob("*/chunks/*/*")]


def test_restore_that_is_cut_off_at_its_end_has_its_answer(machine: Machine, session: str) -> None:
    remove = durable.remove

    def cut(file: Path) -> None:
        if file == machine.at("new").home.restoring:
            raise KeyboardInterrupt
        remove(file)

    with patch.object(durable, "remove", cut):
        outcome, new = machine.restore("new", "--trial", "--append-only")
    assert (outcome.code != 0, trial_findings(new), new.plays(session)) == (True, ["backup.trial"], True)
    assert load_receipts(new.home.backups)[0].append_only


@pytest.mark.parametrize("content", [b"", b"garbled"], ids=["of release 0.5.0", "damaged"])
def test_restore_without_a_record_notices_its_original(machine: Machine, trial: Machine, content: bytes) -> None:
    (trial.home.backups / "trial-undecided").write_bytes(content)
    assert "is assumed to replace its original" in trial.backup().stderr
    (trial.home.backups / "trial-undecided").write_bytes(content)
    machine.backup()
    assert "since the restore" in trial.backup().stderr


def test_newer_disk_offers_its_sessions(machine: Machine, session: str, disk: Path) -> None:
    swap(disk, "older")
    later = machine.record()
    assert machine.backup("--init").code == 0
    swap(disk, "newer", "older")
    _, new = machine.restore("new")
    swap(disk, "older", "newer")
    code, _, stderr = new.backup()
    assert (code, "add-sessions" in stderr, "forget" in stderr) == (1, True, False)
    findings = {finding.code: finding.message for finding in check_backup(new.home)}
    assert ("backup.late" in findings, "has 1 session that" in findings["backup.more_sessions"]) == (False, True)
    assert new.run("backup", "add-sessions", "--from", disk).result["added"] == [later]
    assert "backup.more_sessions" not in {finding.code for finding in check_backup(new.home)}


def test_restore_leaves_the_old_problems_behind(machine: Machine) -> None:
    queue_alert(machine.home, Alert("WorkFails", "a disk does not respond"))
    store_health_state(machine.home, HealthState(wall_ms(), {"work.failed": "a disk does not respond"}))
    machine.backup()
    home = machine.restore("new")[1].home
    assert (load_health_state(home).found, [each.alert.alert for each in load_alerts(home)]) == ({}, ["HomeRestored"])


@pytest.mark.parametrize(
    ("answer", "findings", "code"), [("y", [], 0), ("n", ["backup.trial"], 3), ("", ["backup.trial_undecided"], 0)]
)
def test_terminal_asks(
    machine: Machine, session: str, answer: str, findings: list[str], code: int, monkeypatch
) -> None:
    new = machine.at("new")
    with monkeypatch.context() as patch:
        patch.setattr(Console, "is_interactive", True)
        patch.setattr("sys.stdin", io.StringIO(f"{answer}\n"))
        words = ["--home", machine.path, "backup", "restore", new.path, "--keys", machine.home.vault, *machine.to]
        assert main([*map(str, words)]) == 0
    assert (trial_findings(new), new.backup().code) == (findings, code)


@pytest.mark.parametrize("joins_later", [False, True])
def test_network_and_external_storage_wait_too(trial: Machine, session: str, tmp_path: Path, joins_later: bool) -> None:
    home, replica = trial.home, Digest(bytes(32))
    (external := tmp_path / "external").mkdir()
    home.write_settings({"store_chunks_to": str(external), "store_chunks_here_gb": 0})
    assert trial.run("store", "claim-chunks").code == 2

    async def delete_and_replace() -> None:
        async with open_for_writing(home, home.config(), trial.secrets) as opened:
            await ChunkOffloader(
                offload_settings(home), trial.secrets.identity_seed, opened.store, opened.chunks
            ).run_once()
            if not joins_later:
                home.network.touch()
            index = Annotations(opened.store, opened.chunks, trial.secrets)
            await opened.store.commit([Put(LEAVING, (replica,), b"")])
            await SessionDeleter(opened.library, index, wall_ms).delete(
                SessionId(bytes.fromhex(session)), Cause.RETENTION
            )
        home.network.touch()
        host = AsyncMock()
        for is_erased in (False, True):  # each after a restart
            async with open_for_writing(home, home.config(), trial.secrets) as opened:
                index = Annotations(opened.store, opened.chunks, trial.secrets)
                await index.prepare()
                worker = DeletionWorker(host, SessionDeleter(opened.library, index, wall_ms), Mock(), Mock())
                assert await worker.release() == is_erased
                await opened.remove_offloaded()
                assert (index.has_deletions(), not files_in(external / "chunks")) == (is_erased, is_erased)
            replace_original(home.backups)
        host.request.assert_awaited_once_with(WithdrawChunk(replica))

    trio.run(delete_and_replace)


def test_restore_keeps_the_key_test(machine: Machine, session: str) -> None:
    machine.run("keys", "check", "--from", machine.home.vault)
    machine.backup()
    assert load_key_test(machine.restore("new")[1].home.drill) == load_key_test(machine.home.drill) is not None


def test_declared_trial_is_not_told_to_back_up(machine: Machine, session: str, disk: Path) -> None:
    made = machine.run("backup", "add", disk, "--name", "Blue").result["at"]
    _, trial = machine.restore("trial", "--trial")
    trial.run("delete", session, "--yes")
    assert trial.run("backup", "add", disk, "--name", "Green").code == 3
    assert not back_up_job(trial.home, trial.secrets, Mock(), None).obstacle
    status = stored_status(trial.home)
    assert status["backup"] == {"place": str(disk), "made": made, "drilled": 0, "late": None, "trouble": ""}
    warning = status["backup_warnings"]["backup.deleted_copies"]
    assert (warning[:4], "replace-original" in warning, "its disk" in warning) == ("Blue", True, False)
