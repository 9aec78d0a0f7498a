"""Several circuits with a real browser and a real tor: by link, with `connect`, and for unattended access."""

import json
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest
import trio

from node.access.managing.actions import turn_off
from node.home.data_directory import Home
from node.sessions.recording.pause_control import screen_recorders
from node.tor.control import open_control
from node.virtual_desktops.x_server import virtual_display
from tests.bench.browser_guest import tor_browser
from tests.bench.distant_guests import THIS, make_home, running, sharing
from tests.system.homes import typed
from tests.system.link_guest import BLUE, RED, STANDARD, visiting
from tests.system.links import unused_home, watch
from tests.system.programs import program
from tests.system.publication import published
from tests.system.slow_link import slow_link
from tests.system.waiting import awaited
from tests.websocket_client import websocket
from tests.windowed import Window

pytestmark = pytest.mark.system


async def test_browser_survives_a_frozen_circuit_within_one_connection(tmp_path):
    asked = []

    async def publish(announce):
        asked.append(announce)
        announce(f"localhost:{link.port}" if len(asked) == 3 else f"127.0.0.1:{link.port}")  # the page refuses a name
        await trio.sleep_forever()

    async with visiting(tmp_path, STANDARD, publish=publish) as guest:
        window, stage = guest.window, guest.stage
        async with slow_link(Random(1), partial(trio.open_tcp_stream, "127.0.0.1", stage.port), (0.05, 0.1)) as link:
            await window.page.show(stage.link().text())
            await guest.agree()
            await awaited("request for the last address", lambda: len(asked) >= 3)
            await window.until(f"lucid.circuits.every(url => url.includes('127.0.0.1:{link.port}/'))")
            (await awaited("spare", lambda: link.desktop_circuits()[1:] and link.desktop_circuits()))[
                0
            ].is_frozen = True
            await window.until("/best of [2-5] circuits/.test($('quality').textContent)")
            await guest.types("frozen")
            await guest.sees(BLUE)
            guest.stage.desk.say("still here")
            await window.until("$('unread').textContent === '1'")
            await guest.sees(RED)
            assert [len(guest.events(kind)) for kind in ("guest", "left")] == [1, 0]
            await stage.desk.close()
            await window.until("lucid.isOver")
            await guest.saved_visit()


async def test_connect_survives_a_closed_circuit_within_one_connection(folder, private_tor):
    tors = [SimpleNamespace(control=private_tor.controls[n], socks=private_tor.socks[n]) for n in range(2)]
    owner = await make_home(THIS, folder / "owner", tors[0], private_tor.torrc)
    guest = await make_home(THIS, folder / "guest", tors[1], private_tor.torrc)
    async with virtual_display(320, 240) as display, open_control(tors[1].control) as control:
        async with (
            sharing(owner, display) as share,
            running([*guest, "connect", share["link"], "--no-browser"], "url") as visit,
            websocket(f"{visit['url']}desk") as page,
        ):
            since = json.loads(await watch(page, b"R"))["since"]

            async def circuits():
                await watch(page, b"F")
                streams = map(str.split, (await control.info("stream-status")).splitlines())
                found = [
                    stream[2]
                    for stream in streams
                    if stream[1] == "SUCCEEDED" and stream[3] in share["link"].replace("/#", ":80")
                ]
                return found if len(found) > 2 else None

            await control.close_circuit((await awaited("spare circuits", circuits))[0])
            for _ in range(2):
                assert json.loads(await watch(page, b"R"))["since"] == since
    assert (await typed(folder / "owner", "verify", "last"))["valid"]


async def test_device_in_a_browser_moves_to_temporary_addresses_within_one_visit(folder, private_tor, request):
    owner = unused_home(folder / "owner", private_tor)
    request.addfinalizer(partial(turn_off, Home(owner)))  # the desktop outlives the listener
    await typed(owner, "init", "--insecure-plaintext-keys")
    await typed(owner, "access", "on", "--no-service")
    added = await typed(owner, "access", "add", "laptop", "--no-sandbox")
    async with program(owner, "access", "serve"), tor_browser(folder / "browser", private_tor.socks[0]) as browser:
        window = Window(browser.page, browser.display)
        await published(owner)
        await window.page.show(added["link"])
        await window.page.press("#factor")
        await window.page.type(added["password"])
        await window.page.press("#sign-in-submit")
        await window.until("lucid.circuits.length > 1 && !lucid.circuits.some(url => url.includes(location.host))")
        shown = await window.page.run("return lucid.frames.shown")
        await window.until(f"lucid.frames.shown > {shown + 4}")
        await window.page.press("#disconnect")
        await awaited("sealed visit", lambda: not screen_recorders(Home(owner).journals))
    assert [row["complete"] for row in (await typed(owner, "sessions"))["sessions"]] == [True]
