"""What `status`, `doctor` and `alerts` say while no daemon listens."""

from random import Random
from unittest.mock import Mock

import pytest

from node.alerts.state import HealthState, store_health_state
from node.cli import main
from node.commands.operation.network import _report_joined
from node.health.check_home import all_records
from node.health.doctor import check_daemon
from node.health.status import status_of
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
