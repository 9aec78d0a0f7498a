"""Guests' input and the clipboard on a model of KDE Plasma. tests/system/test_other_desktops.py has the real 6.3.

Source: xdg-desktop-portal-kde 5.27 to 6.7 (remotedesktop.cpp, waylandintegration.cpp); KWin's fakeinputbackend.cpp.
"""

import socket
import struct
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import trio

from node.sharing.input.devices import Devices, open_devices
from pipeline.sources.portal.session import PortalSession
from tests.desktops.desktop import session_folder

Version = tuple[int, ...]
QT_ANGLE_PER_DISTANCE, QT_ANGLE_PER_STEP = 12, 120
"""How Qt converts scrolling that comes without steps. Source: qwaylandinputdevice.cpp."""


class Plasma:
    """Plays the portal session, its bus and KWin."""

    is_window, is_live, streams = False, True, ()
    devices: Devices

    def __init__(self, version: Version) -> None:
        self.version, self.bus = version, SimpleNamespace(is_running=self._is_running)
        self.abilities = SimpleNamespace(remote_desktop=2, clipboard=int(version >= (6, 4)))
        self.has_clipboard = version >= (6, 5, 3)
        self.distances = [0, 0]

    async def send(self, *events: Sequence[Any]) -> None:
        await trio.to_thread.run_sync(self.devices.injector.inject, events, lambda _right: True)

    async def _is_running(self, service: str) -> bool:
        return service == "org.freedesktop.impl.portal.desktop.kde"

    async def call(self, _interface: str, method: str, _signature: str, _options: object, *event: int) -> None:
        assert method == "NotifyPointerAxisDiscrete"
        self.distances[event[0]] += event[1]

    async def serve_wayland(self, stream: trio.SocketStream) -> None:
        pending = b""
        async for data in stream:
            pending += data
            while len(pending) >= 8 and len(pending) >= (size := struct.unpack_from("=H", pending, 6)[0]):
                target, opcode = struct.unpack_from("=IH", pending)
                if (target, opcode) == (1, 0):
                    await stream.send_all(pending[8:12] + struct.pack("=HHI", 0, 12, 0))
                pending = pending[size:]


@asynccontextmanager
async def sharing(version: Version) -> AsyncIterator[Plasma]:
    plasma = Plasma(version)
    with session_folder() as folder, trio.socket.socket(socket.AF_UNIX) as listener:
        await listener.bind(path := str(folder / "wayland-0"))
        listener.listen()
        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, plasma.serve_wayland, [trio.SocketListener(listener)])
            async with open_devices(path, portal=cast(PortalSession, plasma)) as plasma.devices:
                yield plasma
            nursery.cancel_scope.cancel()


async def test_step_of_the_wheel_scrolls_as_far_as_the_owners() -> None:
    async with sharing((6, 3, 5)) as plasma:
        await plasma.send(["w", 3, -1], ["b", 5, True, ""], ["b", 5, False, ""])
    assert [distance * QT_ANGLE_PER_DISTANCE / QT_ANGLE_PER_STEP for distance in plasma.distances] == [4, -1]
