"""The viewer draws lossless tiles with each of its decoders. The pictures are screenshots of the X server."""

from dataclasses import replace

import pytest
import trio

from pipeline.sources.encoding.encoders import BASELINE, ENCODERS
from pipeline.sources.x11.monitors import Monitor
from pipeline.video.tiles import UUID
from tests.node.sharing.linked import linked_desktop
from tests.pipeline.textcard import LEGIBLE_DB
from tests.system.link_guest import LIVE, STANDARD, WITHOUT_WASM
from tests.system.scenes import BOTH, LOWER, SCROLLED, UPPER, SceneEncoder, sees
from tests.system.waiting import awaited
from tests.windowed import windowed

pytestmark = pytest.mark.system

MONITORS = [Monitor("left", 0, 0, 10, 360, True), Monitor("right", 10, 0, 640, 360, False)]
HOLD_IMAGES = """const decode = createImageBitmap, held = new Promise(done => { window.release = done })
window.heldImages = 0
window.createImageBitmap = (...given) => { heldImages++; return held.then(() => decode(...given)) }"""


class Host:
    """Shows scenes on a shared desktop. While `is_corrupt` is set, its tile updates claim a later version."""

    def __init__(self, stage, encoder):
        self.screen = SceneEncoder(self._show, encoder)
        self.is_corrupt = False
        self._stage, self._keys = stage, 0

    def wants_key(self):
        self._keys, before = self._stage.devices.keys, self._keys
        return self._keys != before

    def _show(self, fragment):
        data = fragment.data.replace(UUID + b"\1", UUID + b"\x09") if self.is_corrupt else fragment.data
        self._stage.desk.show(replace(fragment, data=data))


async def check_slow_images(window, screen):
    """Check that frames do not wait for images, and that the updates behind those still hide their tiles."""
    await window.page.run(HOLD_IMAGES)
    screen.scene = BOTH
    await window.until("heldImages")
    screen.scene = LOWER
    assert await sees(window.display, LOWER, least=0) < LEGIBLE_DB
    await window.page.run("release()")
    await sees(window.display, LOWER)


async def check_one_monitor(window, scene):
    await window.page.run("document.getElementById('monitors').selectedIndex = 2")
    await sees(window.display, replace(scene, size=(640, 360), left=scene.left - 10))
    await window.page.run("document.getElementById('monitors').selectedIndex = 0")


async def check_invalid_update(window, host, stage):
    host.is_corrupt, host.screen.scene = True, UPPER
    await window.until("$('note').innerText.includes('the tiles have version 9')")
    assert await sees(window.display, UPPER, least=0) < LEGIBLE_DB
    await window.page.press("#note")
    frames = await window.until("lucid.frames")
    await window.until(f"lucid.frames.unseen + lucid.frames.received > {frames['unseen'] + frames['received'] + 1}")
    assert (await window.until("lucid.frames"))["shown"] == frames["shown"], "frames without their tiles are not shown"
    host.is_corrupt = False
    stage.devices.keyframe()
    await sees(window.display, UPPER)


@pytest.mark.parametrize(
    ("kind", "settings", "decoder", "encoder"),
    [
        pytest.param("chromium", None, "WebCodecs", ENCODERS[0], id="webcodecs"),
        pytest.param("firefox", STANDARD, "WebAssembly", BASELINE, id="tor-browser"),
        pytest.param("firefox", WITHOUT_WASM, "Media Source", BASELINE, id="tor-browser-safer", marks=pytest.mark.long),
    ],
)
async def test_text_is_legible_and_no_tile_is_stale(kind, settings, decoder, encoder):
    async with linked_desktop() as stage, windowed(kind, settings) as window, trio.open_nursery() as nursery:
        host, desk = Host(stage, encoder), stage.desk
        screen = host.screen
        stage.devices.monitors = lambda: MONITORS
        nursery.start_soon(screen.run, host.wants_key)
        nursery.start_soon(desk.monitor_guests)
        # The driver's pointer rests on the toolbar, and Chromium draws its tooltips where the real pointer is.
        await window.xdotool("mousemove", 0, 0)
        await window.page.show(stage.link().text())
        await window.until("$('policy').open")
        await window.page.press("#agree")
        await window.until(LIVE)
        await window.page.press("#scale")
        assert await window.until("lucid.decoder") == decoder
        await sees(window.display, UPPER)
        await check_one_monitor(window, UPPER)
        await check_slow_images(window, screen)
        for screen.scene in (SCROLLED, replace(LOWER, size=(500, 300))):
            await sees(window.display, screen.scene)

        connection = desk.guests[0]
        connection.hang_up()
        screen.scene, stage.now = BOTH, stage.now + 1
        await awaited("a new connection", lambda: desk.guests and desk.guests[0] is not connection)
        await sees(window.display, BOTH)
        await check_invalid_update(window, host, stage)
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.parametrize(("ratio", "rendering"), [("1", "auto"), ("2", "pixelated")])
async def test_tor_browser_turns_smoothing_off_only_on_a_dense_screen(ratio, rendering):
    """It reports a ratio of 2 for both screens. Without a GPU, "pixelated" takes 10 ms per frame."""
    settings = STANDARD | {"layout.css.devPixelsPerPx": ratio}
    async with linked_desktop() as stage, windowed("firefox", settings) as window:
        await window.page.show(stage.link().text())
        await window.page.press("#agree")
        await window.page.press("#scale")
        await window.until("$('scale').ariaPressed === 'true'")
        shown = await window.until("[devicePixelRatio, getComputedStyle($('screen')).imageRendering]")
        assert shown == [2, rendering]
