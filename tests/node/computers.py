"""Standalone data directories that record, and run commands in this process."""

import json
import random
from pathlib import Path

import pytest

from node.cli import main
from node.home.data_directory import Home
from node.sessions.local_fallback import NodeCaller


class Computer:
    """A data directory with unencrypted keys. Calling it runs a command that must exit with `code`."""

    def __init__(self, path: Path, capsys, *, is_new=True):
        self.home, self._capsys = Home(path), capsys
        self.errors = ""
        self._random = random.Random(path.name)
        if is_new:
            self("init", "--insecure-plaintext-keys")

    def __call__(self, *words, code=0):
        self._capsys.readouterr()
        returned = main(["--home", str(self.home.path), "--json", *map(str, words)])
        output = self._capsys.readouterr()
        self.errors = output.err
        assert returned == code, output
        return json.loads(output.out.splitlines()[-1]) if output.out else {}

    @property
    def key(self):
        return self.home.node_id.read_text().strip()

    @property
    def caller(self):
        return NodeCaller(self.home, None)

    def record(self, size=200_000):
        """Record random data in several chunks, and return the session and the data."""
        file, data = self.home.path.with_suffix(".input"), self._random.randbytes(size)
        file.write_bytes(data)
        return self("record", "--input", file, "--chunk-bytes", "65536:70000")["session"], data

    def content(self, session):
        file = self.home.path.with_suffix(".extracted")
        file.unlink(missing_ok=True)
        self("extract", session, "--out", file)
        return file.read_bytes()

    def rows(self):
        return {row["session"]: row for row in self("sessions", "--all")["sessions"]}

    def chunk_files(self):
        return sorted(file for file in self.home.chunks.rglob("*") if file.is_file())


@pytest.fixture
def computer(tmp_path, capsys, monkeypatch):
    """A function that creates a named data directory."""
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    return lambda name, **options: Computer(tmp_path / name, capsys, **options)
