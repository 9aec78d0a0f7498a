"""The viewer on a Mac, a phone and a dense screen, as Chromium emulates them, with a real desktop behind the link."""

import io
import time
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio
from PIL import Image
from Xlib import XK

from node.virtual_desktops.workspace.root_window import paint
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.monitors import Monitor
from tests.system.link_guest import LIVE, visiting
from tests.system.waiting import awaited, within
from tests.windowed import set_key_repeat, xdotool

pytestmark = pytest.mark.system
CLICK = [["b", 1, True, ""], ["b", 1, False, ""]]
COMMAND_BIT = 4
WITHOUT_LONG_PRESS = "const set = setTimeout; window.setTimeout = (call, ms) => ms === 500 ? 0 : set(call, ms)"
"""A busy machine would turn a tap into a long press, which tests/node/sharing/test_page.py covers."""


class Device:
    def __init__(self, guest):
        self.window, self.page, self.stage = guest.window, guest.window.page, guest.stage
        self._touched_at = 0

    async def resize(self, width, height, ratio=3, *, mobile=True):
        await self.page.devtools(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=ratio, mobile=mobile
        )
        await self.page.picture()  # waits for the layout

    async def box(self, selector):
        return await self.page.run(f"return document.querySelector('{selector}').getBoundingClientRect().toJSON()")

    async def touch(self, *steps):
        """Play steps of (event, milliseconds since the last, *fingers). The events carry these times under any load."""
        self._touched_at = max(self._touched_at + 0.4, time.time())
        await trio.sleep(max(0, self._touched_at + sum(step[1] for step in steps) / 1000 - time.time()))
        for kind, delay_ms, *fingers in steps:
            self._touched_at += delay_ms / 1000
            points = [{"x": x, "y": y, "id": number} for number, (x, y) in enumerate(fingers)]
            await self.page.devtools(
                "Input.dispatchTouchEvent", type=f"touch{kind}", touchPoints=points, timestamp=self._touched_at
            )

    async def tap(self, selector):
        box = await self.box(selector)
        x, y = box["x"] + box["width"] / 2, box["y"] + box["height"] / 2
        await self.touch(("Start", 0, (x, y)), ("End", 20))

    async def swipe(self, x, y, right, down, rest_ms=20):
        """Move two fingers that are on either side of a point."""
        path = [[(x + side + right * part, y + down * part) for side in (-30, 30)] for part in (0, 0.5, 1)]
        await self.touch(("Start", 0, *path[0]), ("Move", rest_ms, *path[1]), ("Move", 20, *path[2]), ("End", 20))

    async def compose(self, text):
        await self.page.devtools("Input.imeSetComposition", text=text, selectionStart=len(text), selectionEnd=len(text))

    async def applied(self):
        """Return and forget the desktop's input so far, and the positions of the pointer."""
        await self.window.xdotool("key", "F9")
        done = self.stage.devices.done
        with within(lambda: f"F9 has not followed {done}"):
            while ["t", chr(XK.XK_F9)] not in done:
                await trio.sleep(0.05)
        self.stage.devices.done = []
        positions = {tuple(action[1:]) for action in done if action[0] == "m"}
        return [action for action in done if action[0] != "m"][:-1], positions

    async def expect(self, *wanted):
        actions, positions = await self.applied()
        assert actions == [*wanted]
        return positions


@asynccontextmanager
async def emulated(folder, platform, *, has_touch=False):
    async with visiting(folder, {}, "chromium") as guest:
        page = guest.window.page
        guest.stage.desk.allow("paste")
        await page.devtools("Emulation.setUserAgentOverride", userAgent="Emulated", platform=platform)
        await page.devtools("Emulation.setTouchEmulationEnabled", enabled=has_touch, maxTouchPoints=5)
        await guest.window.xdotool("mousemove", 1399, 999)
        await page.show(guest.stage.link().text())
        await page.press("#agree")
        await guest.window.until(LIVE)
        yield Device(guest)


async def check_command_key(mac):
    await mac.page.run("return navigator.clipboard.writeText('from the Mac')")
    for kind, commands in (("rawKeyDown", ["paste"]), ("keyUp", [])):  # as the Edit menu of macOS does
        await mac.page.devtools("Input.dispatchKeyEvent", type=kind, key="v", modifiers=COMMAND_BIT, commands=commands)
    await mac.expect("from the Mac", ["k", "v", "c"], "waited")
    await mac.window.xdotool("key", "super", "super+z", "super+shift+z", "super+c", "ctrl+c")
    await mac.expect(["k", "z", "c"], ["k", "Z", "cs"], ["k", chr(XK.XK_Insert), "c"], ["k", "c", "c"])
    await mac.window.xdotool("keydown", "super")
    await mac.window.click("canvas")
    await mac.window.xdotool("keyup", "super")
    await mac.expect(["b", 1, True, "c"], ["b", 1, False, "c"])
    await mac.page.press("#keys")
    for control in ("#command", "#panel-close"):
        await mac.page.press(control)
    await mac.window.xdotool("key", "super+c", "super")
    await mac.expect(["k", "c", "m"], ["t", chr(XK.XK_Super_L)])


async def check_sharpness(mac):
    await mac.page.run(
        "const context = document.querySelector('canvas').getContext('2d');"
        "context.drawImage = context.putImageData = () => {};"
        "for (let x = 0; x < 650; x++) { context.fillStyle = x % 2 ? '#fff' : '#000'; context.fillRect(x, 0, 1, 360) }"
    )
    for width, ratio, is_sharp in ((701, 2, True), (500, 2, False), (1300, 1, True), (975, 1, False)):
        await mac.resize(width, 900, ratio, mobile=False)
        picture = Image.open(io.BytesIO(await mac.page.picture())).convert("L")
        shades = {picture.getpixel((x, picture.height // 2)) for x in range(200, 600)}
        assert (shades == {0, 255}) == is_sharp, (width, ratio)


async def check_monitor_choice(mac):
    left, right = Monitor("left", 0, 0, 320, 360, True), Monitor("right", 320, 0, 330, 360, False)

    async def announce(*monitors):
        mac.stage.devices.monitors = lambda: monitors
        mac.stage.desk.refresh_monitors()
        await mac.window.until(f"lucid.monitors.length === {len(monitors)}")

    await announce(left, right)
    await mac.window.click("#monitors")
    await mac.window.until("$('monitors').matches(':open')")
    await mac.window.xdotool("key", "End", "Return")
    await mac.window.until("$('screen').width === 330")
    await announce(left)
    await mac.window.until("$('screen').width === 650")
    await announce(right, left)
    await mac.window.until("$('screen').width === 330")
    for control in ("#disconnect", "#here"):
        await mac.page.press(control)
    await mac.window.until(f"{LIVE} && lucid.isAdmitted && $('monitors').value === 'right'")
    await announce()
    await mac.window.until("$('screen').width === 650")


async def test_mac_with_a_dense_screen(tmp_path):
    async with emulated(tmp_path, "MacIntel") as mac:
        permissions = ["clipboardSanitizedWrite", "clipboardReadWrite"]  # the first needs a click within five seconds
        await mac.page.devtools("Browser.grantPermissions", permissions=permissions)
        await check_command_key(mac)
        await check_monitor_choice(mac)
        await check_sharpness(mac)


async def check_taps(phone):
    for x, delay_ms, pixels in ((104, 250, 1), (140, 250, 2), (104, 500, 2)):
        first = ("Start", 0, (100, 350)), ("Move", 20, (106, 350)), ("End", 20)
        await phone.touch(*first, ("Start", delay_ms, (x, 350)), ("End", 80))
        assert len(await phone.expect(*CLICK, *CLICK)) == pixels
    await phone.touch(("Start", 0, (100, 350)), ("Cancel", 20))
    await phone.touch(
        ("Start", 0, (100, 350)), ("Move", 20, (100, 330)), ("Start", 20, (100, 330), (160, 330)), ("End", 20)
    )
    await phone.expect()
    await phone.touch(("Start", 0, (100, 350)), ("Move", 150, (200, 350)), ("Cancel", 20))
    await phone.window.until("lucid.inputLoss?.drags && $('continue').ariaDisabled === 'false'")
    await phone.tap("#continue")
    await phone.window.until("$('loss').hidden")
    await phone.expect(CLICK[0])


async def check_two_fingers(phone):
    async def scrolled():
        actions, ((x, _),) = await phone.applied()
        assert {action[0] for action in actions} == {"w"}
        return x, sum(action[1] for action in actions), sum(action[2] for action in actions)

    await phone.swipe(300, 400, 0, -94)
    assert await scrolled() == (500, 3, 0)
    await phone.touch(("Start", 0, (155, 350), (235, 350)), ("Move", 20, (115, 350), (275, 350)), ("End", 20))
    await phone.window.until("lucid.zoom === 2")
    await phone.swipe(195, 400, 0, -94)  # the picture's whole height is still visible
    assert await scrolled() == (325, 3, 0)
    await phone.swipe(195, 400, -94, 0, rest_ms=600)
    assert await scrolled() == (325, 0, 3)
    await phone.swipe(300, 400, -240, 0)
    await phone.expect()
    assert (await phone.box("canvas"))["right"] == 390
    await phone.swipe(195, 400, -94, 0)
    assert await scrolled() == (487, 0, 3)
    await phone.touch(("Start", 0, (95, 350), (295, 350)), ("Move", 20, (165, 350), (225, 350)), ("End", 20))
    await phone.window.until("lucid.zoom === 1")


async def check_keys_and_composition(phone):
    await phone.tap("#type")
    await phone.tap("#keys")
    await phone.window.until("document.querySelector('[data-modifier=c]').checkVisibility()")
    for width, height, room in ((844, 200, 110), (390, 400, 300)):  # what an on-screen keyboard leaves
        await phone.resize(width, height)
        assert (await phone.box("#stage"))["height"] >= room
    await phone.compose("ls")
    await phone.tap("[data-modifier=c]")
    await phone.window.until("document.querySelector('[data-modifier=c]').ariaPressed === 'true'")
    await phone.window.until("document.activeElement === $('text')")
    await phone.compose("c")
    await phone.window.until("!document.querySelector('[data-modifier][aria-pressed=true]')")
    await phone.expect(["t", "l"], ["t", "s"], ["k", "c", "c"])
    await phone.compose("한")
    await phone.window.until("$('composition').innerText === '한' && $('composition').offsetWidth > 100")
    await phone.tap("canvas")
    await phone.window.until("document.activeElement === $('text') && $('composition').hidden")
    await phone.expect(["t", "한"], *CLICK)
    for text in ("に", ""):
        await phone.compose(text)
    await phone.window.until("$('composition').hidden")
    await phone.expect()
    await phone.tap("#panel-close")
    await phone.window.until("$('disconnect').checkVisibility()")


async def test_phone(tmp_path):
    async with emulated(tmp_path, "Linux armv81", has_touch=True) as phone:
        await phone.resize(390, 844)
        await phone.page.run(WITHOUT_LONG_PRESS)
        await check_taps(phone)
        await check_two_fingers(phone)
        await check_keys_and_composition(phone)


async def test_copy_keys_type_nothing_in_the_terminal_of_a_fresh_desktop(tmp_path):
    typed = tmp_path / "typed"
    terminal = ["openbox", "--startup", f"xterm -e sh -c 'cat > {typed}'"]
    async with virtual_display(640, 360) as display, AsyncExitStack() as stack:
        paint(display)
        await stack.enter_async_context(child(["env", f"DISPLAY={display}", *terminal]))
        await awaited("the terminal", typed.exists)
        set_key_repeat(display, is_on=False)
        await xdotool(display, "search", "--sync", "--onlyvisible", "--class", "xterm", "windowfocus", "--sync")
        await xdotool(display, "key", "ctrl+Insert", "ctrl+shift+c", "x", "Return")
        assert await awaited("a line", typed.read_text) == "x\n"
