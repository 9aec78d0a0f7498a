"""Concurrent recorders, metadata commands and recovery in one data directory, without a daemon."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Self

import pytest
import trio

from node.exits import UNAVAILABLE
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from tests.node.test_cli import Typed, home, passphrase, recorded, typed

__all__ = ["home", "passphrase", "recorded", "typed"]
pytestmark = pytest.mark.component


class Recorder:
    """A recorder subprocess that records its standard input."""

    def __init__(self, home: Path) -> None:
        words = ["--home", str(home), "record", "--input", "-", "--chunk-bytes", "65536:131072"]
        command = [sys.executable, "-m", "node", *words]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
        self.given = b""
        self.give(1000)
        assert self.process.stdout is not None
        announcement = next(line for line in self.process.stdout if line.startswith(b"Recording session"))
        self.session = announcement.split()[-1].decode()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.process.kill()
        self.process.communicate()

    def give(self, size: int) -> None:
        """Feed the recorder `size` more random bytes."""
        assert self.process.stdin is not None
        data = os.urandom(size)
        self.given += data
        self.process.stdin.write(data)
        self.process.stdin.flush()

    def end(self) -> int:
        """Close the recorder's input and return its exit status."""
        self.process.communicate()
        return self.process.returncode


def test_recorders_and_commands_run_concurrently(recorded: str, home: Path, typed: Typed, tmp_path: Path) -> None:
    with Recorder(home) as one, Recorder(home) as two:
        run_concurrent_commands(one, two, recorded, typed, tmp_path)
    rows = {row["session"]: row for row in typed("sessions")[1]["sessions"]}
    assert [rows[one.session][name] for name in ("state", "label")] == ["sealed", "the first"]
    assert [rows[two.session][name] for name in ("state", "legal_hold")] == ["incomplete", True]
    for recorder in (one, two):
        assert typed("verify", recorder.session)[1]["valid"]
        out = tmp_path / recorder.session
        assert typed("play", recorder.session, "--out", out)[0] == 0
        assert recorder.given.startswith(out.read_bytes())
    assert (tmp_path / one.session).read_bytes() == one.given


def test_session_interrupted_twice_is_closed_by_recover(home: Path, typed: Typed) -> None:
    async def stopped_twice() -> int:
        async with open_store(Home(home)):  # stops it from closing the session before the second signal
            for number in (signal.SIGINT, signal.SIGTERM):
                recorder.process.send_signal(number)
            return await trio.to_thread.run_sync(recorder.end)

    with Recorder(home) as recorder:
        assert trio.run(stopped_twice) == UNAVAILABLE
    assert typed("recover")[1]["closed"] == [recorder.session]


def run_concurrent_commands(one: Recorder, two: Recorder, recorded: str, typed: Typed, tmp_path: Path) -> None:
    """Run other commands while both recorders are active, then kill the second recorder."""
    for recorder in (one, two):
        recorder.give(400_000)
    assert typed("label", one.session, "the first")[:2][0] == 0
    assert typed("hold", two.session[:8], "--reason", "case 7")[1]["legal_hold"]
    assert typed("note", recorded, "while others record")[0] == 0
    assert typed("recover")[1]["closed"] == []
    assert typed("record", "--input", tmp_path / "input")[1]["complete"], "a third one"
    assert typed("verify", recorded)[1]["valid"]
    two.process.kill()
    two.process.communicate()
    assert typed("recover")[1]["closed"] == [two.session]
    one.give(300_000)
    assert one.end() == 0
