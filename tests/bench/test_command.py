"""`./lucid bench`: its sizes, dependencies and failures."""

import inspect
import subprocess
import sys

import pytest

from tests.bench.__main__ import load_benchmark
from tools import tasks

WITH_FAKES = """
import sys, types
from tests.bench import __main__ as bench

def measure(folder, rounds, *, minutes=60, blocks=100, nodes=20):
    print("measured", rounds, minutes, blocks, nodes, [path.name for path in folder.iterdir()])

fakes = {"club": types.SimpleNamespace(main=measure, SMALLEST={"minutes": 1, "blocks": 2})}
bench.load_benchmark = fakes.__getitem__
sys.exit(bench.main(sys.argv[1:]))
"""


@pytest.mark.component
def test_every_benchmark_accepts_its_smallest_size(tmp_path):
    for module in map(load_benchmark, tasks.BENCH_NEEDS):
        inspect.signature(module.main).bind(tmp_path, 1, **getattr(module, "SMALLEST", {}))


@pytest.mark.component
@pytest.mark.parametrize(
    ("arguments", "code", "expected"),
    [
        ("club --rtt 0", 0, ["measured 3 60 100 20 ['input']"]),
        ("evm club --smallest --blocks 7", 1, ["mean nothing", "measured 1 1 7 20 []", "failed benchmarks: evm\n"]),
        ("clbu", 2, ["there is no benchmark clbu"]),
    ],
)
def test_sizes_and_exit_codes(arguments, code, expected, tmp_path):
    (tmp_path / "input").touch()
    command = [sys.executable, "-c", WITH_FAKES, *arguments.split(), "--folder", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stderr
    for text in expected:
        assert text in done.stdout + done.stderr


@pytest.mark.parametrize("arguments", ["--rounds 1 store net", "--smallest"])
def test_dependencies_of_all_chosen_benchmarks_are_installed(arguments, monkeypatch):
    installed = set()
    monkeypatch.setattr(tasks, "setup", lambda *parts: installed.update(parts))
    monkeypatch.setattr(tasks, "run_module", lambda *_: None)
    tasks.bench(arguments.split())
    assert installed >= {"mongodb", "js=tests/interop"}
    assert "extended" not in installed
