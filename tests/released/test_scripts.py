"""What scripts for 0.5.0 relied on, and no list of names shows."""

import shutil

import pytest

from netsim.__main__ import main as simulate
from node.api import ExcerptSelection
from node.cli import main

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
