"""The `label`, `note` and `hold` commands, with and without a daemon, and the enforcement of legal holds."""

import json
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest
import trio

from consensus.ids import Millis, SessionId
from node.cli import main
from node.commands.logged import local_actor
from node.control.server import ControlServer
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.index.annotation_api import AnnotationApi
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import OpenHome, open_for_writing
from node.sessions.records import load_one
from node.store import Delete, LegalHoldError
from node.text.console import format_time
from node.wallet.passphrases import unlock
from node.web.accounts import Accounts, Scope
from tests.node.command_line import Typed
from tests.node.web.application import new_app

pytestmark = pytest.mark.component


@asynccontextmanager
async def daemon(home: Path) -> AsyncIterator[OpenHome]:
    """Run the part of the daemon that stores annotations."""
    secrets = unlock(Home(home), None)
    async with open_for_writing(Home(home), Config(), secrets) as opened, trio.open_nursery() as nursery:
        control = ControlServer(home)
        annotations = Annotations(opened.store, opened.chunks, secrets)
        AnnotationApi(opened.store, annotations, lambda: Millis(7)).register(control)
        await nursery.start(control.serve)
        yield opened
        nursery.cancel_scope.cancel()


def test_one_note_is_removed_unless_the_session_is_on_hold(recorded: str, typed: Typed) -> None:
    for text in ("twice", "once", "twice"):
        typed("note", recorded, text)
    assert typed("note", recorded, "twice", "--remove")[0] == 0
    assert typed("note", recorded, "twi", "--remove")[0] == 2
    typed("hold", recorded)
    assert typed("note", recorded, "once", "--remove")[0] == 2
    assert [note["text"] for note in typed("sessions")[1]["sessions"][0]["notes"]] == ["twice", "once"]


def test_labels_notes_and_holds_are_listed(recorded: str, typed: Typed) -> None:
    (row,) = typed("sessions")[1]["sessions"]
    assert (row["label"], row["notes"], row["holds"], row["legal_hold"]) == ("", [], [], False)
    code, result, _ = typed("label", recorded[:8], "the émigré's")
    assert (code, result["changed"], result["label"]) == (0, True, "the émigré's")
    assert typed("label", recorded[:8], "the émigré's")[1]["changed"] is False
    assert typed("note", recorded[:8], "looks odd")[0] == 0
    code, result, _ = typed("hold", recorded[:8], "--reason", "case 7")
    assert (code, result["changed"], result["legal_hold"]) == (0, True, True)
    assert typed("hold", recorded[:8], "--reason", "case 7")[1]["changed"] is False
    _, listed, _ = typed("sessions")
    (row,) = listed["sessions"]
    assert listed["annotations_shown"]
    assert (row["session"], row["state"], row["label"]) == (recorded, "sealed", "the émigré's")
    assert [note["text"] for note in row["notes"]] == ["looks odd"]
    assert ([hold["reason"] for hold in row["holds"]], row["legal_hold"]) == (["case 7"], True)
    assert typed("hold", recorded[:8], "--release")[1]["legal_hold"] is False
    assert typed("label", recorded[:8], "")[1]["label"] == ""
    (row,) = typed("sessions")[1]["sessions"]
    assert (row["label"], row["holds"], row["legal_hold"], len(row["notes"])) == ("", [], False, 1)


async def test_daemon_stores_and_returns_annotations(recorded: str, home: Path) -> None:
    async def type_it(*words: str) -> dict[str, object]:
        """Run a command in a subprocess, because LMDB can open a store only once per process."""
        command = [sys.executable, "-m", "node", "--home", str(home), "--json", *words]
        done = await trio.run_process(command, capture_stdout=True)
        result: dict[str, object] = json.loads(done.stdout.splitlines()[-1])
        return result

    async with daemon(home):
        assert (await type_it("label", recorded[:8], "by the daemon"))["label"] == "by the daemon"
        await type_it("hold", recorded[:8])
        listing = await type_it("sessions")
    assert listing == await type_it("sessions"), "with and without a daemon"
    assert json.dumps(listing).count("by the daemon") == 1


@pytest.mark.parametrize(
    ("words", "code", "sentence"),
    [
        (("label", "zz", "x"), 2, "not a session ID or ID prefix"),
        (("label", "beef", "x"), 3, "no session ID starts with beef"),
        (("note", "RECORDED", ""), 2, "1 to 2000 characters"),
        (("label", "RECORDED", "x" * 2001), 2, "2000 characters"),
        (("hold", "RECORDED", "--reason", "bell \a"), 2, "must not contain control characters"),
    ],
)
def test_invalid_annotation_changes_nothing(
    words: tuple[str, ...], code: int, sentence: str, recorded: str, typed: Typed
) -> None:
    outcome = typed(*(recorded if word == "RECORDED" else word for word in words))
    assert outcome[0] == code
    assert sentence in outcome[2]
    (row,) = typed("sessions")[1]["sessions"]
    assert (row["label"], row["notes"], row["holds"]) == ("", [], [])


def test_without_passphrase_hold_is_visible_but_label_is_not(typed: Typed, tmp_path: Path, passphrase: Path) -> None:
    opens = ("--passphrase-file", passphrase)
    typed("init", *opens)
    (tmp_path / "input").write_bytes(b"frame")
    session = typed("record", "--input", tmp_path / "input", *opens)[1]["session"]
    assert typed("sessions")[1]["annotations_shown"]
    typed("label", session, "secret", *opens)
    typed("hold", session, *opens)
    code, listed, _ = typed("sessions")
    (row,) = listed["sessions"]
    assert (code, listed["annotations_shown"], row["legal_hold"], row["label"]) == (0, False, True, None)
    assert typed("sessions", *opens)[1]["sessions"][0]["label"] == "secret"
    assert b"secret" not in (tmp_path / "home" / "store" / "data.mdb").read_bytes()


async def test_chunks_of_held_session_cannot_be_deleted(recorded: str, typed: Typed, home: Path) -> None:
    """This also applies to a sweep that finds no record of the chunks, and to a process without keys."""
    await trio.to_thread.run_sync(typed, "hold", recorded)
    session = SessionId(bytes.fromhex(recorded))
    async with daemon(home) as opened:
        kept = await load_one(opened.store, session)
        assert kept is not None
        files = [chunk.file for chunk in kept.chunks]
        for file in files:
            with pytest.raises(LegalHoldError):
                opened.chunks.delete(file)
        await opened.store.commit([Delete("files", (file,)) for file in files])
    async with daemon(home) as opened:
        assert all(opened.chunks.has(file) for file in files)
        await trio.to_thread.run_sync(typed, "hold", recorded, "--release")
        opened.chunks.delete(files[0])
        assert not opened.chunks.has(files[0])


def test_a_released_hold_stays_visible(recorded: str, typed: Typed, home: Path, capsys: pytest.CaptureFixture) -> None:
    typed("hold", recorded, "--reason", "case 7")
    assert typed("hold", recorded, "--release", "--reason", "bell \a")[0] == 2
    (released,) = typed("hold", recorded, "--release", "--reason", "settled")[1]["released_holds"]
    assert (released["reason"], released["released_by"], released["release_reason"]) == (
        "case 7",
        local_actor(),
        "settled",
    )
    assert typed("hold", recorded, "--release")[1]["changed"] is False
    assert typed("sessions")[1]["sessions"][0]["released_holds"] == [released]
    main(["--home", str(home), "sessions"])
    assert f"hold (case 7) released at {format_time(released['released_at'])} by user:" in capsys.readouterr().out


def test_a_terminal_asks_for_reasons(recorded: str, typed: Typed, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    typed("hold", recorded)
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as stdin, open(os.dup(terminal), "w") as stdout:
        keys.write(b"settled\ny\non request\n")
        with monkeypatch.context() as patch:
            patch.setattr(sys, "stdin", stdin)
            patch.setattr(sys, "stdout", stdout)
            patch.setattr(os, "getpgrp", os.getpid)  # as an interactive shell starts a command
            assert main(["--home", str(home), "hold", recorded, "--release"]) == 0
            assert main(["--home", str(home), "delete", recorded]) == 0
    (row,) = typed("sessions")[1]["sessions"]
    assert (row["released_holds"], row["deletion"]["reason"]) == ([], "on request")
    assert [entry["details"]["reason"] for entry in typed("log", "--last", "2")[1]["entries"]] == [
        "settled",
        "on request",
    ]


async def test_the_web_names_who_released_a_hold(recorded: str, home: Path) -> None:
    accounts = Accounts(Home(home).web)
    token = {"authorization": f"Bearer {accounts.issue_token('bot', frozenset(Scope))}"}
    transport = httpx.ASGITransport(new_app(Home(home)))
    async with (
        daemon(home),
        httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1", headers=token) as client,
    ):
        for do, reason in (("hold", "case 7"), ("release", "settled"), ("hold", "case 8")):
            assert (await client.post(f"/sessions/{recorded}", data={"do": do, "reason": reason})).status_code == 303
        forged = await client.post("/api/v1/release", json={"session": recorded, "actor": "account:ann"})
        assert forged.status_code == 400
        released = (await client.post("/api/v1/release", json={"session": recorded})).json()["released_holds"]
    assert [(hold["reason"], hold["released_by"], hold["release_reason"]) for hold in released] == [
        ("case 7", "token:bot", "settled"),
        ("case 8", "token:bot", ""),
    ]


def test_further_lines_of_a_note_are_indented(
    recorded: str, typed: Typed, home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert typed("note", recorded, "first\nsecond")[0] == 0
    assert main(["--home", str(home), "sessions"]) == 0
    first, second = (line for line in capsys.readouterr().out.splitlines() if line.endswith(("first", "second")))
    assert second == " " * first.index("first") + "second"
