"""The output of `restore`, given the daemon's result."""

from collections import defaultdict
from pathlib import Path

import pytest

from node.cli import main
from node.commands.storage import restore
from node.home.data_directory import Home


def test_empty_restore_points_to_the_chain_and_to_backups(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    monkeypatch.setattr(Home, "check", lambda _: None)
    monkeypatch.setattr(restore, "ask", lambda *_, **__: defaultdict(int, connected=1))
    assert main(["restore", "--all", "--home", str(tmp_path)]) == 0
    printed = capsys.readouterr().out
    assert "`lucid-node sessions --chain`" in printed
    assert "`lucid-node backup restore DIR`" in printed
