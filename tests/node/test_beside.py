"""Concurrent recorders, metadata commands and recovery in one data directory, without a daemon."""

import signal
from pathlib import Path

import pytest
import trio

from node.exits import UNAVAILABLE
from node.home.data_directory import Home
from node.sessions.open_home import open_store
from tests.node.command_line import Typed
from tests.node.recorders import Recorder

pytestmark = pytest.mark.component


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
