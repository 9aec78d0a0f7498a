"""Multi-seed batches: equivalence to single runs, failure reporting and significance of differences."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from netsim.__main__ import main
from netsim.results.batch import FILE, Batch, figures, merge_results
from netsim.results.batch_comparison import compare_batches, summarize
from netsim.results.comparison import leaves
from netsim.results.lines import format_with_table
from netsim.scenario_kinds import KINDS, kind_of
from tests.netsim.command_lines import QUICK, ROOT, without_host_metrics

WORDS = ["bootstrap", *QUICK]


def format_lines(compared) -> list[str]:
    return format_with_table(*summarize(compared))


@pytest.mark.component
def test_parallel_seeds_match_individual_runs(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", *WORDS, "--seed", "3", "--seeds", "3", "--jobs", "3", "--out", str(tmp_path), "--json"]) == 0
    together = json.loads(capsys.readouterr().out)
    assert together == json.loads((tmp_path / FILE).read_text())
    alone = []
    for seed in (3, 4, 5):
        assert main(["run", *WORDS, "--seed", str(seed), "--json"]) == 0
        alone.append(json.loads(capsys.readouterr().out))
        assert without_host_metrics(
            json.loads((tmp_path / f"seed-{seed}" / "result.json").read_text())
        ) == without_host_metrics(alone[-1])
    assert without_host_metrics(together) == without_host_metrics(merge_results(Batch(tuple(alone), partial=False)))
    assert together["seeds"] == [3, 4, 5]
    assert together["figures"]["messages"]["mean"] == 10
    assert main(["run", *WORDS, "--seeds", "2", "--jobs", "1"]) == 0
    said = capsys.readouterr().out
    assert "2 seeds: every invariant held" in said
    titles = [metric.title for metric in KINDS["overlay"].decides.values()]
    assert [line.strip().split("  ")[0] for line in said.splitlines()[2 : 2 + len(titles)]] == titles
    assert "more metrics: use --json to print them" in said


@pytest.mark.component
def test_failing_seed_is_reported_with_its_replay_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    from tests.netsim.command_lines import CUT_OFF

    (tmp_path / "mine.toml").write_text(CUT_OFF)
    assert main(["run", str(tmp_path / "mine.toml"), "--seeds", "2", "--out", str(tmp_path / "out")]) == 1
    said, told = capsys.readouterr()
    assert "BROKEN" in said
    assert f"To reproduce: lucid-netsim replay {tmp_path / 'out' / 'seed-2' / 'bootstrap-2.tape'}" in told
    numbers = json.loads((tmp_path / "out" / FILE).read_text())
    assert numbers["broken"] == {"1": "Directories", "2": "Directories"}
    assert len([*(tmp_path / "out").glob("seed-*/*.tape")]) == 2


@pytest.mark.component
@pytest.mark.real_start
def test_ctrl_c_keeps_completed_seeds(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "netsim", "run", *WORDS, "--seeds", "40", "--jobs", "1"]
    running = subprocess.Popen(
        [*command, "--out", str(tmp_path), "--json"], cwd=ROOT, stdout=subprocess.PIPE, start_new_session=True
    )
    deadline = time.monotonic() + 120
    while not (tmp_path / "seed-3").exists() and time.monotonic() < deadline:
        time.sleep(0.05)
    os.kill(running.pid, signal.SIGINT)
    out, _ = running.communicate(timeout=60)
    assert running.returncode == 3
    numbers = json.loads(out.splitlines()[-1])
    assert numbers["partial"] is True
    assert numbers["seeds"][:2] == [1, 2]
    assert len(numbers["seeds"]) < 40


def runs(*values: float, name: str = "hops", **more: Any) -> dict[str, Any]:
    """Build a batch result with one run per value of a single metric."""
    base = {"scenario": "s", "nodes": 5, "options": {}, "virtual_s": 60.0, "ok": True, "broken": None, "partial": False}
    made = [
        {**base, "seed": seed, name: value, "same": 1, "wall_s": value, **more} for seed, value in enumerate(values)
    ]
    return merge_results(Batch(tuple(made), partial=False))


def test_paired_seeds_detect_significant_difference() -> None:
    a = runs(*[10.0 + number % 3 for number in range(12)])
    b = runs(*[11.0 + number % 3 for number in range(12)])
    comparison = compare_batches(a, b)
    rows = {one.name: one for one in comparison.rows}
    assert (comparison.paired, comparison.needed, comparison.differ) == (True, None, [])
    assert rows["hops"].differs
    assert rows["hops"].ratio == pytest.approx(12 / 11)
    assert rows["same"].chance is None
    assert rows["wall_s"].chance is None  # host-dependent
    assert any(line.startswith("  hops") and line.endswith("differs") for line in format_lines(comparison))


def test_required_seed_count_is_reported_and_noise_is_not_significant() -> None:
    comparison = compare_batches(runs(1.0, 2.0, 3.0), runs(1.5, 2.5, 3.5))
    assert (comparison.needed, comparison.verdict) == (6, "inconclusive")
    assert "both sides need at least 6" in "\n".join(format_lines(comparison))
    scattered = compare_batches(runs(*range(12)), runs(*[float(11 - number) for number in range(12)]))
    assert scattered.verdict == "no difference found"


def test_configuration_differences_are_reported() -> None:
    a, b = runs(1.0), runs(2.0, 3.0, scenario="t", options={"x": 1}, virtual_s=90.0, broken={"check": "C"})
    comparison = compare_batches(a, b)
    assert comparison.differ == [
        "scenario: s and t",
        "option x: none and 1",
        "virtual seconds: 60 and 90",
        "seeds: 1 and 2",
        "in B, seed 0 failed C",
        "in B, seed 1 failed C",
    ]
    assert not comparison.paired
    assert "seeds are not paired" in format_lines(comparison)


def test_single_run_can_be_compared_with_batch(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    several = runs(1.0, 2.0)
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / FILE).write_text(json.dumps(several))
    (tmp_path / "b.json").write_text(json.dumps({**several["runs"][0], "digest": "d"}))
    assert main(["compare", str(tmp_path / "a"), str(tmp_path / "b.json"), "--json"]) == 0
    said = json.loads(capsys.readouterr().out)
    assert said["rows"]["hops"]["a"]["mean"] == 1.5
    assert main(["compare", str(tmp_path / "b.json"), str(tmp_path / "a")]) == 0
    assert "seeds are not paired" in capsys.readouterr().out


def test_only_common_metrics_are_kept_and_missing_counters_are_zero() -> None:
    a = {"seed": 1, "x": 2, "network": {"dials": 3}, "only": 5}
    b = {"seed": 2, "x": 4, "network": {"losses": 1}}
    assert figures([a, b]) == {"x": [2.0, 4.0], "network.dials": [3.0, 0.0], "network.losses": [0.0, 1.0]}


@pytest.mark.component
def test_key_metrics_exist_for_each_scenario_kind(capsys: pytest.CaptureFixture[str]) -> None:
    for words in (
        ["bootstrap", "--nodes", "4", "--minutes", "14"],
        ["durability", "--nodes", "8", "--minutes", "4320", "--option", "chunks=3", "--option", "liars=0"],
        ["agree-steady", "--nodes", "3", "--minutes", "300"],
        ["gossip-calm", "--nodes", "10"],
        ["poot-baseline", "--nodes", "5", "--minutes", "1200"],
    ):
        main(["run", *words, "--json"])
        values = dict(leaves(json.loads(capsys.readouterr().out)))
        missing = {*kind_of(words[0]).decides} - {*values}
        assert missing <= {"repair_h.mean"}, words  # present only after a repair
