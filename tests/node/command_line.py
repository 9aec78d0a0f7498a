"""Fixtures that run commands in a new data directory, with or without a recorded session."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from node.cli import main

Typed = Callable[..., tuple[int, dict[str, Any], str]]


@pytest.fixture
def passphrase(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A passphrase file."""
    file = tmp_path / "passphrase"
    file.write_text("correct horse battery staple\n")
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    monkeypatch.delenv("DISPLAY", raising=False)
    return file


@pytest.fixture
def typed(tmp_path: Path, passphrase: Path, capsys: pytest.CaptureFixture[str]) -> Typed:
    """A function that runs a command with --json in the test's data directory and returns (code, JSON, stderr)."""

    def type_it(*words: str | Path) -> tuple[int, dict[str, Any], str]:
        capsys.readouterr()
        code = main(["--home", str(tmp_path / "home"), "--json", *map(str, words)])
        output = capsys.readouterr()
        return code, json.loads(output.out.splitlines()[-1]) if output.out else {}, output.err

    return type_it


@pytest.fixture
def home(typed: Typed, tmp_path: Path) -> Path:
    code, _, _ = typed("init", "--insecure-plaintext-keys")
    assert code == 0
    return tmp_path / "home"


@pytest.fixture
def recorded(home: Path, typed: Typed, tmp_path: Path) -> str:
    """The ID of a recorded session with several chunks of raw data."""
    (tmp_path / "input").write_bytes(os.urandom(300_000))
    code, result, _ = typed("record", "--input", tmp_path / "input", "--chunk-bytes", "65536:131072")
    assert code == 0
    assert result["chunks"] >= 3
    session: str = result["session"]
    return session


def row_of(typed: Typed, session: str) -> dict[str, Any]:
    return next(row for row in typed("sessions")[1]["sessions"] if row["session"] == session)
