"""Two automatic disks at separate mount points: commands reach both, and say what became of each."""

import shlex
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.backup.passphrase import replace_passphrase
from node.backup.upkeep import BACKUP, BACKUP_DISKS
from node.backup.upkeep_jobs import back_up_job
from node.cli import main
from node.health.status import protection_status
from node.home import disks
from tests.node.backup.machines import Machine, files_in, flip_a_bit, listed, swap
from tests.node.hints import hints_in

pytestmark = pytest.mark.component


@pytest.fixture
def red(machine: Machine, disk: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The second disk, which the snapshot on Blue (`disk`) does not know. Only Red's file system has a UUID."""
    second = disk.with_name("second")
    monkeypatch.setattr(disks, "is_same_disk", lambda *_paths: False)
    monkeypatch.setattr(disks, "mounted_disks", list)
    monkeypatch.setattr(disks, "volume_id", lambda path: "red" if path == second else "")
    machine.record()
    for path, name in ((disk, "Blue"), (second, "Red")):
        assert machine.run("backup", "add", path, "--name", name).code == 0
    return second


def test_commands_reach_or_name_both_disks(machine: Machine, red: Path) -> None:
    flip_a_bit(next(red.glob("*/chunks/*/*")))
    code, result, _ = machine.run("backup", "check", "--all")
    assert (code, result["ok"], result["place"]) == (1, False, str(red))
    assert {row["name"]: row["ok"] for row in result["destinations"]} == {"Blue": True, "Red": False}
    machine.run("backup", "add-sessions", "--from", "Red")
    assert listed(machine, "sessions") == {"Blue": 1, "Red": 0}
    for words in (["unlock"], ["list", "--keys", str(machine.home.vault)]):
        assert [row["name"] for row in machine.run("backup", *words).result["destinations"]] == ["Blue", "Red"]
    assert "--to Red" in machine.run("backup", "forget", "--before", "now").stderr
    assert "did you mean Blue?" in machine.run("backup", "list", "--from", "Bleu").stderr
    machine.run("note", "last", "private")
    main(["--home", str(machine.path), "note", "last", "private", "--remove"])
    assert "snapshots keep the note" in machine.capsys.readouterr().out


def test_job_reports_a_disk_that_was_away_at_its_start_or_end(machine: Machine, red: Path, tmp_path: Path) -> None:
    probed, away = BACKUP_DISKS.find(machine.home, machine.home.config(), 0), tmp_path / "away"

    def missed(move_from: Path, move_to: Path) -> list[str]:
        outcome = back_up_job(
            machine.home, machine.secrets, lambda *_: move_from.exists() and move_from.rename(move_to), None
        )
        return [*BACKUP.missed_disks(probed, outcome)]

    assert missed(away, red) == []
    machine.record()
    assert missed(red, away) == [str(red)]
    machine.record()
    assert missed(away, red) == [str(red)]
    assert missed(away, red) == []


def test_wiped_disk_protects_nothing_until_the_advice_is_followed(machine: Machine, red: Path) -> None:
    shutil.rmtree(red)
    code, result, _ = machine.run("backup")
    assert (code, result["skipped"], listed(machine, "sessions")["Red"]) == (0, ["Red"], 1), "it is only away"
    red.mkdir()
    back_up_job(machine.home, machine.secrets, Mock(), None)
    assert listed(machine, "sessions") == {"Blue": 1, "Red": 0}
    retire, add = hints_in(protection_status(machine.home)["backup_warnings"]["backup.check_failed"])
    for words in ([], ["check"], ["--to", "Red", "--init"], ["--to", str(red)], ["add", str(red), "--name", "Red"]):
        code, _, stderr = machine.run("backup", *words)
        assert (code > 1, hints_in(stderr), files_in(red)) == (True, [retire, add], {})
    assert [machine.run(*shlex.split(command)[1:]).code for command in (f"{retire} --yes", add)] == [0, 0]
    assert listed(machine, "sessions") == {"Blue": 1, "Red": 1}
    assert protection_status(machine.home)["backup_warnings"] == {}


def test_init_spares_a_mount_point_and_stays_automatic(
    machine: Machine, disk: Path, red: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    swap(disk, "blue")
    swap(red, "wiped")
    monkeypatch.setattr(disks, "is_same_disk", lambda path, _other: path == disk)
    assert "--init" not in machine.run("backup").stderr
    assert (machine.run("backup", "--init").code, machine.backup("--init").code, files_in(disk)) == (2, 3, {})
    assert "retire Red --destroyed" in machine.run("backup", "--to", red, "--init").stderr
    assert listed(machine, "automatic")["Disk 1"]


@pytest.mark.parametrize("is_known", [False, True])
def test_added_sessions_are_backed_up_where_they_came_from(machine: Machine, red: Path, is_known: bool) -> None:
    if is_known:
        machine.backup()
    machine.record()
    machine.run("backup", "--to", "Red")
    _, new = machine.restore("new")
    assert new.run("backup", "add-sessions", "--from", red).code == 0
    assert (listed(new, "sessions"), listed(new, "automatic")["Red"]) == ({"Blue": 1, "Red": 2}, True)
    assert protection_status(new.home)["protection"]["backed_up"] == 2


def test_disk_that_missed_a_new_passphrase_says_so(machine: Machine, red: Path, tmp_path: Path) -> None:
    replace_passphrase(machine.home, None, b"the earlier one")
    away = red.rename(tmp_path / "away")
    replace_passphrase(machine.home, b"the earlier one", b"the later one")
    assert listed(machine, "old_passphrase") == {"Blue": False, "Red": True}
    away.rename(red)
    (file := tmp_path / "phrase").write_text("the later one")
    code, _, stderr = machine.run("backup", "restore", tmp_path / "new", "--from", red, "--passphrase-file", file)
    assert (code, "the earlier one opens it" in stderr) == (3, True)
    machine.run("backup", "--passphrase-file", file)
    assert listed(machine, "old_passphrase") == {"Blue": False, "Red": False}
