"""Batches and sweeps run only what is missing, survive a failed run, and write one row per seed."""

import csv
import json
import os
import signal
from functools import partial
from pathlib import Path

import pandas as pd
import pytest

from netsim.__main__ import main
from netsim.results.live import RunProgress
from netsim.results.run import table
from netsim.runs import safety_search, tasks
from netsim.runs.executor import TaskFailure, Workers, run_all
from netsim.runs.tasks import Task, run_tasks
from tests.netsim.command_lines import REWARDS
from tests.netsim.failing_calls import half_done_until, run_block_unless
from tests.netsim.network_files import network_file

pytestmark = pytest.mark.component

BEHAVIOUR = """
import os, signal
from pathlib import Path
from netsim.rewards.strategies import Strategy

class Denier(Strategy):
    def begin_epoch(self, epoch):
        print("a designer's own output")
        if epoch == 1:
            for fate in sorted(Path().glob("fate-*"))[:1]:
                text = fate.read_text()
                fate.unlink()
                exec(text)

    def state(self, seen, *, fellow):
        return seen if fellow else None
"""
"""Each run uses up the first of the files `fate-*`, and executes it."""
KILLED = "os.kill(os.getpid(), signal.SIGKILL)"


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """Run a batch into `out`. Return the exit code, the result, stderr and the directories of the seeds that ran."""
    monkeypatch.chdir(tmp_path)
    Path("mine.toml").write_text(REWARDS)
    Path("mine.py").write_text(BEHAVIOUR)

    def simulate(*words):
        for receipt in Path("out").rglob("receipt.json"):
            os.utime(receipt, (0, 0))
        code = main(["run", "mine.toml", "--behaviour=mine.py", "--out=out", "--jobs=1", "--json", *words])
        out, err = capsys.readouterr()
        ran = sorted(str(path.parent)[4:] for path in Path("out").rglob("receipt.json") if path.stat().st_mtime)
        return code, json.loads(out.splitlines()[-1]), err, ran

    return simulate


def append(path, text):
    Path(path).write_text(Path(path).read_text() + text)


def test_killed_run_costs_only_itself_and_the_sweep_resumes(run, monkeypatch):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)  # it would hide a print that arrives after the error
    for number, fate in enumerate(("", KILLED, "raise ValueError('a;=1+1')", KILLED)):
        Path(f"fate-{number}").write_text(fate)
    words = ("--option=away=0,10,20", "--seeds=2")
    code, result, err, ran = run(*words)
    assert (code, result["verdict"], result["ok"]) == (3, "incomplete", False)
    assert ran == ["away-0/seed-1", "away-20/seed-1", "away-20/seed-2"]
    assert "away=0, seed 2 has no result: its process was killed, perhaps for lack of memory" in err
    assert "away=10, seed 1 has no result: mine.py, line 13: ValueError: a;=1+1" in err
    assert [(one["settings"]["away"], one["seed"]) for one in result["failed_runs"]] == [(0, 2), (10, 1), (10, 2)]
    assert json.loads(Path("out/sweep.json").read_text()) == result
    assert Path("out/report.html").read_text().count("has no result") == 3
    assert "Incomplete" in Path("out/away-0/report.html").read_text()
    assert {*pd.read_csv("out/sweep.csv")["away"]} == {0, 20}
    rows = pd.read_csv("out/runs.csv")
    assert [*rows.columns[:6]] == ["option.away", "seed", "verdict", "check", "error", "digest"]
    assert [*rows["verdict"].eq("incomplete")] == [*rows["cpu_s"].isna()] == [False, True, True, True, False, False]
    assert rows["error"][2].endswith("a;'=1+1")

    code, result, err, ran = run(*words)
    assert (code, result["failed_runs"]) == (0, [])
    assert ran == ["away-0/seed-2", "away-10/seed-1", "away-10/seed-2"]
    assert "using the stored results of 3 of 6 runs" in err
    rows = pd.read_csv("out/runs.csv")
    runs = [one for point in result["points"] for one in point["runs"]]
    assert rows[["option.away", "seed", "digest", "slots"]].to_numpy().tolist() == [
        [one["options"]["away"], one["seed"], one["digest"], one["slots"]] for one in runs
    ]
    assert run(*words)[1::2] == (result, [])


def test_batch_never_uses_a_result_of_other_inputs_or_code_or_a_damaged_one(run, monkeypatch):
    assert run("--seeds=1")[3] == ["seed-1"]
    assert run("--seeds=2")[3] == ["seed-2"]
    append("mine.toml", "# only a comment\n")
    assert run("--seeds=1")[3] == []
    changes = {
        "scenario": lambda: append("mine.toml", "away = 7\n"),
        "behaviour": lambda: append("mine.py", "# edited\n"),
        "result": lambda: os.truncate("out/seed-1/result.json", 100),
        "page": Path("out/seed-1/report.html").unlink,
        "receipt": lambda: os.truncate("out/seed-1/receipt.json", 100),
        "code": lambda: monkeypatch.setattr(tasks, "code_version", lambda: "another"),
    }
    for name, change in changes.items():
        change()
        code, result, _, ran = run("--seeds=1")
        assert (code, result["options"]["away"], ran) == (0, 7, ["seed-1"]), name


def test_batch_runs_again_after_its_network_file_has_changed(run):
    for slot_s in (60, 50):
        network_file(Path("ours.network"), slot_s=slot_s)
        _, result, _, ran = run("--seeds=1", "--network=ours.network")
        assert (result["options"]["slot_ms"], ran) == (1_000 * slot_s, ["seed-1"])


def test_result_of_another_command_is_kept(run):
    run("--seeds=1")
    code, result, _, ran = run("--seeds=2", "--nodes=5")
    assert (code, ran) == (2, [])
    assert "out/seed-1 contains the report of another run" in result["error"]


def test_batch_without_any_result_leaves_no_earlier_summary(run):
    run("--seeds=1")
    append("mine.py", "# edited\n")
    Path("fate-0").write_text(KILLED)
    code, result, _, _ = run("--seeds=1")
    assert (code, result["error"][:19]) == (3, "no run has a result")
    assert sorted(path.name for path in Path("out").iterdir()) == ["runs.csv", "seed-1"]
    assert [*pd.read_csv("out/runs.csv")["verdict"]] == ["incomplete"]


def test_replaced_result_leaves_none_of_its_files_but_keeps_others(tmp_path):
    def store(files):
        return run_tasks([Task("t", partial(tasks.ResultWithFiles, {"n": 1}, files), tmp_path)], Workers(1))

    (tmp_path / "notes.txt").touch()
    assert store({"old.tape": b""}) == store({"new.csv": b""}) == [{"n": 1}]
    assert {path.name for path in tmp_path.iterdir()} == {"notes.txt", "new.csv", "result.json", "receipt.json"}


def test_progress_counts_running_calls_by_their_cost(tmp_path, monkeypatch):
    def report(_progress, share, _detail):
        if share == 1 / 4 + 3 / 4 / 2:
            (tmp_path / "seen").touch()

    monkeypatch.setattr(RunProgress, "report", report)
    outcomes = {}
    calls = [(partial(signal.raise_signal, signal.SIGUSR1), 1), (partial(half_done_until, tmp_path / "seen"), 3)]
    assert run_all(calls, Workers(1), outcomes.__setitem__, str)
    assert outcomes[0] == TaskFailure("its process was ended by signal 10")
    assert outcomes[1].value is True


def test_failed_club_costs_only_itself(monkeypatch, capsys):
    monkeypatch.setattr(safety_search, "_run_block", partial(run_block_unless, 12))
    assert main(["safety", "--runs=13", "--json"]) == 3
    out, err = capsys.readouterr()
    result = json.loads(out)
    assert (result["runs"], result["ok"], result["happened"]) == (12, False, {"clubs": 12})
    assert [run["seed"] for run in result["failed_runs"]] == [12]
    assert "seed 12 has no result" in err


def test_text_in_a_table_is_no_formula(tmp_path):
    table(tmp_path / "t.csv", [{"=name": "=1+1", "number": -1}])
    assert [*csv.reader((tmp_path / "t.csv").read_text().splitlines())] == [["'=name", "number"], ["'=1+1", "-1"]]
