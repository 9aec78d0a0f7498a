"""A designer's own behaviours: the manual's example, mistakes in the file, and who may load code."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from netsim.__main__ import main
from netsim.engine import replay
from netsim.engine.checks import Broken
from netsim.engine.faults import Plan
from netsim.rewards.cases import stage
from netsim.rewards.economy import Economy
from netsim.scenarios import named, recipe

pytestmark = pytest.mark.component

MANUAL = (Path(__file__).parents[2] / "docs/reference/simulator.md").read_text()
EXAMPLE = re.findall(r"```python\n(.*?)```", MANUAL.partition("# Add your own behaviour\n")[2], re.S)[0]
HEAD = "from netsim.rewards.strategies import Strategy\nclass Mine(Strategy):\n    "
RUN = ["run", "poot-collude", "--nodes=4", "--minutes=400", "--behaviour=mine.py", "--json"]
RUN += [f"--option={option}" for option in ("hour_slots=3", "era_hours=3", "report_slots=6", "colluders=2")]


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_example_of_the_manual_runs_alone_and_in_a_batch(capsys: pytest.CaptureFixture[str]) -> None:
    Path("mine.py").write_text(EXAMPLE)
    assert main([*RUN, "--seed=2"]) == 0
    alone = json.loads(capsys.readouterr().out)
    (row,) = alone["table"]
    assert row["strategy"] == "NightDenier"
    assert row["startup_ratio"] != row["startup_control_ratio"]
    assert "--behaviour mine.py" in alone["command"]
    assert main([*RUN, "--seed=2", "--seeds=1"]) == 0
    assert json.loads(capsys.readouterr().out)["runs"][0]["table"] == [row]


def test_example_costs_an_honest_node_credits() -> None:
    Path("mine.py").write_text(EXAMPLE)
    # Reports take up to ten slots to arrive, and must not expire first.
    options = {"hour_slots": "3", "report_slots": "12", "colluders": "2", "away": "0"}
    staged = stage(replace(recipe(named("poot-collude"), 3, 1, 400, options, Plan()), behaviour="mine.py"))
    credited = []
    for case in staged.simulations:
        economy = Economy(1, case.operators, staged.spec, staged.slots, 0, rules_2_era=0)
        economy.run(staged.slots)
        credited.append(economy.state.checkpoint.tally.sums[economy.server].work)
    control, denied = credited
    assert 0.4 * control < denied < 0.75 * control


@pytest.mark.parametrize(
    ("source", "code", "message"),
    [
        ("x = 1", 2, "defines no behaviour"),
        ("class", 2, "SyntaxError"),
        ("raise SystemExit(0)", 2, "mine.py, line 1: SystemExit"),
        (HEAD + "def state(self, seen, *, fellow): return 1 // 0", 2, "mine.py, line 3: ZeroDivisionError"),
        (HEAD + "def state(self, seen, *, fellow): return seen._replace(uptime=1001)", 2, "Mine.state must"),
        (HEAD + "def assemble(self, stated, needed): return [stated[0][0]] * 9", 2, "Mine.assemble must"),
        (HEAD + "def includes(self, *, fellow): pass", 2, "Mine.includes must"),
        (HEAD + "def choose_proposer(self, drawn, look): return b'x'", 2, "Mine.choose_proposer must"),
        (HEAD + "overclaim = -1", 2, "Mine.overclaim must"),
        (HEAD + "def staet(self, seen, *, fellow): pass", 2, "Mine.staet overrides nothing: rename it to state"),
        (HEAD + "def helper(self): pass", 1, "no dishonest decisions of Mine"),
    ],
)
def test_mistake_in_the_file_is_named(source: str, code: int, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("mine.py").write_text(source)
    assert main(RUN) == code
    assert message in capsys.readouterr().out


def test_only_the_command_line_of_a_scenario_with_an_attacker_loads_code() -> None:
    Path("mine.py").write_text("import pathlib\npathlib.Path('loaded').touch()")
    for table in ("", "[options]", "[[faults.crash]]"):
        Path("mine.toml").write_text(f'base = "poot-collude"\n{table}\nbehaviour = "mine.py"\n')
        assert main(["run", "mine.toml"]) == 2
    for scenario in ("churn", "poot-baseline"):
        assert main(["run", scenario, "--behaviour=mine.py"]) == 2
    what = replace(recipe(named("poot-collude"), 5, 1, None, {}, Plan()), behaviour="mine.py")
    replay.write(Path("tape"), replay.Tape(what, Broken("Check", 0, -1, ""), ""))
    assert not replay.read(Path("tape")).recipe.behaviour
    assert not Path("loaded").exists()
    main(RUN)
    assert Path("loaded").exists()
