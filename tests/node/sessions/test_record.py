"""The `record` action, called without the command line."""

import errno
import os
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from node.cli import main
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.recording import recovery
from node.sessions.recording.observer import RecordObserver
from node.sessions.recording.record import record
from node.sessions.recording.request import RecordRequest
from node.wallet.passphrases import unlock

pytestmark = pytest.mark.component


def test_a_request_is_enough_to_record(home, typed, tmp_path, capsys):
    (tmp_path / "input").write_bytes(os.urandom(1000))
    request = RecordRequest(input=str(tmp_path / "input"))
    result = trio.run(record, Home(home), unlock(Home(home), None), request)
    assert (result.complete, result.stats.sealed, result.timestamps) == (True, 1000, None)
    assert capsys.readouterr() == ("", "")
    assert typed("verify", result.session.hex())[1]["valid"]


async def test_the_stop_event_seals_an_endless_input(home: Path):
    stop, started = trio.Event(), []

    class Stopper(RecordObserver):
        def on_start(self, session):
            started.append(session)
            stop.set()

    request = RecordRequest(input="/dev/zero")
    result = await record(Home(home), unlock(Home(home), None), request, observer=Stopper(), stop=stop)
    assert (started, result.complete) == ([result.session], True)


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"input": "missing"}, UnavailableError, "cannot be read"),
        ({"input": "-", "fps": 5, "sound": "mic"}, UsageError, "remove --fps, --sound"),
        ({"monitor": "1", "window": "Firefox"}, UsageError, "either a monitor or a window"),
    ],
)
async def test_failures_are_plain_errors(home, options, error, message):
    with pytest.raises(error, match=message):
        await record(Home(home), unlock(Home(home), None), RecordRequest(**options))


@pytest.mark.parametrize("words", [("recover",), ("record", "--input", "/dev/null")])
def test_recovered_records_are_reported_although_retention_fails(home, words, monkeypatch, capsys):
    async def reclaim(_library):
        return [bytes(32)], []

    async def fail(_opened):
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(recovery, "reclaim", reclaim)
    monkeypatch.setattr(recovery, "_apply_retention", fail)
    assert main(["--home", str(home), *words]) == 3
    assert "Sessions recovered from the metadata archives among the chunks: 1." in capsys.readouterr().out


def test_the_command_loads_no_code_that_a_plain_recording_does_not_use():
    program = "import sys, node.commands.desktop.record; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], check=True, capture_output=True, text=True).stdout.split()
    unused = {"pycrdt", "jeepney", "node.tor", "node.overlay", "node.sharing", "node.sessions.timestamps.stamper"}
    assert not unused & {*loaded}
