"""What scripts for 0.5.0 relied on, and no list of names shows."""

import json
import shutil

import pytest

from netsim.__main__ import main as simulate
from node.api import ExcerptSelection
from node.cli import main
from tests.node.backup.machines import move_away

pytestmark = pytest.mark.component


@pytest.mark.parametrize("kind", ["zip", "gztar"])
@pytest.mark.parametrize(("beside", "code"), [("trail.jsonl", 0), ("trail.jsonl trail.txt", 1), ("facts.html", 1)])
def test_proof_packed_with_its_trail_is_no_exhibit(beside, code, kind, tmp_path):
    def lucid(*words):
        return main(["--home", str(tmp_path / "home"), *map(str, words)])

    (case := tmp_path / "case").mkdir()
    for name in beside.split():
        (case / name).write_text('{"k":"start"}\n')
    assert lucid("init", "--insecure-plaintext-keys") == lucid("record", "--input", __file__) == 0
    assert lucid("export", "last", "--with-chunks", "--out", case / "proof.tar") == 0
    assert lucid("verify", shutil.make_archive(str(case), kind, case)) == code


def test_selection_gives_its_spans_within_a_length():
    selection = ExcerptSelection(include=((1_000, 9_000),), withhold=((2_000, 3_000),))
    assert selection.within(5_000) == ((1_000, 2_000), (3_000, 5_000))


def test_rule_0_is_the_scenarios_own_rule(capsys):
    plans = []
    for options in ([], ["--option", "rule=0"]):
        assert simulate(["run", "agree-steady", "--plan", *options]) == 0
        plans.append(capsys.readouterr().out)
    assert plans[0] == plans[1]


@pytest.mark.parametrize("mode", ["--no-append-only", "--append-only"])
@pytest.mark.parametrize("restored_by", ["0.5.0", "0.6.0", "this release"])
def test_restore_drill_erases_nothing_from_the_real_backup(machine, disk, restored_by, mode):
    session, drill = machine.record(), machine.at("drill")
    assert machine.backup().code == 0
    original = move_away(machine)
    assert drill.backup("restore", drill.path, "--keys", original.home.vault).code == 0
    record = drill.home.backups / "trial-undecided"
    if restored_by == "0.5.0":
        record.write_bytes(b"")
    elif restored_by == "0.6.0":  # which has already taken it for the replacement
        fields = json.loads(record.read_bytes()) | {"withheld": []}
        del fields["last_started"]
        record.write_text(json.dumps(fields))
    assert drill.backup(mode).code == 0
    code, result, _ = drill.run("delete", "last", "--yes")
    (listed,) = (row for row in result["remains"] if session[:12] in row["what"])
    assert (code, "`lucid-node backup replace-original`" in listed["until"]) == (0, True)
    assert drill.backup(mode).code == 0
    assert original.restore("new")[1].plays(session)
    assert drill.run("backup", "replace-original", "--yes").result["deleted"] == [session]
    assert not original.restore("later")[1].plays(session)
    assert any(disk.glob("*/chunks/*/*")) == (mode == "--append-only")
