"""A guest by link in a real browser window, and a desktop with a real gateway, real video and fake devices."""

import io
from contextlib import asynccontextmanager
from fractions import Fraction

import av
import trio
from PIL import Image

from consensus.ids import Millis
from node.testbed.tor_browser import PREFERENCES
from pipeline.proofs.visit import verify_visit
from pipeline.stream import Fragment
from pipeline.video.boxes import frame, segment_header, split_access_unit
from tests.node.sharing.linked import linked_desktop
from tests.system.waiting import awaited, within
from tests.windowed import REAL_FOCUS, Window, windowed

LIVE = "document.body.dataset.stale === 'false' && lucid.newest > 0"
STANDARD = {name: value for name, value in PREFERENCES.items() if not name.startswith("network.")} | REAL_FOCUS
WITHOUT_WASM = STANDARD | {"javascript.options.wasm": False}
ASKING = STANDARD | {"dom.disable_beforeunload": False}
"""For `asks_before_leaving`. Any other navigation from a live viewer would block the driver."""
RED, BLUE = (200, 40, 60), (30, 90, 220)
PRESS, RELEASE = ["b", 1, True, ""], ["b", 1, False, ""]
COLOUR_TOLERANCE = 9
"""Less than the error of a conversion with BT.601 in place of BT.709."""


class Screen:
    """Encodes a plain colour as Constrained Baseline, ten times a second. Neither side is a multiple of 16."""

    def __init__(self, stage):
        self._stage = stage
        self.colour = RED
        self.size = 650, 360

    def _encoder(self):
        encoder = av.CodecContext.create("libx264", "w")
        encoder.width, encoder.height = self.size
        encoder.pix_fmt, encoder.time_base = "yuv420p", Fraction(1, 10)
        colours = "colorprim=bt709:transfer=bt709:colormatrix=bt709"
        encoder.options = {"profile": "baseline", "preset": "ultrafast", "tune": "zerolatency", "x264-params": colours}
        return encoder

    async def run(self):
        began = trio.current_time()
        while True:
            state, encoder, number = (self._stage.devices.keys, self.size), self._encoder(), 0
            while state == (self._stage.devices.keys, self.size):  # a new encoder starts with a keyframe
                number += 1
                picture = av.VideoFrame.from_image(Image.new("RGB", self.size, self.colour))
                picture = picture.reformat(format="yuv420p", dst_colorspace="ITU709")
                picture.pts = number
                (packet,) = encoder.encode(picture)
                parameters, data, is_key = split_access_unit(bytes(packet))
                data = b"".join(len(one).to_bytes(4, "big") + one for one in parameters) + data  # as for a link
                header = segment_header(parameters, *self.size) if number == 1 else b""
                at = Millis(1 + round(1000 * (trio.current_time() - began)))
                self._stage.desk.show(Fragment(header + frame(number, at, data, key=is_key), at, at))
                await trio.sleep(0.1)


class TorWindow(Window):
    """A window whose page is told that it is at the corner of the screen, so its real position is measured."""

    async def locate(self, selector, pixel=None):
        await self.page.run("window.pointed = null; onpointermove = event => { pointed = [event.x, event.y] }")

        async def point(x, y):
            await self.xdotool("mousemove", x + 1, y, "mousemove", x, y, "sleep", 0.05)
            return await self.page.run("return pointed?.map(Math.round)")

        async def measure():
            """A busy browser may still report an earlier move, so believe it only once it has followed a known step."""
            before, after = await point(687, 493), await point(700, 500)
            return before and after == [before[0] + 13, before[1] + 7] and after

        left, top = await awaited("pointer in the page", measure)
        x, y = await super().locate(selector, pixel)
        return [x + 700 - left, y + 500 - top]


class Guest:
    """A guest's browser and the desktop behind the link."""

    def __init__(self, window, stage, folder):
        self.window, self.stage, self.screen = window, stage, Screen(stage)
        self.downloads, self.shared = folder / "downloads", folder / "shared"

    async def agree(self):
        await self.window.until("$('policy').open")
        assert await self.window.until("$('consent-code').textContent") == self.stage.announced[-1].code
        assert not self.stage.desk.guests
        await self.window.click("#agree")
        await self.window.until(LIVE)

    async def sees(self, colour):
        """Wait for a colour in a screenshot, because Tor Browser adds noise to what a page reads from a canvas."""
        self.screen.colour = colour
        seen = (0, 0, 0)
        with within(lambda: f"the picture has the colour {seen} instead of {colour}"):
            while max(abs(one - other) for one, other in zip(seen, colour, strict=True)) > COLOUR_TOLERANCE:
                await trio.sleep(0.1)
                picture = Image.open(io.BytesIO(await self.window.page.picture())).convert("RGB")
                seen = picture.getpixel((picture.width // 3, picture.height // 2))

    async def types(self, text):
        done = self.stage.devices.done
        done.clear()
        await self.window.click("canvas")
        await self.window.xdotool("type", text)
        await awaited(f"the text {text}", lambda: "".join(one[1] for one in done if one[0] == "t") == text)

    async def download(self, control, pattern):
        await self.window.click(control)

        def finished():
            files = [file for file in self.downloads.glob(pattern) if file.stat().st_size]
            return not [*self.downloads.glob("*.part")] and files

        (file,) = await awaited(f"a download {pattern}", finished)
        return file

    async def saved_visit(self):
        """Save the guest's file, and check that it verifies and that every frame of it plays."""
        file = await self.download(
            "#card-save", f"lucid-visit-{self.stage.desk.opening.session.hex()[:12]}-*Z-part1.mp4"
        )
        with file.open("rb") as opened:
            verdict = verify_visit(opened)
        assert (verdict.fault, verdict.gap_count) == (None, 0)
        with av.open(file) as video:
            assert sum(1 for _ in video.decode(video=0)) == verdict.frames > 0
        assert not await self.window.page.run("return document.getElementById('evidence-problem').textContent")
        return verdict

    def events(self, kind):
        return [fields for name, fields in self.stage.trail if name == kind]


@asynccontextmanager
async def visiting(folder, settings, kind="firefox", **options):
    driving = {
        "browser.download.folderList": 2,
        "browser.download.dir": str(folder / "downloads"),
        "browser.download.alwaysOpenPanel": False,
        "dom.disable_beforeunload": True,  # the browser's question would block its driver
    }
    async with (
        linked_desktop(shared=folder / "shared", **options) as stage,
        windowed(kind, driving | settings) as window,
    ):
        located = TorWindow(window.page, window.display) if kind == "firefox" else window
        guest, desk = Guest(located, stage, folder), stage.desk
        for directory in (guest.downloads, guest.shared):
            directory.mkdir(exist_ok=True)
        for right in ("keyboard", "mouse"):
            desk.allow(right)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(guest.screen.run)
            nursery.start_soon(desk.monitor_guests)
            nursery.start_soon(stage.files.announce)
            yield guest
            nursery.cancel_scope.cancel()


def keys(text):
    return [["t", character] for character in text]


async def expect(guest, *wanted):
    """Check what the desktop has applied apart from movements, and return and forget all of it."""
    done = guest.stage.devices.done
    with within(lambda: f"the desktop has applied {done} instead of {wanted}"):
        while len(applied := [action for action in done if action[0] != "m"]) < len(wanted):
            await trio.sleep(0.05)
    assert applied == [*wanted]
    guest.stage.devices.done = []
    return done


@asynccontextmanager
async def working(folder, kind):
    async with visiting(folder, STANDARD, kind) as guest:
        guest.stage.desk.allow("paste")
        await guest.window.page.show(guest.stage.link().text())
        await guest.agree()
        await guest.window.click("canvas")
        await expect(guest, PRESS, RELEASE)
        yield guest
