"""The directory, timing and command output of networks of real daemons."""

import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from tests.system.waiting import within


@pytest.fixture
def folder() -> Iterator[Path]:
    """A directory with a short path, because socket paths are limited to 107 bytes."""
    with tempfile.TemporaryDirectory(prefix="dn") as name:
        yield Path(name)


TIMING = ("slot_s=1", "hour_slots=4", "era_hours=100", "month_hours=100", "rank_ms=100", "vote_ms=650")
"""Epochs of 4 s. An era is so long that no voter is removed for absence."""


async def printed(home: Path, *words: str) -> str:
    """Run a command without --json, and return all of its output."""
    with within(lambda: f"`lucid-node {' '.join(words)}` has not finished"):
        line = [sys.executable, "-P", "-m", "node", "--home", str(home), *words]
        done = await trio.run_process(line, capture_stdout=True, capture_stderr=True, check=False)
    return (done.stdout + done.stderr).decode()
