"""Lucid on real labwc, the compositor of Raspberry Pi OS, and on as much of KWin as works without a GPU."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
from PIL import Image

from node.sharing.input.devices import Devices, open_devices
from node.sharing.input.portal_input import NOT_IN_LAYOUT
from pipeline.sources.portal import dialog, session
from pipeline.sources.portal.layout import PortalStream
from pipeline.sources.rectangles import Rect
from tests.desktops.desktop import BACKGROUND, MONITORS, Click, Desktop
from tests.desktops.real.others import real_kwin, real_kwin_5, real_labwc
from tests.injecting import ASCII, CLICK, send
from tests.system.homes import typed
from tests.system.portal_guest import unlocking
from tests.system.portal_user import GREEN, RED, SMALL, User, shows, until, wait_for_picture
from tests.system.screens import CapturedStream, capture_during, near
from tests.system.waiting import awaited

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("screen_tools")]


async def check_typing(desktop: Desktop, devices: Devices, text: str) -> None:
    async def has_keyboard() -> str:
        """A desktop without devices gets its keyboard with the first key, which the application may miss."""
        await send(devices.injector, ["t", "."])
        return desktop.typed()

    await awaited("first key", has_keyboard)
    await send(devices.injector, ["t", text + "\t"])
    await awaited("last key", lambda: desktop.typed().endswith("\t"))
    assert desktop.typed().lstrip(".") == text + "\t"


async def check_click_and_wheel(desktop: Desktop, devices: Devices, x: int, y: int, step: int = 1) -> None:
    await send(devices.injector, *CLICK, ["b", 5, True, ""], ["b", 5, False, ""])
    await awaited("wheel", lambda: desktop.scrolled() != (0, 0))
    assert (desktop.clicks(), desktop.scrolled()) == ([Click(1, True, x, y, 0), Click(1, False, x, y, 0)], (0, step))


async def check_clipboard(desktop: Desktop, devices: Devices) -> None:
    copied = list[str | bytes]()
    desktop.forget_input()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(devices.clipboard.watch, lambda: True, copied.append, copied.append)
        await devices.clipboard.put("from the guest ✓")
        assert await awaited("guest's text", desktop.owner.paste) == "from the guest ✓".encode()
        await send(devices.injector, ["k", "v", "c"])
        assert await awaited("pasted text", desktop.typed) == "from the guest ✓"
        await desktop.owner.copy("from the owner ✓".encode())
        assert await awaited("owner's text", lambda: copied) == ["from the owner ✓"]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("xwayland", [False, True], ids=["wayland", "xwayland"])
async def test_labwc_is_recorded_and_takes_input_and_clipboard(
    xwayland: bool, offline_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with real_labwc(xwayland=xwayland) as desktop:
        desktop.enter(monkeypatch)
        await desktop.owner.show(RED)
        async with open_devices(desktop.env.get("DISPLAY", desktop.env["WAYLAND_DISPLAY"])) as devices:
            await check_typing(desktop, devices, ASCII + "äж€")
            await send(devices.injector, ["m", 300, 400])
            await check_click_and_wheel(desktop, devices, 300, 400)
            await check_clipboard(desktop, devices)
        await typed(offline_home, "init", *unlocking(offline_home))
        await typed(offline_home, "record", "--duration", "2s", *unlocking(offline_home))
    video, picture = offline_home.parent / "video.mp4", offline_home.parent / "last.png"
    await typed(offline_home, "play", "last", "--out", str(video), *unlocking(offline_home))
    await trio.run_process(["ffmpeg", "-v", "error", "-i", video, "-update", "1", picture])
    with Image.open(picture) as last:
        assert last.size == MONITORS[0]
        assert near(last.getpixel((900, 200)), RED)


async def test_kwin_without_pictures_is_a_clear_error(offline_home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with real_kwin("org.lucid.Node") as desktop:
        desktop.enter(monkeypatch)
        answer = await typed(offline_home, "share", *unlocking(offline_home), expected=3)
    assert "KDE Plasma needs OpenGL" in str(answer)


async def test_kwin_takes_input_and_clipboard(monkeypatch: pytest.MonkeyPatch) -> None:
    """KWin refuses a session with streams, so this one asks for none, and Lucid is told that it has one.

    Absolute positions refer to a stream and cannot be tested.
    """
    request, start_session = dialog._request, dialog.start_session

    async def request_no_sources(bus: Any, member: str, *arguments: Any, **options: Any) -> dict[str, Any]:
        return {} if member == "ScreenCast.SelectSources" else await request(bus, member, *arguments, **options)

    async def start_with_stream(*arguments: Any, **options: Any) -> dialog.DesktopSession:
        return replace(await start_session(*arguments, **options), streams=(PortalStream(0, (0, 0), MONITORS[0]),))

    monkeypatch.setattr(dialog, "_request", request_no_sources)
    monkeypatch.setattr(dialog, "start_session", start_with_stream)
    async with real_kwin("org.lucid.Node") as desktop:
        desktop.enter(monkeypatch)
        applications = Path(desktop.env["XDG_DATA_HOME"], "applications")
        options = session.PortalOptions(
            desktop.env["DBUS_SESSION_BUS_ADDRESS"], is_shared=True, applications=applications
        )
        async with session.open_portal(options) as portal, open_devices("wayland-0", portal=portal) as devices:
            portal.note_pictures([Rect(0, 0, *MONITORS[0])])
            await check_typing(desktop, devices, ASCII)
            assert await send(devices.injector, ["t", "ä"]) == NOT_IN_LAYOUT
            await portal.bus.call("org.kde.keyboard", "/Layouts", "org.kde.KeyboardLayouts.setLayout", "u", 1)
            desktop.forget_input()
            await check_typing(desktop, devices, "yz @{ Grüße, 5 €")
            for step in ((-9999.0, -9999.0), (200.0, 300.0)):
                await portal.call("RemoteDesktop", "NotifyPointerMotion", "a{sv}dd", {}, *step)
            await check_click_and_wheel(desktop, devices, 200, 300, step=10)  # GTK reports a distance here
            await check_clipboard(desktop, devices)


async def test_window_of_kwin_5_is_recorded(user: User, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def restore_window(bus: Any, abilities: Any, _token: str, **_choices: bool) -> dialog.DesktopSession:
        return await start_session(bus, abilities, await owner.window_token(), with_input=False, window=False)

    async def act(film: CapturedStream) -> None:
        await wait_for_picture(film, shows(BACKGROUND))
        await owner.show(content)
        picture = await wait_for_picture(film, shows(RED, 700, 100))
        picture.save(tmp_path / "window.png")
        assert picture.size == SMALL
        assert shows(GREEN, 100, 100)(picture)
        assert shows(RED, 100, 500)(picture)

    content, start_session = Image.new("RGB", SMALL, RED), dialog.start_session
    content.paste(GREEN, (0, 0, 400, 300))
    monkeypatch.setattr(dialog, "start_session", restore_window)
    async with user.at(real_kwin_5(SMALL)) as desktop:
        owner: Any = desktop.owner
        async with user.portal(window=True) as portal:
            await capture_during("wayland-0", act, portal=portal)


@pytest.mark.parametrize("monitor", [0, 1])
async def test_guest_clicks_on_the_shared_monitor_of_kwin_5(monitor: int, user: User) -> None:
    async def click() -> list[Click]:
        await send(devices.injector, ["m", 300, 400], *CLICK)
        return desktop.clicks()

    async with (
        user.at(real_kwin_5(SMALL, 2)) as desktop,
        user.portal(is_shared=True, monitor=str(monitor + 1)) as portal,
        open_devices("wayland-0", portal=portal) as devices,
    ):
        assert [stream.name for stream in portal.streams] == [f"Virtual-{monitor}"]
        portal.note_pictures([Rect(0, 0, *SMALL)])
        assert (await awaited("click", click))[0] == Click(1, True, 300, 400, monitor)


async def test_monitors_of_kwin_5_are_moved_and_switched_off(user: User) -> None:
    async with user.at(real_kwin_5(SMALL, 2)) as desktop, user.portal(is_shared=True, monitor="2") as portal:
        owner: Any = desktop.owner
        await owner.arrange("output.Virtual-1.position.0,600")
        await until(portal, lambda: portal.generation == 2)
        assert portal.streams[0].position == (0, 600)
        await owner.arrange("output.Virtual-0.disable")
        await until(portal, lambda: portal.generation == 3)
        # The portal closes the session with its last stream.
        await owner.arrange("output.Virtual-0.enable", "output.Virtual-1.disable")
        await until(portal, lambda: "off: Virtual-1" in portal.interruption or portal.ended.is_set())
        assert not portal.ended.is_set(), portal.interruption
        await owner.arrange("output.Virtual-1.enable")
        await until(portal, lambda: not portal.interruption)
        assert [stream.name for stream in portal.streams] == ["Virtual-1"]
