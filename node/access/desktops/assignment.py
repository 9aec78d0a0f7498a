"""The devices' virtual desktops. Each starts with a device's first visit, and runs until the device may not return."""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field, replace
from math import inf
from subprocess import DEVNULL
from typing import Final

import trio

from node.access.children import DesktopDescription, DesktopOrder, EndDesktop, expect_message
from node.access.desktops.accounts import login_refusal
from node.access.desktops.control import ENDING_S, connect_desktop, end_desktop, started_desktops
from node.access.devices import AccessDevice, DeviceDesktop, keeps_former_desktop
from node.access.reports import alert_unprotected
from node.appliance.access_units import ACCESS_UNIT, DESKTOP_PROCESS, DISPLAY_SOCKET
from node.appliance.service import served_home
from node.exits import UnavailableError
from node.files.failures import activity_for, reporting_failure
from node.home.data_directory import Home
from pipeline.child_channel import ChildChannel
from pipeline.programs import python_command

FROZEN_S: Final = 300.0
"""A desktop that does not describe itself within this time is ended, so that its device can get a new one."""
_ENDED_EARLY: Final = "the virtual desktop has ended while it was starting"


@dataclass(slots=True)
class _RunningDesktop:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    """Cancelled when the desktop is ending."""
    has_started: trio.Event = field(default_factory=trio.Event)
    has_ended: trio.Event = field(default_factory=trio.Event)
    description: DesktopDescription | None = None
    failure: UnavailableError = field(default_factory=lambda: UnavailableError(_ENDED_EARLY))
    """Why it has no description."""

    @property
    def is_failing(self) -> bool:
        return self.description is not None and os.path.exists(self.description.failing)

    @property
    def is_unprotected(self) -> bool:
        return self.description is not None and self.description.kind.startswith(":1:") and not self.description.network

    def reaches_too_far(self, device: AccessDevice) -> bool:
        return self.description is not None and device.desktop.forbids(self.description.network)

    def suits(self, device: AccessDevice, kind: str) -> bool:
        """Return whether it is usable, and of the kind that a device should get but for a command that may stay."""
        if self.scope.cancel_called or not (self.description and os.path.exists(self.description.XAUTHORITY)):
            return False
        if self.reaches_too_far(device):
            return False
        has_same_reach = self.description.kind.split(":")[:2] == kind.split(":")[:2]
        return self.description.kind == kind or (
            has_same_reach and keeps_former_desktop(device) and not self.is_failing
        )

    def opened(self) -> DesktopDescription:
        if self.description is None:
            raise self.failure
        return self.description


class VirtualDesktops:
    """Follows the desktop processes in a nursery, including those that an earlier listener has started.

    `hidden` is a file that a sandbox must not show. Desktops that `are_lasting` outlive the nursery.
    """

    def __init__(self, home: Home, nursery: trio.Nursery, hidden: str = "", *, are_lasting: bool = False) -> None:
        self._home = home
        self._nursery = nursery
        self._hidden = hidden
        self._are_lasting = are_lasting
        self._running = dict[str, _RunningDesktop]()
        self._temporary = dict[ChildChannel, DesktopDescription]()

    def adopt(self) -> None:
        """Take over the desktops that are running already. Only the listener may do so."""
        for device in started_desktops(self._home):
            self._follow(device, None)

    @property
    def devices(self) -> list[str]:
        """The IDs of the devices whose desktop is running."""
        return [*self._running]

    @property
    def failing(self) -> list[str]:
        """The IDs of the devices whose desktop's command has failed, and waits for its next attempt."""
        return [device for device, desktop in self._running.items() if desktop.is_failing]

    @property
    def unprotected(self) -> list[str]:
        """The IDs of the devices whose desktop is still in the sandbox of 0.7.0 or earlier."""
        return [device for device, desktop in self._running.items() if desktop.is_unprotected]

    @property
    def displays(self) -> set[str]:
        """The names of the running displays."""
        described = [*(desktop.description for desktop in self._running.values()), *self._temporary.values()]
        return {description.DISPLAY for description in described if description}

    async def open(self, device: AccessDevice) -> DesktopDescription:
        """Return a device's desktop, and start it if necessary. Raises UnavailableError."""
        await check_login(device.desktop)
        order = replace(self._order(device.id, device.desktop), shared=True, lasting=self._are_lasting)
        while desktop := self._running.get(device.id):
            await desktop.has_started.wait()
            if desktop.suits(device, order.kind):
                return desktop.opened()
            desktop.scope.cancel()
            await desktop.has_ended.wait()
        desktop = self._follow(device.id, order)
        await desktop.has_started.wait()
        return desktop.opened()

    @asynccontextmanager
    async def temporary(
        self, device: str, desktop: DeviceDesktop, *, is_trial: bool = False
    ) -> AsyncIterator[DesktopDescription]:
        """Run a separate desktop during the block. Raises UnavailableError or OSError."""
        await check_login(desktop)
        with closing(await _launch_desktop(self._home)) as channel:
            try:
                await channel.send(replace(self._order(device, desktop), trial=is_trial))
                self._temporary[channel] = await expect_message(channel, _ENDED_EARLY, DesktopDescription)
                yield self._temporary[channel]
            finally:
                await _end_through(channel)
                self._temporary.pop(channel, None)

    def reaches_too_far(self, device: AccessDevice) -> bool:
        """Return whether a device's desktop is running with a wider network than the device may now have."""
        return device.id in self._running and self._running[device.id].reaches_too_far(device)

    def end(self, device: str) -> None:
        """Begin to end a device's desktop and all of its programs."""
        if desktop := self._running.get(device):
            desktop.scope.cancel()

    async def close(self, device: str) -> None:
        """End a device's desktop, and wait until its programs have gone."""
        if desktop := self._running.get(device):
            desktop.scope.cancel()
            await desktop.has_ended.wait()

    def _order(self, device: str, desktop: DeviceDesktop) -> DesktopOrder:
        # A desktop may be replaced when its kind changes, so this text must stay the same in later releases.
        kind = f"{desktop.account}:{desktop.is_sandboxed:d}:{desktop.session}"
        hidden = self._hidden and os.path.abspath(self._hidden)
        return DesktopOrder(device, desktop, hidden, kind)

    def _follow(self, device: str, order: DesktopOrder | None) -> _RunningDesktop:
        desktop = self._running[device] = _RunningDesktop()
        self._nursery.start_soon(self._run, device, desktop, order)
        return desktop

    async def _run(self, device: str, desktop: _RunningDesktop, order: DesktopOrder | None) -> None:
        try:
            if channel := await self._connect(device, order):
                with closing(channel):
                    await self._attend(channel, device, desktop)
        except OSError as error:
            desktop.failure = UnavailableError(f"the virtual desktop cannot be started: {error}")
        desktop.scope.cancel()
        desktop.has_started.set()
        with reporting_failure(self._home.path, activity_for("desktop-end", device), "cannot end a virtual desktop"):
            await trio.to_thread.run_sync(end_desktop, self._home, device)  # it may be frozen, or have been killed
        del self._running[device]
        desktop.has_ended.set()

    async def _connect(self, device: str, order: DesktopOrder | None) -> ChildChannel | None:
        """Start a desktop with an order, or else connect to the running one, if any."""
        if order is None:
            sock = connect_desktop(self._home, device)
            return None if sock is None else ChildChannel(sock)
        channel = await _launch_desktop(self._home)
        await channel.send(order)
        return channel

    async def _attend(self, channel: ChildChannel, device: str, desktop: _RunningDesktop) -> None:
        try:
            with desktop.scope:
                desktop.scope.deadline = trio.current_time() + FROZEN_S
                desktop.description = await expect_message(channel, _ENDED_EARLY, DesktopDescription)
                desktop.scope.deadline = inf
                desktop.has_started.set()
                if desktop.is_unprotected:
                    await trio.to_thread.run_sync(alert_unprotected, self._home, device)
                await channel.wait_closed()
        except UnavailableError as error:
            desktop.failure = error
        finally:
            if desktop.scope.cancel_called or not self._are_lasting:
                await _end_through(channel)


async def _launch_desktop(home: Home) -> ChildChannel:
    """Start a desktop's process as a systemd unit, or else detached, and return the connection. Raises OSError."""
    if served_home(ACCESS_UNIT) == home.path.resolve() and DISPLAY_SOCKET.exists():
        stream = await trio.open_unix_socket(DISPLAY_SOCKET)
        return ChildChannel(socket.socket(fileno=stream.socket.detach()))
    ours, theirs = socket.socketpair()
    command = ["setsid", "--fork", *python_command(DESKTOP_PROCESS, home.path.resolve(), 0)]
    with ours, theirs:
        # It reports errors on the connection. Inherited output would keep the reader of the listener's log waiting.
        await trio.run_process(command, stdin=theirs, stdout=DEVNULL, stderr=DEVNULL, check=False)
        return ChildChannel(ours.dup())


async def check_login(desktop: DeviceDesktop) -> None:
    """Raise UnavailableError if a desktop's account may not log in now."""
    if desktop.account and (refusal := await login_refusal(desktop.account)):
        raise UnavailableError(refusal)


async def _end_through(channel: ChildChannel) -> None:
    with trio.move_on_after(ENDING_S) as ending:
        ending.shield = True
        await channel.send(EndDesktop())
        await channel.wait_closed()
