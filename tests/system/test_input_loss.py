"""Stalls, losses and pastes, with real keys and clicks in a browser window and a real desktop behind the link."""

from contextlib import contextmanager

import pytest
import trio
from PIL import Image

from node.sharing.links.gateway_connections import GatewayConnection
from tests.system.link_guest import LIVE, PRESS, RELEASE, expect, keys, working
from tests.system.waiting import awaited
from tests.windowed import set_key_repeat

pytestmark = pytest.mark.system
PASTE_KEY = [["k", "v", "c"], "waited"]
CAN_CONTINUE = "$('continue').getAttribute('aria-disabled') === 'false'"


class Network:
    """Holds back the bytes of the gateway's connections on request, and loses none."""

    def __init__(self, monkeypatch):
        self._flowing, self._only_uploads = trio.Event(), False
        self._flowing.set()
        receive, send = GatewayConnection.receive_some, GatewayConnection.send_all

        async def receive_some(connection, most=None):
            data = await receive(connection, most)
            await self._carry(connection)
            return data

        async def send_all(connection, data):
            await self._carry(connection)
            await send(connection, data)

        monkeypatch.setattr(GatewayConnection, "receive_some", receive_some)
        monkeypatch.setattr(GatewayConnection, "send_all", send_all)

    async def _carry(self, connection):
        if not (self._flowing.is_set() or (self._only_uploads and connection.is_desktop)):
            await self._flowing.wait()

    @contextmanager
    def stalled(self, *, only_uploads=False):
        self._flowing, self._only_uploads = trio.Event(), only_uploads
        yield
        self._flowing.set()


async def copy(window, content, kind="UTF8_STRING"):
    command = ["xclip", "-display", window.display, "-selection", "clipboard", "-t", kind]  # exits with the display

    async def is_copied():
        read = await trio.run_process([*command, "-o"], capture_stdout=True, capture_stderr=True, check=False)
        return read.stdout == content

    await trio.run_process(command, stdin=content)
    await awaited("copy", is_copied)  # xclip returns before it owns the clipboard
    await window.xdotool("sleep", 0.5)  # browsers are notified asynchronously


async def check_stall_loses_nothing(guest, network):
    window = guest.window
    start, end = await window.locate("canvas", (100, 200)), await window.locate("canvas", (600, 200))
    await window.xdotool("mousemove", *start, "mousedown", 1)
    with network.stalled():
        await window.until("$('banner').innerText.includes('stalled')")
        await window.xdotool("mousemove", *end, "mouseup", 1, "type", "build/")
    done = await expect(guest, PRESS, RELEASE, *keys("build/"))
    assert done[done.index(RELEASE) - 1][1] == pytest.approx(600, abs=2)
    await window.until("$('banner').hidden")


async def check_only_continue_ends_a_loss(guest):
    window, desk = guest.window, guest.stage.desk
    desk.allow("keyboard", yes=False)
    await window.xdotool("type", "secret")
    await window.until(CAN_CONTINUE)
    desk.allow("keyboard")
    await window.until(f"{LIVE} && lucid.allowed.includes('keyboard')")
    await window.xdotool("key", "Tab", "Return", "space", "Escape", "shift+Tab", "Return")
    await window.click("canvas")
    await window.until("$('loss').innerText.includes('12 keys and 1 click did not arrive')")
    assert "secret" not in await window.until("document.body.innerText + JSON.stringify(lucid.inputLoss)")
    await window.xdotool("key", "shift+F8")
    set_key_repeat(window.display, is_on=True)
    await window.xdotool("keydown", "Return", "sleep", 1, "keyup", "Return")
    set_key_repeat(window.display, is_on=False)
    await window.xdotool("type", "ok")
    await expect(guest, *keys("ok"))
    assert len(guest.events("input_lost")) == 1


async def check_loss_survives_a_reload(guest):
    window, desk = guest.window, guest.stage.desk
    desk.allow("keyboard", yes=False)
    await window.xdotool("type", "build/")
    await window.until("lucid.inputLoss?.keys === 6")
    desk.allow("keyboard")
    await window.page.reload()
    await window.until(LIVE)
    await window.click("canvas")
    await window.continue_input("6 keys and 1 click did not arrive")
    await window.xdotool("type", "ok")
    await expect(guest, *keys("ok"))
    await window.until("lucid.heldInput === 0")
    await window.page.reload()
    await window.until(LIVE)
    await window.click("canvas")
    await expect(guest, PRESS, RELEASE)


async def check_pastes_keep_their_place(guest, network, folder):
    window, devices = guest.window, guest.stage.devices
    await copy(window, b"new command")
    await window.xdotool("key", "ctrl+c", "ctrl+v", "Return")
    await expect(guest, ["k", "c", "c"], "new command", *PASTE_KEY, *keys("\n"))

    Image.new("RGB", (8, 8)).save(folder / "image.png")
    await copy(window, (folder / "image.png").read_bytes(), "image/png")
    devices.offer = lambda content: devices.put(*content)
    with network.stalled(only_uploads=True):
        await window.xdotool("key", "ctrl+v", "Return")
        await window.until("$('banner').innerText.includes('waiting for the desktop')")
    await expect(guest, "image/png", *PASTE_KEY, *keys("\n"))

    await copy(window, b"x" * 200_001)
    await window.xdotool("key", "ctrl+v", "Return")
    await window.continue_input("send it as a file.\n1 key and 1 paste did not arrive")

    def copy_once(event, coming):
        if event.kind == "k":
            del devices.apply
            devices.copies += 1
        return type(devices).apply(devices, event, coming)

    await copy(window, b"password")
    with network.stalled():
        await window.xdotool("key", "ctrl+c", "ctrl+v")
        await window.until("lucid.heldInput >= 2")
        await copy(window, b"newer")
        await window.xdotool("key", "ctrl+c", "ctrl+v")
        await window.until("lucid.heldInput >= 4")
        devices.apply = copy_once
    await expect(guest, ["k", "c", "c"], *PASTE_KEY, ["k", "c", "c"], "newer", *PASTE_KEY)

    guest.stage.desk.pastes.note_change(None)
    await window.click("#clipboard")
    await window.xdotool("key", "ctrl+v", "Return")
    await window.continue_input("someone else has changed the desktop's clipboard")


async def check_minimising_cancels_a_drag(guest):
    window = guest.window
    await window.xdotool("mousemove", *await window.locate("canvas"), "mousedown", 1, "mousemove_relative", 90, 0)
    await expect(guest, PRESS)
    await window.xdotool("windowminimize", frame := await window.xdotool("getactivewindow"))
    hidden_at = await window.until("document.hidden && lucid.newest")
    await window.xdotool("mouseup", 1)
    await window.until(f"lucid.newest > {hidden_at} + 2000")
    await window.xdotool("windowactivate", "--sync", frame)
    await window.continue_input("1 drag did not arrive")
    await window.xdotool("type", "back")
    await expect(guest, *keys("back"))


async def check_click_commits_composed_text_first(guest):
    await guest.window.page.devtools("Input.imeSetComposition", text="한", selectionStart=1, selectionEnd=1)
    await guest.window.click("canvas")
    await guest.window.xdotool("type", "a")
    await expect(guest, *keys("한"), PRESS, RELEASE, *keys("a"))


async def check_disconnect_waits_for_the_last_input(guest, network):
    window = guest.window
    with network.stalled():
        await window.xdotool("type", "end")
        await window.xdotool("key", "ctrl+s")
        await window.until("lucid.heldInput >= 2")
        await window.click("#disconnect")
        await window.until("$('note').innerText.includes('once your last input has arrived')")
    await expect(guest, *keys("end"), ["k", "s", "c"])
    await window.until("document.body.innerText.includes('You have disconnected') && !lucid.inputLoss")


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_desktop_applies_a_prefix_of_the_input_until_the_guest_continues(kind, tmp_path, monkeypatch):
    network = Network(monkeypatch)
    async with working(tmp_path, kind) as guest:
        await check_stall_loses_nothing(guest, network)
        await check_only_continue_ends_a_loss(guest)
        await check_pastes_keep_their_place(guest, network, tmp_path)
        if kind == "chromium":  # only its driver emulates an input method
            await check_click_commits_composed_text_first(guest)
        await check_minimising_cancels_a_drag(guest)
        await check_loss_survives_a_reload(guest)
        await check_disconnect_waits_for_the_last_input(guest, network)
