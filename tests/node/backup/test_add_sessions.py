"""Adding the sessions of a newer disk to a library that was restored from an older one."""

import errno
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.sessions.index.annotations import read_index
from node.sessions.read_home import open_for_reading
from tests.node.backup.machines import Machine, flip_a_bit

pytestmark = pytest.mark.component


def test_newer_disk_is_merged(machine: Machine, tmp_path: Path) -> None:
    deleted_here, deleted_there = machine.record(), machine.record()
    machine.backup()
    held, added, short_lived = machine.record(), machine.record(), machine.record()
    (newer := tmp_path / "newer").mkdir()
    _, library = machine.restore("library")
    for session, label in ((deleted_here, "forgotten label"), (added, "new label")):
        assert machine.run("label", session, label).code == 0
    assert machine.run("hold", held, "--reason", "case").code == 0
    machine.run("delete", deleted_there, short_lived, "--yes")
    replace(machine, to=("--to", newer)).backup()
    own = library.record()
    library.run("delete", deleted_here, "--yes")

    code, result, _ = library.run("backup", "add-sessions", "--from", newer)
    assert (code, result["added"], result["deleted"]) == (0, sorted([held, added]), [deleted_there])
    assert all(map(library.plays, (own, held, added)))
    assert not any(map(library.plays, (deleted_here, deleted_there, short_lived)))
    with open_for_reading(library.home.records) as reader:
        index = read_index(library.secrets.masters, [body for _, body in reader.scan("index")])
    assert [entry.label for entry in index.entries().values() if entry.label] == ["new label"]
    assert (library.run("delete", held, "--yes").code, library.run("scrub").code) == (1, 0)
    assert library.run("backup", "add-sessions", "--from", newer).result["added"] == []

    newer.rename(tmp_path / "unplugged")
    assert str(newer) in str(library.run("delete", added, "--yes").result["remains"])
    (tmp_path / "unplugged").rename(newer)
    assert library.run("backup", "--to", newer).code == 0


def test_interruption_and_damage_are_made_up_for(machine: Machine, disk: Path, monkeypatch) -> None:
    library, twin = machine.clone("library"), machine.clone("twin")
    session = machine.record()
    machine.backup()
    (chunk,) = disk.glob("*/chunks/*/*")
    other = twin.record()
    twin.backup()  # the newest snapshot lacks the first session
    words = ("backup", "add-sessions", "--from", disk)
    with monkeypatch.context() as patch:
        patch.setattr("node.store.chunks.files.ChunkFiles.put", Mock(side_effect=OSError(errno.ENOSPC, "full")))
        assert library.run(*words).code == 3
    flip_a_bit(chunk)
    code, result, _ = library.run(*words)
    assert (code, result["added"], result["chunks"]) == (1, [other, session], 1)
    flip_a_bit(chunk)
    assert (library.run(*words).code, library.plays(session)) == (0, True)


def test_deletions_of_a_trial_are_not_imported(machine: Machine, tmp_path: Path) -> None:
    session = machine.record()
    machine.backup()
    _, trial = machine.restore("trial", "--trial")
    trial.run("delete", session, "--yes")
    (own := tmp_path / "own").mkdir()
    assert trial.run("backup", "--to", own).code == 0
    assert (machine.run("backup", "add-sessions", "--from", own).code, machine.plays(session)) == (1, True)


def test_newer_master_key_is_asked_for(machine: Machine, disk: Path) -> None:
    library = machine.clone("library")
    assert machine.run("keys", "rotate").code == 0
    session = machine.record()
    machine.backup()
    code, _, errors = library.run("backup", "add-sessions", "--from", disk)
    assert (code, "keys import" in errors) == (3, True)
    assert library.run("keys", "import", "--update", machine.home.vault).code == 0
    assert library.run("backup", "add-sessions", "--from", disk).result["added"] == [session]
