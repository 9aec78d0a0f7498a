"""Epochs are shown as times if the network is known, and as numbers otherwise."""

import json
from pathlib import Path

import pytest

from node.cli import main
from node.commands.epochs import joined_epoch_formatter
from node.home.data_directory import Home
from node.text.console import format_time


@pytest.mark.component
def test_an_epoch_is_shown_as_its_start_time(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    home = Home(tmp_path / "home")
    file = str(tmp_path / "network")

    def run(*words: str) -> None:
        assert main(["--home", str(home.path), "--json", *words]) == 0

    run("init", "--insecure-plaintext-keys")
    assert joined_epoch_formatter(home)(3) == "epoch 3"
    options = ["--mode", "devnet", "--transport", "loopback", "--bootstrap", "/ip4/127.0.0.1/tcp/21098"]
    run("network", "create", "club", *options, "--out", file)
    run("network", "join", file)
    network = json.loads(capsys.readouterr().out.splitlines()[-1])
    start = network["created"] + 3 * network["hour_slots"] * network["slot_s"] * 1000
    assert joined_epoch_formatter(home)(3) == format_time(start)
    home.network.write_text("damaged")
    assert joined_epoch_formatter(home)(3) == "epoch 3"
