"""A guest waits for the owner, retries after ten minutes, and points: in a browser and with `connect`."""

import json
from contextlib import contextmanager

import pytest
import trio

from node.sharing.connections import entrance
from node.sharing.connections.guest_rights import Level
from node.sharing.guest.link_guest import LinkVisit
from tests.browser import BY_ID, browser
from tests.node.sharing.desktop_harness import KEYS, FakeGuest
from tests.node.sharing.linked import linked_desktop
from tests.system.waiting import awaited, within
from tests.websocket_client import websocket

PLACES = "return [...document.querySelectorAll('.tools span')].map(one => one.getBoundingClientRect().toJSON())"
WAITING = "Waiting for the owner to admit you"


@contextmanager
def expiring_dialogs():
    """Make the dialogs that open during the block expire at once."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(entrance, "DIALOG_S", 0)
        yield


@pytest.mark.component
async def test_browser_retries_waits_with_its_name_and_points():
    async with linked_desktop(asks=True) as stage, browser("chromium") as page:
        desk = stage.desk
        with expiring_dialogs():
            await page.show(stage.link().text().replace("#", "%23") + "?utm_source=x")
            await page.says("No answer in time")
        await page.press("#here", label="Retry")
        await page.press("#consent-name")
        await page.type("Bob")
        await page.press("#agree")
        await page.says(WAITING)
        (guest,) = desk.guest_list.waiting
        await awaited("name in the question", lambda: "Bob" in guest.question)
        assert guest.link.code in await page.run(f"{BY_ID} return $('card').innerText")
        assert "blocked" not in await page.text()
        places = await page.run(PLACES)
        assert len([place for place in places if place["width"] > 15]) == 9, "all but Type have a visible label"

        desk.admit(guest, Level.WATCH)
        await page.says("view only")
        assert WAITING not in await page.text()
        await page.press("canvas")
        x, y = await awaited("pointer", lambda: desk.pointers.get(guest.node))
        assert abs(x - 320) + abs(y - 180) <= 2
        await page.says("the owner sees where you point")

        link = stage.link()
        async with stage.connector(link, KEYS[0]).open() as (socket, _):
            await FakeGuest(KEYS[0], socket).join(link.secret)
            desk.admit((await awaited("second guest", lambda: desk.guest_list.waiting))[0])
            await page.says("2 guests")
            for right in ("keyboard", "mouse"):
                desk.allow(right, node=guest.node)
            await awaited("end of the pointing", lambda: not desk.pointers)
            assert await page.run(PLACES) == places

        await page.run("const wait = setTimeout; window.setTimeout = (call, ms) => wait(call, Math.min(ms, 1000))")
        await page.press("#clipboard", label="Ask to paste")
        await awaited("request", lambda: desk.grants.asked)
        await page.says("you may use: keyboard, mouse")


async def test_connect_says_that_it_waits_outlasts_an_expiry_and_passes_the_pointer_on():
    async def receive(page, kind):
        with within(lambda: f"no message {kind}"):
            while not (message := await page.get_message()).startswith(kind):
                pass
        return json.loads(message[1:])

    printed = []
    async with linked_desktop(asks=True) as stage, trio.open_nursery() as nursery:
        desk, connector = stage.desk, stage.connector(stage.link(), KEYS[0])
        async with connector.open() as (_, desktop):
            visit = LinkVisit(connector, desktop, printed.append, name="Ann")
        await nursery.start(visit.run)
        url = f"ws{visit.url.removeprefix('http')}desk"
        with expiring_dialogs():
            async with websocket(url) as page:
                await receive(page, b"N")
        assert printed[-1].endswith("Press Retry in the viewer.")
        assert not visit.ended.is_set()

        async with websocket(url) as page:
            assert (await receive(page, b"R"))["waiting"]
            assert printed[-1].startswith(WAITING)
            (guest,) = desk.guest_list.waiting
            await awaited("name in the question", lambda: "Ann" in guest.question)
            desk.admit(guest)
            while "waiting" in await receive(page, b"R"):
                pass
            assert printed[-1] == "The owner has admitted you."
            await page.send_message(b'p{"x": 3, "y": 4}')
            await awaited("pointer", lambda: desk.pointers == {guest.node: (3, 4)})
        nursery.cancel_scope.cancel()
