"""How the owner of a real GNOME admits and stops guests: with the indicator on Xwayland, and without one."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from PIL import Image

from node.sharing.host.owner_view import NO_INDICATOR
from node.sharing.indicator.view import ARMING_S
from node.sharing.protocol import SharingMessageKind as Kind
from tests.desktops.real.gnome import GnomeOwner, real_gnome
from tests.system.homes import typed
from tests.system.indicator import enabled_button, indicator
from tests.system.portal_guest import unlocking, visiting
from tests.system.programs import Program, program
from tests.system.waiting import awaited

pytestmark = pytest.mark.long


@asynccontextmanager
async def sharing(home: Path, monkeypatch: pytest.MonkeyPatch, *, xwayland: bool) -> AsyncIterator[tuple[Any, Program]]:
    async with real_gnome(xwayland=xwayland) as desktop:
        desktop.enter(monkeypatch)
        async with program(home, "share", "--admit", "ask", *unlocking(home)) as share:
            await desktop.owner.agree()
            yield desktop, share


async def click(owner: GnomeOwner, display: str, button: str, screenshots: Path) -> None:
    """Wait until the shell shows the whole indicator, pixel for pixel, and click a button with the owner's mouse."""

    async def is_on_screen() -> bool:
        panel, screen = await indicator(display), await owner.screenshot()
        screen.save(screenshots / f"{button}.png")
        x, y, width, height = panel.box
        drawn = Image.frombytes("RGB", (width, height), panel.pixels, "raw", "BGRX")
        return screen.crop((x, y, x + width, y + height)).tobytes() == drawn.tobytes()

    await owner.move_pointer(100, 400)
    await enabled_button(display, button)
    await awaited(f"indicator in {screenshots}/{button}.png", is_on_screen)
    await owner.click(*await enabled_button(display, button))


async def test_indicator_is_drawn_and_takes_clicks(
    offline_home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with sharing(offline_home, monkeypatch, xwayland=True) as (desktop, share):
        owner, display = desktop.owner, desktop.env["DISPLAY"]
        async with visiting(offline_home, await share.until("http://")) as guest:
            await awaited("notification", owner.notifications)
            await click(owner, display, "move", tmp_path)
            await indicator(display, lambda panel: panel.box.y > 0)
            await owner.find_button("Refuse")  # the arrow has uncovered the notification
            await click(owner, display, "answer", tmp_path)  # the choices move from there to the indicator
            await click(owner, display, "control", tmp_path)
            await guest.may_use("keyboard", "mouse")
            await guest.play(["t", "focus"])
            await awaited("text", lambda: desktop.typed() == "focus")
            await click(owner, display, "revoke", tmp_path)
            await guest.may_use()
            await click(owner, display, "move", tmp_path)
            await indicator(display, lambda panel: panel.box.y == 0)
            await owner.evaluate("global.display.focus_window.minimize()")  # uncovers the top bar
            await awaited("top bar", lambda: owner.evaluate("Main.panel.mapped"))
            await click(owner, display, "stop", tmp_path)
            assert await share.wait() == 0
        assert not desktop.clicks()


async def test_owner_without_xwayland_admits_and_stops_in_other_ways(
    offline_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with sharing(offline_home, monkeypatch, xwayland=False) as (desktop, share):
        await share.until(NO_INDICATOR)
        async with visiting(offline_home, await share.until("http://")) as first:
            await desktop.owner.find_button("Admit to watch")
            await trio.sleep(2 * ARMING_S)
            assert Kind.FRAME not in first.newest
            await desktop.owner.press_button("Admit to watch")
            await awaited("frame", lambda: Kind.FRAME in first.newest)
            await share.type("invite")
            async with visiting(offline_home, await share.until("http://"), 2) as second:
                await desktop.owner.find_button("Refuse")
                await typed(offline_home, "shares", "admit")
                await awaited("frame", lambda: Kind.FRAME in second.newest)
                await typed(offline_home, "shares", "stop")
                await second.expect(Kind.NO)
                assert await share.wait() == 0
