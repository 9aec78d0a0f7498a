"""Visits that nobody watches: admission, the idle limit, the programs in the trail, and the screen lock."""

import json
import os
import pwd
import shutil
import signal
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from jeepney import HeaderFields, MessageType, message_bus, new_method_return

from node.access.desktops.login_desktop import find_login
from node.access.desktops.sandbox import desktop_files
from node.access.devices import DesktopChoice, DeviceDesktop
from node.access.visiting import screen_lock, visits
from node.access.visiting.endings import RESCUE_OVER, UNANSWERED
from node.access.visiting.reserve import RESCUE_S
from node.access.visiting.screen_lock import ScreenLocks
from node.access.visiting.visit_process import end_when_idle, wait_for_ending
from node.alerts.notification_bus import call_bus, connect_bus
from node.exits import CheckFailedError
from node.sharing.connections.guest_list import GuestList
from node.sharing.guest.link_guest import LinkConnector
from node.sharing.policies.policy import UNRESTRICTED
from node.sharing.protocol import SharingMessageKind as Kind
from pipeline.child import child
from pipeline.sources.activity import audit_programs
from tests.node.access.machine import GUEST, Guest, add, alerts, new_home, running
from tests.node.access.visits import logged_in, processes_with
from tests.system.homes import typed
from tests.system.notifications import private_bus
from tests.system.recording_home import trail
from tests.system.waiting import awaited

pytestmark = pytest.mark.component


@pytest.mark.parametrize("asks", [False, True])
def test_device_waits_for_admission_even_with_its_node_key(asks):
    guests = GuestList(Mock(), asks=asks)
    guests.reserve(secret := guests.invite(1, watches=False, secret=b"s" * 16), GUEST.public)
    guests.agree(guest := guests.redeem(secret, GUEST.public, 0), b"signed")
    assert guest.is_approved is not asks


async def test_activity_after_the_warning_restarts_the_idle_limit(autojump_clock):
    times = []
    desktop = Mock(guests=[Mock()], active_at=0, end=AsyncMock(), say=lambda _, **__: times.append(trio.current_time()))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(end_when_idle, desktop, 600)
        await trio.sleep(570)
        desktop.active_at = 570
    assert (times, trio.current_time(), desktop.end.await_count) == ([540, 1110], 1170, 1)


async def test_rescue_visit_and_unanswered_question_end(autojump_clock):
    desktop = Mock(guest_list=[], policy=UNRESTRICTED, wait_changed=trio.sleep_forever)
    assert (await wait_for_ending(desktop, is_rescue=True), trio.current_time()) == (RESCUE_OVER, RESCUE_S)
    desktop.guest_list = [Mock(ending="", has_timed_out=True)]
    assert await wait_for_ending(desktop, is_rescue=False) == UNANSWERED


async def test_programs_of_an_account_are_found_without_their_environment(monkeypatch):
    monkeypatch.setattr(audit_programs, "_displays", lambda _pid: set())
    by_display, by_account = (
        audit_programs.ProgramScanner(":9999", name) for name in ("", pwd.getpwuid(os.getuid())[0])
    )
    async with child(["sh", "-c", "tail --pid=$$ -f /dev/null; exit"]):
        await awaited("program", lambda: "tail" in dict(by_account.scan()))
        assert not by_display.scan()


@pytest.mark.parametrize(("was_locked", "obeys"), [(True, True), (True, False), (False, True)])
async def test_last_of_overlapping_visits_restores_the_lock(tmp_path, monkeypatch, was_locked, obeys):
    is_locked, locks, on_failure = was_locked, ScreenLocks(), AsyncMock()
    monkeypatch.setattr(screen_lock, "ANSWER_S", 60)
    monkeypatch.setattr(screen_lock, "LOCKING_S", 60 if obeys else 0.1)

    async def screen_saver():
        nonlocal is_locked
        while True:
            if (call := await bus.receive()).header.message_type is MessageType.method_call:
                is_locked |= obeys and call.header.fields[HeaderFields.member] == "Lock"
                await bus.send(new_method_return(call, "b", (is_locked,)))

    async with private_bus(tmp_path, monkeypatch), await connect_bus() as bus, trio.open_nursery() as nursery:
        await call_bus(bus, message_bus.RequestName("org.xfce.ScreenSaver"))
        nursery.start_soon(screen_saver)
        login = {"DISPLAY": ":9999", "DBUS_SESSION_BUS_ADDRESS": os.environ["DBUS_SESSION_BUS_ADDRESS"]}
        async with locks.restoring(login, on_failure):
            is_locked = False
            async with locks.restoring(login, on_failure):
                pass
            assert not is_locked
        nursery.cancel_scope.cancel()
    assert (is_locked, on_failure.called) == (was_locked and obeys, not obeys)


@pytest.mark.long
async def test_desktop_is_locked_again_after_its_recorder_was_killed(tmp_path, monkeypatch):
    home, started = new_home(tmp_path / "home"), tmp_path / "started"
    # Like a real locker, this one ends with its display.
    (tmp_path / "i3lock").write_text(f"#!/bin/sh\necho >>{started}\nxprop -root -spy >/dev/null 2>&1\nexit\n")
    (tmp_path / "i3lock").chmod(0o700)
    (tmp_path / "systemd-run").symlink_to(shutil.which("false"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(visits, "find_login", partial(find_login, processes=tmp_path / "proc"))
    added = add(home, desktop=DeviceDesktop(DesktopChoice.LOGIN))
    async with running(home) as machine, logged_in(tmp_path / "proc", monkeypatch):
        async with child(["env", *map("=".join, visits.find_login().items()), "i3lock"]):
            await awaited("lock", started.exists)
            async with machine.connected(await machine.sign_in(added)):
                pass
        os.kill(*processes_with(f"node.access.visiting.visit_process {home.path}"), signal.SIGKILL)
        await machine.sealed()
    assert started.read_text() == "\n\n"
    assert [name for name, _ in alerts(home)] == ["DeviceVisit", "DeviceRefused"]


@pytest.mark.long
@pytest.mark.usefixtures("walls")
async def test_device_is_admitted_runs_a_program_and_falls_idle(tmp_path):
    home = new_home(tmp_path / "home")
    added = add(home, needs_admission=True, idle=60)
    async with running(home) as machine:
        link = await machine.sign_in(added)
        async with LinkConnector(link, GUEST, machine.dial).open() as (socket, desktop):
            guest = Guest(socket, desktop.session, GUEST)
            await socket.send(Kind.HELLO, link.secret)
            assert json.loads(await guest.until(Kind.WELCOME))["waiting"]
            request = await awaited("alert", lambda: dict(alerts(home)).get("DeviceWaiting"))
            await typed(home.path, *request.split("`")[1].split()[1:])
            await guest.until(Kind.FRAME)
            await guest.runs("tail -f /dev/null & echo >~/done", desktop_files(home, added.device.id) / "home" / "done")
            await socket.send(Kind.OPTIONS, b'["chat"]')
            assert b"unless you do something" in await guest.until(Kind.CHAT)
            assert b"you did nothing" in await guest.until(Kind.NO)
        await machine.sealed()
        with pytest.raises(CheckFailedError, match="you did nothing"):
            async with machine.connected(link):
                pass
    assert "tail" in [event.get("name") for event in await trail(home.path)]
