"""Each desktop has one session at a time: a new session replaces the previous one."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.ids import SessionId
from node.control.client import short_socket_path
from node.home.data_directory import Home
from node.sessions.recording.journal_lock import recording_lock
from node.sessions.recording.pause_control import serve_pause_requests
from node.sessions.recording.recorder import Recorder
from node.sharing.host.takeover import take_over_display, takeover_reason
from node.sharing.protocol import GUESTS
from tests.node.command_line import Typed
from tests.system.waiting import PATIENCE_S


def new_session(home: Home, number: int) -> tuple[SessionId, Path]:
    """Create the journal directory of a new session. Return the session ID and the directory."""
    session = SessionId(bytes((number,)) * 32)
    home.journals.of(session).mkdir(parents=True)
    return session, home.journals.of(session)


@pytest.fixture
def live() -> Iterator[ExitStack]:
    """An exit stack for the locks that running recorders hold."""
    with ExitStack() as stack:
        yield stack


async def test_takeover_stops_session_on_same_display_or_all_on_request(tmp_path: Path, live: ExitStack) -> None:
    home, recorders = Home(tmp_path), list[Recorder]()
    (one, first), (other, second), (_, alone), (_, killed), (_, newer), (_, newest) = [
        new_session(home, number) for number in range(6)
    ]
    take_over_display(home, killed, ":1")
    (killed / GUESTS).touch()
    async with trio.open_nursery() as nursery:
        for folder, display in ((first, ":1"), (second, ":2.0"), (alone, "")):
            live.enter_context(recording_lock(folder))
            recorders.append(Recorder())
            nursery.start_soon(serve_pause_requests, recorders[-1], folder)
            if display:
                assert take_over_display(home, folder, display) == []
                (folder / GUESTS).touch()
        await wait_all_tasks_blocked()
        assert take_over_display(home, newer, ":1.0") == [one]
        with trio.fail_after(PATIENCE_S):
            await recorders[0].stop.wait()
        assert [bool(takeover_reason(folder)) for folder in (first, second, alone)] == [True, False, False]
        (first / GUESTS).unlink()
        assert take_over_display(home, newest, ":3", alone=True) == [other]
        with trio.fail_after(PATIENCE_S):
            await recorders[1].stop.wait()
        assert not recorders[2].stop.is_set()
        nursery.cancel_scope.cancel()


@pytest.mark.component
def test_recover_removes_only_the_leftovers_of_killed_session(home: Path, recorded: str, typed: Typed) -> None:
    folder = Home(home).journals.of(SessionId(bytes.fromhex(recorded)))
    folder.mkdir(parents=True)
    for name in ("wanted", "doing", "display", "mine"):
        (folder / name).touch()
    with socket.socket(socket.AF_UNIX) as left, short_socket_path(folder / GUESTS) as path:
        left.bind(path)
    assert typed("recover")[0] == 0
    assert [file.name for file in folder.iterdir()] == ["mine"]
    (folder / "mine").unlink()
    assert typed("recover")[0] == 0
    assert not folder.exists()
