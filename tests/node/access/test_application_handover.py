"""A device's new sign-in takes over its running application, and nothing else does."""

import json
import os
from dataclasses import replace
from unittest.mock import Mock

import pytest
import trio

from node.access.desktops.sandbox import desktop_files
from node.access.devices import DeviceDesktop
from node.access.managing.changes import DeviceChange, change_device
from node.access.visiting import visits
from node.access.visiting.visits import DeviceSession
from node.exits import CheckFailedError, UnavailableError
from node.sharing.connections.guest_rights import Level
from node.sharing.protocol import SharingMessageKind as Kind
from node.virtual_desktops.application.runs import offer_runs, request_run
from pipeline.proofs.rights import Right
from tests.injecting import CLICK
from tests.node.access.application_guest import ENTER, entered
from tests.node.access.machine import add, new_home, running
from tests.node.access.visits import processes_with, verified
from tests.system.homes import typed
from tests.system.waiting import awaited

EDITOR = DeviceDesktop(application="xterm")
KEPT_NOTE = "is recorded only during visits"


@pytest.fixture(scope="module")
def device(tmp_path_factory):
    stored = add(new_home(tmp_path_factory.mktemp("handover") / "home"), totp=True).device
    return replace(stored, rights=("keyboard", "mouse"), desktop=EDITOR, is_owner=True)


@pytest.mark.parametrize(
    ("change", "is_kept"),
    [
        ({}, True),
        ({"rights": ("keyboard", "mouse", "upload"), "name": "renamed", "idle_s": 60}, True),
        ({"desktop": replace(EDITOR, storage_bytes=10**9)}, True),
        ({"rights": ("mouse", "upload")}, False),
        ({"credential": "another"}, False),
        ({"is_owner": False}, False),
        ({"needs_admission": True}, False),
        ({"desktop": DeviceDesktop(application="xterm -T other")}, False),
        ({"desktop": replace(EDITOR, layout="de")}, False),
        ({"desktop": DeviceDesktop()}, False),
    ],
)
def test_application_passes_on_unless_the_device_has_lost_something(device, change, is_kept):
    earlier, later = DeviceSession(device, "", Mock()), DeviceSession(replace(device, **change), "", Mock())
    earlier.application = desktop = Mock()
    earlier.give_way(later)
    assert earlier.ending
    assert (later.application is desktop, earlier.is_handed_over) == (is_kept, is_kept)


def test_visit_that_has_ended_passes_nothing_on(device):
    earlier, later = (DeviceSession(device, "", Mock()) for _ in range(2))
    earlier.application = Mock()
    earlier.end("you have disconnected")
    earlier.give_way(later)
    assert (later.application, earlier.is_handed_over) == (None, False)


async def test_run_outlives_only_a_connection_that_asks_for_it():
    events, exits, answers = [], trio.Semaphore(0), []

    async def run(_output):
        events.append("start")
        try:
            await exits.acquire()
            return 7
        finally:
            events.append("end")

    async def visit(*, hands_over):
        handover = trio.Event()
        if hands_over:
            handover.set()
        with trio.CancelScope() as scope:
            await request_run(path, handover, lambda was_kept: (answers.append(was_kept), scope.cancel()))

    async with trio.open_nursery() as nursery:
        path = await nursery.start(offer_runs, run)
        for hands_over in (True, True, False, True):
            await visit(hands_over=hands_over)
        assert (answers, events) == ([False, True, True, False], ["start", "end", "start"])
        exits.release()
        await awaited("exit between two visits", lambda: len(events) == 4)
        assert await request_run(path, trio.Event(), answers.append) == 7
        assert (answers[4:], len(events)) == ([True], 4)
        nursery.cancel_scope.cancel()


def editor_device(home, name="laptop", **fields):
    """Add a device whose application is a shell, and return it with its home directory and a word of its command."""
    word = f"handover-{os.getpid()}-{name}"
    desktop = DeviceDesktop(application=f"sh -c 'echo >>runs; xterm -T Editor -e sh; exit' {word}")
    added = add(home, name, rights=Level.FULL.rights, desktop=desktop, **fields)
    return added, desktop_files(home, added.device.id) / "home", word


async def shell(visitor, files, line):
    (result := files / "result").unlink(missing_ok=True)
    await visitor.has_focus_on("Editor")
    await visitor.act(["t", f"{line} >result"], ENTER)
    await awaited("result", lambda: result.exists() and result.read_text().endswith("\n"))
    return result.read_text().strip()


async def application_events(home, visitor):
    out = home.path.with_name(f"{visitor.guest.session.hex()}.jsonl")
    await typed(home.path, "extract", visitor.guest.session.hex(), "--stream", "audit", "--out", str(out))
    events = map(json.loads, out.read_text().splitlines())
    return [event["k"] for event in events if event["k"].startswith("application")]


@pytest.mark.component
@pytest.mark.usefixtures("walls")
async def test_new_sign_in_finds_the_unsaved_work_and_both_recordings_say_so(tmp_path):
    home = new_home(tmp_path / "home")
    added, files, word = editor_device(home)
    async with running(home) as machine:
        async with entered(machine, added) as first:
            await shell(first, files, "work=unsaved; echo")
        await machine.sign_in(added)  # a tab that never connects
        async with entered(machine, added) as second:
            assert await shell(second, files, "echo $work") == "unsaved"
        assert await machine.listener.restart_desktop(added.device.id)
        assert not processes_with(word)
        assert not machine.listener.desktops.displays
    assert (files / "runs").read_text() == "\n"
    assert await application_events(home, first) == ["application", "application_kept"]
    assert (await application_events(home, second))[0] == "application_kept"
    assert [KEPT_NOTE in await verified(home, visitor.guest.session) for visitor in (first, second)] == [False, True]


@pytest.mark.usefixtures("walls")
async def test_replaced_visit_that_starts_slowly_does_not_end_its_successor(tmp_path, monkeypatch):
    home = new_home(tmp_path / "home")
    added, files, _ = editor_device(home)
    python_command, send = visits.python_command, visits.ChildChannel.send
    is_ordered = trio.Event()

    async def note_order(channel, message):
        await send(channel, message)
        if isinstance(message, visits.VisitOrder):
            is_ordered.set()

    async with running(home) as machine:
        async with entered(machine, added) as first:
            await shell(first, files, "work=unsaved; echo")
        with monkeypatch.context() as patch:
            slowly = ["sh", "-c", 'sleep 4; exec "$@"', "sh"]
            patch.setattr(visits, "python_command", lambda *words: [*slowly, *python_command(*words)])
            patch.setattr(visits.ChildChannel, "send", note_order)
            await machine.sign_in(added)
            await is_ordered.wait()
        async with entered(machine, added) as last:
            await awaited("end of the replaced visits", lambda: len(machine.listener.visits._unsealed) == 1)
            assert await shell(last, files, "echo $work") == "unsaved"


@pytest.mark.long
@pytest.mark.usefixtures("walls")
async def test_other_device_lost_right_and_locked_account_get_no_running_application(tmp_path, monkeypatch):
    home = new_home(tmp_path / "home")
    (added, files, word), (other, other_files, other_word) = editor_device(home), editor_device(home, "phone")

    async def refuse(_desktop):
        raise UnavailableError("the account is locked")

    async with running(home) as machine:
        async with entered(machine, added) as visitor:
            await shell(visitor, files, "work=unsaved; echo")
        async with entered(machine, other) as visitor:
            assert await shell(visitor, other_files, "echo $work") == ""
        await trio.to_thread.run_sync(change_device, home, "laptop", DeviceChange(deny=frozenset({Right.UPLOAD})))
        async with entered(machine, added) as visitor:
            assert await shell(visitor, files, "echo $work") == ""
        monkeypatch.setattr(visits, "check_login", refuse)
        with pytest.raises(CheckFailedError, match="is locked"):
            async with entered(machine, added):
                pass
        await awaited("end of the application", lambda: not processes_with(word))
        assert processes_with(other_word)
        await awaited("end of its desktop", lambda: len(machine.listener.desktops.displays) == 1)
    assert not processes_with(other_word)


@pytest.mark.long
@pytest.mark.usefixtures("walls")
async def test_keys_right_after_alt_tab_or_a_click_on_the_list_reach_the_chosen_window(tmp_path):
    home = new_home(tmp_path / "home")
    added, files, _ = editor_device(home)
    async with running(home) as machine, entered(machine, added) as visitor:
        await shell(visitor, files, "name=first; name=second xterm -T Second -e sh & echo")
        await visitor.has_focus_on("Second")
        await visitor.sees_window_list()
        alt_tab = [["k", "Tab", "a"]]
        for step, switch in enumerate((alt_tab, alt_tab, [["m", 40, 710], *CLICK], [["m", 300, 710], *CLICK])):
            await visitor.act(*switch, ["t", f"echo $name >{step}"], ENTER)
            result = files / str(step)
            name = await awaited("line", lambda result=result: result.exists() and result.read_text())
            assert name == ("first\n", "second\n")[step % 2]
            await visitor.has_focus_on(("Editor", "Second")[step % 2])


@pytest.mark.long
@pytest.mark.usefixtures("walls")
async def test_guest_is_warned_of_a_new_expiry_and_of_the_idle_limit(tmp_path):
    home = new_home(tmp_path / "home")
    added, _, _ = editor_device(home, idle=60)
    async with running(home) as machine, machine.connected(await machine.sign_in(added)) as guest:
        assert b'"application"' in guest.seen[Kind.WELCOME]
        await guest.socket.send(Kind.OPTIONS, b'["chat"]')
        assert b"unsaved work is lost" in await guest.until(Kind.CHAT)
        await trio.to_thread.run_sync(change_device, home, "laptop", DeviceChange(lasts=290, idle=3600))
        machine.listener.apply()
        assert b"closes within 5 minutes" in await guest.until(Kind.CHAT)
