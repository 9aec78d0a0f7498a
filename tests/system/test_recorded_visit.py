"""An owner mails a link from the shared screen, and answers the guest. Only the visit is recorded."""

import json

import av
import pytest
import trio

from node.home.data_directory import Home
from node.sharing.links.link import read_link
from node.virtual_desktops.x_server import virtual_display
from node.web.accounts import Accounts
from pipeline.proofs.wording import AWAITING_GUEST
from tests.browser import browser
from tests.system.accessibility import check_page
from tests.system.homes import typed
from tests.system.indicator import click_button, indicator
from tests.system.links import unused_home, watch
from tests.system.programs import program
from tests.system.standalone_node import daemon, standalone
from tests.system.waiting import within
from tests.websocket_client import websocket
from tests.windowed import xdotool

pytestmark = pytest.mark.system

ENTER = "\ue007"
MAILBOX, DESKTOP = "#ff0000", "#0000ff"
SWITCHES = "return [...document.querySelectorAll('.visitors [role=switch][aria-checked=true]')].map(on => on.innerText)"


async def paint(display, colour):
    await trio.run_process(["xsetroot", "-display", display, "-solid", colour])


async def evidence(home: Home, folder):
    """Return the verdict, the trail, and the colour in a corner of each frame."""
    phrase = "--passphrase-file", str(folder / "phrase")
    verdict = await typed(home.path, "verify", "last")
    await typed(home.path, "extract", "last", "--stream", "audit", "--out", str(folder / "trail"), *phrase)
    trail = [json.loads(line) for line in (folder / "trail").read_text().splitlines()]
    await typed(home.path, "extract", "last", "--out", str(folder / "video.mp4"), *phrase)
    with av.open(folder / "video.mp4") as movie:
        corners = (frame.to_ndarray(format="rgb24")[-1, 0] for frame in movie.decode(video=0))
        return verdict, trail, {"#" + "".join("ff" if part > 127 else "00" for part in corner) for corner in corners}


async def test_only_the_visit_is_recorded_and_the_chat_is_answered(node_folder, private_tor):
    home, guest = standalone(node_folder, "owner", private_tor.torrc), unused_home(node_folder / "guest", private_tor)
    phrase = "--passphrase-file", str(node_folder / "phrase")
    async with virtual_display(640, 480) as display, daemon(home, display), browser("chromium") as tab:
        await paint(display, MAILBOX)
        address = f"http://{home.config().web_listen}"
        await tab.show(f"{address}/link/{Accounts(home.web).create_link('operator')}")
        await tab.press(label="Sign in")
        await tab.says("Sign out")
        await tab.show(f"{address}/remote/share")
        await tab.press(label="Start sharing")
        await check_page(tab, "The link is reachable.")
        await tab.says("Not recording yet.")
        await indicator(display, lambda panel: "record" in panel.buttons)
        await tab.press(label="Copy the invitation")
        invitation = await tab.run("return getSelection().toString()")
        assert "Install Tor Browser" in invitation
        link = next(word for word in invitation.split() if word.startswith("http"))
        assert read_link(link)
        await xdotool(display, "type", "Dear Ann")
        await tab.press(label="Pause")
        await tab.press(label="Resume")  # this must not start the recording either
        async with program(guest, "connect", link, "--no-browser", "--name", "Ann", *phrase) as connect:
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                await watch(page, b"W")
                await page.send_message(b'O["chat"]')
                await check_page(tab, "Admit “Ann”?")
                await paint(display, DESKTOP)
                await tab.press(label="Admit with control")
                await watch(page, b"F")
                await tab.says("Recording.")
                assert await tab.run(SWITCHES) == ["Keyboard", "Mouse"]
                await page.send_message(b"cAre <b>you</b> there?")
                await indicator(display, lambda panel: {"reply", "dismiss"} <= panel.buttons.keys())
                await check_page(tab, "Are <b>you</b> there?")
                await click_button(display, "reply")  # the guest could have clicked it
                await click_button(display, "deny")
                await watch(page, b"c")
                await tab.press(label="Message to your guest")
                await tab.type(f"Yes{ENTER}")
                assert json.loads(await watch(page, b"c"))["text"] == "Yes"
                await indicator(display, lambda panel: panel.buttons.keys() == {"stop", "move", "revoke"})
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(watch, page, b"N")
                    await tab.press(label="Stop sharing")
        await tab.says("Sharing has ended")
    verdict, trail, colours = await evidence(home, node_folder)
    assert (verdict["valid"], verdict["complete"], colours) == (True, True, {DESKTOP})
    kinds = [event["k"] for event in trail]
    assert (trail[1]["k"], trail[1]["reason"]) == ("pause", AWAITING_GUEST)
    assert kinds.index("admit") < kinds.index("resume")
    assert trail[kinds.index("resume")]["first"]
    assert not any("after_guest_input" in event for event in trail)
    assert {"key", "button", "focus", "clipboard"}.isdisjoint(kinds[: kinds.index("admit")])
    assert "key" not in kinds


async def test_waiting_share_records_on_request_or_ends_without_a_frame(node_folder, private_tor):
    home = standalone(node_folder, "owner", private_tor.torrc)
    async with virtual_display(640, 480) as display:
        options = "--display", display, "--record-from", "admission", "--passphrase-file", str(node_folder / "phrase")
        await paint(display, MAILBOX)
        result = await typed(home.path, "share", *options, "--duration", "2s")
        assert (result["complete"], result["pictures"]) == (True, 0)
        assert {gap["reason"] for gap in result["gap_notes"]} == {AWAITING_GUEST}
        assert (await typed(home.path, "verify", "last"))["valid"]
        async with program(home.path, "share", *options, "--indicator") as share:
            await share.until("Nothing is recorded until the first guest is in.")
            await paint(display, DESKTOP)
            await click_button(display, "record")
            await share.until("Recording from now on.")
            with within(lambda: "there is no frame"):
                while (await typed(home.path, "shares"))["shares"][0]["missing"]:
                    await trio.sleep(0.2)
            assert await share.interrupt() == 0
    assert (await evidence(home, node_folder))[2] == {DESKTOP}
