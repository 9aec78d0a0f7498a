"""Tests that the benchmark helpers measure only the program under test."""

import os
import sys
from pathlib import Path

import pytest

from tests.bench.desk import SQUARES, squares, told
from tests.bench.measure import own_peak_mb, run

pytestmark = pytest.mark.component


def test_a_program_is_not_charged_with_the_memory_of_the_bench(tmp_path: Path) -> None:
    held = bytearray(300_000_000)
    assert own_peak_mb() > 300
    assert run(["true"], cwd=tmp_path, environment=dict(os.environ)).rss_mb < 30
    greedy = run([sys.executable, "-c", "bytearray(100_000_000)"], cwd=tmp_path, environment=dict(os.environ))
    assert 100 < greedy.rss_mb < 200
    assert len(held) == 300_000_000


def test_a_command_that_fails_is_told_with_what_it_said(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match=r"exited with 3: gone\n"):
        run("echo gone >&2; exit 3", cwd=tmp_path, environment=dict(os.environ))


def test_the_band_of_a_desktop_tells_what_was_typed_and_half_of_it_is_no_other_number() -> None:
    for letter in range(21):
        for picture in (0, 127, 255):
            band = squares(letter, picture)
            assert told(band) == (letter, picture)
            after = squares(letter + 1, picture)
            halves = {told(after[:at] + band[at:]) for at in range(SQUARES + 1)}
            assert halves == {(letter, picture), (letter + 1, picture)}
    assert told([False] * SQUARES) is told([True] * SQUARES) is None
