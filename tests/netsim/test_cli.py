"""The command line: exit codes, one-line errors, replay files, Ctrl-C and no progress output in a pipe."""

import json
import os
import pty
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from netsim.__main__ import COMMAND_TYPES, HANDLERS, main
from netsim.arguments import parser
from netsim.engine import replay
from netsim.engine.fault_types import Crash, Cut, Fault, Freeze, Heal, Restart
from netsim.engine.faults import InvalidPlanError, Plan, format_fault, without_empty_field
from netsim.results.comparison import faults_differ
from netsim.scenarios import from_file, named, recipe
from tests.netsim.command_lines import CUT_OFF, QUICK, ROOT


@pytest.fixture
def scenario_file(tmp_path: Path) -> Path:
    path = tmp_path / "mine.toml"
    path.write_text(CUT_OFF)
    return path


def test_list_shows_every_scenario_with_options(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["list", "--json"]) == 0
    rows = {row["name"]: row for row in json.loads(capsys.readouterr().out)["scenarios"]}
    assert {"bootstrap", "churn", "partition", "burst", "bootstrap-gone", "eclipse", "sybil-flood", "spam"} <= set(rows)
    assert rows["churn"]["options"]["rate"] == 20
    assert main(["list"]) == 0
    said = capsys.readouterr().out
    assert all(name in said for name in rows)
    assert "lucid-netsim explain SCENARIO" in said


@pytest.mark.component
def test_successful_run_prints_summary_and_no_progress_in_pipe(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "bootstrap", *QUICK]) == 0
    out, err = capsys.readouterr()
    assert err == ""
    assert out.startswith("bootstrap, 8 nodes, seed 1: every invariant held\n")
    assert "60 of 60 lookups found their node" in out


@pytest.mark.parametrize(
    ("words", "code", "sentence"),
    [
        (["run", "bootstrp"], 2, "there is no scenario bootstrp: did you mean `bootstrap`?"),
        (["run", "bootstrap", "--option", "speed=9"], 2, "has no option speed"),
        (["run", "bootstrap", "--option", "messages=many"], 2, "messages must be a number, not many"),
        (["run", "bootstrap", "--nodes", "1"], 2, "at least 2 nodes, not 1"),
        (["run", "bootstrap", "--seed", str(1 << 63)], 2, "must be a signed 64-bit integer"),
        (["compare", "nowhere", "nowhere"], 3, "nowhere cannot be read: no such file or directory"),
        (["compare", "README.md", "README.md"], 3, "README.md is not JSON"),
        (["run", "nowhere.toml"], 3, "nowhere.toml cannot be read: no such file or directory"),
        (["replay", "/dev/zero"], 3, "/dev/zero is a device, not a valid replay file"),
        (["compare", "/dev/zero", "/dev/zero"], 3, "/dev/zero is a device"),
        (["what-if", "/dev/zero"], 3, "/dev/zero is a device"),
        (["run", "/dev/zero.toml"], 3, "/dev/zero.toml cannot be read"),
        (["replay", "nowhere.tape"], 3, "nowhere.tape cannot be read: no such file or directory"),
    ],
)
def test_invalid_input_prints_one_line_on_stderr(
    words: list[str], code: int, sentence: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    assert main(words) == code
    out, err = capsys.readouterr()
    assert out == ""
    assert err.startswith("lucid-netsim: ")
    assert err.count("\n") == 1
    assert sentence in err


@pytest.mark.parametrize(
    "words",
    [
        ["run", "bootstrap", "--nodes", "many"],
        ["run", "bootstrap", "--nodes", "0"],
        ["run", "bootstrap", "--option", "messages"],
        ["fly"],
    ],
)
def test_malformed_command_line_is_rejected(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as refused:
        main(words)
    assert refused.value.code == 2
    assert capsys.readouterr().err.splitlines()[-1].startswith("lucid-netsim")


def test_run_requires_scenario_except_with_example(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run"]) == 2
    assert "choose one from `lucid-netsim list`" in capsys.readouterr().err
    assert main(["run", "--example"]) == 0
    (tmp_path / "mine.toml").write_text(capsys.readouterr().out)
    assert from_file(tmp_path / "mine.toml")[0] == named("bootstrap")


def test_contradictory_fault_plan_is_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "heal.toml"
    path.write_text(
        '[[faults.heal]]\nname = "x"\nat = 5\n[[faults.cut]]\nname = "x"\nat = 9\nsources=[0]\ntargets=[1]\n'
    )
    assert main(["run", str(path)]) == 2
    assert capsys.readouterr().err == "lucid-netsim: Heal at 5 ms: there is no cut x to heal at that time\n"


def crash_file(directory: Path, *times: int) -> str:
    """Write a scenario file in which node 5 crashes at each of the times, and return its path."""
    path = directory / "crash.toml"
    path.write_text("".join(f"[[faults.crash]]\nnode = 5\nat = {at}\ndown_ms = 20000\n" for at in times))
    return str(path)


def test_fault_after_end_of_run_is_invalid_plan(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", crash_file(tmp_path, 840_001), *QUICK]) == 2
    out, err = capsys.readouterr()
    assert out == ""
    assert err.startswith("lucid-netsim: Crash at 840001 ms: the run ends earlier, at 840000 ms: lower `at`")


def test_late_fault_only_warns_if_its_kind_also_happens_earlier(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", crash_file(tmp_path, 60_000, 24_000_000), *QUICK]) == 0
    assert capsys.readouterr().err.startswith("lucid-netsim: warning: Crash at 24000000 ms: the run ends earlier")


LATE = 10**12


@pytest.mark.parametrize(
    ("name", "options", "faults", "is_valid"),
    [
        ("bootstrap", {}, (Crash(5, 3_600_000),), True),
        ("bootstrap", {}, (Crash(5, 90_000), Freeze(4, LATE, 9)), False),
        ("bootstrap", {}, (Crash(5, 90_000), Restart(5, LATE)), False),
        ("bootstrap", {}, (Crash(4, 90_000, 9), Crash(5, 90_000), Restart(5, LATE)), True),
        ("bootstrap", {}, (Cut("a", 9, (0,), (1,), 9), Cut("b", 9, (2,), (3,)), Heal("b", LATE)), True),
        ("churn", {}, (Crash(5, LATE),), True),
        ("agree-steady", {}, (Crash(5, LATE),), False),
        ("agree-dead", {}, (Crash(5, LATE),), True),
        ("durability", {}, (Crash(5, LATE),), False),
        ("durability", {"away": "5"}, (Crash(5, LATE),), True),
    ],
)
def test_late_fault_is_rejected_only_if_run_could_not_pass(
    name: str, options: dict[str, str], faults: tuple[Fault, ...], *, is_valid: bool
) -> None:
    if is_valid:
        assert set(faults) <= set(recipe(named(name), 20, 1, None, options, Plan(faults)).plan.faults)
    else:
        with pytest.raises(InvalidPlanError, match="the run ends earlier"):
            recipe(named(name), 20, 1, None, options, Plan(faults))


@pytest.mark.usefixtures("without_png")
def test_crash_before_node_starts_prints_unit_of_times(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", crash_file(tmp_path, 240), *QUICK, "--out", str(tmp_path / "out")]) == 1
    assert "a planned fault had no effect: check its times, which are milliseconds" in capsys.readouterr().err


def test_comparison_omits_empty_torn_field() -> None:
    faults = [format_fault(Crash(5, 7)), format_fault(Crash(6, 7, torn="half"))]
    assert faults_differ({}, {"faults": faults}) == [
        "fault only in B: crash: node = 5, at = 7, down_ms = 0",
        "fault only in B: crash: node = 6, at = 7, down_ms = 0, torn = half",
    ]


def test_unwritable_output_directory_fails_before_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(*_: object) -> None:
        raise AssertionError("it is run, for nothing")

    monkeypatch.setattr("netsim.runs.single.perform", run)
    (tmp_path / "file").touch()
    assert main(["run", "bootstrap", *QUICK, "--out", str(tmp_path / "file" / "report")]) == 3
    out, err = capsys.readouterr()
    assert out == ""
    assert err.count("\n") == 1
    assert "a part of the path is a file, not a directory" in err


@pytest.mark.component
@pytest.mark.usefixtures("without_png")
def test_failure_is_shrunk_saved_and_replays_exactly(
    scenario_file: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    out = tmp_path / "report"
    assert main(["run", str(scenario_file), "--out", str(out), "--shrink", "10", "--json"]) == 1
    said, err = capsys.readouterr()
    numbers = json.loads(said.splitlines()[-1])
    assert not numbers["ok"]
    assert numbers["broken"]["check"] == "Directories"
    assert "1 of 3 faults suffice" in err
    assert "\n  cut: name = forever, at = " in err
    assert all(without_empty_field(line) in (out / "report.md").read_text() for line in numbers["faults"])
    path = out / "bootstrap-1.tape"
    assert f"lucid-netsim replay {path}" in err
    kept = replay.read(path, COMMAND_TYPES)
    assert [fault.name for fault in kept.recipe.plan.faults] == ["forever"]  # type: ignore[union-attr]
    assert main(["replay", str(path), "--json"]) == 1
    result = json.loads(capsys.readouterr().out)
    assert result["digest"] == kept.digest
    assert result["sentence"] == kept.broken.sentence
    assert main(["replay", str(path)]) == 1
    assert re.search(rf"violation on node {kept.broken.node} after \d\d minutes:", capsys.readouterr().out)


@pytest.mark.component
@pytest.mark.usefixtures("without_png")
def test_unshrunk_replay_file_reproduces_original_run(
    scenario_file: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["run", str(scenario_file), "--json"]) == 1
    numbers = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert main(["replay", "bootstrap-1.tape", "--json", "--out", "seen"]) == 1
    result = json.loads(capsys.readouterr().out)
    assert result["digest"] == numbers["digest"]
    assert (result["check"], result["now"], result["node"]) == tuple(
        numbers["broken"][key] for key in ("check", "now", "node")
    )
    again = json.loads(Path("seen/result.json").read_text())
    assert (again["digest"], again["command"]) == (result["digest"], "lucid-netsim replay bootstrap-1.tape")
    assert 'class="player"' in Path("seen/report.html").read_text()

    head, _, body = Path("bootstrap-1.tape").read_bytes().partition(b"\n")
    header = json.loads(head)
    for change, sentence in (
        ({"lucid_tape": 99}, "is a replay file of version 99, but this program reads version 1"),
        ({"code": "00" * 32, "commit": ""}, "was written by different code (00000000)"),
    ):
        Path("other.tape").write_bytes(json.dumps(header | change).encode() + b"\n" + body)
        assert main(["replay", "other.tape"]) == 3
        err = capsys.readouterr().err
        assert err.count("\n") == 1
        assert sentence in err


@pytest.mark.component
@pytest.mark.real_start
def test_ctrl_c_writes_report_marked_partial(tmp_path: Path) -> None:
    """The test uses a terminal because the progress output signals that the run has started."""
    ours, theirs = pty.openpty()
    words = [sys.executable, "-m", "netsim", "run", "bootstrap", "--nodes", "30", "--minutes", "6000", "--json"]
    with subprocess.Popen([*words, "--out", str(tmp_path)], cwd=ROOT, stdout=subprocess.PIPE, stderr=theirs) as run:
        os.close(theirs)
        shown = b""
        while b"events" not in shown:
            shown += os.read(ours, 1024)
        run.send_signal(signal.SIGINT)
        out, _ = run.communicate(timeout=60)
        assert run.returncode == 3
    os.close(ours)
    numbers = json.loads(out.splitlines()[-1])
    assert numbers["partial"]
    assert not numbers["ok"]
    assert 0 < numbers["virtual_s"] < 6000 * 60
    assert json.loads((tmp_path / "result.json").read_text()) == numbers
    assert "Interrupted: these are partial results" in (tmp_path / "report.md").read_text()
    assert not list(tmp_path.glob("*.tape"))


@pytest.mark.parametrize("command", HANDLERS)
def test_help_examples_parse(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parser(HANDLERS).parse_args([command, "--help"])
    examples = capsys.readouterr().out.partition("examples:\n")[2].splitlines()
    assert examples
    for example in examples:
        program, *arguments = example.partition(">")[0].split()
        assert program == "lucid-netsim"
        assert parser(HANDLERS).parse_args(arguments).does is HANDLERS[command]


def test_empty_scenario_file_is_pointed_out(tmp_path, capsys) -> None:
    (file := tmp_path / "unsaved.toml").write_text("# to do\n")
    assert main(["run", str(file), "--plan"]) == 0
    assert "unsaved.toml sets nothing, so the scenario is bootstrap" in capsys.readouterr().err


@pytest.mark.parametrize("options", [["--plan"], ["--nodes", "5,6"]], ids=["run", "sweep"])
def test_time_without_a_unit_is_pointed_out(tmp_path, capsys, monkeypatch, options) -> None:
    monkeypatch.setattr("netsim.__main__._run_sweep", lambda *_: 0)  # the warning precedes the runs
    file = tmp_path / "leave.toml"
    file.write_text('base = "agree-steady"\nnodes = 5\n[[faults.gone]]\nnodes = [3]\nat = 20\n')
    assert main(["run", str(file), *options]) == 0
    assert 'at = 20 counts milliseconds: for minutes, write "20m"' in capsys.readouterr().err
