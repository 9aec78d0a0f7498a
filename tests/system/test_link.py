"""Sharing by link between installations that have nothing in common, over a private Tor network."""

import signal

import pytest
import trio

from node.sharing.links.link import read_link
from node.tor.socks import DialFailedError, dial_onion
from node.virtual_desktops.x_server import virtual_display
from tests.system.homes import Homes
from tests.system.links import share_between_new_installations
from tests.system.programs import program
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.system


async def test_two_new_installations_share_a_desktop_and_both_keep_evidence(folder, private_tor):
    await share_between_new_installations(folder, private_tor)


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
