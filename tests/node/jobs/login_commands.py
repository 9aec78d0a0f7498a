"""A data directory and a command runner for tests of recording at login."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from node.cli import main
from node.home.data_directory import Home
from node.jobs import at_login
from node.wallet.vault import Secrets, seal_vault

Run = Callable[..., tuple[int, dict[str, Any]]]


@pytest.fixture
def login_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Home:
    monkeypatch.setattr(at_login, "SERVER_WAIT_S", 0)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", f"unix:path={tmp_path}/no-bus")
    for name in ("LUCID_PASSPHRASE_FILE", "DISPLAY", "WAYLAND_DISPLAY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    home = Home(tmp_path / 'a "b" $c \\d 100%')
    home.create()
    home.vault.write_bytes(seal_vault(Secrets.generate(), b"a horse in the rain"))
    Path("phrase").write_text("a horse in the rain\n")
    return home


@pytest.fixture
def run_command(login_home: Home, capsys: pytest.CaptureFixture[str]) -> Run:
    def typed(*words: str) -> tuple[int, dict[str, Any]]:
        code = main(["--home", str(login_home.path), "--json", *words])
        return code, json.loads(capsys.readouterr().out)

    return typed
