"""Guests' input and the clipboard through the desktop portal, on the fake GNOME and, in the long tier, the others.

No screen process runs here, so the tests say where the pictures are. tests/system/test_share_portal.py has the rest.
"""
# ruff: noqa: SIM118 - `Desktop.keys` is not a mapping's

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest
import trio

from node.sharing.clipboards.clipboard import PICTURE, TEXT_BYTES_MAX
from node.sharing.input.devices import NO_CLIPBOARD, Devices, open_devices
from node.sharing.input.events import InputRefusedError
from node.sharing.input.portal_input import IBUS, NOT_IN_LAYOUT, REFUSED, UNKNOWN_LAYOUT, layout_in_settings
from pipeline.sources.portal.bus import DAEMON
from pipeline.sources.portal.layout import arrange
from pipeline.sources.portal.options import PortalOptions
from pipeline.sources.portal.session import PortalSession, open_portal
from pipeline.sources.wayland import list_connectors
from tests.desktops.desktop import Click, Desktop, Size
from tests.desktops.fake import fake_gnome
from tests.desktops.matrix import on_desktops
from tests.injecting import ASCII, CLICK, send
from tests.system.waiting import awaited

ONE = ((1280, 720),)


@dataclass
class Stage:
    desktop: Desktop
    portal: PortalSession
    devices: Devices
    counted: Counter[tuple[str, str]]

    async def send(self, *events: Sequence[Any]) -> str | None:
        return await send(self.devices.injector, *events)

    async def check_typing(self, text: str, expected: str | None = None, refusal: str | None = None) -> None:
        """Type a text and a tab, which every layout has, and compare what arrives before the tab."""
        self.desktop.forget_input()
        assert await self.send(["t", text]) == refusal
        await self.send(["t", "\t"])
        await awaited("tab", lambda: self.desktop.typed().endswith("\t"))
        assert self.desktop.typed() == (text if expected is None else expected) + "\t"

    async def clicks(self, *events: Sequence[Any]) -> list[Click]:
        self.desktop.forget_input()
        await self.send(*events)
        await awaited("release", lambda: [click for click in self.desktop.clicks() if not click.is_down])
        return self.desktop.clicks()


@asynccontextmanager
async def sharing(
    desktop: Desktop, monkeypatch: pytest.MonkeyPatch, monitors: Sequence[Size] = ONE
) -> AsyncIterator[Stage]:
    desktop.enter(monkeypatch)
    counted = Counter[tuple[str, str]]()

    def count(kind: str, what: str, *, held: bool = False) -> None:
        counted[kind, what + "+" * held] += 1

    connectors = partial(trio.to_thread.run_sync, list_connectors, desktop.env["WAYLAND_DISPLAY"])
    options = PortalOptions(desktop.env["DBUS_SESSION_BUS_ADDRESS"], is_shared=True, connectors=connectors)
    async with (
        desktop.agreeing(),
        open_portal(options) as portal,
        open_devices(desktop.env["WAYLAND_DISPLAY"], portal=portal, count=count) as devices,
    ):
        portal.note_pictures(arrange(portal.streams, monitors))
        yield Stage(desktop, portal, devices, counted)


@on_desktops(pytest.mark.long, lambda version: not version.is_plasma)
async def test_characters_are_typed_in_the_active_layout_or_reported(
    start: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with start() as desktop, sharing(desktop, monkeypatch) as stage:
        await stage.check_typing(ASCII + "\n")
        assert stage.counted == {("key", "char"): len(ASCII), ("key", "enter"): 1, ("key", "edit"): 1}
        await stage.check_typing("Grüße", "Gr", NOT_IN_LAYOUT)
        await stage.check_typing("rm ä*\nls\n", "rm ", NOT_IN_LAYOUT)  # an incomplete command must not run

        await desktop.owner.set_layout("de")
        await stage.check_typing(ASCII + "Grüße, 5 € für crème brûlée à ¡É¿")  # dead keys, AltGr, Shift with AltGr
        await desktop.owner.set_layout("us,ru", 1)
        await stage.check_typing(
            "1 Жук", "1 ", UNKNOWN_LAYOUT
        )  # without IBus, GNOME does not store which layout is active
        await stage.portal.bus.call(DAEMON, "/", f"{DAEMON}.RequestName", "su", IBUS, 0)
        await stage.check_typing("Жук ёж")  # the keymap has legacy keysyms for these
        await stage.check_typing("да da", "да ", NOT_IN_LAYOUT)
        await desktop.owner.copy(b"pasted")
        await stage.send(["k", "v", "c"])  # a shortcut keeps its key in a layout without Latin letters
        await awaited("Ctrl+V", lambda: [key for key in desktop.keys() if key[1:] == (True, "ctrl")])
        assert stage.counted["key", "char+"] == 1
        await desktop.owner.set_layout("us,ru", 0)
        await stage.check_typing("da да", "da ", NOT_IN_LAYOUT)

        desktop.forget_input()
        await stage.send(["k", "ArrowLeft", "cs"], ["k", "t", "cs"], ["t", "a"])
        await awaited("keys", desktop.typed)
        pressed = [(key.keysym, key.modifiers) for key in desktop.keys() if key.is_down and key.keysym < 0xFFE1]
        assert pressed == [(0xFF51, "ctrl+shift"), (ord("T"), "ctrl+shift"), (ord("a"), "")]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, None),
        ({"sources": [], "per-window": True}, 0),
        ({"sources": [("xkb", "us"), ("xkb", "ru")], "mru-sources": [("xkb", "de"), ("xkb", "ru")]}, 1),
        ({"sources": [("xkb", "us"), ("xkb", "ru")], "mru-sources": [("xkb", "ru")], "per-window": True}, None),
        ({"sources": [("ibus", "anthy"), ("xkb", "ru")], "mru-sources": [("xkb", "ru")]}, None),
        ({"sources": [("xkb", name) for name in ("us", "ru", "de", "fr")], "mru-sources": [("xkb", "fr")]}, 0),
    ],
)
def test_active_layout_follows_from_gnomes_settings(settings: dict[str, Any], expected: int | None) -> None:
    assert layout_in_settings(settings, has_ibus=True) == expected


@on_desktops(pytest.mark.long)
async def test_pointer_reaches_every_pixel_of_scaled_monitors(start: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monitors = (1280, 720), (1280, 720)
    async with start(monitors) as desktop:
        await desktop.owner.set_scale(1.25, 1)
        async with sharing(desktop, monkeypatch, monitors) as stage:
            listed = stage.devices.injector.monitors()
            assert [monitor[1:5] for monitor in listed] == [(0, 0, 1280, 720), (1280, 0, 1280, 720)]
            for (x, y), expected in {
                (700, 300): (700, 300, 0),
                (1280 + 501, 401): (400, 320, 1),
                (1280 + 1251, 701): (1000, 560, 1),  # beyond the logical size, where the portal refuses a jump
                (10**400, 301): (1023, 240, 1),
            }.items():
                assert (await stage.clicks(["m", x, y], *CLICK))[0] == (1, True, *expected)

            await stage.send(["m", 1280 + 1201, 651])
            await desktop.owner.move_pointer(200, 200)
            drag = await stage.clicks(
                ["m", 1280 + 1211, 651], ["b", 3, True, ""], ["m", 1280 + 1251, 601], ["b", 3, False, ""]
            )
            assert drag == [(3, True, 968, 520, 1), (3, False, 1000, 480, 1)]

            desktop.forget_input()
            await stage.send(["b", 2, True, "c"], ["k", "Home", ""], ["b", 2, False, "c"], ["k", "End", ""])
            await awaited("keys", lambda: len(desktop.keys()) == 6)
            assert [key.modifiers for key in desktop.keys() if key.is_down] == ["", "ctrl", ""]  # held with the button

            await stage.send(["w", 3, 0], ["w", -1, 2])
            await awaited("wheel", lambda: desktop.scrolled() == (2, 2))
            buttons = {name: count for (kind, name), count in stage.counted.items() if kind == "button"}
            assert buttons == {"1": 4, "2": 1, "3": 1, "4": 1, "5": 3, "7": 2}


@on_desktops(pytest.mark.long)
async def test_input_stops_with_the_picture_and_a_drag_is_cancelled(
    start: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with start() as desktop, sharing(desktop, monkeypatch) as stage:
        portal, injector = stage.portal, stage.devices.injector

        await stage.send(["m", 300, 300], CLICK[0], ["t", "ab"], ["m", 400, 400])
        portal.note_pictures(None)
        assert not (await trio.to_thread.run_sync(injector.observe)).is_visible
        for action in (["m", 500, 500], ["t", "c"], ["w", 1, 0], CLICK[0]):
            assert await stage.send(action) == REFUSED
        portal.note_pictures(arrange(portal.streams, ONE))
        await stage.send(["t", "."])
        await awaited("full stop", lambda: desktop.typed().endswith("."))
        assert (desktop.typed(), desktop.scrolled(), await desktop.owner.pointer()) == ("ab.", (0, 0), (300, 300))
        assert desktop.clicks() == [(1, True, 300, 300, 0), (1, False, 300, 300, 0)]


@pytest.mark.component
async def test_refused_event_is_repeated_and_never_misplaces_a_click(monkeypatch: pytest.MonkeyPatch) -> None:
    async with fake_gnome() as desktop, sharing(desktop, monkeypatch) as stage:
        owner: Any = desktop.owner
        await owner.refuse_events(1)
        await stage.send(["m", 100, 200])
        assert await owner.pointer() == (100, 200)
        await owner.refuse_events(4)
        assert await stage.send(["m", 300, 300], *CLICK) == REFUSED
        assert await stage.clicks(*CLICK) == [(1, True, 300, 300, 0), (1, False, 300, 300, 0)]
        await owner.refuse_events(2)
        await stage.check_typing("abc", "", REFUSED)


@on_desktops(pytest.mark.long, lambda version: "Clipboard" not in version.lacking)
async def test_clipboard_works_both_ways_and_never_reads_its_own_offer(
    start: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    news, picture = list[object](), b"\x89PNG" + bytes(300_000)
    may_leave = False
    async with start() as desktop, sharing(desktop, monkeypatch) as stage, trio.open_nursery() as nursery:
        owner, clipboard = desktop.owner, stage.devices.clipboard
        nursery.start_soon(clipboard.watch, lambda: may_leave, news.append, news.append, news.append)
        await owner.copy(b"secret")
        await awaited("count of copies", lambda: clipboard.copies)
        may_leave = True

        assert await clipboard.put("mitgebracht: ✓")
        await stage.send(["k", "v", "c"])
        assert await clipboard.wait_until_pasted()
        await awaited("pasted text", lambda: desktop.typed() == "mitgebracht: ✓")
        await clipboard.offer({PICTURE: picture[::-1]})
        assert await owner.paste(PICTURE) == picture[::-1]

        copies = [("von hier: ✓".encode(),), (picture, PICTURE), (b"x" * (TEXT_BYTES_MAX + 1),)]
        for number, copy in enumerate(copies, 1):
            await owner.copy(*copy)
            await awaited("copy", lambda: len(news) == number)  # noqa: B023
        assert news == ["von hier: ✓", picture, TEXT_BYTES_MAX]

        for _ in range(5):  # a copy is announced while a guest pastes
            async with trio.open_nursery() as both:
                both.start_soon(owner.copy, b"owner")
                both.start_soon(clipboard.put, "guest")
        await clipboard.put("last")
        assert await owner.paste() == b"last"
        assert (stage.portal.generation, stage.portal.is_live) == (1, True)  # the back end has not crashed
        assert set(news[3:]) <= {"owner"}
        nursery.cancel_scope.cancel()


@pytest.mark.component
async def test_portal_without_a_clipboard_refuses_its_rights(monkeypatch: pytest.MonkeyPatch) -> None:
    async with fake_gnome(lacking={"Clipboard"}) as desktop, sharing(desktop, monkeypatch) as stage:
        assert stage.devices.refusals == {"paste": NO_CLIPBOARD, "copy": NO_CLIPBOARD}
        assert not await stage.devices.clipboard.put("refused")
        await stage.check_typing("keys work")


@pytest.mark.component
async def test_paste_that_no_program_fetches_is_reported(monkeypatch):
    monkeypatch.setattr("node.sharing.clipboards.clipboard.PASTE_WAIT_S", 0.1)
    async with fake_gnome() as desktop, sharing(desktop, monkeypatch) as stage:
        assert await stage.devices.clipboard.put("unfetched")
        assert not await stage.devices.clipboard.wait_until_pasted()
        with pytest.raises(InputRefusedError, match="clipboard is empty"):
            await stage.devices.clipboard.wait_until_pasted()
