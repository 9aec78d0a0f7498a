"""Sharing by link between installations that have nothing in common, over a private Tor network."""

import json
import signal
import tempfile
from pathlib import Path

import pytest
import trio

from node.sharing.links.link import read_link
from node.tor.socks import DialFailedError, dial_onion
from pipeline.sources.desktop import virtual_display
from tests.system.homes import Homes, typed
from tests.system.test_desk import program
from tests.system.waiting import PATIENCE_S, awaited
from tests.websocket_client import websocket

pytestmark = pytest.mark.system


@pytest.fixture
def folder():
    with tempfile.TemporaryDirectory(prefix="lk") as name:  # short, because socket paths are limited to 107 bytes
        yield Path(name)


def unused_home(path, private_tor):
    """Return a directory in which Lucid has never run, except that its tor is told to use the private network."""
    path.mkdir(mode=0o700)
    (path / "torrc").write_text(private_tor.torrc)
    return path


async def watch(page, until):
    """Act as the viewer page, displaying each frame, until a message of one kind arrives. Return its content."""
    with trio.fail_after(PATIENCE_S):
        while (message := await page.get_message())[:1] != until:
            if message[:1] == b"F":
                await page.send_message(b"S" + message[1:5])
    return message[1:]


async def test_two_new_installations_share_a_desktop_and_both_keep_evidence(folder, private_tor):
    owner, guest = (unused_home(folder / name, private_tor) for name in ("owner", "guest"))
    (folder / "passphrase").write_text("correct horse battery\n")
    passphrase = "--passphrase-file", str(folder / "passphrase")
    saved = folder / "visit.mp4"
    async with (
        virtual_display(320, 240) as display,
        program(owner, "share", "--display", display, *passphrase) as share,
    ):
        link = await share.until("http://")
        await share.until("The link is reachable now")
        async with program(guest, "connect", link, "--no-browser", "--save", str(saved), *passphrase) as connect:
            code = (await connect.until("Verification code: ")).split(".")[0]
            assert (await share.until("Verification code: ")).startswith(code)
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                await watch(page, b"W")
                await page.send_message(b'O["delivery", "chat"]')
                header = await watch(page, b"E")
                assert header.partition(b"avcC")[2][1] == 66  # the Baseline profile
                assert header.partition(b"avcC")[2][8:20] in await watch(page, b"F")  # the SPS is repeated
                await page.send_message("cGrüße\nto you".encode())
                assert await share.until("writes: ") == r"writes: Grüße\nto you"
                await watch(page, b"c")
                await share.type("say Hello, Ann")
                assert json.loads(await watch(page, b"c"))["text"] == "Hello, Ann"
                while b"signature" not in await watch(page, b"v") or not saved.stat().st_size:
                    pass
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(watch, page, b"N")
                    assert await share.interrupt() == 0
            assert await connect.wait() == 1
    recording = await typed(owner, "verify", "last", "--seen", *passphrase)
    assert (len(recording["guests"]), recording["link_guests"]) == (1, [])
    visit = await typed(guest, "verify", str(saved), "--signer", recording["signer"])
    assert (visit["valid"], visit["session"]) == (True, recording["session"])


async def test_link_uses_the_daemons_tor_and_outlives_the_daemon(folder, private_tor):
    homes = Homes(folder, private_tor.torrc)
    homes.make(range(1))

    async def responds(link):
        try:
            with trio.fail_after(PATIENCE_S / 4):
                async with await dial_onion(private_tor.socks[0], link.onion, 80, "link") as stream:
                    await stream.send_all(b"GET /nothing HTTP/1.1\r\nHost: x\r\n\r\n")
                    return (await stream.receive_some()).startswith(b"HTTP/1.1 404")
        except (DialFailedError, trio.TooSlowError):
            return False

    async with virtual_display(320, 240) as display, homes.daemon(0) as daemon:
        await homes.until(0, lambda status: status["tor"]["onions"] == 1)
        async with program(homes.path(0), "share", "--link", "--display", display) as share:
            link = read_link(await share.until("http://"))
            await share.until("The link is reachable now")
            await homes.until(0, lambda status: status["tor"]["onions"] == 2)
            assert not (homes.path(0) / "tor-commands").exists()
            daemon.signal(signal.SIGKILL)
            await share.until("The link is reachable now")
            await awaited("response from the link", lambda: responds(link))
            assert await share.interrupt() == 0
