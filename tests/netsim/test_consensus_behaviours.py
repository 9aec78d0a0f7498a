"""A designer's own consensus adversary: the manual's example, each decision, and mistakes in the file."""

import json
import re
from pathlib import Path

import pytest

from netsim.__main__ import main

pytestmark = pytest.mark.component

SECTION = (Path(__file__).parents[2] / "docs/reference/simulator.md").read_text().partition("# Attack the consensus\n")
EXAMPLE = re.findall(r"```python\n(.*?)```", SECTION[2], re.S)[0]
HEAD = "from netsim.consensus.adversary import Adversary\nclass Mine(Adversary):\n    "
RUN = ["run", "agree-steady", "--nodes=4", "--minutes=60", "--option=hour_slots=3", "--option=report_slots=6"]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    monkeypatch.chdir(tmp_path)

    def run_with(source: str, *words: str) -> tuple[int, dict]:
        Path("fork.py").write_text(source)
        code = main([*(words or RUN), *["--behaviour=fork.py"] * bool(source), "--json"])
        return code, json.loads(capsys.readouterr().out)

    return run_with


def test_example_of_the_manual_replaces_honest_blocks(run) -> None:
    words = ("run", "agree-steady", "--nodes=4", "--minutes=300")
    (code, attacked), (_, control) = run(EXAMPLE, *words), run("", *words)
    assert (code, attacked["adversary"]["name"], control["adversary"]) == (0, "PrivateFork", None)
    assert attacked["forked"] > 10 > control["forked"]
    assert attacked["blocks"] == control["blocks"]
    assert run(EXAMPLE, *words, "--seeds=1")[1]["runs"][0]["digest"] == attacked["digest"]


@pytest.mark.long
def test_example_prints_what_the_manual_shows(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    Path("fork.py").write_text(EXAMPLE)
    command, *shown = re.findall(r"```console\n(.*?)```", SECTION[2], re.S)[0].splitlines()
    assert main(command.split()[2:]) == 0
    assert {*shown} - {"..."} <= {*capsys.readouterr().out.splitlines()}


def test_adversary_that_overrides_nothing_changes_nothing_and_proves_nothing(run) -> None:
    code, numbers = run(HEAD + "pass")
    assert (code, numbers["digest"]) == (1, run("")[1]["digest"])
    assert "no dishonest decisions of Mine" in numbers["broken"]["sentence"]


@pytest.mark.parametrize("test", ['== "blocks"', '!= "blocks"', 'in ("votes", "block")'])
def test_misspelt_kind_is_reported(test, tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    Path("fork.py").write_text(f"{HEAD}def accepts(self, record, sender, view): return record.kind {test}")
    assert main([*RUN, "--behaviour=fork.py"]) == 2
    assert "no record has the kind" in capsys.readouterr().err


def test_equivocation_gets_it_expelled(run) -> None:
    code, numbers = run(HEAD + "def equivocates(self, record, view): return True")
    assert (code, numbers["expelled"]) == (0, [3])


def test_half_of_the_voters_stop_finality_by_withholding_votes_and_blocks(run) -> None:
    source = "nodes = 2\n    def delay(self, record, peer, view): return None\n    def syncs(self, *_): return False"
    code, numbers = run(HEAD + source)
    assert (code, numbers["broken"]["check"], numbers["adversary"]["share_blocks"]) == (1, "Finalises", 0)
    assert not [*Path().glob("*.tape")], "a replay file could not repeat the run"


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("from netsim.rewards.strategies import Strategy\nclass Mine(Strategy): pass", "consensus.adversary.Adversary"),
        (HEAD + "def accepts(self, record, sender, view): return 1 // 0", "fork.py, line 3: ZeroDivisionError"),
        (HEAD + "def accepts(self, record, sender, view): pass", "Mine.accepts must return True or False"),
        (HEAD + "def delay(self, record, peer, view): return -1", "Mine.delay must return None or whole"),
        (HEAD + "def delays(self, record, peer, view): pass", "Mine.delays overrides nothing: rename it to delay"),
        (HEAD + "nodes = 4", "this run has voters for 3"),
        (HEAD + "pass\nclass Other(Mine): pass", "defines several adversaries"),
    ],
)
def test_mistake_in_the_file_is_a_usage_error(run, source: str, message: str) -> None:
    code, error = run(source)
    assert code == 2
    assert message in json.dumps(error)
