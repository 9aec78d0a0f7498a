"""A data directory for recording a real desktop, and the audit trail of its last session."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from node.testbed.cli_runner import command
from tests.system.crash import lucid


@pytest.fixture
def plaintext_home() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="lucid-record-") as folder:
        path = Path(folder) / "home"
        assert lucid(path, "init", "--insecure-plaintext-keys").returncode == 0
        yield path


async def trail(home, *options):
    out = home.parent / "trail.jsonl"
    await trio.run_process(command(home, ["extract", "last", "--stream", "audit", "--out", str(out), *options]))
    return [json.loads(line) for line in out.read_text().splitlines()]
