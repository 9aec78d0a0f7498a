"""What the owner's commands do to a running visit, and say about it."""

import io
import json
import re
import signal
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.access.children import AdmitDevice, DeviceExpiry, IdleLimit
from node.access.desktops.login_desktop import find_login
from node.access.devices import DesktopChoice, DeviceDesktop
from node.access.listening import listener
from node.access.listening.listener import SAVING_S, _control, _wait_for_stop
from node.access.visiting import visits
from node.cli import main
from node.exits import CheckFailedError
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.sharing.guest.link_guest import LinkConnector
from node.sharing.host.takeover import takeover_reason
from node.sharing.protocol import SharingMessageKind as Kind
from node.tor.reachability import AddressState, Reachability
from tests.node.access.machine import GUEST, Guest, add, alerts, running
from tests.node.access.visits import logged_in
from tests.system.homes import typed
from tests.system.waiting import awaited

pytestmark = pytest.mark.component


@asynccontextmanager
async def controlled(home):
    publication = Mock(is_published=True, reachability=Reachability(AddressState.REACHABLE))
    async with running(home) as machine, bare_nursery() as nursery:
        await nursery.start(_control(home, machine.listener, publication, EventLog(out=io.StringIO())).serve)
        yield machine
        nursery.cancel_scope.cancel()


@pytest.fixture
def access(spaced_home, capsys):
    async def command(line="", code=0):
        assert await trio.to_thread.run_sync(main, ["--home", str(spaced_home.path), "access", *line.split()]) == code
        return "".join(capsys.readouterr())

    return command


async def test_new_secret_ends_a_visit_only_by_choice(spaced_home, access, monkeypatch):
    monkeypatch.setattr(visits.Visits, "_choose_desktop", lambda _self, visit: visit.has_ended.wait())
    added = add(spaced_home)
    async with controlled(spaced_home) as machine:
        await machine.sign_in(added)
        before = spaced_home.access.read_bytes()
        for option in ("--new-password", "--totp"):
            assert "--visit keep" in await access(f"change laptop {option}", code=2)
        assert spaced_home.access.read_bytes() == before
        assert "visit continues" in await access("change laptop --totp --visit keep")
        assert "Idle limit: 8 hours.\nIts running visit continues" in await access("change laptop --idle 8h")
        assert "has ended its running visit" in await access("change laptop --totp --visit end")
        assert not machine.listener.visits.running
        assert "The address is reachable" in await access()
    assert "access change" in await access("add laptop --totp", code=2)


async def test_printed_transfers_are_the_listeners_whatever_the_shells_home(spaced_home, access, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "service"))
    async with controlled(spaced_home):
        monkeypatch.setenv("HOME", str(tmp_path / "shell"))
        transfers = re.search("downloads are in (.+)", await access("add laptop --totp --owner"))[1]
        assert transfers.startswith(str(tmp_path / "service" / "Transfers"))
        assert transfers in await access()
        await trio.Path(transfers).mkdir(parents=True)
        assert f"unsaved work is lost.\nIts files remain in {transfers}" in await access("revoke laptop")
        assert "unsaved work is lost" in await access("off")


async def test_visit_is_sent_only_what_has_changed(spaced_home):
    device = add(spaced_home, totp=True, needs_admission=True).device
    visit, channel = visits.DeviceSession(device, "", Mock()), Mock(send=AsyncMock())
    for change in ({"idle_s": 60}, {}, {"expires": 5}, {"needs_admission": False}, {}, {"needs_admission": True}):
        assert not visit.ending
        visit.apply_change(device := replace(device, **change))
    assert visit.ending, "it has lost the admission that it was given"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(visit.send_orders, channel)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert [call.args[0] for call in channel.send.await_args_list] == [IdleLimit(60), DeviceExpiry(5), AdmitDevice()]


@pytest.mark.parametrize(("application", "signals", "seconds"), [(Mock(), 1, SAVING_S), (Mock(), 2, 0), (None, 1, 0)])
async def test_stop_waits_only_briefly_and_only_for_an_application(
    spaced_home, application, signals, seconds, autojump_clock
):
    visit = visits.DeviceSession(add(spaced_home, totp=True).device, "", Mock())
    visit.application, started = application, trio.current_time()
    send, received = trio.open_memory_channel(signals)
    for _ in range(signals):
        send.send_nowait(signal.SIGTERM)
    with visit.attended():
        await _wait_for_stop(Mock(running=[visit]), received, EventLog(out=io.StringIO()))
    assert trio.current_time() - started == seconds


@pytest.mark.usefixtures("walls")
async def test_waiting_device_is_released_then_warned_of_a_stop_and_revoked_at_once(spaced_home, access, monkeypatch):
    monkeypatch.setattr(listener, "SAVING_S", 3600)
    added = add(spaced_home, desktop=DeviceDesktop(application="xterm"), needs_admission=True)
    (send, signals), log = trio.open_memory_channel(1), io.StringIO()
    async with controlled(spaced_home) as machine, trio.open_nursery() as nursery:
        nursery.start_soon(_wait_for_stop, machine.listener.visits, signals, EventLog(out=log))
        link = await machine.sign_in(added)
        async with LinkConnector(link, GUEST, machine.dial).open() as (socket, desktop):
            guest = Guest(socket, desktop.session, GUEST)
            await socket.send(Kind.HELLO, link.secret)
            assert json.loads(await guest.until(Kind.WELCOME))["waiting"]
            await socket.send(Kind.OPTIONS, b'["chat"]')
            await access("change laptop --admit auto")
            await guest.until(Kind.FRAME)
            assert "laptop: visiting now" in await access()

            await send.send(signal.SIGTERM)
            assert b"Save your work now" in await guest.until(Kind.CHAT)
            assert "the visit and its application end" in log.getvalue()
            with pytest.raises(CheckFailedError, match="shutting down"):
                await machine.sign_in(added)
            await access("revoke laptop")
            assert not machine.listener.visits.running
            assert b"has revoked this device" in await guest.until(Kind.NO)


@pytest.mark.long
async def test_waiting_device_takes_over_once_admitted_and_obeys_a_new_idle_limit(
    spaced_home, access, tmp_path, monkeypatch
):
    monkeypatch.setattr(visits, "find_login", partial(find_login, processes=tmp_path / "proc"))
    login = DeviceDesktop(DesktopChoice.LOGIN)
    earlier, asking = add(spaced_home, desktop=login), add(spaced_home, "bob", desktop=login, needs_admission=True)
    async with (
        logged_in(tmp_path / "proc", monkeypatch),
        controlled(spaced_home) as machine,
        machine.connected(await machine.sign_in(earlier)) as first,
    ):
        link = await machine.sign_in(asking)
        async with LinkConnector(link, GUEST, machine.dial).open() as (socket, desktop):
            second = Guest(socket, desktop.session, GUEST)
            await socket.send(Kind.HELLO, link.secret)
            assert json.loads(await second.until(Kind.WELCOME))["waiting"]
            request = await awaited("alert", lambda: dict(alerts(spaced_home)).get("DeviceWaiting"))
            listed = await access()
            assert "laptop: visiting now" in listed
            assert "bob: waiting for admission" in listed
            assert not any(map(takeover_reason, spaced_home.journals.directories()))
            await typed(spaced_home.path, *request.split("`")[1].split()[1:])
            assert b"has taken its place" in await first.until(Kind.NO)
            assert "bob: visiting now" in await access()
            await access("change bob --idle 1s")
            assert b"you did nothing" in await second.until(Kind.NO)
