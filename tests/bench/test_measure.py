"""Tests that the benchmark helpers measure only the program under test."""

import os
import sys
from pathlib import Path

import pytest

from tests.bench.desk import SQUARES, decode_band, squares
from tests.bench.measure import own_peak_mb, run

pytestmark = pytest.mark.component


def test_peak_memory_excludes_benchmark_process(tmp_path: Path) -> None:
    held = bytearray(300_000_000)
    assert own_peak_mb() > 300
    assert run(["true"], cwd=tmp_path, environment=dict(os.environ)).rss_mb < 30
    greedy = run([sys.executable, "-c", "bytearray(100_000_000)"], cwd=tmp_path, environment=dict(os.environ))
    assert 100 < greedy.rss_mb < 200
    assert len(held) == 300_000_000


def test_failed_command_error_includes_stderr(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match=r"exited with 3: gone\n"):
        run("echo gone >&2; exit 3", cwd=tmp_path, environment=dict(os.environ))


def test_band_round_trips_and_partial_update_shows_old_or_new_value() -> None:
    for letter in range(21):
        for picture in (0, 127, 255):
            band = squares(letter, picture)
            assert decode_band(band) == (letter, picture)
            after = squares(letter + 1, picture)
            halves = {decode_band(after[:at] + band[at:]) for at in range(SQUARES + 1)}
            assert halves == {(letter, picture), (letter + 1, picture)}
    assert decode_band([False] * SQUARES) is decode_band([True] * SQUARES) is None
