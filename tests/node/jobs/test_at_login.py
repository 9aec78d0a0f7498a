"""Turning the recording of logins on and off. tests/system/test_record_at_login.py runs the entry."""

import os
import subprocess
import sys
from dataclasses import fields
from pathlib import Path

import pytest

from node.alerts import load_alerts
from node.cli import parser
from node.home.data_directory import Home
from node.sessions.recording.request import RecordRequest
from tests.node.jobs.login_commands import Run
from tests.node.wallet.software_tpm import machine

pytestmark = pytest.mark.component


def request_of(words: list[str]) -> RecordRequest:
    args = parser().parse_args(words)
    return RecordRequest(**{field.name: getattr(args, field.name) for field in fields(RecordRequest)})


@pytest.mark.parametrize("audit", ["--no-audit", "--audit-programs"])
def test_printed_command_has_every_option_and_suits_a_shell(
    audit: str, login_home: Home, run_command: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", "phrase")
    options = [
        audit,
        "--monitor",
        "DP 1",
        "--sound",
        "--fps",
        "5",
        "--encoder",
        "x",
        "--chunk-bytes",
        "8000000:9000000",
    ]
    command = run_command("record", "--at-login", *options)[1]["command"]
    words = subprocess.check_output(["sh", "-c", f"printf '%s\\n' {command}"], text=True).splitlines()
    assert words[4:8] == ["--home", str(login_home.path), "--passphrase-file", os.path.abspath("phrase")]
    assert request_of(words[4:]) == request_of(["record", *options])


def test_status_follows_the_command_and_the_desktops_settings(run_command: Run) -> None:
    assert run_command("record", "--at-login", "status")[0] == 1
    for switch in ("Hidden=true", "X-GNOME-Autostart-enabled=false"):
        code, state = run_command("record", "--at-login", "--passphrase-file", "phrase")
        assert (code, state["at_login"], run_command("record", "--at-login", "status")) == (0, True, (0, state))
        entry = Path(state["entry"])
        entry.write_text(f"{entry.read_text()}{switch}\n")
        assert run_command("record", "--at-login", "status")[0] == 1
    assert [run_command("record", "--at-login", "off")[0] for _ in range(2)] == [0, 0]
    assert not entry.exists()


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ((), "run `lucid-node keys seal-tpm`"),
        (("--passphrase-file", "wrong"), "is wrong"),
        (("--passphrase-file", "pipe"), "in a regular file"),
        (("--passphrase-file", "phrase", "--duration", "1h", "--display", ":0"), "remove --display, --duration"),
        (("--passphrase-file", "phrase", "--no-audit", "--audit-programs"), "audit trail, which is off"),
        (("off", "--sound"), "takes no options"),
    ],
)
def test_set_up_that_would_fail_at_login_is_refused(words: tuple[str, ...], expected: str, run_command: Run) -> None:
    Path("wrong").write_text("a horse in the sun\n")
    os.mkfifo("pipe")
    assert expected in run_command("record", "--at-login", *words)[1]["error"]
    assert not Path("config").exists()


@pytest.mark.extended
def test_tpm_unlocks_the_keys(run_command: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with machine(tmp_path / "tpm") as tpm:
        monkeypatch.setenv("TPM2TOOLS_TCTI", tpm)
        assert run_command("keys", "seal-tpm", "--passphrase-file", "phrase")[0] == 0
        assert "--passphrase-file" not in run_command("record", "--at-login")[1]["command"]
    assert run_command("record", "--at-login")[0] == 3


def test_entry_survives_the_removal_of_this_version(
    run_command: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "versions" / "1.0"))
    command = run_command("record", "--at-login", "--passphrase-file", "phrase")[1]["command"]
    assert command.startswith(f"{tmp_path}/current/bin/lucid-node ")


def test_login_without_an_indicator_is_not_recorded(
    login_home: Home, run_command: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WAYLAND_DISPLAY", "wayland-9")
    assert run_command("record", "--at-login", "start")[0] == 3
    assert ["enable Xwayland" in stored.alert.says for stored in load_alerts(login_home)] == [True]


def test_failure_does_not_create_a_missing_data_directory(login_home: Home, run_command: Run) -> None:
    login_home.path.rename("elsewhere")
    assert (run_command("record", "--at-login", "start")[0], login_home.path.exists()) == (3, False)


@pytest.mark.parametrize("abbreviation", ["--a", "--au"])
def test_released_abbreviations_still_mean_audit(abbreviation: str) -> None:
    assert request_of(["record", abbreviation]) == RecordRequest(audit=True)
