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

from netsim.__main__ import main
from netsim.results import live
from netsim.results.live import BARS, POINTS, Curve, format_duration
from tests.netsim.command_lines import ROOT, SHORT_EPOCHS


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


def assert_shows_progress(shown: str, metric: str, unit: str) -> None:
    assert re.search(r"\d\.\d%  .* of .* events, [\d,]+/s, .* left", shown)
    assert re.search(rf"{metric}: [\d.e+]+{unit}  [{BARS}]+", shown), shown[-2_000:]


@pytest.mark.component
def test_run_shows_progress_and_key_metric_curve() -> None:
    command = [sys.executable, "-m", "netsim", "run", "bootstrap", "--nodes", "20", "--minutes", "20", "--json"]
    code, said, shown = _on_a_terminal(command)
    assert code == 0
    assert_shows_progress(shown, "mean peer directory completeness", " %")
    assert shown.endswith("\r\x1b[K\r\n\x1b[K\r\x1b[A")
    plain = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert plain.stderr == ""
    assert json.loads(said)["digest"] == json.loads(plain.stdout)["digest"]


@pytest.mark.component
@pytest.mark.parametrize(
    ("words", "metric", "unit"),
    [
        (["agree-steady", "--nodes", "4", *SHORT_EPOCHS], "finality lag in epochs", ""),
        (
            ["gossip-cold-boot", "--nodes", "12", "--option", "rate=50", "--option", "sybils=100"],
            "Sybil share of honest meshes",
            " %",
        ),
    ],
    ids=["agreement", "siege"],
)
def test_key_metric_is_shown_without_changing_the_trace(
    words: list[str], metric: str, unit: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert main(["run", *words, "--json"]) == 0
    plain = capsys.readouterr()
    assert plain.err == ""
    monkeypatch.setattr(live, "EVERY_S", 0)  # a short run could end before its second redraw
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert main(["run", *words, "--json"]) == 0
    said, shown = capsys.readouterr()
    assert_shows_progress(shown, metric, unit)
    assert shown.endswith("\r\x1b[K\n\x1b[K\r\x1b[A")
    assert json.loads(said)["digest"] == json.loads(plain.out)["digest"]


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
