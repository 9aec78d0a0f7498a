"""Reviewing a recording in a browser, with real keys and clicks."""

from contextlib import asynccontextmanager
from functools import partial

import numpy as np
import pytest
import trio
from hypercorn.config import Config
from hypercorn.trio import serve
from PIL import Image
from starlette.responses import PlainTextResponse

from node.virtual_desktops.x_server import virtual_display
from node.web.middleware import SecurityMiddleware
from tests.browser import downloaded, driven, firefox, firefox_downloads
from tests.node.web.reviewed import GAP, reviewed
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, WIDTH, psnr
from tests.system.accessibility import AXE, AXE_VIOLATIONS
from tests.system.scenes import LEFT, UPPER
from tests.system.windows import window_manager
from tests.windowed import REAL_FOCUS, Window

pytestmark = pytest.mark.system

ROWS = "[...document.querySelectorAll('#events span')].map(row => row.firstChild.data.trim())"
SLOW_DECODING = """{
  const decode = createImageBitmap
  const released = new Promise((resolve) => {
    byId("save").addEventListener("click", () => setTimeout(resolve, 3 * SETTLE_MS))
  })
  window.createImageBitmap = (...all) => released.then(() => decode(...all))
}; 0"""
"""Holds all decoding until the player has had its first chance to save. A page's timers keep their order under load."""
REPORT_SEEK = "addEventListener('seeked', () => fetch('/seeked'), { capture: true, once: true })"


@asynccontextmanager
async def player_in(kind, folder, has_late_script=False):
    """Yield a signed-in browser window that saves its downloads in the folder, and the player's address."""
    seeked = trio.Event()

    async def app(scope, receive, send):
        if scope.get("path") == "/seeked":
            seeked.set()
        if has_late_script and scope.get("path") == "/static/tiles.js":
            await seeked.wait()
        is_overview = scope.get("path") == "/"  # it needs more than the fake daemon reports
        await (PlainTextResponse("") if is_overview else client.app)(scope, receive, send)

    config = Config()
    config.bind, config.loglevel = ["127.0.0.1:0"], "WARNING"
    settings = {**REAL_FOCUS, **firefox_downloads(folder)}
    async with (
        reviewed(folder / "home") as (client, accounts, player),
        virtual_display(1400, 1000) as display,
        window_manager(display),
        firefox(display, settings) if kind == "firefox" else driven(kind, display, folder) as page,
        trio.open_nursery() as nursery,
    ):
        window = Window(page, display)
        (where,) = await nursery.start(partial(serve, SecurityMiddleware(app), config))
        await page.show(f"{where}/link/{accounts.create_link('operator')}")
        await window.click("main button")
        await window.until("location.pathname === '/' && document.readyState === 'complete'")
        if has_late_script:
            await page.devtools("Page.addScriptToEvaluateOnNewDocument", source=REPORT_SEEK)
        yield window, where + player
        nursery.cancel_scope.cancel()


async def click(window, selector):
    await window.page.run(f"document.querySelector({selector!r}).scrollIntoView({{block: 'nearest'}})")
    await window.click(selector)


async def reaches(window, second, within=0.01):
    await window.until(f"!video.seeking && Math.abs(video.currentTime - {second}) < {within}")


async def check_seeking(window):
    await click(window, "#events .transfers-event span")
    await reaches(window, 9)
    await click(window, "#gaps a")
    await reaches(window, GAP[0])
    await window.until("$('gap').offsetHeight && $('gap').innerText.includes('5 seconds: the screen was <locked>')")
    await click(window, "#timeline .missing path")
    await window.until("$('preview').innerText.includes('<locked>') && !$('preview').firstChild.offsetHeight")
    await click(window, "#timeline .strip")
    await reaches(window, 30, within=0.5)
    await window.until("$('gap').hidden && $('preview').offsetHeight && $('preview').firstChild.naturalWidth === 192")
    await click(window, "#timeline .changed a:last-child path")
    await reaches(window, 3)
    for key, second in (("n", 4), ("Right", 9), ("p", 4)):
        await window.xdotool("key", key)
        await reaches(window, second)
    await window.xdotool("key", "l")
    await window.until(f"video.ended && {ROWS}.at(-1) === 'Recording ended'")


async def check_search(window):
    await window.xdotool("key", "slash", "type", "ann uploaded")
    await window.until(f"{ROWS}.join() === 'Ann uploaded setup.exe (1.2\u00a0MB)'")
    await click(window, "#details")
    await window.until("$('events').innerText.includes('f0f0f0')")
    await window.xdotool("key", "n", "key", "p")
    await reaches(window, 9)


async def check_bookmark_and_link(window, player):
    await window.xdotool("key", "b", "type", "look at this")
    await window.xdotool("key", "Return")
    await window.until("$('bookmarks').innerText.includes('look at this') && $('bookmarked').children.length")
    assert await window.until("$('bookmarks').querySelector('a').dataset.second") == "9.0"
    await window.xdotool("key", "c")
    await window.until(f"$('notice').innerText === 'Link copied: {player}?t=9'")
    await window.xdotool("key", "question")
    await window.until("$('keys').open")
    assert await window.page.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == []
    await click(window, "#bookmarks button")
    await window.until("$('bookmarks').innerText.includes('No bookmarks')")


async def check_saved_frame(window, folder):
    await click(window, "#save")
    saved = await downloaded(folder, "*.png")
    card = np.s_[27 : 27 + HEIGHT, LEFT : LEFT + WIDTH]
    assert psnr(np.asarray(Image.open(saved).convert("RGB"))[card], UPPER.pixels()[card]) >= LEGIBLE_DB


async def test_a_saved_frame_is_sharp_if_the_video_loads_before_the_script(tmp_path):
    async with player_in("chromium", tmp_path, has_late_script=True) as (window, player):
        await window.page.show(f"{player}?t=3.5")
        await reaches(window, 3.5)
        await check_saved_frame(window, tmp_path)


async def test_a_saved_frame_is_sharp_if_its_tiles_decode_slowly(tmp_path):
    async with player_in("chromium", tmp_path) as (window, player):
        await window.page.show(f"{player}?t=8.5")
        await reaches(window, 8.5)
        await window.until("document.querySelector('.sharp.tiled') && hasTiles()")
        await window.page.run(SLOW_DECODING)
        await window.xdotool("key", "Left")
        await reaches(window, 3.5)
        await check_saved_frame(window, tmp_path)


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_a_recording_is_reviewed_with_mouse_and_keyboard(kind, tmp_path):
    async with player_in(kind, tmp_path) as (window, player):
        await window.page.show(f"{player}?t=3.5")
        await reaches(window, 3.5)
        await check_saved_frame(window, tmp_path)
        await check_seeking(window)
        await check_search(window)
        await check_bookmark_and_link(window, player)
        await window.xdotool("key", "Right", "key", "i", "key", "k")
        await window.until("$('notice').innerText.startsWith('Idle time skipped') && video.currentTime >= 38")
