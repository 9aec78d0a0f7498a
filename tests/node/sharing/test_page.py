"""The guest's viewer in a real browser, against a fake desktop: mouse, touch, wheel and monitors."""

import json
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

from consensus.ids import Millis, NodeId, SessionId
from node.sharing.guest.viewer import Visit
from node.sharing.invitation import Invitation
from node.sharing.protocol import SharingMessage, SharingMessageKind
from tests.browser import Browser, browser
from tests.node.sharing.fake_devices import MONITORS

pytestmark = pytest.mark.component

LIMIT_S = 30


class FakeDesktop:
    """A fake desktop that records the input sent by the viewer."""

    def __init__(self, welcome: dict[str, Any]) -> None:
        self.actions = list[Any]()
        self.welcome = welcome
        self.is_reachable = True

    def ask(self, _call: object, _args: dict[str, Any], fd: int | None) -> dict[str, Any]:
        assert fd is not None
        if not self.is_reachable:
            return {}
        rights = {"allowed": ["keyboard", "mouse"], "guests": 1, "since": 0, "ms": 7}
        messages = (
            (SharingMessageKind.WELCOME, {"watches": False, "network": ""} | self.welcome),
            (SharingMessageKind.RIGHTS, rights),
            (SharingMessageKind.MONITORS, MONITORS),
        )
        with socket.socket(fileno=socket.dup(fd)) as page:
            page.sendall(
                b"".join(SharingMessage(kind, json.dumps(content).encode()).pack() for kind, content in messages)
            )
            self.page = page
            while head := page.recv(5, socket.MSG_WAITALL):
                content = page.recv(int.from_bytes(head[1:], "big"), socket.MSG_WAITALL)
                if head[0] == SharingMessageKind.INPUT:
                    self.actions += json.loads(content)
        return {}

    async def expect(self, *wanted: Any) -> None:
        """Wait until exactly these actions have arrived, ignoring mouse movements."""
        with trio.move_on_after(LIMIT_S):
            while [one for one in self.actions if one[0] != "m"] != [*wanted]:
                await trio.sleep(0.02)
        assert [one for one in self.actions if one[0] != "m"] == [*wanted]
        self.actions.clear()


@asynccontextmanager
async def open_viewer(kind: str, **welcome: Any) -> AsyncIterator[tuple[FakeDesktop, Browser]]:
    desk = FakeDesktop(welcome)
    one = Visit(desk.ask, Invitation(NodeId(bytes(32)), (), SessionId(bytes(32)), bytes(16), Millis(9)), print, print)
    async with browser(kind) as page, trio.open_nursery() as nursery:
        await nursery.start(one.run)
        await page.show(one.url)
        with trio.fail_after(LIMIT_S):
            while not await page.run("return lucid.monitors.length === 2"):
                await trio.sleep(0.02)
        assert "you may use: keyboard, mouse" in await page.run("return document.body.innerText")
        yield desk, page
        nursery.cancel_scope.cancel()


async def test_touch_gestures_click_drag_scroll_and_zoom() -> None:
    async with open_viewer("chromium") as (desk, page):
        press, release = ["b", 1, True, ""], ["b", 1, False, ""]
        await page.touch([(300, 300)])
        await desk.expect(press, release)
        await page.touch([(300, 300), (350, 340), (400, 380)])
        await desk.expect(press, release)
        await page.touch([(300, 300)], hold_ms=700)
        await desk.expect(["b", 3, True, ""], ["b", 3, False, ""])
        await page.touch([(300, 400), (300, 360), (300, 200)], [(400, 400), (400, 360), (400, 200)])
        with trio.fail_after(LIMIT_S):
            while sum(one[1] for one in desk.actions if one[0] == "w") < 3:
                await trio.sleep(0.02)
        assert {one[0] for one in desk.actions} == {"m", "w"}
        await page.touch([(400, 400), (300, 400)], [(500, 400), (600, 400)])
        assert await page.run("return lucid.zoom") > 2
        desk.actions.clear()
        await page.press("#type")
        await page.type("ä\ue003")
        await desk.expect(["t", "ä"], ["k", "Backspace", ""])


@pytest.mark.parametrize("kind", ["chromium", pytest.param("webkit", marks=pytest.mark.extended)])
async def test_pointer_coordinates_are_correct_in_single_monitor_view(kind: str) -> None:
    async with open_viewer(kind) as (desk, page):
        await page.run(
            "window.canvas = document.querySelector('canvas'); [canvas.width, canvas.height] = [320, 360];"
            "document.getElementById('monitors').selectedIndex = 2; dispatchEvent(new Event('resize'))"
        )
        left, top, width, height = await page.run(
            "const at = canvas.getBoundingClientRect(); return [at.left, at.top, at.width, at.height]"
        )
        await page.click(round(left + width / 2), round(top + height / 2))
        with trio.fail_after(LIMIT_S):
            while ["b", 1, False, ""] not in desk.actions:
                await trio.sleep(0.02)
        (_, x, y), *_ = desk.actions
        assert abs(x - 480) <= 1
        assert abs(y - 180) <= 1
        assert {tuple(one) for one in desk.actions if one[0] == "m"} == {("m", x, y)}
        desk.actions.clear()
        await page.run("for (let n = 0; n < 10; n++) canvas.dispatchEvent(new WheelEvent('wheel', {deltaY: 25}))")
        with trio.fail_after(LIMIT_S):
            while not desk.actions:
                await trio.sleep(0.02)
        assert desk.actions[1:] == [["w", 2, 0]]


async def test_guest_is_warned_before_the_only_application_closes() -> None:
    async with open_viewer("chromium", features=["application"]) as (desk, page):
        last_note = "return document.getElementById('note-text').textContent"  # it is shown only for a while
        assert "Save before you leave" in await page.run(last_note)
        await page.press("#disconnect")
        await page.says("Have you saved your work?")
        await page.press("#stay")
        desk.is_reachable = False
        desk.page.shutdown(socket.SHUT_RDWR)
        await page.says("The connection is lost. The application is closed after two minutes")
        assert await page.run("return document.title") == "Reconnecting · Lucid desktop"
        await page.press("#disconnect")
        await page.press("#leave")
        await page.says("You have disconnected")
        assert "unsaved work" not in await page.text()
