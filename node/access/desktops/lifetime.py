"""Decides, in a desktop's own process, how long the desktop runs. control.py describes its socket."""

import os
import socket
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from math import inf
from pathlib import Path
from typing import Final

import trio

from consensus.encoding import MalformedError
from node.access.children import DesktopDescription, DesktopOrder, EndDesktop
from node.access.desktops.control import desktop_socket, is_withdrawn
from node.access.devices import AccessDevice, DeviceState, device_state, load_record
from node.appliance.service import BOOTED
from node.control.client import short_socket_path
from node.exits import CommandError
from node.files.file_lock import file_lock
from node.home.data_directory import Home, set_variables, unit_runtime_directory
from node.runtime.nursery import bare_nursery
from node.virtual_desktops.processes import DESKTOP_MARK, reap_orphans
from pipeline.child_channel import ChildChannel
from pipeline.clock import wall_ms

CHECK_S: Final = 2.0
LISTENER_GRACE_S: Final = 150.0
"""How long a connected listener gets to seal the visit of a device that may not stay, before the desktop ends."""
_MEMORY: Final = "/dev/shm"  # noqa: S108 - only the parent of a private directory


@contextmanager
def runtime_directory() -> Iterator[None]:
    """Give this process and its programs a private directory that no cleaning of temporary files removes."""
    # logind empties /dev/shm when the user logs out, and systemd-tmpfiles spares a locked directory.
    fallback = _MEMORY if os.access(_MEMORY, os.W_OK) and not BOOTED.exists() else None
    parent = unit_runtime_directory() or fallback
    with (
        tempfile.TemporaryDirectory(prefix="lucid-desktop-", dir=parent, ignore_cleanup_errors=True) as directory,
        file_lock(Path(directory)),
    ):
        tempfile.tempdir = directory
        set_variables({"XDG_RUNTIME_DIR": directory, "RUNTIME_DIRECTORY": None})
        try:
            yield
        finally:
            tempfile.tempdir = None


class DesktopLifetime:
    """The connections to one desktop, and the conditions under which it ends."""

    def __init__(self, home: Home, order: DesktopOrder) -> None:
        self._home = home
        self._order = order
        self._path = desktop_socket(home, order.device)
        self._device: AccessDevice | None = None
        self._channels = set[ChildChannel]()
        self._has_ended = trio.Event()
        self._socket = trio.socket.socket(socket.AF_UNIX)

    @asynccontextmanager
    async def listening(self) -> AsyncIterator[None]:
        """Hold the socket during the block. Its connections close afterwards, which tells that all has ended."""
        with self._socket:
            if not self._order.shared:
                yield
                return
            with short_socket_path(self._path) as name:
                await self._socket.bind(name)
            self._socket.listen()
            set_variables({DESKTOP_MARK: str(self._path)})
            try:
                yield
            finally:
                self._path.unlink(missing_ok=True)
                for channel in self._channels:
                    channel.close()

    async def serve(self, parent: ChildChannel, description: DesktopDescription) -> None:
        """Describe the desktop to the parent and to later listeners, and return when it must end."""
        async with bare_nursery() as nursery:
            nursery.start_soon(self._serve_parent, parent, description)
            if self._order.shared:
                nursery.start_soon(self._accept, nursery, description)
                nursery.start_soon(self._watch_device)
            await self._has_ended.wait()
            nursery.cancel_scope.cancel()

    def end(self) -> None:
        """End the desktop."""
        self._has_ended.set()

    async def _serve_parent(self, parent: ChildChannel, description: DesktopDescription) -> None:
        await self._serve_channel(parent, description)
        if not self._order.lasting:
            self.end()

    async def _accept(self, nursery: trio.Nursery, description: DesktopDescription) -> None:
        while True:
            connection, _ = await self._socket.accept()
            channel = ChildChannel(socket.socket(fileno=connection.detach()))
            nursery.start_soon(self._serve_channel, channel, description)

    async def _serve_channel(self, channel: ChildChannel, description: DesktopDescription) -> None:
        description = replace(description, attended=bool(self._channels))
        self._channels.add(channel)
        await channel.send(description)
        with suppress(MalformedError):  # the desktop holds open work, so only the connection ends
            while await channel.receive(EndDesktop):
                self.end()
        self._channels.remove(channel)
        channel.close()

    async def _watch_device(self) -> None:
        deadline = inf
        while self._path.exists():  # without the socket, nobody could find this desktop again
            if self._may_stay():
                deadline = inf
            elif not self._channels or trio.current_time() > deadline:
                break
            else:
                deadline = min(deadline, trio.current_time() + LISTENER_GRACE_S)
            await trio.sleep(CHECK_S)
            reap_orphans()
        self.end()

    def _may_stay(self) -> bool:
        # The listener reports a damaged device list. That costs no open work, and the last known expiry applies.
        with suppress(CommandError, OSError):
            record = load_record(self._home)
            self._device = record.get(self._order.device) if record else None
            if self._device is None or self._device.desktop.forbids(self._order.desktop.network):
                return False
        if is_withdrawn(self._home, self._order.device):
            return False
        return self._device is None or device_state(self._home, self._device, wall_ms()) is DeviceState.ACTIVE
