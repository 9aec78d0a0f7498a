"""A damaged or lost file is reported, and never costs the snapshot that can repair it."""

import os
import shutil
import subprocess

import pytest

from node.backup_destinations.outcomes import load_backup_status
from node.cli import main
from node.health.check_home import all_records, check_state_files, vault_file
from node.health.monitor import check_once
from node.sessions.storage.offload import OFFLOAD_POSITION
from node.wallet.child_keys import offer_keys
from pipeline.clock import wall_ms
from pipeline.programs import python_command
from tests.node.access.machine import add

pytestmark = pytest.mark.component


def halve(file):
    os.truncate(file, file.stat().st_size // 2)


def output_of(machine, *words):
    main(["--home", str(machine.path), *words])
    return machine.capsys.readouterr().out


@pytest.fixture
def good(machine):
    """The ID of a snapshot with an intact device."""
    add(machine.home, "laptop")
    return machine.backup().result["snapshot"]


@pytest.mark.parametrize(
    ("name", "damage", "code"), [("access", halve, 1), ("access", os.unlink, 0), ("config.toml", os.unlink, 0)]
)
def test_good_snapshot_stays_until_the_file_is_back(machine, good, name, damage, code):
    damage(file := machine.path / name)
    for _ in range(2):
        outcome = machine.backup()
        assert outcome.code == code
        assert str(file) in outcome.stderr
    assert machine.restore("newest")[0].code == code
    assert machine.backup("check", "--keys", machine.home.vault).code == code
    shutil.copy(machine.restore("earlier", "--snapshot", good)[1].path / name, file)
    outcome = machine.backup()
    assert (outcome.code, outcome.result["warnings"]) == (0, [])
    assert outcome.result["removed"]


def test_scheduled_backup_keeps_the_good_snapshot(machine, good, disk):
    machine.home.write_settings({"backup_to": str(disk)})
    halve(machine.home.access)
    with offer_keys(machine.secrets) as keys:
        command = python_command("node.health.upkeep_catalog", machine.path, "backup", keys)
        subprocess.run(command, pass_fds=(keys,), check=True)
    assert str(machine.home.access) in load_backup_status(machine.home.backups).trouble
    assert good in machine.snapshots()


@pytest.mark.usefixtures("good")
def test_lost_devices_raise_an_alert_while_access_is_off(machine):
    assert "are kept" in output_of(machine, "access", "off")
    machine.home.access.unlink()
    assert "are kept" not in output_of(machine, "access", "off")
    for _ in range(2):
        assert f"{machine.home.access} is missing" in check_once(machine.home, wall_ms()).firing["FileDamaged"].says


def change_keys(file):
    file.write_bytes(file.read_bytes().replace(b"manifests", b"aanifests"))


@pytest.mark.parametrize("damage", [halve, change_keys])
def test_check_of_the_records_finds_damage_that_recover_repairs(machine, damage):
    session = machine.record()
    damage(machine.home.store / "data.mdb")
    assert "FAIL  records" in output_of(machine, "doctor", "--offline")
    machine.run("recover")
    assert not [*all_records(machine.home)]
    assert machine.plays(session)


def test_doctor_says_what_it_leaves_to_scrub(machine):
    assert "ok    records: readable; `lucid-node scrub`" in output_of(machine, "doctor", "--offline")


@pytest.mark.parametrize("damage", [halve, os.unlink])
def test_remedy_for_the_vault_includes_the_backup(machine, damage):
    machine.record()
    damage(machine.home.vault)
    assert "restore a backup" in next(vault_file(machine.home)).message
    assert "lucid-node init" not in machine.run("extract", "last", "--out", machine.path / "out").stderr


def test_backup_and_its_check_say_that_keys_without_a_passphrase_are_left_out(machine, capsys, tmp_path):
    def printed(*words):
        capsys.readouterr()
        assert main(["--home", str(machine.path), *map(str, words)]) == 0
        return capsys.readouterr().out

    machine.record()
    for command in (("backup", *machine.to), ("backup", "check", *machine.to)):
        assert "a restore needs a key export" in printed(*command)
    (phrase := tmp_path / "phrase").write_text("correct horse battery")
    printed("keys", "change-passphrase", "--new-passphrase-file", phrase)
    assert "key export" not in printed("backup", *machine.to, "--passphrase-file", phrase)


def test_remedy_for_an_onion_key_includes_the_backup(machine):
    machine.home.onion.write_bytes(b"short")
    assert "restored backup" in next(check_state_files(machine.home)).message


@pytest.mark.parametrize(("start", "is_valid"), [("1.5", True), ("null", False)])
def test_offload_position_needs_a_time(tmp_path, start, is_valid):
    (file := tmp_path / "position").write_text(f'{{"last": "1:ab", "started_at": {start}}}')
    assert (OFFLOAD_POSITION.read(file) is not None) is is_valid


def test_nobody_is_advised_to_create_a_destination_in_the_data_directory(machine):
    assert machine.run("backup", "--to", machine.path / "x").result["error_id"] == "inside_data_directory"


def test_hold_says_what_it_did_and_why_nothing_matches(machine):
    machine.run("hold", session := machine.record())
    for expected in ("was released", "is not on hold"):
        assert expected in output_of(machine, "hold", session, "--release", "--reason", "settled")
    assert machine.run("hold", "--since", "2021-01-01", "--until", "2020-01-01").result["error_id"] == "dates_reversed"
    assert machine.run("hold", "--until", "2020-01-01").result["error_id"] == "session_not_found"
