"""Progress output, on a pseudo-terminal and in a log."""

import json
import os
import pty
import re
import subprocess
import sys
from itertools import pairwise
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netsim.__main__ import main
from netsim.engine.world import World
from netsim.results import live
from netsim.results.live import BARS, POINTS, Curve, RunProgress, format_duration
from tests.netsim.command_lines import QUICK, ROOT, SHORT_EPOCHS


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
    assert "\x1b" not in plain.stderr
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


@pytest.fixture
def clock(monkeypatch):
    """The real time that the progress sees, which only the test advances."""
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    monkeypatch.setattr(live, "time", clock)
    monkeypatch.setattr(live, "LOG_EVERY_S", 30)
    return clock


def test_log_gets_a_line_every_half_minute_and_none_for_short_work(clock, capsys):
    with RunProgress() as progress:
        for clock.now in range(1, 80):
            progress.report(clock.now / 200, f"{clock.now} of 200 clubs", "only for a terminal")
    assert capsys.readouterr() == (
        "",
        "lucid-netsim: 15.0%  30 of 200 clubs, 2 m 50 s left\nlucid-netsim: 30.0%  60 of 200 clubs, 2 m 20 s left\n",
    )


def test_requested_lines_hold_only_the_percentage(clock, capsys):
    with RunProgress(as_lines=True) as progress:
        for clock.now in (0, 0.5, 1):
            progress.report(clock.now / 4, "seeds")
    assert capsys.readouterr().err == "0.0 %\n25.0 %\n"


def test_interrupted_run_says_how_far_it_got(clock, capsys, monkeypatch):
    def press_ctrl_c():
        clock.now = 20
        raise KeyboardInterrupt

    def run(world, until, run=World.run):
        world.at(world.now + 7 * 60_000 + 1, press_ctrl_c)
        run(world, until)

    monkeypatch.setattr(World, "run", run)
    assert main(["run", "bootstrap", *QUICK, "--json"]) == 3
    out, err = capsys.readouterr()
    assert json.loads(out)["partial"]
    assert re.fullmatch(r"lucid-netsim: interrupted after 20 s at 50.0%  7 m 0 s of 14 m 0 s  .*, 20 s left\n", err)


@pytest.mark.component
@pytest.mark.parametrize(
    ("words", "unit"),
    [
        (["run", "bootstrap", *QUICK], "events"),
        (["run", "poot-baseline", "--nodes", "4", "--minutes", "1200"], "slots"),
        (["rehearse", "--nodes", "5", "--minutes", "9"], "rehearsal"),
        (["hunt", "--seed", "6", "--world", "0"], "simulation"),
    ],
    ids=["run", "economy", "rehearse", "hunt"],
)
def test_command_logs_its_progress_beside_its_json(words, unit, capsys, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(live, "LOG_EVERY_S", 0)
    main([*words, "--json"])
    out, err = capsys.readouterr()
    assert json.loads(out)
    lines = [re.fullmatch(rf"lucid-netsim: ([\d.]+)%  .*{unit}.* left", line) for line in err.splitlines()]
    assert all(lines), err
    shares = [float(line[1]) for line in lines]
    assert all(earlier <= later for earlier, later in pairwise(shares))
    assert 30 < shares[-1] <= 100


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
