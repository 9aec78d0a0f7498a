"""Starts a desktop's process so that it does not depend on the listener: as a systemd unit, or else detached."""

import socket
from subprocess import DEVNULL

import trio

from node.appliance.access_units import ACCESS_UNIT, DESKTOP_PROCESS, DISPLAY_SOCKET
from node.appliance.service import served_home
from node.home.data_directory import Home
from pipeline.child_channel import ChildChannel
from pipeline.programs import python_command


async def launch_desktop(home: Home) -> ChildChannel:
    """Return the connection to a new desktop process, which waits for its order. Raises OSError."""
    if served_home(ACCESS_UNIT) == home.path.resolve() and DISPLAY_SOCKET.exists():
        stream = await trio.open_unix_socket(DISPLAY_SOCKET)
        return ChildChannel(socket.socket(fileno=stream.socket.detach()))
    ours, theirs = socket.socketpair()
    command = ["setsid", "--fork", *python_command(DESKTOP_PROCESS, home.path.resolve(), 0)]
    with ours, theirs:
        # It reports errors on the connection. Inherited output would keep the reader of the listener's log waiting.
        await trio.run_process(command, stdin=theirs, stdout=DEVNULL, stderr=DEVNULL, check=False)
        return ChildChannel(ours.dup())
