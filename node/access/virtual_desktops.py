"""The devices' virtual desktops. Each starts with a device's first visit, and runs until the device may not return."""

from dataclasses import dataclass, field

import trio

from consensus.ids import Millis
from consensus.records import pack
from node.access.children import start_child
from node.access.devices import AccessDevice
from node.access.login_desktop import is_alive
from node.exits import UnavailableError, error_from_json
from node.home.data_directory import Home
from pipeline.clock import wall_ms


@dataclass(slots=True)
class _RunningDesktop:
    since: Millis
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    has_started: trio.Event = field(default_factory=trio.Event)
    reply: dict[str, str] = field(default_factory=dict)
    """The variables that lead to the desktop, or else `error`."""


class VirtualDesktops:
    """Runs the desktop processes in a nursery. `hidden` is a file that a sandbox must not show."""

    def __init__(self, home: Home, nursery: trio.Nursery, hidden: str = "") -> None:
        self._home = home
        self._nursery = nursery
        self._hidden = hidden
        self._running = dict[str, _RunningDesktop]()

    @property
    def devices(self) -> list[str]:
        """The IDs of the devices whose desktop is running."""
        return [*self._running]

    @property
    def displays(self) -> set[str]:
        """The names of the running displays."""
        return {desktop.reply["DISPLAY"] for desktop in self._running.values() if "DISPLAY" in desktop.reply}

    async def open(self, device: AccessDevice) -> tuple[dict[str, str], Millis]:
        """Return the variables that lead to a device's desktop, and when it started. Raises UnavailableError."""
        desktop = self._running.get(device.id)
        if desktop is not None and desktop.has_started.is_set() and not is_alive(desktop.reply):
            self.end(device.id)
        if device.id not in self._running:
            self._running[device.id] = _RunningDesktop(wall_ms())
            self._nursery.start_soon(self._run, device, self._running[device.id])
        desktop = self._running[device.id]
        await desktop.has_started.wait()
        if "DISPLAY" not in desktop.reply:
            reply = {"error": "the virtual desktop has ended while it was starting", **desktop.reply}
            raise error_from_json(reply, UnavailableError)
        return desktop.reply, desktop.since

    def end(self, device: str) -> None:
        """End a device's desktop and all of its programs."""
        if desktop := self._running.pop(device, None):
            desktop.scope.cancel()

    async def _run(self, device: AccessDevice, desktop: _RunningDesktop) -> None:
        try:
            with desktop.scope:
                async with start_child("node.access.desktop_process", self._home) as channel:
                    await channel.send(device=device.id, desktop=pack(device.desktop).hex(), hidden=self._hidden)
                    desktop.reply = await channel.receive() or {}
                    desktop.has_started.set()
                    await channel.receive()
        except OSError as error:
            desktop.reply = {"error": f"the virtual desktop cannot be started: {error}"}
        finally:
            desktop.has_started.set()
            if self._running.get(device.id) is desktop:
                del self._running[device.id]
