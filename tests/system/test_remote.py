"""The owner manages a shared desktop from the web UI: admits a guest, grants requested rights and revokes them."""

from contextlib import suppress
from pathlib import Path

import pytest
import trio
from trio_websocket import ConnectionClosed, WebSocketConnection

from node.home.data_directory import Home
from node.virtual_desktops.x_server import virtual_display
from node.web.accounts import Accounts
from pipeline.child import child
from tests.browser import Browser, browser
from tests.reservations import free_port
from tests.system.accessibility import (
    AXE,
    AXE_VIOLATIONS,
    ENTER,
    check_state_in_forced_colours,
    focus_moves_to,
    tab_to,
    zoomed,
)
from tests.system.homes import Homes, typed
from tests.system.indicator import indicator
from tests.system.programs import Program, program, wait_for_script
from tests.system.waiting import awaited
from tests.websocket_client import websocket

pytestmark = pytest.mark.system

GUEST, OWNER = 0, 1


MAIN_TEXT = "return document.querySelector('main').innerText"
SPOKEN = "return document.getElementById('spoken').textContent"


async def acknowledge_frames(guest: WebSocketConnection) -> None:
    """Act as a passive viewer: acknowledge each frame until the connection closes."""
    with suppress(ConnectionClosed):
        while data := await guest.get_message():
            if data[:1] == b"F":
                await guest.send_message(b"S" + data[1:5])


async def admit(tab: Browser, display: str) -> None:
    """Answer the question that appears without a reload."""
    await wait_for_script(tab, "return document.title.startsWith('(1) ')")
    await tab.says("waiting for admission")
    await indicator(display, lambda panel: "answer" in panel.buttons)  # the page has the focus, so it alone asks
    assert await tab.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == []
    await wait_for_script(tab, f"{SPOKEN}.startsWith('Admit ')")
    async with zoomed(tab):
        await tab_to(tab, "Admit to watch")
        await tab.type(ENTER)
        await wait_for_script(tab, "return document.activeElement.matches('.visitors h3')")
        await wait_for_script(tab, f"{SPOKEN}.endsWith(' connected')")
        await tab_to(tab, "Send")
    await check_state_in_forced_colours(tab, ".switch", "aria-checked")


async def check_guest_requests(tab: Browser, sharing: Program, guest: WebSocketConnection, received: Path) -> None:
    """Check that requests appear live without disturbing a form being edited, and that granted rights take effect."""
    await tab.press(label="View the desktop")
    await tab.run("film = document.querySelector('.film')")
    await wait_for_script(tab, "return film.videoWidth === 640 && film.currentTime > 0")
    await guest.send_message(b"Akeyboard")
    await wait_for_script(tab, "return document.title.startsWith('(1) ')")
    await tab.press(label="Allow reconnecting")
    await tab.press("[name=days]", across=0.9)
    await tab.run("days = document.querySelector('[name=days]')")
    await tab.type("7")
    await guest.send_message(b"Aupload")
    await wait_for_script(tab, "return document.querySelectorAll('.asks li').length === 2")
    assert await tab.run("return [days.isConnected, document.activeElement === days, days.value]") == [
        True,
        True,
        "307",
    ]
    assert await tab.run(AXE_VIOLATIONS) == []
    await tab_to(tab, "Allow")
    await tab.type(ENTER)
    await wait_for_script(tab, "return document.activeElement.id === 'confirmation'")
    await guest.send_message(b'I[["t", "too early"]]')
    assert await tab.run(AXE_VIOLATIONS) == []
    await tab_to(tab, "Confirm", most=1)
    await tab.type(ENTER)
    await wait_for_script(tab, "return document.activeElement.closest('.visitors > li')")
    await sharing.until("may use: keyboard. Other guests may use: nothing.")
    await guest.send_message(b'I[["t", "grue\\u00df\\n"]]')
    await awaited("what the guest typed", lambda: received.read_text() == "grueß\n")
    await tab.press(label="Deny")
    await wait_for_script(tab, "return document.title === 'Live now · Lucid' && !document.querySelector('.asks li')")
    assert await tab.run("return film.isConnected && film.readyState > 1"), "he goes on looking at it"
    await tab.press(label="View the desktop")


async def test_owner_grants_and_revokes_guest_rights_in_web_ui(folder: Path) -> None:
    homes, port, received = Homes(folder), free_port(), folder / "received"
    received.touch()
    homes.make([GUEST, OWNER])
    homes.set(OWNER, f'[web]\nlisten = "127.0.0.1:{port}"\n')
    owner, where = homes.path(OWNER), f"http://127.0.0.1:{port}"

    async def daemon(until: trio.Event) -> None:
        async with homes.daemon(OWNER):
            await until.wait()

    async with homes.daemon(GUEST), virtual_display(640, 360) as display, browser("chromium") as tab:
        command = ["xterm", "-display", display, "-geometry", "200x60+0+0", "-e", f"stty -icanon; cat > {received}"]
        async with child(command), trio.open_nursery() as nursery:
            nursery.start_soon(daemon, stopped := trio.Event())
            await homes.met([GUEST, OWNER])
            await tab.show(f"{where}/link/{Accounts(Home(owner).web).create_link('operator')}")
            await tab.press(label="Sign in")
            await wait_for_script(tab, "return location.pathname === '/' && document.readyState === 'complete'")
            await tab.show(f"{where}/remote")
            assert "No desktop is being shared" in await tab.run(MAIN_TEXT)
            async with program(owner, "share", "--display", display, "--admit", "ask") as sharing:
                invitation = (await sharing.until("lucid-node connect ")).split()[-1]
                await wait_for_script(tab, f"{MAIN_TEXT}.includes('An invitation is valid until')")
                async with program(homes.path(GUEST), "connect", invitation, "--no-browser") as visiting:
                    url = (await visiting.until("The desktop is at ")).split()[-1]
                    async with websocket(f"{url}desk") as guest:
                        nursery.start_soon(acknowledge_frames, guest)
                        await admit(tab, display)
                        await sharing.until("has connected.")
                        await check_guest_requests(tab, sharing, guest, received)
                        await tab.press(label="Revoke all permissions")
                        await sharing.until("Guests may use: nothing.")
                        await guest.send_message(b'I[["t", "no more"]]')
                        await tab.press(label="Disconnect")
                        await sharing.until("has disconnected.")
                stopped.set()
                await wait_for_script(tab, "return document.getElementById('away').textContent.includes('Retrying')")
                nursery.start_soon(daemon, trio.Event())
                await wait_for_script(tab, "return document.getElementById('away').textContent === ''")
                await tab_to(tab, "Stop sharing")
                await tab.type(ENTER)
                assert await sharing.wait() == 0
            await wait_for_script(tab, f"{MAIN_TEXT}.includes('No desktop is being shared')")
            await focus_moves_to(tab, "Live now")
            assert received.read_text() == "grueß\n"
            verdict = await typed(owner, "verify", "last")
            assert (verdict["valid"], len(verdict["guests"])) == (True, 1)
            nursery.cancel_scope.cancel()
