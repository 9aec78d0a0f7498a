"""What `status`, `doctor` and `alerts` say while no daemon listens."""

import os
import signal
import subprocess
import sys
from random import Random
from unittest.mock import Mock

import pytest

from node.alerts.state import HealthState, store_health_state
from node.cli import main
from node.commands.operation.network import _report_joined
from node.health.check_home import all_records
from node.health.doctor import check_daemon
from node.health.status import status_of
from node.health.verdict import status_verdict
from node.home.data_directory import Home
from node.store.chainrows import open_rows
from node.store.damage_reports import recording_crashes
from node.text.console import format_time


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setattr("node.store.damage_reports.faulthandler", Mock())  # pytest has its own
    assert main(["--home", str(tmp_path / "home"), "init", "--insecure-plaintext-keys"]) == 0
    return Home(tmp_path / "home")


def codes(check, home):
    return [finding.code for finding in check(home)]


def test_node_between_two_daemons_is_starting(home):
    with recording_crashes(home.store):
        assert (status_of(home)["daemon"], codes(check_daemon, home)) == ("starting", ["daemon.starting"])
    assert (status_of(home)["daemon"], codes(check_daemon, home)) == ("absent", ["daemon.absent"])


def test_destroyed_chain_database_of_a_stopped_node_is_found(home):
    with open_rows(home.chain) as rows:
        rows.commit((bytes([number]), bytes(500)) for number in range(200))
    assert "chain.damaged" not in codes(all_records, home)
    file = home.chain / "data.mdb"
    intact = file.read_bytes()
    file.write_bytes(intact[:8192] + Random(1).randbytes(len(intact) - 8192))
    assert "chain.damaged" in codes(all_records, home)
    with recording_crashes(home.store):
        assert "chain.damaged" not in codes(all_records, home)


def test_alerts_say_when_they_were_checked(home, capsys):
    store_health_state(home, HealthState(1_000, {}, {}, {}))
    assert main(["--home", str(home.path), "alerts"]) == 0
    assert f"Last checked at {format_time(1_000)}" in capsys.readouterr().out


@pytest.mark.parametrize("name", ["", "absent"])
def test_joining_warns_of_a_missing_replica_directory(home, tmp_path, monkeypatch, name):
    monkeypatch.setattr("node.commands.operation.network.show_expected_traffic", lambda *_: {})
    home.write_settings({"replicas_at": str(tmp_path / name)})
    _report_joined(Mock(), home, console := Mock())
    assert console.warn.called == bool(name)


def test_silent_daemon_is_frozen_only_if_it_does_no_work(home, monkeypatch):
    for module in ("node.control.client", "node.health.doctor"):
        monkeypatch.setattr(f"{module}.PATIENCE_S", 0.1)
    spin = "import socket\ns = socket.socket(socket.AF_UNIX); s.bind('control'); s.listen(); print()\nwhile True: pass"
    with subprocess.Popen([sys.executable, "-uc", spin], cwd=home.path, stdout=subprocess.PIPE) as daemon:
        try:
            daemon.stdout.readline()
            status = status_of(home)
            assert (status["daemon"], "kill" in status["reason"]) == ("busy", False)
            assert codes(check_daemon, home)[0] == status_verdict(home, status).code == "daemon.busy"
            daemon.send_signal(signal.SIGSTOP)
            os.waitpid(daemon.pid, os.WUNTRACED)
            assert (status_of(home)["daemon"], codes(check_daemon, home)[0]) == ("frozen", "daemon.frozen")
        finally:
            daemon.kill()
