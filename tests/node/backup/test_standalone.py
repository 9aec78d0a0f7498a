"""Backups of a node without a network: what they include, their receipts, and restoring after `keys import`."""

import shutil
from pathlib import Path
from unittest.mock import patch

import pytest

from node.backup.options import effective_config
from node.backup_destinations.registry import load_receipts
from tests.node.backup.machines import Machine, files_in, flip_a_bit

pytestmark = pytest.mark.component


def backed_up(machine: Machine) -> set[str]:
    return {session.hex() for session in load_receipts(machine.home.backups)[0].complete}


def test_recordings_are_included_unless_turned_off_or_left_to_a_network(machine: Machine, tmp_path: Path) -> None:
    machine.record()
    assert machine.backup().result["chunks"] == 1
    machine.record()
    template = machine.home.settings.read_text()
    machine.home.write_settings({"backup_chunks": False})
    assert (machine.backup().result["chunks"], len(backed_up(machine))) == (1, 1)
    machine.home.settings.write_text(template)
    machine.home.network.touch()
    assert machine.backup().result["chunks"] == 2
    (other := tmp_path / "other").mkdir()
    machine.home.write_settings({"backup_to": str(other)})
    assert (effective_config(machine.home).backup_chunks, machine.run("backup").result["chunks"]) == (True, 2)
    (small := tmp_path / "small").mkdir()
    machine.home.write_settings({"backup_to": str(small)})
    machine.run("backup", "--no-chunks")
    assert (machine.run("backup").result["chunks"], effective_config(machine.home).backup_chunks) == (0, False)


def test_receipt_follows_damage_repair_forget_and_an_emptied_destination(machine: Machine, disk: Path) -> None:
    first = machine.record()
    machine.backup()
    (chunk,) = disk.glob("*/chunks/*/*")
    second = machine.record()
    machine.backup()
    flip_a_bit(chunk)
    _, restored = machine.restore("new")
    assert (backed_up(restored), restored.backup().code, backed_up(restored)) == ({second}, 1, {second})
    assert (machine.backup("check", "--all").code, backed_up(machine)) == (1, {second})
    third = machine.record()
    newest = machine.backup().result["snapshot"]
    assert backed_up(machine) == {first, second, third}
    assert (machine.backup("forget", "--snapshot", newest).code, backed_up(machine)) == (0, {first, second})
    shutil.rmtree(disk)
    disk.mkdir()
    assert (machine.backup().code, backed_up(machine)) == (3, set())


@pytest.mark.parametrize("newer", ["import", "backup"])
def test_restore_after_key_import_keeps_the_newer_keys(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, newer: str
) -> None:
    (tmp_path / "passphrase").write_text("correct horse battery staple\n")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "passphrase"))
    old, new = machine.at("old"), machine.at("new")
    for node in (old, new):
        node.run("keys", "import", machine.home.vault)
    (new if newer == "import" else old).run("keys", "rotate")
    session = old.record()
    old.backup()
    with patch("node.backup.restores.restore._fetch_chunks", side_effect=KeyboardInterrupt):
        new.backup("restore", new.path)
    assert new.home.interrupted_restore()
    assert new.backup("restore", new.path).code == 0
    assert (new.plays(session), new.run("keys", "show").result["generations"]) == (True, 2)
    assert new.run("verify", "log").code == 0


def test_restore_refuses_a_directory_with_other_keys_or_with_sessions(machine: Machine) -> None:
    machine.record()
    machine.backup()
    stranger, used = machine.at("stranger"), machine.clone("used")
    stranger.run("init", "--insecure-plaintext-keys")
    shutil.rmtree(used.home.chunks)
    for node in (stranger, used):
        before = files_in(node.path).keys(), node.home.vault.read_bytes()
        assert machine.restore(node.path.name)[0].code == 2
        assert (files_in(node.path).keys(), node.home.vault.read_bytes()) == before
