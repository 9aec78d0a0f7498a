"""The start at login, and the reminders about locked keys and overdue backups."""

import io
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from node.alerts import AlertState, load_alerts
from node.cli import main
from node.commands.backups.reminders import offer_login_start
from node.health.status import failed_work
from node.home.data_directory import Home
from node.jobs import at_login
from node.jobs.start_at_login import login_start
from node.text.console import Console
from tests.node.jobs.login_commands import Run


def test_entry_is_turned_on_and_off_for_one_data_directory(login_home: Home, run_command: Run, tmp_path: Path) -> None:
    Path("wrong").write_text("a horse in the sun\n")
    assert run_command("open", "--at-login", "--passphrase-file", "wrong")[0] == 3
    assert run_command("open", "--at-login", "status")[0] == 1
    assert (run_command("open", "--at-login")[0], login_start(login_home).needs_unlock) == (0, True)
    assert (
        run_command("open", "--at-login", "--passphrase-file", "phrase")[0],
        login_start(login_home).needs_unlock,
    ) == (0, False)
    assert (run_command("open", "--at-login", "status")[0], run_command("record", "--at-login", "status")[0]) == (0, 1)
    assert login_start(Home(tmp_path / "trial")).command is None
    assert (run_command("open", "--at-login", "off")[0], login_start(login_home).entry.exists()) == (0, False)


@pytest.mark.parametrize(
    ("display", "is_interactive", "answer", "expected"),
    [
        ("desktop", True, "y", True),
        ("desktop", True, "", False),
        ("desktop", False, "y", False),
        ("", True, "y", False),
    ],
)
def test_entry_needs_the_consent_of_a_person_on_a_desktop(
    display: str, is_interactive: bool, answer: str, expected: bool, login_home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    login_home.write_settings({"backup_to": str(login_home.path.with_name("disk"))})
    monkeypatch.setenv("DISPLAY", display)
    monkeypatch.setattr(Console, "is_interactive", is_interactive)
    monkeypatch.setattr("sys.stdin", Mock(readline=lambda: answer))
    offer_login_start(login_home, Console(out=(out := io.StringIO())), None)
    assert (login_start(login_home).entry.exists(), "open --at-login" in out.getvalue()) == (expected, bool(display))


def test_restore_without_automatic_backups_promises_none(login_home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DISPLAY", "desktop")
    offer_login_start(login_home, Console(out=(out := io.StringIO())), None)
    assert ("lucid-node backup add DEST" in out.getvalue(), "--at-login" in out.getvalue()) == (True, False)


@pytest.mark.parametrize(
    "host", ["run --standalone", "access serve", "record --at-login start", "open --at-login start"]
)
def test_host_with_locked_keys_alerts_once_until_they_are_unlocked(
    host: str, login_home: Home, run_command: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(at_login, "claim_login", nullcontext)
    login_home.write_settings({"alerts_file": str(file := tmp_path / "alerts.jsonl")})
    for _ in range(2):
        assert run_command(*host.split())[0] != 0
    assert file.read_text().count("UpkeepWaiting") == 1
    assert "run `lucid-node open` to unlock" in run_command("status")[1]["failed_work"]["locked-keys"]
    monkeypatch.setattr("node.access.listening.listener.serve_access", AsyncMock())
    assert main(["--home", str(login_home.path), "access", "serve", "--passphrase-file", "phrase"]) == 0
    assert (failed_work(login_home), load_alerts(login_home)[-1].alert.state) == ({}, AlertState.RESOLVED)


@pytest.mark.parametrize("words", [["record"], ["share", "--link", "--fresh"]])
def test_overdue_backup_is_mentioned(
    words: list[str],
    login_home: Home,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(f"node.commands.desktop.{words[0]}.run_{words[0]}_request", Mock(return_value=0))

    def warnings(*command: str) -> str:
        assert main(["--home", str(login_home.path), "--passphrase-file", "phrase", *command]) == 0
        return capsys.readouterr().err

    assert "lucid-node backup" not in warnings(*words)
    (tmp_path / "disk").mkdir()
    login_home.write_settings({"backup_to": str(tmp_path / "disk")})
    assert "never backed up: run `lucid-node backup`" in warnings(*words)
    monkeypatch.setenv("DISPLAY", "desktop")
    assert main(["--home", str(login_home.path), "--passphrase-file", "phrase", "backup", "add", "disk"]) == 0
    assert "run `lucid-node open --at-login --home " in capsys.readouterr().out
    assert "lucid-node backup" not in warnings(*words)
