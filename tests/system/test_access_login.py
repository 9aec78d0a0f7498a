"""Unattended visits to logged-in desktops. The listener is outside their sessions."""

import json
from contextlib import AsyncExitStack

import pytest

from node.access.desktops.login_desktop import SESSION_VARIABLES
from node.access.devices import DesktopChoice, DeviceDesktop
from node.access.visiting import visits
from node.exits import CheckFailedError
from node.sessions.recording.portal_access import token_file
from node.sharing.protocol import SharingMessageKind as Kind
from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.x11.display import authority
from tests.desktops.fake import fake_gnome
from tests.desktops.real.gnome import real_gnome
from tests.node.access.machine import add, new_home, running
from tests.system.homes import typed
from tests.system.indicator import indicator
from tests.system.sway import session as sway_session
from tests.system.waiting import awaited

LOGIN = DeviceDesktop(DesktopChoice.LOGIN)


def log_in(monkeypatch, variables):
    """Stand in for the search of all processes, which would also find the desktops of other tests."""
    login = {name: variables[name] for name in SESSION_VARIABLES if name in variables}
    monkeypatch.setattr(visits, "find_login", lambda _virtual: login)


async def remember_consent(home, desktop, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", desktop.env["XDG_DATA_HOME"])  # where the portal finds Lucid's entry
    home.portal.mkdir()
    token_file(home, is_shared=True).write_text(await desktop.owner.remembered_token("org.lucid.Node"))


async def refusal(machine, added):
    with pytest.raises(CheckFailedError) as refused:
        async with machine.connected(await machine.sign_in(added)):
            pass
    await machine.sealed()
    return str(refused.value)


@pytest.mark.system
async def test_sway_shows_the_indicator_and_a_logout_ends_the_visit(folder, tmp_path, monkeypatch):
    home = new_home(tmp_path / "home")
    added = add(home, desktop=LOGIN)
    async with running(home) as machine, AsyncExitStack() as login:
        display = await login.enter_async_context(sway_session(folder))
        log_in(monkeypatch, {"DISPLAY": display, "WAYLAND_DISPLAY": "wayland-1", "XDG_RUNTIME_DIR": str(folder)})
        async with machine.connected(await machine.sign_in(added)) as guest:
            await indicator(display)
            await login.aclose()
            await machine.sealed()
    assert (await typed(home.path, "verify", guest.session.hex()))["valid"]


@pytest.mark.system
async def test_logout_from_x11_ends_the_visit(tmp_path, monkeypatch):
    home = new_home(tmp_path / "home")
    added = add(home, desktop=LOGIN)
    async with running(home) as machine, AsyncExitStack() as login:
        display = await login.enter_async_context(virtual_display(640, 480))
        log_in(monkeypatch, {"DISPLAY": display, "XAUTHORITY": authority()})
        link = await machine.sign_in(added)
        async with machine.connected(link) as guest:
            await indicator(display)
            await login.aclose()
            await machine.sealed()
        with pytest.raises(CheckFailedError, match=f"{display} has gone"):
            async with machine.connected(link):
                pass
    assert (await typed(home.path, "verify", guest.session.hex()))["valid"]


@pytest.mark.system
async def test_gnome_is_refused_without_an_indicator(tmp_path, monkeypatch):
    home = new_home(tmp_path / "home")
    added = add(home, desktop=LOGIN)
    async with fake_gnome() as desktop, running(home) as machine:
        log_in(monkeypatch, desktop.env)
        await remember_consent(home, desktop, monkeypatch)
        assert "cannot show the indicator" in await refusal(machine, added)


@pytest.mark.long
async def test_real_gnome_opens_with_the_remembered_consent_unless_it_is_locked(tmp_path, monkeypatch):
    home = new_home(tmp_path / "home")
    added, either = add(home, desktop=LOGIN), add(home, "either", desktop=DeviceDesktop(DesktopChoice.EITHER))
    async with real_gnome(xwayland=True) as desktop, running(home) as machine:
        log_in(monkeypatch, desktop.env)
        await remember_consent(home, desktop, monkeypatch)
        async with machine.connected(await machine.sign_in(added)) as guest:
            await guest.socket.send(Kind.INPUT, json.dumps([["t", "unattended"]]).encode())
            await awaited("text", lambda: desktop.typed() == "unattended")
            machine.listener.visits.running[0].end("done")
        await machine.sealed()
        await desktop.owner.lock()
        assert "locked" in await refusal(machine, added)
        async with machine.connected(await machine.sign_in(either)) as guest:
            await guest.socket.send(Kind.OPTIONS, b'["chat"]')
            assert "This is your virtual desktop" in json.loads(await guest.until(Kind.CHAT))["text"]
