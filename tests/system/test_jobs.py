"""An owner without a terminal records, shares, connects, exports and deletes in the web UI."""

import json
import re
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from html import unescape
from pathlib import Path

import httpx
import pytest
import trio

from node.home.data_directory import Home
from node.sharing.links.link import read_link
from node.virtual_desktops.x_server import virtual_display
from node.web.accounts import Accounts
from tests.browser import Browser, browser, downloaded
from tests.node.web.clients import csrf_of
from tests.system.accessibility import check_page
from tests.system.homes import Homes, typed
from tests.system.indicator import click_button, indicator
from tests.system.links import watch
from tests.system.standalone_node import EXPORT_PHRASE, VAULT_PHRASE, daemon, standalone, with_web_ui
from tests.system.waiting import awaited, within
from tests.websocket_client import websocket

pytestmark = pytest.mark.system

TAB, ENTER = "\ue004", "\ue007"


def sign_in_link(home: Home) -> str:
    return f"http://{home.config().web_listen}/link/{Accounts(home.web).create_link('operator')}"


async def export_and_delete(tab: Browser, folder: Path, page: str) -> None:
    """Export the session of a page as a video and as a playable file, then delete it."""
    await tab.show(page)
    await tab.press(label="Export")
    await check_page(tab, "For an auditor")
    await tab.press(label="Download the video")
    assert (await downloaded(folder, "Lucid *.mp4")).read_bytes()[4:8] == b"ftyp"
    await tab.press(label="Passphrase for the file")
    await tab.type(f"{VAULT_PHRASE}{TAB}{VAULT_PHRASE}{ENTER}")
    await tab.says("passphrase of your own keys")
    await tab.press(label="Passphrase for the file")
    await tab.type(f"{EXPORT_PHRASE}{TAB}{EXPORT_PHRASE}{ENTER}")
    playable = await downloaded(folder, "Lucid *.html")
    (folder / "auditor").write_text(EXPORT_PHRASE)
    options = "--passphrase-file", str(folder / "auditor"), "--out", str(folder / "seen.mp4")
    assert (await typed(folder / "nobody", "extract", str(playable), *options))["bytes"]

    session = page.rpartition("/")[2]
    await typed(folder / "owner", "hold", session, "--reason", "case 7")
    await tab.show(f"{page}/delete")
    await tab.says("on legal hold cannot be deleted")
    await typed(folder / "owner", "hold", session, "--release")
    await tab.show(page)
    await tab.press(label="Delete")
    await check_page(tab, "are deleted permanently")
    await tab.press(label="Reason for the deletion")
    await tab.type("a test")
    await tab.press(label="I understand that this cannot be undone.")
    await tab.press(label="Delete permanently")
    await tab.says(": a test")
    assert await tab.run("return location.href") == page


async def share_and_stop(tab: Browser, home: Home, display: str) -> None:
    """Share the screen while tor cannot connect, copy the link, and stop at the on-screen indicator."""
    await tab.show(f"http://{home.config().web_listen}/remote")
    await tab.press(label="Share")
    await tab.press(label="Sound and more options")
    await tab.press(label="Record which programs are started")
    await tab.press(label="Start sharing")
    await check_page(tab, "The link is not reachable")
    await tab.press(label="Copy only the link")
    assert read_link(await tab.run("return getSelection().toString()"))
    await click_button(display, "stop")
    await tab.says("Sharing has ended, and its recording is saved.")


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_record_across_a_restart_then_play_export_delete_and_share(
    kind: str, node_folder: Path, no_network: str
) -> None:
    home = standalone(node_folder, "owner", no_network)
    async with virtual_display(640, 360) as display, browser(kind, node_folder) as tab:
        async with daemon(home, display) as first:
            await tab.show(sign_in_link(home))
            await tab.press(label="Sign in")
            await tab.says("Sign out")
            await tab.show(f"http://{home.config().web_listen}/remote")
            await tab.press(label="Record")
            await tab.press("input[name=label]")
            await tab.type("Invoice <run>")
            await tab.press(label="Start recording")
            await check_page(tab, "The screen is being recorded")
            await tab.says("Invoice <run> · Not shared with any guest.")
            assert await indicator(display, lambda shown: shown.buttons.keys() == {"stop", "move"})
            await tab.press(label="Pause")
            await tab.says("The recording is paused")
            first.signal(signal.SIGKILL)
            await tab.says("Lucid is not responding")
        async with daemon(home, display):
            await tab.press(label="Resume")
            await tab.says("The screen is being recorded")
            await tab.press(label="Stop recording")
            await check_page(tab, "The recording is saved.")
            await tab.press(label="Open the session")
            await tab.says("Bookmarks")
            page = await tab.run("return location.href")
            verdict = await typed(home.path, "verify", "last")
            assert (verdict["valid"], verdict["complete"], verdict["session"]) == (True, True, page[-64:])
            await awaited("video", lambda: tab.run("return document.querySelector('video')?.videoWidth === 640"))
            await export_and_delete(tab, node_folder, page)
            await share_and_stop(tab, home, display)


class Visitor:
    """An operator whose browser has no JavaScript."""

    def __init__(self, client: httpx.AsyncClient) -> None:
        self._client = client

    async def send(self, path: str, **fields: str) -> None:
        csrf = csrf_of(await self._client.get("/remote"))
        answer = await self._client.post(path, data={"csrf": csrf, **fields})
        assert answer.status_code == 200, answer.text

    async def sees(self, pattern: str) -> str:
        """Reload the page until it matches a pattern, and return the pattern's group, if any."""
        text = ""
        with within(lambda: f"the page does not match {pattern!r}: {text}"):
            while not (match := re.search(pattern, text := unescape((await self._client.get("/remote")).text))):
                await trio.sleep(0.5)
        return match[match.lastindex or 0]


@asynccontextmanager
async def visitor(home: Home, display: str) -> AsyncIterator[Visitor]:
    address = f"http://{home.config().web_listen}"
    async with daemon(home, display), httpx.AsyncClient(base_url=address, follow_redirects=True, timeout=60) as client:
        await client.post(sign_in_link(home))
        yield Visitor(client)


async def visit_and_stop(owner: Visitor, guest: Visitor, invitation: str) -> None:
    """Connect the guest, exchange messages, and end the session."""
    await guest.send("/remote/connect", invitation=invitation, name="Ann")
    url = await guest.sees(r'href="(http://127\.0\.0\.1:\d+/[^"]+)"')
    async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
        await watch(page, b"W")
        await page.send_message(b'O["chat"]')
        waiting = await owner.sees(r'value="admit"><input type="hidden" name="node" value="(\w+)"')
        session = await owner.sees(r'name="session" value="(\w+)"')
        if invitation.startswith("http"):
            code = await guest.sees(r'verification code[^<]*<b class="id">([^<]+)')
            await owner.sees(f'Admit “Ann”.* Code <b class="id">{code}<')
        await owner.send("/remote", session=session, do="admit", node=waiting, level="control")
        await owner.sees('(?s)>connected<.*"true">Keyboard.*"true">Mouse')
        await page.send_message(b"c<b>hello")
        assert invitation not in await owner.sees("(?s).*writes: <b>hello.*")
        await watch(page, b"c")
        await owner.send("/remote", session=session, do="say", text="Hello, Ann")
        assert json.loads(await watch(page, b"c"))["text"] == "Hello, Ann"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch, page, b"N")
            await owner.send("/remote/recording", session=session, do="stop")
    await owner.sees("Sharing has ended, and its recording is saved")
    await guest.sees("The visit has ended")


async def test_share_and_connect_by_link(node_folder: Path, private_tor) -> None:
    homes = [standalone(node_folder, name, private_tor.torrc) for name in ("owner", "guest")]
    async with (
        virtual_display(320, 240) as display,
        visitor(homes[0], display) as owner,
        visitor(homes[1], "") as guest,
    ):
        await owner.send("/remote/share", area="window", area_name="--no such window")
        await owner.sees("(?s)Sharing failed.*--no such window")
        await owner.send("/remote/share")
        link = await owner.sees("<code>(http[^<]+)</code>")
        await owner.sees("The link is reachable")
        await visit_and_stop(owner, guest, link)


@pytest.mark.long
async def test_share_a_fresh_desktop_and_connect_by_invitation(node_folder: Path) -> None:
    network = Homes(node_folder)
    network.make([0, 1])
    homes = [with_web_ui(Home(network.path(number))) for number in (0, 1)]
    async with visitor(homes[0], "") as owner, visitor(homes[1], "") as guest:
        await network.met([0, 1])
        await owner.send("/remote/share", area="fresh", way="invitation")
        invitation = await owner.sees("<code>(lucid-[^<]+)</code>")
        await visit_and_stop(owner, guest, invitation)
        await guest.send("/remote/connect", invitation=invitation)
        await guest.sees("The desktop is ready to open")
        await guest.send("/remote/job", job=await guest.sees(r'name="job" value="(\w+)"'), do="stop")
        await guest.sees("No desktop is being shared")
