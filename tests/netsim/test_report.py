"""A run's output directory: all files exist, are well-formed and agree with each other."""

import csv
import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import pytest

from netsim.__main__ import main

KEYS = {
    *("scenario", "seed", "nodes", "options", "faults", "virtual_s", "partial", "ok", "broken", "digest", "command"),
    *("verdict", "findings", "affected", "network_create", "network_spec", "faults_skipped"),
    *(
        "events",
        "events_per_s",
        "wall_s",
        "cpu_s",
        "load",
        "peak_mb",
        "up",
        "adversaries",
        "bytes_per_node_s",
        "network",
        "facts",
        "rejected",
    ),
    *("messages", "deliveries", "entries_missing", "delivery_ms", "signature_checks", "signatures_reused"),
    *(
        "look_ups",
        "look_ups_found",
        "look_ups_without_answer",
        "look_ups_unfinished",
        "look_up_hops",
        "look_up_queries",
        "look_up_ms",
    ),
    *("target_look_ups", "target_look_ups_found"),
}
FIGURES = ("delivery", "look_ups", "hops", "replicas", "network", "traffic", "load")
WORDS = ["run", "sybil-flood", "--nodes", "15", "--seed", "6", "--minutes", "14", "--option", "messages=12"]


def rows(path: Path) -> list[dict[str, str]]:
    with path.open(newline="") as table:
        return list(csv.DictReader(table))


@pytest.fixture(scope="module")
def report_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("report")
    assert main([*WORDS, "--out", str(path)]) == 0
    return path


@pytest.fixture
def numbers(report_dir: Path) -> dict[str, Any]:
    loaded: dict[str, Any] = json.loads((report_dir / "result.json").read_text())
    return loaded


@pytest.mark.component
def test_output_directory_contains_only_report_files(report_dir: Path) -> None:
    figures = {f"{name}.{kind}" for name in FIGURES for kind in ("svg", "png")}
    tables = {"samples.csv", "look_ups.csv", "latencies.csv", "nodes.csv"}
    assert {path.name for path in report_dir.iterdir()} == figures | tables | {
        "report.html",
        "report.md",
        "result.json",
    }
    for name in FIGURES:
        assert (report_dir / f"{name}.png").read_bytes().startswith(b"\x89PNG\r\n\x1a\n")
        assert ET.parse(report_dir / f"{name}.svg").getroot().tag == "{http://www.w3.org/2000/svg}svg"


@pytest.mark.component
def test_result_json_has_expected_keys(numbers: dict[str, Any]) -> None:
    assert set(numbers) == KEYS
    assert (numbers["scenario"], numbers["seed"], numbers["nodes"], numbers["adversaries"]) == ("sybil-flood", 6, 15, 3)
    assert numbers["ok"]
    assert not numbers["partial"]
    assert numbers["options"]["messages"] == 12
    assert numbers["messages"] == 13  # the target publishes one itself
    assert numbers["deliveries"] == 13 * 12
    assert numbers["entries_missing"] == 0


@pytest.mark.component
def test_csv_tables_agree_with_result_json(report_dir: Path, numbers: dict[str, Any]) -> None:
    looked = rows(report_dir / "look_ups.csv")
    assert len(looked) == numbers["look_ups"] == 200
    assert sum(row["found"] == "True" for row in looked) == numbers["look_ups_found"]
    delivered = sum(int(row["deliveries"]) for row in rows(report_dir / "latencies.csv"))
    assert delivered + numbers["messages"] == numbers["deliveries"]  # no delivery to the author
    samples = rows(report_dir / "samples.csv")
    assert float(samples[-1]["at_s"]) <= numbers["virtual_s"]
    assert int(samples[-1]["events"]) <= numbers["events"]
    assert int(samples[-1]["up"]) == 12
    loads = rows(report_dir / "nodes.csv")
    assert sum(int(row["events"]) for row in loads) == numbers["events"]
    received = [float(row["bytes_in_per_s"]) for row in loads]
    assert numbers["load"]["bytes_in_per_s"]["max"] == pytest.approx(max(received), abs=0.1)
    assert sum(received) / 15 == pytest.approx(numbers["bytes_per_node_s"], abs=0.1)
    spent = [float(row["cpu_ms_per_hour"]) for row in loads]
    assert min(spent) > 0
    assert sum(spent) * numbers["virtual_s"] / 3600 / 1000 < numbers["cpu_s"]  # state machines use part of the total


@pytest.mark.component
def test_report_describes_run_and_command_to_reproduce_it(
    report_dir: Path, numbers: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    text = (report_dir / "report.md").read_text()
    assert text.startswith("# sybil-flood: 15 nodes, seed 6\n")
    assert "**Every invariant held.**" in text
    assert numbers["digest"] in text
    assert all(f"![{name}]({name}.svg)" in text for name in FIGURES)
    assert f"    {numbers['command']}\n" in text
    assert main([*shlex.split(numbers["command"])[1:], "--json"]) == 0
    again = json.loads(capsys.readouterr().out)
    assert again["digest"] == numbers["digest"]
    assert again["load"]["cpu_ms_per_hour"] is None  # measured only when a report is written


@pytest.mark.component
def test_report_of_empty_run_explains_missing_data(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["run", "bootstrap", "--nodes", "2", "--minutes", "14"]
    assert main([*words, "--option", "messages=0", "--option", "look_ups=0", "--out", str(tmp_path)]) == 1
    assert "None" not in capsys.readouterr().out
    text = (tmp_path / "report.md").read_text()
    assert "None" not in text
    assert "| delivery time: p50, p90, p99 | nothing was delivered |" in text
    assert "no lookup found its node in this run" in (tmp_path / "hops.svg").read_text()


@pytest.mark.component
@pytest.mark.parametrize(
    "words",
    [
        ["bootstrap", "--nodes", "4", "--minutes", "14"],
        ["durability", "--nodes", "8", "--minutes", "4320", "--option", "chunks=3", "--option", "liars=0"],
        ["agree-steady", "--nodes", "3", "--minutes", "300"],
        ["gossip-calm", "--nodes", "10"],
        ["poot-baseline", "--nodes", "5", "--minutes", "1200"],
        ["bootstrap", "--nodes", "4", "--minutes", "14", "--seeds", "2"],
    ],
    ids=lambda words: f"{words[0]} {len(words)}",
)
def test_report_is_written_without_development_packages(words: list[str], tmp_path: Path) -> None:
    """`./lucid install` installs lucid-netsim without the test and plotting dependencies."""
    (tmp_path / "sitecustomize.py").write_text(
        "import sys\n"
        "class Absent:\n"
        "    def find_spec(self, name, path=None, target=None):\n"
        "        if name.partition('.')[0] in {'PIL', 'numpy', 'pytest', '_pytest', 'hypothesis', 'pygments'}:\n"
        "            raise ModuleNotFoundError(name, name=name)\n"
        "sys.meta_path.insert(0, Absent())\n"
    )
    command = [sys.executable, "-m", "netsim", "run", *words, "--out", str(tmp_path / "out")]
    done = subprocess.run(
        command, check=False, capture_output=True, text=True, env={**os.environ, "PYTHONPATH": str(tmp_path)}
    )
    errors = [line for line in done.stderr.splitlines() if not line.endswith(" left")]  # progress on a busy machine
    assert (done.returncode, errors) == (int(words[0] == "durability"), [])  # three days are inconclusive
    assert "no PNG files because Pillow is not installed" in done.stdout
    assert (tmp_path / "out" / "report.html").exists()
    assert list((tmp_path / "out").rglob("*.svg"))
    assert not list((tmp_path / "out").rglob("*.png"))
