"""An owner marks, previews and exports an excerpt with real keys and clicks, and an auditor opens it offline."""

from functools import partial

import pytest
import trio
from hypercorn.config import Config
from hypercorn.trio import serve

from consensus.signing import KeyPair
from node.web.middleware import SecurityMiddleware
from tests.browser import browser, downloaded
from tests.node.web.clients import PHRASE
from tests.node.web.served_recording import recorded
from tests.page.in_browser import unlock, until
from tests.system.accessibility import AXE, AXE_VIOLATIONS

pytestmark = pytest.mark.system
HEADLINE = "Excerpt: 1:00 to 1:10, 1:30 to 2:00 of 3:00"
GUEST = KeyPair.from_seed(bytes(32))
MARKS = "['include', 'withhold'].map(name => $('excerpt').elements[name].value)"


async def check_marks(page, marks):
    await until(page, "document.readyState === 'complete' && $('video').readyState")
    assert await until(page, MARKS) == marks


async def mark(page):
    await until(page, "document.readyState === 'complete' && $('video').readyState")
    await page.type("lmlm")
    await page.press("#timeline .strip", across=85 / 180)
    await page.press("[data-marks=withhold]", label="Start here")
    await page.press("#timeline .strip", across=75 / 180)
    await page.press("[data-marks=withhold]", label="End here")
    assert await until(page, "$('excerpt').elements.include.value") == "1:00-2:00"
    assert await until(page, "Math.round($('marked-withhold').getBBox().width)") == 10
    marks = await until(page, MARKS)
    await page.reload()
    await check_marks(page, marks)
    await page.press(label="Give a name")
    await page.send("/names", name="x" * 300)
    await until(page, "document.querySelector('form[action=\"/names\"] .refusal')?.innerText")
    await check_marks(page, marks)
    await page.send("/names", name="Private Name")
    await page.says("Private Name")
    await check_marks(page, marks)
    await page.press(".heading a", label="Rename")
    await page.press(label="Cancel")
    await page.says("Preview the excerpt")
    await check_marks(page, marks)
    await page.type("x")
    await page.press(label="Export")
    await page.says("is not a span")
    await page.press(label="Change the spans in the player")
    await page.says("End here")
    await page.fill("#excerpt", withhold="1:15 - 1:25")
    await page.press(label="Preview the excerpt")


async def check_preview(page):
    await page.says(HEADLINE)
    await page.says("0:00 to 1:00, 1:10 to 1:30, 2:00 to 3:00")
    await until(page, "document.readyState === 'complete' && $('video').readyState")
    await page.press("#timeline .present", across=80 / 180)
    await until(page, "!$('video').seeking && Math.round($('video').currentTime) === 30")
    await page.says("Position: 1:30 / 3:00")
    await page.press("#video")
    await until(page, "$('video').currentTime > 30.5 && document.querySelector('.blurred').hidden")
    assert await page.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == []


async def test_an_excerpt_goes_from_the_player_to_the_auditor(tmp_path):
    config = Config()
    config.bind, config.loglevel = ["127.0.0.1:0"], "WARNING"
    async with browser("chromium", tmp_path) as page:
        async with (
            recorded(tmp_path / "home", guest=GUEST) as (client, accounts, session),
            trio.open_nursery() as nursery,
        ):
            (where,) = await nursery.start(partial(serve, SecurityMiddleware(client.app), config))
            await page.resize(1280, 1200)
            await page.show(f"{where}/link/{accounts.create_link('operator')}")
            await page.press("main button")
            await page.says("Sign out")
            await page.show(where + session)
            await mark(page)
            await check_preview(page)
            headline = await until(page, "document.querySelector('h1').innerText")
            fingerprint = await until(page, "document.querySelector('.fingerprint').innerText")
            await page.send(f"{session}/excerpt", passphrase=PHRASE, again=PHRASE)
            file = await downloaded(tmp_path, "* Excerpt.html")
            nursery.cancel_scope.cancel()
        await page.show(file)
        await page.press("#signer")
        await page.type(fingerprint)
        await page.says("The fingerprint matches")
        await unlock(page, PHRASE)
        await page.says(f"{headline}, unchanged")
        await page.says("1:00 / 3:00")
        await page.press("#play")
        await until(page, "$('elapsed').innerText > '1:02'")
