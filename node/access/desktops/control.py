"""Finds, restarts and ends the running desktops, whether or not a listener runs.

Each desktop's process listens on a socket in HOME/access.local. It sends a `DesktopDescription` to whoever connects,
and obeys `EndDesktop`. Desktops outlive updates, so later releases must understand this exchange.
"""

import os
import signal
import socket
from contextlib import suppress
from pathlib import Path
from typing import Final, TypedDict

from node.access.calls import apply_changes
from node.access.children import DesktopDescription, EndDesktop
from node.access.devices import load_record
from node.control.client import NoDaemonError, ask, peer_pid, short_socket_path
from node.control.declaration import DaemonCall
from node.exits import UnavailableError, explain_os_errors
from node.home.data_directory import Home
from node.virtual_desktops.processes import end_marked
from pipeline.child_messages import dump_message, take_message

ENDING_S: Final = 20.0
"""How long a desktop gets to end its programs before it is killed."""
RESTARTED: Final = "the machine's owner has restarted this desktop: sign in again"


class DesktopRestartArguments(TypedDict):
    """The ID of the device whose desktop is restarted."""

    device: str


class DesktopRestartResult(TypedDict):
    """Whether there was a desktop to end."""

    was_running: bool


RESTART: Final = DaemonCall(
    "restart", DesktopRestartArguments, DesktopRestartResult, "End a device's visit and its virtual desktop."
)


def desktop_socket(home: Home, device: str) -> Path:
    """Return the socket of a device's desktop. Its path is also the mark of the desktop's programs."""
    return home.access_local.resolve() / f"{device}.desktop"


def started_desktops(home: Home) -> list[str]:
    """Return the IDs of the devices whose desktop is running, or was not ended in an orderly way."""
    return [path.stem for path in home.access_local.glob("*.desktop")]


def connect_desktop(home: Home, device: str) -> socket.socket | None:
    """Connect to a device's desktop, or return None if it is not running. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as sock, suppress(FileNotFoundError, ConnectionRefusedError):
        sock.settimeout(ENDING_S)
        with short_socket_path(desktop_socket(home, device)) as name:
            sock.connect(name)
        return sock.dup()
    return None


def end_desktop(home: Home, device: str, *, unless_attended: bool = False) -> bool:
    """End a device's desktop and all of its programs, and return whether it was running. Blocks. Raises OSError.

    `unless_attended` spares it while a listener is connected, which may be stopping and still sealing a visit.
    """
    if (sock := connect_desktop(home, device)) is not None:
        with sock, sock.makefile("rb") as replies, suppress(ConnectionError):
            try:
                if unless_attended:
                    description = take_message(bytearray(replies.readline()), [DesktopDescription])
                    if description and description.attended:
                        return True
                sock.sendall(dump_message(EndDesktop()))
                replies.read()
            except TimeoutError:
                if pid := peer_pid(sock):  # 0 stands for a process in another PID namespace
                    os.kill(pid, signal.SIGKILL)
    if (path := desktop_socket(home, device)).exists():
        end_marked(str(path))
        path.unlink(missing_ok=True)
    return sock is not None


def apply_withdrawal(home: Home) -> None:
    """End the visits and desktops of revoked devices, or all of them if access is off. Raises UnavailableError."""
    if apply_changes(home) is None:
        with explain_os_errors("a virtual desktop cannot be ended"):
            for device in started_desktops(home):
                if is_withdrawn(home, device):
                    end_desktop(home, device, unless_attended=True)


def is_withdrawn(home: Home, device: str) -> bool:
    """Return whether a device is revoked or access is off. That is known even if the device list is damaged."""
    return not (home.access_on.exists() and (home.access_confirmed / device).exists())


def restart_desktop(home: Home, name: str) -> bool:
    """End a device's virtual desktop, so that its next visit starts a new one. Return whether one was running.

    Raises CommandError.
    """
    home.check()
    if (record := load_record(home)) is None:
        raise UnavailableError("unattended access is not set up: run `sudo lucid-node access on NAME`")
    device = record.find(name)
    try:
        return ask(home.access_local, RESTART, DesktopRestartArguments(device=device.id))["was_running"]
    except NoDaemonError:
        with explain_os_errors(f"the desktop of “{device.name}” cannot be ended"):
            return end_desktop(home, device.id)
