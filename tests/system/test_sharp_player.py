"""The web UI's player and live view draw lossless tiles. The pictures are screenshots of the X server."""

from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import numpy as np
import pytest
import trio
from hypercorn.config import Config
from hypercorn.trio import serve
from PIL import Image

from node.home.data_directory import Home
from node.web.middleware import SecurityMiddleware
from pipeline.sources.encoding.encoders import ENCODERS
from tests.node.web.clients import served
from tests.node.web.long_playback import recorded, store_records
from tests.node.web.shared_desktops import DESK
from tests.pipeline.textcard import HEIGHT, LEGIBLE_DB, WIDTH, psnr
from tests.system.homes import typed_here
from tests.system.scenes import BOTH, LEFT, LOWER, SCROLLED, STEP_MS, UPPER, SceneEncoder, screenshot, sees
from tests.system.waiting import awaited
from tests.windowed import windowed

pytestmark = pytest.mark.system

WIDE = replace(BOTH, tops=(27,), size=(1400, 500))
"""As wide as the display, so that it has its actual size in full screen."""
SCRIPT = [(UPPER, 2), (LOWER, 1), (SCROLLED, 1), (UPPER, 1), (LOWER, 25), (WIDE, 2), (SCROLLED, 2)]
"""The scenes of the recording and their lengths in seconds."""
KEYFRAME_S = 20

AUDIT_FRAMES = """const canvas = document.querySelector('canvas'), context = canvas.getContext('2d')
const cards = {'40,200,120': 27, '40,200,220': 110, '230,130,40': 65, '220,200,40': 27}
window.audit = {sharp: 0, stale: []}
const blue = y => context.getImageData(450, y, 1, 1).data[2]
function check() {
  requestAnimationFrame(check)
  const border = context.getImageData(2, 2, 1, 1).data
  const name = Object.keys(cards).find(one => one.split(',').every((value, at) => Math.abs(value - border[at]) < 24))
  if (!name || canvas.width !== 650) return
  if ([27, 65, 110].some(top => top !== cards[name] && blue(top + 53) > 100)) audit.stale.push(video.currentTime)
  if (blue(cards[name] + 60) === 238 && blue(cards[name] + 61) === 0) audit.sharp++
}
check()"""
"""Checks every painted frame, which screenshots cannot: only the scene's own card has a blue bar, with a hard edge."""


def recording():
    """Encode SCRIPT, with a keyframe at KEYFRAME_S whose tiles follow in later frames."""
    fragments = []
    screen = SceneEncoder(fragments.append, ENCODERS[0], is_live=False)
    for screen.scene, seconds in SCRIPT:
        for _ in range(1000 * seconds // STEP_MS):
            screen.step(key=screen.at == 1000 * KEYFRAME_S, forced=screen.at < 12_000)
    return b"".join(fragment.data for fragment in fragments)


@asynccontextmanager
async def web_ui(folder, window):
    """Serve the web UI with a recording, sign the browser in, and yield the address, the session and the daemon."""
    typed_here(folder, "init", "--insecure-plaintext-keys")
    made = recorded(Home(folder), "sharp", [recording()], count=1)
    session = await store_records(Home(folder), made)
    config = Config()
    config.bind, config.loglevel = ["127.0.0.1:0"], "WARNING"
    async with served(folder) as (client, accounts, node), trio.open_nursery() as nursery:
        node.secret = made.terms.secret
        (where,) = await nursery.start(partial(serve, SecurityMiddleware(client.app), config))
        await window.page.show(f"{where}/link/{accounts.create_link('operator')}")
        await window.click("main button")
        await window.until("location.pathname === '/' && document.readyState === 'complete'")
        yield where, session, node
        nursery.cancel_scope.cancel()


async def seek(window, second):
    await window.page.run(f"video.pause(); video.currentTime = {second}")
    await window.until("!video.seeking")


async def check_scaled(window):
    """Check the picture that is enlarged to its column against the same enlargement of the original."""

    def is_sharp():
        if not (position := UPPER.find(screenshot(window.display))):
            return False
        shown, scale = position
        size = round(scale * UPPER.size[0]), round(scale * UPPER.size[1])
        wanted = np.asarray(Image.fromarray(UPPER.pixels()).resize(size, Image.Resampling.BILINEAR))
        card = np.s_[round(27 * scale) : round((27 + HEIGHT) * scale), : round((LEFT + WIDTH) * scale)]
        return scale > 1 and psnr(shown[card], wanted[card]) >= LEGIBLE_DB

    await awaited("a sharp enlarged picture", is_sharp)


async def check_playing(window):
    await window.page.run(AUDIT_FRAMES)
    for speed, until in ((1, 6), (8, 34)):
        await seek(window, 0)
        await window.page.run(f"audit.sharp = 0; video.playbackRate = {speed}; video.play()")
        await window.until(f"video.ended || video.currentTime > {until}")
        audit = await window.until("audit")
        assert (audit["sharp"] > 0, audit["stale"]) == (True, [])
        if speed == 1:
            await sees(window.display, LOWER)


async def check_live_view(window, where, node, monkeypatch):
    sending, fragments = trio.open_memory_channel(1000)
    screen = SceneEncoder(sending.send_nowait, ENCODERS[0])

    async def stream(_home, _session):
        async for fragment in fragments:
            for piece in (fragment.data[:50], fragment.data[50:]):
                yield piece

    monkeypatch.setattr("node.web.pages.remote.stream_live_video", stream)
    node.shared = [DESK]
    await window.page.show(f"{where}/remote")
    await window.page.run(
        "const film = document.querySelector('.film'); film.closest('details').open = true;"
        "film.parentElement.style.width = '650px'; film.scrollIntoView({block: 'center'})"
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(screen.run)
        for screen.scene in (UPPER, LOWER):
            await sees(window.display, screen.scene)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_text_is_legible_wherever_the_video_is(kind, tmp_path, monkeypatch):
    async with windowed(kind) as window, web_ui(tmp_path, window) as (where, session, node):
        await window.page.show(f"{where}/play/{session}")
        await window.until("video.readyState > 0")
        await window.page.run("video.muted = true; return video.play()")  # Firefox then removes its large button
        await seek(window, 1)
        await check_scaled(window)
        await window.click("#actual")
        await window.page.run("scrollTo(0, 0)")
        for second, scene in ((KEYFRAME_S + 0.01, LOWER), (3.9, SCROLLED), (1, UPPER), (33.5, SCROLLED)):
            await seek(window, second)
            await sees(window.display, scene)
        await seek(window, 2.01)
        assert await sees(window.display, LOWER, least=0) < LEGIBLE_DB, "this frame has no tiles yet"
        await check_playing(window)

        await seek(window, 31.5)
        await window.page.run("document.getElementById('actual').onclick = () => video.requestFullscreen()")
        await window.click("#actual")
        await window.until("document.fullscreenElement === video")
        await sees(window.display, WIDE)
        assert await window.until("document.querySelector('.blurred').hidden")
        await check_live_view(window, where, node, monkeypatch)
