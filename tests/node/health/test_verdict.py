"""The verdict says "safe" or "healthy" only while that is true, and Home and `status` agree on it."""

import os
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.alerts.advice import advice_for
from node.alerts.findings import Finding
from node.alerts.state import HealthState, store_health_state
from node.backup_destinations.cache import mark_old_passphrase
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import load_receipts, save_receipt
from node.cli import main
from node.exits import UnavailableError
from node.files.failures import clear_failure, report_failure
from node.health.check_home import check_restore_test
from node.health.status import status_of
from node.health.upkeep import HEALTH
from node.health.verdict import STALE_MS, decide_verdict
from node.jobs.locked_keys import LOCKED_KEYS, note_locked_keys
from node.sessions.protection import ProtectionTotals
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.store.damage_reports import recording_crashes
from node.upkeep.hosting import HostLock
from node.upkeep.schedule import UpkeepHost
from node.web.pages.i18n import Localizer
from node.web.pages.overview import Diagnoses, overview
from node.web.session_pages.descriptions import Description
from pipeline.clock import wall_ms
from tests.node.backup.machines import Machine
from tests.node.backup.reports import printed
from tests.node.health.daemon_status import DAEMON_STATUS
from tests.node.web.rendering import render

pytestmark = pytest.mark.component
NO_SESSIONS = ProtectionTotals(replicated=0, backed_up=0, unconfirmed=0, unprotected=0, overdue=False)


@pytest.fixture(autouse=True)
def no_autostart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.delenv("LUCID_SUPERVISED", raising=False)


def checked(machine: Machine, age_ms: int = 0, found: dict[str, str] | None = None) -> None:
    store_health_state(machine.home, HealthState(wall_ms() - age_ms, found or {}))


def home_page(machine: Machine, language: str = "en") -> str:
    values = overview(machine.home, Diagnoses(machine.home), is_reloaded=True, words=Localizer(language))
    titles = {session: Mock(title="a visit", label="", description=Description()) for session in values["labels"]}
    return render("overview.html", **values, titles=titles)


def test_an_owner_is_safe_only_while_every_condition_holds(machine: Machine, disk: Path, monkeypatch) -> None:
    def code() -> str:
        return machine.run("status").result["verdict"]["code"]

    def back_up() -> None:
        assert machine.run("backup").code == 0
        (receipt,) = load_receipts(owner.backups)
        save_receipt(owner.backups, replace(receipt, same_disk=False))

    (phrase := disk.with_name("phrase")).write_text("correct horse battery staple")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(phrase))
    machine = machine.at("owner")
    owner = machine.home
    machine.run("init")
    assert code() == "empty"
    machine.record()
    assert printed(machine, "status").startswith("1 recording has no second copy yet.\nSet up backups")
    assert [finding.code for finding in check_restore_test(owner)] == ["drill.due"]

    owner.write_settings({"backup_to": str(disk), "backup_chunks": True})
    back_up()
    assert code() == "unchecked"
    with closing(HostLock(owner, UpkeepHost.LOGIN)) as host:
        assert (host.claim(), code()) == (True, "checking")
    checked(machine)
    assert code() == "unattended"
    assert machine.run("open", "--at-login").code == 0
    assert printed(machine, "status").startswith("Your 1 recording is safe on two disks.\n\n")
    page = home_page(machine)
    assert "<h2>Your 1 recording is safe on two disks</h2>" in page
    assert advice_for("drill.due").sentence not in page

    for age_ms in (STALE_MS + 60_000, -STALE_MS - 60_000):
        checked(machine, age_ms)
        assert code() == "unchecked"
    checked(machine, found={"disk.failing": "the disk reports errors"})
    assert code() == "disk.failing"
    checked(machine, found={"backup.late": "solved since the check"})
    assert code() == "safe"

    note_locked_keys(owner)
    assert code() == "locked"
    clear_failure(owner.path, LOCKED_KEYS)

    machine.run("open", "--at-login", "off")
    assert code() == "unattended"
    monkeypatch.setenv("LUCID_SUPERVISED", "1")
    assert code() == "safe"
    for level in ("unprotected", "unconfirmed"):
        assert decide_verdict(owner, NO_SESSIONS | {"backed_up": 213, level: 1}, [], None).code == "uncopied"
    assert decide_verdict(owner, NO_SESSIONS | {"backed_up": 213, "replicated": 1}, [], None).sentence == (
        "Your 214 recordings are safe."
    )

    (receipt,) = load_receipts(owner.backups)
    mark_old_passphrase(owner.backups, receipt.key, is_old=True)
    assert [finding.code for finding in check_restore_test(owner)] == ["drill.due"]
    mark_old_passphrase(owner.backups, receipt.key, is_old=False)
    os.utime(owner.vault, (receipt.made / 1000 + 1,) * 2)
    assert [finding.code for finding in check_restore_test(owner)] == ["drill.due"], "the keys have changed since"


def test_a_backup_does_not_hold_keys_that_have_no_passphrase(machine: Machine) -> None:
    machine.record()
    machine.backup("--chunks")
    (receipt,) = load_receipts(machine.home.backups)
    save_receipt(machine.home.backups, replace(receipt, same_disk=False))
    assert machine.run("status").result["verdict"]["code"] == "drill.due"
    sentence, remedy, gap, *_ = printed(machine, "status").splitlines()
    assert (sentence, "keys export" in remedy, gap) == (advice_for("drill.due").sentence, True, "")


def test_the_remedy_asks_only_for_what_is_missing(machine: Machine, disk: Path, monkeypatch) -> None:
    def remedy() -> str:
        return decide_verdict(machine.home, NO_SESSIONS | {"unprotected": 1}, [], None).remedy

    monkeypatch.setattr("node.home.disks.mounted_disks", list)
    assert machine.run("backup", "add", disk, "--name", "Red").code == 0
    assert remedy() == "Start Lucid: backups are made only while it is running."
    with closing(HostLock(machine.home, UpkeepHost.LOGIN)) as host:
        assert host.claim()
        assert remedy().startswith("Lucid backs up automatically.")
        disk.rename(disk.with_name("drawer"))
        assert remedy() == "Connect a backup disk: Red."


def test_a_failed_backup_is_reported_once(machine: Machine, disk: Path, monkeypatch) -> None:
    monkeypatch.setattr("node.home.disks.mounted_disks", list)
    monkeypatch.setattr("node.home.disks.is_same_disk", lambda *_: False)
    for folder in (disk.with_name("blue"), disk):
        assert machine.run("backup", "add", folder).code == 0
    disk.with_name("blue").rename(disk.with_name("drawer"))
    machine.record()
    monkeypatch.setattr(
        "node.objectstore.backends.DirectoryObjectStore.put", Mock(side_effect=UnavailableError("worn"))
    )
    machine.capsys.readouterr()
    assert main(["--home", str(machine.path), "backup"]) != 0
    assert machine.capsys.readouterr().err.count("worn") == 1
    monkeypatch.setattr("node.health.status.upkeep_problems", lambda *_: {"upkeep.backup": "the backup failed: worn"})
    assert printed(machine, "status").count("worn") == 1
    assert home_page(machine).count(advice_for("backup.failed").sentence) == 1


def test_a_restore_finds_its_folder_and_proves_the_keys(machine: Machine, disk: Path, monkeypatch) -> None:
    (phrase := disk.with_name("phrase")).write_text("correct horse battery staple")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(phrase))
    monkeypatch.setattr("node.home.disks.is_same_disk", lambda *_: False)
    owner, restored = machine.at("owner"), machine.at("restored")
    owner.run("init")
    owner.record()
    assert owner.run("backup", "add", disk / "Lucid backup").code == 0
    refused = restored.run("backup", "restore", restored.path, "--from", disk)
    assert refused.result["error"].endswith(f"--from '{disk}/Lucid backup'")
    assert restored.run("backup", "restore", restored.path, "--from", disk / "Lucid backup").code == 0
    assert [*check_restore_test(restored.home)] == []


def test_a_volunteer_reads_about_storage(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    def verdict(*codes: str, language: str = "en", **status: object):
        daemon = DAEMON_STATUS | {"supervised": True, "replica_bytes": 46 * 10**9} | status
        findings = [Finding(code, "") for code in codes]
        return decide_verdict(machine.home, NO_SESSIONS, findings, daemon, Localizer(language))

    machine.run("network", "create", "club", "--mode", "sandbox", "--out", machine.path.with_name("club"))
    machine.home.write_settings({"replicas_gb": 50})
    checked(machine, 2 * 3_600_000)
    assert machine.run("status").result["verdict"]["code"] == "node.absent"
    assert verdict().sentence == "Healthy: ready to store for other members, last checked 2 hours ago."
    owners = {"owners": [{"bytes": size} for size in (5, 4, 3, 0)]}
    monkeypatch.setattr("node.health.verdict.owners_on_disk", lambda _home: owners)
    assert verdict("finality.single").sentence == "Healthy: storing 46.0\xa0GB for 3 members, last checked 2 hours ago."
    assert "46,0\xa0GB für 3 Mitglieder" in verdict(language="de").sentence
    for code in ("replicas.disk", "peers.none", "tor.down", "upgrade.missed", "identity.twice"):
        assert verdict("finality.single", code).sentence == advice_for(code).sentence
    assert [verdict(leaving=True).code, verdict(excluded=True).code] == ["leaving", "excluded"]
    waits = [[], [{"needs_action": False}], [{"needs_action": True, "message": "the disk is missing"}]]
    done, waiting, stuck = (verdict(leaving=True, departure_waits=each) for each in waits)
    assert ("You can switch it off" in done.sentence, "is leaving" in waiting.sentence) == (True, True)
    assert (stuck.level, stuck.details) == ("problem", "the disk is missing")
    behind = {"finality": {"own_problem": {"percent": 25}}}
    assert verdict("chain.behind", chain=behind).sentence == "Catching up with the network: 25 percent done."
    assert verdict("chain.behind").sentence == advice_for("chain.behind").sentence
    assert verdict(supervised=False).code == "unattended"

    page = home_page(machine)
    assert "backed up" not in page
    assert page.index("Free on the replica disk") < page.index("Your own desktop")
    report_failure(machine.path, DISK_FAILURE, "the replica disk is not mounted")
    page = home_page(machine)
    assert ("Missing or failing" in page, "Free on the replica disk" in page) == (True, False)


@pytest.fixture
def volunteer(machine: Machine) -> Machine:
    machine.run("network", "create", "club", "--mode", "sandbox", "--out", machine.path.with_name("club"))
    machine.home.write_settings({"replicas_gb": 50})
    return machine


@pytest.mark.parametrize("offer_gb", [0, 50])
def test_a_long_stall_comes_before_untested_keys(volunteer: Machine, offer_gb: int) -> None:
    def code(*codes: str, epochs: int) -> str:
        daemon = DAEMON_STATUS | {"chain": {"voters": 2, "final_hour": DAEMON_STATUS["hour"] - epochs}}
        findings = [Finding(code, "") for code in ("drill.due", *codes)]
        return decide_verdict(volunteer.home, NO_SESSIONS, findings, daemon).code

    volunteer.home.write_settings({"replicas_gb": offer_gb})
    assert code("finality.waiting", epochs=6) == "drill.due"
    assert code("chain.stalled", "finality.waiting", epochs=7) == "finality.waiting"
    assert code("chain.stalled", epochs=7) == "chain.stalled"
    assert code("finality.waiting", "disk.failing", epochs=7) == "disk.failing"


def test_a_starting_node_is_left_alone_until_it_is_stuck(volunteer: Machine, monkeypatch) -> None:
    monkeypatch.setattr("node.store.damage_reports.faulthandler", Mock())  # pytest has its own
    volunteer.home.store.mkdir(exist_ok=True)
    (crash := volunteer.home.store / "crash").touch()
    os.utime(crash, (0, 0))
    with recording_crashes(volunteer.home.store):
        assert printed(volunteer, "status").startswith("Lucid is still starting.\nWait, and do not restart it.")
        monkeypatch.setattr("node.health.verdict.wall_ms", lambda: wall_ms() + 3 * 3_600_000)
        assert volunteer.run("status").result["verdict"]["code"] == "node.absent"


def test_a_missed_upgrade_and_a_stall_follow_any_headline(volunteer: Machine, monkeypatch) -> None:
    chain = {"voters": 2, "final_hour": 0, "hours_behind": 0, "on_time": True}
    daemon = {"running": True, "mode": "sandbox", "tor": None, "chain": chain, "newer_terms_peer": "cd" * 32}
    status = status_of(volunteer.home) | DAEMON_STATUS | daemon
    monkeypatch.setattr("node.commands.getting_started.status.status_of", lambda *_: status)
    monkeypatch.setattr("node.health.doctor.status_findings", lambda *_, **__: ())
    assert volunteer.run("status").result["verdict"]["code"] == "upgrade.missed"
    checked(volunteer, found={"disk.failing": "the disk reports errors"})
    sentence, _, _, stall, upgrade, *_ = printed(volunteer, "status").splitlines()
    assert sentence == advice_for("disk.failing").sentence
    assert stall.startswith("PROBLEM    nothing has become final since")
    assert upgrade.endswith("`lucid-node network update`")


@pytest.mark.parametrize(
    ("counts", "level", "sentence"),
    [
        ({"unprotected": 53, "partly_replicated": 53}, "idle", "Every recording has a second copy, and 53 are waiting"),
        ({"unprotected": 53, "partly_replicated": 52}, "problem", "1 recording has no second copy yet."),
        ({"unprotected": 2, "unconfirmed": 3}, "problem", "2 recordings have no second copy yet."),
        ({"unconfirmed": 3}, "problem", "It is not known whether 3 recordings are in your last backup."),
        ({"replicated": 53}, "good", "Your 53 recordings are safe."),
    ],
)
def test_no_second_copy_means_none(volunteer: Machine, counts: dict[str, int], level: str, sentence: str) -> None:
    checked(volunteer)
    verdict = decide_verdict(volunteer.home, NO_SESSIONS | counts, [], DAEMON_STATUS | {"supervised": True})
    assert (verdict.level, verdict.sentence[: len(sentence)]) == (level, sentence)


def test_copies_that_stay_too_few_are_a_problem(volunteer: Machine) -> None:
    totals = NO_SESSIONS | {"unprotected": 1, "partly_replicated": 1}
    assert decide_verdict(volunteer.home, totals, [Finding("replicas.owed", "")], DAEMON_STATUS).code == "replicas.owed"


def test_a_backup_without_recordings_is_not_offered_as_the_remedy(volunteer: Machine, disk: Path) -> None:
    volunteer.home.write_settings({"backup_to": str(disk), "backup_chunks": False})
    remedy = decide_verdict(volunteer.home, NO_SESSIONS | {"unprotected": 1}, [], DAEMON_STATUS).remedy
    assert remedy == "Keep Lucid running and connected, or include the recordings in your backups."


def test_an_excluded_owner_is_not_called_safe(volunteer: Machine) -> None:
    checked(volunteer)
    daemon = DAEMON_STATUS | {"supervised": True, "excluded": True}
    assert decide_verdict(volunteer.home, NO_SESSIONS | {"replicated": 3}, [], daemon).code == "excluded"


def test_a_full_disk_is_not_ready_to_store(volunteer: Machine) -> None:
    checked(volunteer)
    daemons = [DAEMON_STATUS | {"supervised": True, "replica_room": room} for room in (0, 10**9)]
    assert [decide_verdict(volunteer.home, NO_SESSIONS, [], daemon).code for daemon in daemons] == ["full", "healthy"]


def test_a_running_lucid_is_not_asked_to_start(volunteer: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    failing = {"jobs": {HEALTH.name: {"problem": "the store cannot be read"}}}
    monkeypatch.setattr("node.health.verdict.load_upkeep", lambda _home: failing)
    with closing(HostLock(volunteer.home, UpkeepHost.LOGIN)) as host:
        assert host.claim()
        verdict = decide_verdict(volunteer.home, NO_SESSIONS, [], DAEMON_STATUS)
    assert (verdict.code, "Start" in verdict.remedy, verdict.details) == (
        "unchecked",
        False,
        "the store cannot be read",
    )


def test_a_manual_backup_of_the_keys_is_not_denied(machine: Machine) -> None:
    machine.run("init")
    save_receipt(machine.home.backups, BackupReceipt("/mnt/red", wall_ms()))
    sentence = decide_verdict(machine.home, NO_SESSIONS, [], None).sentence
    assert sentence == "You have no recordings, and automatic backups are off."
