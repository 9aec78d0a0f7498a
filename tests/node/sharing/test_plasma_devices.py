"""Guests' input and the clipboard on a model of KDE Plasma. tests/system/test_other_desktops.py has the real 6.3.

Source: xdg-desktop-portal-kde 5.27 to 6.7 (remotedesktop.cpp, waylandintegration.cpp); KWin's fakeinputbackend.cpp
and datacontroldevicemanager_v1.cpp.
"""

import os
import socket
import struct
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from node.sharing.clipboards.portal_clipboard import PortalClipboard
from node.sharing.host.desktop import SharedDesktop
from node.sharing.host.portal_consent import PortalConsent
from node.sharing.input.devices import Devices, open_devices
from node.sharing.input.portal_input import NOT_IN_LAYOUT
from pipeline.linux_calls import memfd_create
from pipeline.proofs.rights import Right
from pipeline.sources.portal.dialog import InputDevices
from pipeline.sources.portal.session import PortalSession
from pipeline.sources.wayland import pack_string, unpack_string
from tests.desktops.desktop import TEXT, session_folder
from tests.desktops.fake.keyboard import SHIFT, Keyboard
from tests.injecting import ASCII, send

Version = tuple[int, ...]
VERSIONS = [(6, 3, 5), (6, 5, 3)]
EVDEV_OFFSET = 8
OFFER = 0xFF000000
WLR, EXT = "zwlr_data_control_manager_v1", "ext_data_control_manager_v1"
QT_ANGLE_PER_DISTANCE, QT_ANGLE_PER_STEP = 12, 120
"""How Qt converts scrolling that comes without steps. Source: qwaylandinputdevice.cpp."""


class Plasma:
    """Plays the portal session, its bus and KWin."""

    is_window, is_live, streams = False, True, ()
    devices = InputDevices.KEYBOARD | InputDevices.POINTER
    opened: Devices

    def __init__(self, version: Version, layouts: str, active: int) -> None:
        self.version, self.bus = version, SimpleNamespace(is_running=self._is_running, call=self._call_bus)
        self.abilities = SimpleNamespace(remote_desktop=2, clipboard=int(version >= (6, 4)))
        self.has_clipboard = version >= (6, 5, 3)
        self.distances = [0, 0]
        self.typed = ""
        self.offers = 0
        """The offers that Lucid has not destroyed."""
        self._globals = ["wl_seat", *[EXT] * (version >= (6, 4)), *[WLR] * (version < (6, 5))]
        self._selection: tuple[trio.SocketStream, int] | None = None
        self.presses = list[tuple[int, str]]()
        """The keysym of each key and the number of each button, with the modifiers that were down."""
        self._active, self._keyboard, self._first = active, Keyboard(layouts, active), Keyboard(layouts, 0)

    async def send(self, *events: Sequence[Any]) -> str | None:
        return await send(self.opened.injector, *events)

    async def _is_running(self, service: str) -> bool:
        return service == "org.freedesktop.impl.portal.desktop.kde"

    async def _call_bus(self, *target: str) -> tuple[int, ...]:
        if target[2] == "org.freedesktop.DBus.Peer.Ping":
            return ()
        assert target == ("org.kde.keyboard", "/Layouts", "org.kde.KeyboardLayouts.getLayout")
        return (self._active,)

    async def call(self, _interface: str, method: str, _signature: str, _options: object, *event: int) -> None:
        number, value = event
        match method:
            case "NotifyPointerAxisDiscrete":
                self.distances[number] += value
            case "NotifyPointerButton":
                self.presses += [(number, self._keyboard.update(0, False)[1])] * value
            case "NotifyKeyboardKeycode":
                self._key(self._keyboard, number + EVDEV_OFFSET, bool(value))
            case "NotifyKeyboardKeysym" if self.version < (6, 5):  # the portal never learns of a switch of layouts
                for code in self._first.codes_for(number):
                    self._key(self._keyboard, code, bool(value))
            case "NotifyKeyboardKeysym":  # KWin plays the key in the first layout, with no modifiers but its own
                codes = self._keyboard.codes_for(number) * value
                for is_down in (True, False):
                    for code in codes:
                        self._key(self._first, code, is_down)

    def _key(self, keyboard: Keyboard, code: int, is_down: bool) -> None:
        keysym, modifiers = keyboard.update(code, is_down)
        if is_down:
            self.presses.append((keysym, modifiers))
            self.typed += keyboard.text_of(keysym)

    async def serve_wayland(self, stream: trio.SocketStream) -> None:
        pending, objects = b"", {1: "wl_display"}
        async for data in stream:
            pending += data
            while len(pending) >= 8 and len(pending) >= (size := struct.unpack_from("=H", pending, 6)[0]):
                target, opcode = struct.unpack_from("=IH", pending)
                body, pending = pending[8:size], pending[size:]
                self._request(stream, objects, objects[target], opcode, body)

    def _request(self, stream: trio.SocketStream, objects: dict[int, str], kind: str, opcode: int, body: bytes) -> None:
        new = int.from_bytes(body[:4], sys.byteorder)
        match kind, opcode:
            case "wl_display", 0:
                emit(stream, new, 0, bytes(4))
            case "wl_display", 1:
                objects[new] = "wl_registry"
                for number, name in enumerate(self._globals):
                    emit(stream, new, 0, struct.pack("=I", number) + pack_string(name) + struct.pack("=I", 1))
            case "wl_registry", 0:
                new = int.from_bytes(body[-4:], sys.byteorder)
                objects[new] = unpack_string(body, 4)
                if objects[new] == "wl_seat":
                    emit(stream, new, 0, struct.pack("=I", 3))  # a pointer and a keyboard
            case "wl_seat", 1:
                with open(memfd_create("keymap"), "wb", buffering=0) as file:
                    size = file.write(self._keyboard.keymap_text + b"\0")
                    emit(stream, new, 0, struct.pack("=II", 1, size), file.fileno())
            case _, 0 | 1 if kind in {WLR, EXT}:
                objects[new] = ("source", "device")[opcode]
                if (kind, opcode) == (EXT, 1):  # its first version already reports selected text
                    objects[OFFER], self.offers = "offer", 1
                    for event in (0, 3):
                        emit(stream, new, event, struct.pack("=I", OFFER))
            case "device", 0:
                self._selection = stream, new
            case "offer", 1:
                self.offers -= 1

    async def paste(self) -> bytes:
        assert self._selection, "nothing was copied"
        reading, writing = os.pipe()
        emit(*self._selection, 0, pack_string(TEXT), writing)
        os.close(writing)
        async with trio.lowlevel.FdStream(reading) as pipe:
            return b"".join([data async for data in pipe])


def emit(stream: trio.SocketStream, source: int, opcode: int, body: bytes, *fds: int) -> None:
    with socket.socket(fileno=os.dup(stream.socket.fileno())) as connection:
        socket.send_fds(connection, [struct.pack("=IHH", source, opcode, 8 + len(body)) + body], fds)


@asynccontextmanager
async def sharing(version: Version, layouts: str = "us", active: int = 0) -> AsyncIterator[Plasma]:
    plasma = Plasma(version, layouts, active)
    with session_folder() as folder, trio.socket.socket(socket.AF_UNIX) as listener:
        await listener.bind(path := str(folder / "wayland-0"))
        listener.listen()
        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, plasma.serve_wayland, [trio.SocketListener(listener)])
            async with open_devices(path, portal=cast(PortalSession, plasma)) as plasma.opened:
                yield plasma
            nursery.cancel_scope.cancel()


async def test_step_of_the_wheel_scrolls_as_far_as_the_owners() -> None:
    async with sharing((6, 3, 5)) as plasma:
        await plasma.send(["w", 3, -1], ["b", 5, True, ""], ["b", 5, False, ""])
    assert [distance * QT_ANGLE_PER_DISTANCE / QT_ANGLE_PER_STEP for distance in plasma.distances] == [4, -1]


@pytest.mark.parametrize("version", VERSIONS, ids=str)
@pytest.mark.parametrize(
    ("layouts", "active", "text"),
    [("us,de", 0, ASCII), ("us,de", 1, ASCII + "Grüße, 5 € für crème ¡É¿\n"), ("us,ru", 1, "Жук, ёж.")],
    ids=["first", "German", "Russian"],
)
async def test_characters_are_typed_in_the_active_layout(
    version: Version, layouts: str, active: int, text: str
) -> None:
    async with sharing(version, layouts, active) as plasma:
        refusal = await plasma.send(["t", text], ["t", "ñ" if "ru" in layouts else "ж"])
    assert (plasma.typed, refusal) == (text, NOT_IN_LAYOUT)


@pytest.mark.parametrize("version", VERSIONS, ids=str)
async def test_modifiers_apply_to_keys_and_buttons(version: Version) -> None:
    async with sharing(version, "us,de", 1) as plasma:
        await plasma.send(["k", "z", "c"], ["k", "ArrowLeft", "cs"], ["b", 1, True, "a"], ["b", 1, False, "a"])
        await plasma.send(["t", "y"])
    pressed = [press for press in plasma.presses if press[0] < SHIFT]
    assert pressed == [(ord("z"), "ctrl"), (0xFF51, "ctrl+shift"), (0x110, "alt"), (ord("y"), "")]


@pytest.mark.parametrize("version", [(6, 3, 5), (6, 4, 0), (6, 5, 2)], ids=str)
async def test_clipboard_works_without_the_portals_and_without_a_dialog(version: Version) -> None:
    said, seen = list[str](), trio.Event()
    seen.set()
    async with sharing(version) as plasma, trio.open_nursery() as nursery:
        clipboard = plasma.opened.clipboard
        grants = SimpleNamespace(refusals=plasma.opened.refusals, withheld={}, in_use={Right.PASTE})
        desktop = SimpleNamespace(clipboard=clipboard, grants=grants, set_withheld=grants.withheld.update)
        consent = PortalConsent(cast(PortalSession, plasma), cast(SharedDesktop, desktop), seen, said.append)
        consent.ask_if_needed([Right.PASTE])
        assert (grants.refusals, grants.withheld, said) == ({}, {}, [])
        nursery.start_soon(clipboard.watch, lambda: False, said.append)
        await clipboard.put("from the guest ✓")
        assert await plasma.paste() == "from the guest ✓".encode()
        assert plasma.offers == 0
        nursery.cancel_scope.cancel()


async def test_portals_clipboard_is_used_where_it_works() -> None:
    async with sharing((6, 5, 3)) as plasma:
        assert isinstance(plasma.opened.clipboard, PortalClipboard)
