"""Damaged state files and failed background work reach the caller, `status`, `doctor` and the alerts."""

import errno
import io
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from consensus.time_units import HOUR_MS, MINUTE_MS, WEEK_MS
from node.alerts import Alert, load_alerts, queue_alert
from node.alerts.channels import AlertFile
from node.alerts.delivery import AlertSender
from node.cli import main
from node.control.schema import json_as
from node.files.failures import load_failures, reporting_failure
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from node.health.check_home import NAMED_FILES, check_failures, check_state_files, vault
from node.health.monitor import check_once
from node.health.status import status_of
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.sharing.invitation import MESSAGE_BYTES_MAX
from pipeline.clock import wall_ms

DAMAGE = [b"", b"[1, 2", b"\xff\0", b"null", b'["1"]', pytest.param(b"[" * 5_000, id="nested")]


def counts(on_damage):
    return StateFile("counts/*", json_as(list[int]), on_damage, "nothing is counted")


@pytest.fixture
def home(tmp_path):
    assert main(["--home", str(tmp_path / "home"), "init", "--insecure-plaintext-keys"]) == 0
    return Home(tmp_path / "home")


def alerts_after_20_minutes(home):
    now = wall_ms()
    for minutes in (0, 20):
        check_once(home, now + minutes * MINUTE_MS)
    return {stored.alert.alert: stored.alert.says for stored in load_alerts(home)}


@pytest.mark.parametrize("data", DAMAGE)
def test_a_damaged_entry_is_left_out_or_refused_and_is_always_named(tmp_path, data):
    (directory := tmp_path / "counts").mkdir()
    for name, content in {"bad": data, "good": b"[1]", ".unfinished": b"["}.items():
        (directory / name).write_bytes(content)
    assert list(counts(OnDamage.IGNORE).read_all(directory)) == [(directory / "good", [1])]
    with pytest.raises(DamagedFileError):
        list(counts(OnDamage.REFUSE).read_all(directory))
    for on_damage in OnDamage:
        assert [str(error) for error in counts(on_damage).find_damage(tmp_path)] == [
            f"{directory}/bad is damaged, so nothing is counted: run `rm {directory}/bad`"
        ]


def test_absent_and_unreadable_are_different_answers(tmp_path, monkeypatch):
    def deny(_path):
        raise PermissionError(errno.EACCES, "denied")

    kind, file = counts(OnDamage.REFUSE), tmp_path / "file"
    assert (kind.read(file), list(kind.read_all(file)), list(kind.find_damage(tmp_path))) == (None, [], [])
    file.write_text("[]")
    with pytest.raises(DamagedFileError, match="cannot be read"):
        list(counts(OnDamage.IGNORE).read_all(file))
    monkeypatch.setattr(Path, "read_bytes", deny)
    with pytest.raises(DamagedFileError, match=r"cannot be read.*chmod"):
        kind.read(file)


def test_many_damaged_files_are_counted_and_raise_an_alert(home):
    (home.alerts / "kept").mkdir(parents=True)
    for number in range(NAMED_FILES + 3):
        (home.alerts / "kept" / f"{number}.json").touch()
    *named, rest = check_state_files(home)
    assert len(named) == NAMED_FILES
    assert rest.message.startswith("3 more files are damaged")
    assert f"{home.alerts}/kept/0.json" in alerts_after_20_minutes(home)["FileDamaged"]


@pytest.mark.parametrize(("name", "alert"), [("config.toml", "SettingsInvalid"), ("vault", "FileDamaged")])
def test_damaged_settings_or_keys_raise_an_alert(home, name, alert):
    (home.path / name).write_text("[[")
    assert alert in alerts_after_20_minutes(home)


def test_failed_work_is_reported_everywhere_until_it_succeeds(home):
    file = home.path / "absent" / "count"
    with reporting_failure(home.path, "count", "cannot save the count"):
        file.write_text("1")
    message = f"cannot save the count ({file}): no such file or directory"
    assert status_of(home)["failed_work"] == {"count": message}
    assert [finding.message for finding in check_failures(home)] == [message]
    assert alerts_after_20_minutes(home)["WorkFails"] == message
    file.parent.mkdir()
    with reporting_failure(home.path, "count", "cannot save the count"):
        file.write_text("1")
    assert status_of(home)["failed_work"] == {}


def test_a_failure_that_cannot_be_stored_is_logged(tmp_path, capsys):
    with reporting_failure(tmp_path / "unmounted", "count", "cannot save the count"):
        raise OSError(errno.EIO, "")
    assert "cannot save the count: disk I/O error" in capsys.readouterr().err
    assert not (tmp_path / "unmounted").exists()


def test_an_alert_that_cannot_be_stored_or_sent_is_failed_work(home, tmp_path, monkeypatch):
    monkeypatch.setattr("node.alerts.overflow.MEMORY", tmp_path / "absent")
    home.alerts.touch()
    assert not queue_alert(home, Alert("Test", "text"))
    assert list(load_failures(home.path)) == ["alerts.queue"]
    home.alerts.unlink()
    assert queue_alert(home, Alert("Test", "text"))
    (target := tmp_path / "alerts.log").mkdir()
    now = [0]
    sender = AlertSender(home, "", {"file": AlertFile(str(target))}, EventLog(out=io.StringIO()), lambda: now[0])
    sender.flush()
    assert list(load_failures(home.path)) == ["alerts.send"]
    target.rmdir()
    now[0] = 3600
    sender.flush()
    assert load_failures(home.path) == {}


@pytest.mark.parametrize("name", ["access", "network"])
def test_doctor_describes_a_damaged_file_once(home, name, capsys):
    (home.path / name).write_text("x")
    assert main(["--home", str(home.path), "doctor", "--offline"]) == 1
    assert capsys.readouterr().out.count(f"{home.path / name} is damaged") == 1


def test_the_check_of_the_vault_reads_it_once(home, monkeypatch):
    read = Mock(wraps=Path.read_bytes)
    monkeypatch.setattr(Path, "read_bytes", lambda path: read(path))  # noqa: PLW0108 - a Mock is not bound
    assert [finding.code for finding in vault(home)] == ["vault.plaintext"]
    assert [call.args for call in read.call_args_list].count((home.vault,)) == 1


def test_the_monitor_parses_changed_and_damaged_files_and_all_once_a_week(home, monkeypatch):
    parse = Mock(wraps=int)
    monkeypatch.setattr(
        "node.health.state_catalog.STATE_FILES", [StateFile("*.count", parse, OnDamage.IGNORE, "it is lost")]
    )

    def check(now):
        parse.reset_mock()
        monkeypatch.setattr("node.health.monitor.wall_ms", lambda: now)
        return "file.unusable" in check_once(home, now).found, parse.call_count

    this_week = wall_ms() // WEEK_MS * WEEK_MS
    assert check(this_week) == (False, 0)
    (home.path / "good.count").write_text("1")
    (bad := home.path / "bad ü.count").write_text("x")
    assert [check(this_week + ms) for ms in (1, HOUR_MS)] == [(False, 0), (True, 2)]
    later = this_week + 2 * WEEK_MS
    assert [check(later + ms) for ms in (0, 1, 2)] == [(True, 2), (True, 1), (True, 1)]
    bad.write_text("2")
    assert [check(later + ms) for ms in (3, 3 + HOUR_MS)] == [(False, 1), (False, 0)]
    assert check(later) == (False, 2), "the clock was set back"
    assert check(later + WEEK_MS) == (False, 2)


@pytest.mark.parametrize("excess", [0, 1])
def test_connect_refuses_an_oversized_file(home, tmp_path, capsys, excess):
    (file := tmp_path / "message").write_bytes(b"no link\n".ljust(MESSAGE_BYTES_MAX + excess))
    assert main(["--home", str(home.path), "connect", str(file)]) == 2
    assert (f"larger than {MESSAGE_BYTES_MAX} bytes" in capsys.readouterr().err) == bool(excess)


def test_the_monitor_starts_without_the_parsers_of_all_features():
    code = "import sys, node.health.monitor; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"node.health.state_catalog", "node.health.lost_files"}.intersection(modules)
