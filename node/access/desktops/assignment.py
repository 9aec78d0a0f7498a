"""The devices' virtual desktops. Each starts with a device's first visit, and runs until the device may not return."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field
from math import inf
from typing import Final

import trio

from consensus.ids import Millis
from consensus.records import pack
from node.access.children import Fields, ParentChannel
from node.access.desktops.accounts import login_refusal
from node.access.desktops.control import ENDING_S, connect_desktop, end_desktop, started_desktops
from node.access.desktops.launch import launch_desktop
from node.access.devices import AccessDevice, DeviceDesktop, keeps_former_desktop
from node.exits import UnavailableError, error_from_json
from node.files.failures import activity_for, reporting_failure
from node.home.data_directory import Home

FROZEN_S: Final = 300.0
"""A desktop that does not describe itself within this time is ended, so that its device can get a new one."""
_VARIABLES: Final = ("DISPLAY", "XAUTHORITY", "application")
"""`application` is the socket on which a desktop with one application offers to run it."""


@dataclass(slots=True)
class _RunningDesktop:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    """Cancelled when the desktop is ending."""
    has_started: trio.Event = field(default_factory=trio.Event)
    has_ended: trio.Event = field(default_factory=trio.Event)
    reply: Fields = field(default_factory=dict)
    """The desktop's description of itself, or else `error`."""

    @property
    def is_failing(self) -> bool:
        return os.path.exists(self.reply.get("failing", ""))

    def suits(self, device: AccessDevice, kind: str) -> bool:
        """Return whether it is of the kind that a device should get, or differs only in a command that may stay."""
        if self.reply["kind"] == kind:
            return True
        has_same_reach = self.reply["kind"].split(":")[:2] == kind.split(":")[:2]
        return has_same_reach and keeps_former_desktop(device) and not self.is_failing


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
        self._temporary = dict[ParentChannel, Fields]()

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
    def displays(self) -> set[str]:
        """The names of the running displays."""
        replies = [*(desktop.reply for desktop in self._running.values()), *self._temporary.values()]
        return {reply["DISPLAY"] for reply in replies if "DISPLAY" in reply}

    async def open(self, device: AccessDevice) -> tuple[Fields, Millis]:
        """Return the variables that lead to a device's desktop, and when it started. Raises UnavailableError."""
        await _check_login(device.desktop)
        order = self._order(device.id, device.desktop) | {"shared": ""} | ({"lasting": ""} if self._are_lasting else {})
        while desktop := self._running.get(device.id):
            await desktop.has_started.wait()
            is_usable = not desktop.scope.cancel_called and os.path.exists(desktop.reply.get("XAUTHORITY", ""))
            if is_usable and desktop.suits(device, order["kind"]):
                return _opened(desktop.reply)
            desktop.scope.cancel()
            await desktop.has_ended.wait()
        desktop = self._follow(device.id, order)
        await desktop.has_started.wait()
        return _opened(desktop.reply)

    @asynccontextmanager
    async def temporary(
        self, device: str, desktop: DeviceDesktop, **fields: str
    ) -> AsyncIterator[tuple[Fields, Millis]]:
        """Run a separate desktop during the block, and yield what `open` returns. `fields` are added to its order.

        Raises UnavailableError or OSError.
        """
        await _check_login(desktop)
        with closing(await launch_desktop(self._home)) as channel:
            try:
                await channel.send(**self._order(device, desktop), **fields)
                self._temporary[channel] = await channel.receive() or {}
                yield _opened(self._temporary[channel])
            finally:
                await _end_through(channel)
                self._temporary.pop(channel, None)

    def end(self, device: str) -> None:
        """Begin to end a device's desktop and all of its programs."""
        if desktop := self._running.get(device):
            desktop.scope.cancel()

    async def close(self, device: str) -> None:
        """End a device's desktop, and wait until its programs have gone."""
        if desktop := self._running.get(device):
            desktop.scope.cancel()
            await desktop.has_ended.wait()

    def _order(self, device: str, desktop: DeviceDesktop) -> Fields:
        # A desktop may be replaced when its kind changes, so this text must stay the same in later releases.
        kind = f"{desktop.account}:{desktop.is_sandboxed:d}:{desktop.session}"
        hidden = self._hidden and os.path.abspath(self._hidden)
        return {"device": device, "desktop": pack(desktop).hex(), "hidden": hidden, "kind": kind}

    def _follow(self, device: str, order: Fields | None) -> _RunningDesktop:
        desktop = self._running[device] = _RunningDesktop()
        self._nursery.start_soon(self._run, device, desktop, order)
        return desktop

    async def _run(self, device: str, desktop: _RunningDesktop, order: Fields | None) -> None:
        try:
            if channel := await self._connect(device, order):
                with closing(channel):
                    await self._attend(channel, desktop)
        except OSError as error:
            desktop.reply = {"error": f"the virtual desktop cannot be started: {error}"}
        desktop.scope.cancel()
        desktop.has_started.set()
        with reporting_failure(self._home.path, activity_for("desktop-end", device), "cannot end a virtual desktop"):
            await trio.to_thread.run_sync(end_desktop, self._home, device)  # it may be frozen, or have been killed
        del self._running[device]
        desktop.has_ended.set()

    async def _connect(self, device: str, order: Fields | None) -> ParentChannel | None:
        """Start a desktop with an order, or else connect to the running one, if any."""
        if order is None:
            sock = connect_desktop(self._home, device)
            return None if sock is None else ParentChannel(sock)
        channel = await launch_desktop(self._home)
        await channel.send(**order)
        return channel

    async def _attend(self, channel: ParentChannel, desktop: _RunningDesktop) -> None:
        try:
            with desktop.scope:
                desktop.scope.deadline = trio.current_time() + FROZEN_S
                desktop.reply = await channel.receive() or {}
                desktop.scope.deadline = inf
                desktop.has_started.set()
                await _wait_closed(channel)
        finally:
            if desktop.scope.cancel_called or not self._are_lasting:
                await _end_through(channel)


async def _check_login(desktop: DeviceDesktop) -> None:
    if desktop.account and (refusal := await login_refusal(desktop.account)):
        raise UnavailableError(refusal)


def _opened(reply: Fields) -> tuple[Fields, Millis]:
    if "DISPLAY" not in reply:
        failure = {"error": "the virtual desktop has ended while it was starting", **reply}
        raise error_from_json(failure, UnavailableError)
    return {name: reply[name] for name in _VARIABLES if name in reply}, Millis(int(reply["since"]))


async def _end_through(channel: ParentChannel) -> None:
    with trio.move_on_after(ENDING_S) as ending:
        ending.shield = True
        await channel.send(end="")
        await _wait_closed(channel)


async def _wait_closed(channel: ParentChannel) -> None:
    while await channel.receive() is not None:
        pass
