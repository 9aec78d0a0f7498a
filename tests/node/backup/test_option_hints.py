"""The errors of the backup commands suggest the option that fixes them, under its current name."""

from dataclasses import replace
from pathlib import Path

import pytest

from node.backup.storage.vaults import store_vault
from node.backup_destinations.repository import SnapshotSeries
from node.objectstore.backends import DirectoryObjectStore
from node.wallet.vault import seal_vault
from tests.node.backup.machines import Machine


@pytest.mark.parametrize(("command", "option"), [("list", "--from"), ("check", "--from"), ("unlock", "--to")])
def test_missing_destination_names_the_option_of_the_command(machine: Machine, command: str, option: str) -> None:
    assert f"a bucket with {option}," in replace(machine, to=()).backup(command).stderr


def test_directory_without_a_backup_suggests_checking_the_path(machine: Machine) -> None:
    assert "check the path" in machine.backup("list").stderr


def test_errors_about_vaults_suggest_node_and_keys(
    machine: Machine, disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = machine.at("other")
    assert other.run("init", "--insecure-plaintext-keys").code == 0
    for secrets in (machine.secrets, other.secrets):
        store_vault(SnapshotSeries.of(secrets), DirectoryObjectStore(disk), seal_vault(secrets, b"right"))
    phrase = tmp_path / "phrase"
    phrase.write_text("right")
    phrase.chmod(0o600)
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(phrase))
    assert "with --node" in machine.backup("list").stderr
    assert "check --node" in machine.backup("list", "--node", "unknown").stderr

    phrase.write_text("wrong")
    listing = ("list", "--node", SnapshotSeries.of(machine.secrets).name)
    assert "--keys" not in machine.backup(*listing).stderr
    assert "give them with --keys" in machine.backup(*listing, "--keys-file", machine.home.vault).stderr
