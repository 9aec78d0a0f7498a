"""The `shares` command, against the owner's socket of a desktop without a display."""

import io
import json
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from node.home.data_directory import Home
from node.sessions.recording.journal_lock import recording_lock
from node.sharing.host.sockets import serve_owner
from node.sharing.protocol import OWNER
from tests.node.sharing.desktop_harness import KEYS, OPENING, DesktopHarness, Owner, desktop_harness

pytestmark = pytest.mark.component
ANN, BOB = (keys.public.hex() for keys in KEYS[:2])
LINK = {"invitation": "http://a.onion/#secret", "link": "http://a.onion/#secret", "watches": False, "expires": 1}


@asynccontextmanager
async def shared(home: Path, session: str = OPENING.session.hex()) -> AsyncIterator[DesktopHarness]:
    folder = Home(home).journals.path / session
    folder.mkdir(parents=True)
    async with desktop_harness(asks=True) as stage, trio.open_nursery() as nursery:
        with recording_lock(folder):
            commands = Owner(stage, home.parent).orders
            await nursery.start(serve_owner, Home(home), commands, folder / OWNER, ":1", False, lambda: [LINK])
            yield stage
        nursery.cancel_scope.cancel()


@pytest.fixture
def shares(typed: Any) -> Any:
    async def run(*words: str) -> tuple[int, Any]:
        return (await trio.to_thread.run_sync(typed, "shares", *words))[:2]

    return run


def guests(row: Any) -> list[tuple[str, list[str]]]:
    return [(guest["state"], guest["rights"]) for guest in row["guest_list"]]


async def test_guests_are_managed_without_a_daemon_and_each_command_is_logged(home, shares, typed):
    async with shared(home) as stage:
        ann, bob = (stage.connect(keys) for keys in KEYS[:2])
        for guest in (ann, bob):
            await guest.join(stage.desk.invite(1_000)[0])
        assert guests((await shares())[1]["shares"][0]) == [("waiting", [])] * 2
        assert "several guests are waiting" in (await shares("admit"))[1]["error"]
        await shares("refuse", BOB[:6])
        assert guests((await shares("admit", "--level", "control"))[1]) == [
            ("admitted", ["keyboard", "mouse"]),
            ("ended", []),
        ]
        _, row = await shares("allow", "paste", "--once", "--for", ANN[:6])
        assert (row["allowed"], row["guest_list"][0]["once"]) == ([], ["paste"])
        assert guests((await shares("deny", "keyboard", "paste"))[1])[0] == ("admitted", ["mouse"])
        assert (await shares("allow", "everything"))[0] == 2
        await shares("say", "back", "soon")
        assert stage.trail[-1] == ("chat", {"node": "owner", "text": "back soon"})
        assert guests((await shares("end", ANN[:6]))[1])[0] == ("ended", [])
        assert (await shares("link"))[1]["invitations"] == [LINK]
        assert "secret" not in json.dumps(await shares("list"))
    entries = (await trio.to_thread.run_sync(typed, "log", "--all"))[1]["entries"]
    done = {entry["action"]: entry["details"] for entry in entries if entry["outcome"] == "succeeded"}
    assert done.keys() >= {f"shares {do}" for do in ("admit", "refuse", "allow", "deny", "say", "end", "link")}
    assert done["shares allow"] == {"session": OPENING.session.hex(), "rights": "paste", "node": ANN[:6], "once": "yes"}
    assert "secret" not in json.dumps(entries)
    assert "soon" not in json.dumps(entries)


async def test_words_of_the_share_terminal_work_too(home, shares):
    async with shared(home) as stage:
        await stage.connect(KEYS[0]).join(stage.desk.invite(1_000)[0])
        assert (await shares("admit", "control"))[0] == 0
        assert (await shares("allow", "download", "once"))[0] == 0
        assert stage.desk.grants.labels(KEYS[0].public) == ("download (once)", "keyboard", "mouse")


async def test_session_may_be_omitted_only_if_one_is_shared(home, shares):
    assert await shares() == (0, {"shares": []})
    assert (await shares("deny"))[0] == 3
    killed = Home(home).journals.path / ("cc" * 32)
    killed.mkdir(parents=True)
    (killed / OWNER).touch()
    async with shared(home, "aa" * 32):
        assert (await shares("link"))[1]["session"] == "aa" * 32
        async with shared(home, "bb" * 32):
            code, result = await shares("link")
            assert (code, f"--session {'b' * 12}" in result["error"]) == (2, True)
            assert (await shares("link", "--session", "bbbb"))[1]["session"] == "bb" * 32
            assert (await shares("link", "--session", "dddd"))[0] == 3


class Keyboard(io.StringIO):
    """A terminal at which `answer` is typed."""

    def __init__(self, answer: Callable[[], str]) -> None:
        super().__init__()
        self.readline = answer

    def isatty(self) -> bool:
        return True


async def test_grant_at_a_terminal_needs_a_code_while_a_guest_has_control(home, shares, monkeypatch, capsys):
    monkeypatch.setattr("termios.tcflush", lambda *_: None)
    monkeypatch.setattr("node.sharing.connections.confirmations.DRAIN_S", 0)
    async with shared(home) as stage:
        await stage.connect(KEYS[0]).join(stage.desk.invite(1_000)[0])
        monkeypatch.setattr(sys, "stdin", Keyboard(lambda: pytest.fail("nobody has control yet")))
        assert (await shares("admit", "--level", "control"))[0] == 0
        for answer in ("y\n", "\n", ""):
            monkeypatch.setattr(sys, "stdin", Keyboard(answer.__str__))
            assert (await shares("allow", "download"))[0] == 1
            assert not stage.desk.grants.allowed
            assert not stage.desk.grants.is_confirming

        def read_code() -> str:
            assert stage.desk.grants.is_confirming
            return capsys.readouterr().err.partition("Type ")[2].split()[0]

        monkeypatch.setattr(sys, "stdin", Keyboard(read_code))
        assert (await shares("allow", "download"))[1]["allowed"] == ["download"]
