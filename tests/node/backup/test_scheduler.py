"""Upkeep makes, checks and cleans backups without a daemon, and reports what it cannot do."""

import json
import subprocess

import pytest
import trio

from consensus.time_units import DAY_MS, MINUTE_MS
from node.alerts import load_alerts
from node.backup.upkeep import READ_BACK
from node.health.status import failed_work
from node.health.upkeep_catalog import UPKEEP
from node.jobs.login_upkeep import LoginUpkeep
from node.sessions.recording.record import record
from node.sessions.recording.request import RecordRequest
from node.upkeep.schedule import UpkeepHost
from node.wallet.child_keys import offer_keys
from pipeline.clock import wall_ms
from pipeline.programs import python_command
from tests.node.upkeep.single_pass import run_pass

pytestmark = pytest.mark.component


@pytest.fixture
def later(machine, disk, monkeypatch):
    """A function that advances the clock and runs the due jobs."""
    machine.home.write_settings({"backup_to": str(disk), "search_index": False})
    steps = []

    def now():
        return wall_ms() + sum(steps)

    def advance(ms):
        steps.append(ms)
        return run_pass(machine.home, machine.secrets, UpkeepHost.ACCESS, now)

    for module in ("node.health.status", "node.sessions.recording.recovery"):
        monkeypatch.setattr(f"{module}.wall_ms", now)
    return advance


def alerted(machine):
    return {stored.alert.alert: stored.alert.says for stored in load_alerts(machine.home)}


def test_failing_backup_is_reported_until_it_succeeds(machine, disk, later):
    session = machine.record()
    disk.rmdir()
    later(0)
    assert "there is no directory" in failed_work(machine.home)["upkeep.backup"]
    later(30 * MINUTE_MS)
    assert "the backup failed" in alerted(machine)["WorkFails"]
    disk.mkdir()
    assert not later(5 * MINUTE_MS)[READ_BACK].obstacle
    assert failed_work(machine.home) == {}
    assert machine.restore("restored")[1].plays(session)
    later(MINUTE_MS)
    assert later(MINUTE_MS) == {}


def test_absent_disk_is_overdue_after_two_weeks_and_erased_on_return(machine, disk, later):
    session = machine.record()
    later(0)
    away = disk.rename(disk.with_name("away"))
    disk.mkdir()
    assert machine.run("backup", "add", disk, "--name", "Red").code == 0
    machine.run("delete", session, "--yes")
    for step in (MINUTE_MS, 8 * DAY_MS):
        later(step)
        assert failed_work(machine.home) == {}
    later(7 * DAY_MS)
    assert "may hold 1 deleted session" in alerted(machine)["UpkeepOverdue"]
    disk.rename(disk.with_name("red"))
    away.rename(disk)
    assert [*disk.glob("*/chunks/*/*")]
    later(MINUTE_MS)
    assert not [*disk.glob("*/chunks/*/*")]
    assert failed_work(machine.home) == {}


def test_backup_without_any_disk_is_overdue_after_two_days(machine, disk, later):
    later(0)
    disk.rename(disk.with_name("away"))
    later(DAY_MS)
    assert "UpkeepOverdue" not in alerted(machine)
    later(3 * DAY_MS)
    assert "no backup disk is connected" in alerted(machine)["UpkeepOverdue"]


def test_retention_reaches_the_backup_without_another_recording(machine, disk, later):
    session = machine.record()
    machine.home.write_settings({"retention": "30d"})
    later(31 * DAY_MS)
    assert [*disk.glob("*/chunks/*/*")]
    later(DAY_MS + MINUTE_MS)
    assert not machine.plays(session)
    assert not [*disk.glob("*/chunks/*/*")]


@pytest.mark.usefixtures("later")
def test_login_is_backed_up_at_the_logout(machine, monkeypatch):
    monkeypatch.setattr("node.jobs.login_upkeep.LAST_BACKUP_S", 600)
    machine.record()
    upkeep = LoginUpkeep(machine.home, UPKEEP, None)
    secrets, request = upkeep.unlock(), RecordRequest(input=str(machine.path.with_name("input")))
    result = trio.run(upkeep.beside, lambda: record(machine.home, secrets, request))
    assert machine.restore("restored")[1].plays(result.session.hex())


@pytest.mark.real_start
@pytest.mark.parametrize(
    ("module", "arguments", "printed"),
    [
        ("node.backup.scheduler", "{keys} erase", {"erasures": [], "warnings": [], "is_final": True}),
        ("node.daemon.upkeep_jobs", "erase {keys}", {"problem": "", "waiting": {}, "result": []}),
        ("node.health.monitor", "", None),
        ("node.search.indexer", "{keys}", None),
    ],
)
def test_daemon_of_an_earlier_release_can_still_start_its_child(machine, module, arguments, printed):
    with offer_keys(machine.secrets) as keys:
        command = python_command(module, machine.path, *arguments.format(keys=keys).split())
        output = subprocess.check_output(command, pass_fds=(keys,))
    assert json.loads(output or "null") == printed
