"""Publishes the socket of an X server that runs in an enclosure, under the name at which the recorder looks for it."""

import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import trio

from node.runtime.nursery import bare_nursery
from node.virtual_desktops.locked_directory import locked_directory
from node.virtual_desktops.sandbox.contents import X_SOCKETS

CHECK_S: Final = 2.0


class DisplaySocket:
    """The socket of one display. The server creates it in `server_folder`."""

    def __init__(self, folder: Path, number: int) -> None:
        self.server_folder = folder / "server"
        self.server_folder.mkdir()
        self.file = folder / "socket"
        self._public = Path(X_SOCKETS, f"X{number}")

    def publish(self) -> None:
        """Take the socket of the started server out of its reach. Raises OSError."""
        (self.server_folder / self._public.name).rename(self.file)
        self._public.hardlink_to(self.file)

    async def keep_published(self) -> None:
        """Restore the public name whenever a cleaning of /tmp has removed it, until cancelled."""
        while True:
            await trio.sleep(CHECK_S)
            with suppress(FileExistsError, FileNotFoundError):  # it is in place, or the server is still starting
                self._public.hardlink_to(self.file)

    def withdraw(self) -> None:
        """Remove the public name, if it is this socket's."""
        with suppress(FileNotFoundError):
            if self._public.samefile(self.file):
                self._public.unlink()


@asynccontextmanager
async def display_socket(number: int) -> AsyncIterator[DisplaySocket]:
    """Reserve a display's number during the block. Raises OSError."""
    with suppress(FileExistsError):
        os.mkdir(X_SOCKETS)
        os.chmod(X_SOCKETS, 0o1777)  # noqa: S103 - as every X server creates it
    with socket.socket(socket.AF_UNIX) as abstract, locked_directory(".lucid-", X_SOCKETS) as folder:
        # Clients try this name first, and would give their cookie to anyone who listens on it.
        abstract.bind(f"\0{X_SOCKETS}/X{number}")
        published = DisplaySocket(folder, number)
        try:
            async with bare_nursery() as nursery:
                nursery.start_soon(published.keep_published)
                yield published
                nursery.cancel_scope.cancel()
        finally:
            published.withdraw()
