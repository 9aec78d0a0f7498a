"""Live progress output, tested on a pseudo-terminal."""

import json
import os
import pty
import re
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netsim.results.live import BARS, POINTS, Curve, format_duration
from tests.netsim.command_lines import ROOT

RUNS = {
    "bootstrap": ("--nodes 20 --minutes 20", "mean peer directory completeness", " %"),
    "agree-steady": ("--nodes 12 --minutes 300", "finality lag in epochs", ""),
    "gossip-cold-boot": ("--nodes 20", "Sybil share of honest meshes", " %"),
}


def _on_a_terminal(words: list[str]) -> tuple[int, str, str]:
    """Run a command with a terminal as stderr; return its exit code, stdout and terminal output."""
    ours, theirs = pty.openpty()
    with subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE, stderr=theirs, text=True) as process:
        os.close(theirs)
        shown = b""
        while True:
            try:
                part = os.read(ours, 65_536)
            except OSError:  # the other side is closed
                break
            if not part:
                break
            shown += part
        assert process.stdout is not None
        said = process.stdout.read()
    os.close(ours)
    return process.returncode, said, shown.decode()


@pytest.mark.component
@pytest.mark.parametrize("scenario", RUNS)
def test_run_shows_progress_and_key_metric_curve(scenario: str) -> None:
    words, name, value = RUNS[scenario]
    command = [sys.executable, "-m", "netsim", "run", scenario, *words.split(), "--json"]
    code, said, shown = _on_a_terminal(command)
    assert code == 0
    assert re.search(r"\d\.\d%  .* of .* events, [\d,]+/s, .* left", shown)
    assert re.search(rf"{name}: [\d.e+]+{value}  [{BARS}]+", shown), shown[-2_000:]
    assert shown.endswith("\r\x1b[K\r\n\x1b[K\r\x1b[A")
    plain = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert plain.stderr == ""
    assert json.loads(said)["digest"] == json.loads(plain.stdout)["digest"]


@given(st.lists(st.floats(0, 1e9), max_size=1_000))
def test_curve_fits_on_one_line(values: list[float]) -> None:
    curve = Curve()
    for value in values:
        curve.add(value)
    drawn = curve.render()
    assert len(drawn) < POINTS
    assert {*drawn} <= {*BARS}
    assert bool(drawn) is bool(values)


def test_curve_shows_rises_and_falls() -> None:
    curve = Curve()
    for value in range(8):
        curve.add(value)
    assert curve.render() == BARS
    for later in (3.5, 0.0):
        curve.add(later)
    assert curve.render() == BARS + BARS[4] + BARS[0]


@pytest.mark.parametrize(
    ("ms", "said"), [(0, "0 s"), (61_000, "1 m 1 s"), (3_600_000, "1 h 0 m"), (90_000_000, "1 d 1 h")]
)
def test_duration_uses_two_largest_units(ms: int, said: str) -> None:
    assert format_duration(ms) == said
