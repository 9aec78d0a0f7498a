"""What the owner's commands do to a running visit, and say about it."""

import io
import json
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import Mock

import pytest
import trio

from node.access.desktops.login_desktop import find_login
from node.access.devices import DesktopChoice, DeviceDesktop
from node.access.listening.listener import _control
from node.access.visiting import visits
from node.cli import main
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.sharing.guest.link_guest import LinkConnector
from node.sharing.host.takeover import takeover_reason
from node.sharing.protocol import SharingMessageKind as Kind
from node.tor.reachability import AddressState, Reachability
from tests.node.access.machine import GUEST, Guest, add, alerts, running
from tests.node.access.visits import home, logged_in
from tests.system.homes import typed
from tests.system.waiting import awaited

__all__ = ["home"]

pytestmark = pytest.mark.component


@asynccontextmanager
async def controlled(home):
    publication = Mock(is_published=True, reachability=Reachability(AddressState.REACHABLE))
    async with running(home) as machine, bare_nursery() as nursery:
        await nursery.start(_control(home, machine.listener, publication, EventLog(out=io.StringIO())).serve)
        yield machine
        nursery.cancel_scope.cancel()


@pytest.fixture
def access(home, capsys):
    async def command(line="", code=0):
        assert await trio.to_thread.run_sync(main, ["--home", str(home.path), "access", *line.split()]) == code
        return "".join(capsys.readouterr())

    return command


async def test_new_secret_ends_a_visit_only_by_choice(home, access, monkeypatch):
    monkeypatch.setattr(visits.Visits, "_choose_desktop", lambda _self, visit: visit.has_ended.wait())
    added = add(home)
    async with controlled(home) as machine:
        await machine.sign_in(added)
        before = home.access.read_bytes()
        for option in ("--new-password", "--totp"):
            assert "--visit keep" in await access(f"change laptop {option}", code=2)
        assert home.access.read_bytes() == before
        assert "visit continues" in await access("change laptop --totp --visit keep")
        assert "Idle limit: 8 hours.\nIts running visit continues" in await access("change laptop --idle 8h")
        assert "has ended its running visit" in await access("change laptop --totp --visit end")
        assert not machine.listener.visits.running
        assert "The address is reachable" in await access()
    assert "access change" in await access("add laptop --totp", code=2)


@pytest.mark.long
async def test_waiting_device_takes_over_once_admitted_and_obeys_a_new_idle_limit(home, access, tmp_path, monkeypatch):
    monkeypatch.setattr(visits, "find_login", partial(find_login, processes=tmp_path / "proc"))
    login = DeviceDesktop(DesktopChoice.LOGIN)
    earlier, asking = add(home, desktop=login), add(home, "bob", desktop=login, needs_admission=True)
    async with (
        logged_in(tmp_path / "proc", monkeypatch),
        controlled(home) as machine,
        machine.connected(await machine.sign_in(earlier)) as first,
    ):
        link = await machine.sign_in(asking)
        async with LinkConnector(link, GUEST, machine.dial).open() as (socket, desktop):
            second = Guest(socket, desktop.session, GUEST)
            await socket.send(Kind.HELLO, link.secret)
            assert json.loads(await second.until(Kind.WELCOME))["waiting"]
            request = await awaited("alert", lambda: dict(alerts(home)).get("DeviceWaiting"))
            listed = await access()
            assert "laptop: visiting now" in listed
            assert "bob: waiting for admission" in listed
            assert not any(map(takeover_reason, home.journals.directories()))
            await typed(home.path, *request.split("`")[1].split()[1:])
            assert b"has taken its place" in await first.until(Kind.NO)
            assert "bob: visiting now" in await access()
            await access("change bob --idle 1s")
            assert b"you did nothing" in await second.until(Kind.NO)
