"""Finds the desktop at which this user is logged in, from outside its session.

The variables that lead to a desktop are in the environment of its programs, which a process of the same user may read.
That works with every display manager and compositor, and needs nothing to be started at login.
"""

import os
import re
import socket
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.control.guest_processes import is_guest_process
from node.files.state_file import OnDamage, StateFile

SESSION_VARIABLES: Final = (
    *("DISPLAY", "XAUTHORITY", "WAYLAND_DISPLAY", "XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS"),
    *("XDG_CURRENT_DESKTOP", "XDG_SESSION_TYPE", "PULSE_SERVER"),
)
NOBODY_LOGGED_IN: Final = "nobody is logged in at this machine's desktop"
_LOCAL_DISPLAY: Final = re.compile(r":(\d+)(?:\.\d+)?")


def _parse_token(data: bytes) -> str:
    if not data or b"\0" in data:
        raise ValueError("no portal issues such a token")
    return data.decode()


PORTAL_CONSENT: Final = StateFile(
    "portal/*.token", _parse_token, OnDamage.REBUILD, "the desktop asks for your consent again"
)


def find_login(virtual_displays: Collection[str] = (), processes: Path = Path("/proc")) -> dict[str, str] | None:
    """Return the variables of the live desktop with the most programs, or None if there is none. Blocks.

    Programs in a container, such as Flatpak's, do not count: their variables name files that only they can see.
    """
    counts = Counter[tuple[tuple[str, str], ...]]()
    for entry in processes.glob("[0-9]*"):
        with suppress(OSError):  # it has exited, or is not ours to read
            variables = _session_variables(entry) if entry.stat().st_uid == os.geteuid() else None
            if variables and variables.get("DISPLAY") not in virtual_displays and not is_guest_process(int(entry.name)):
                counts[tuple(variables.items())] += 1
    # A terminal multiplexer keeps the variables of a session that has ended.
    return next((dict(variables) for variables, _ in counts.most_common() if is_alive(dict(variables))), None)


def _session_variables(process: Path) -> dict[str, str] | None:
    if _is_contained(process):
        return None
    entries = os.fsdecode((process / "environ").read_bytes()).split("\0")
    environment = dict(entry.partition("=")[::2] for entry in entries)
    is_graphical = environment.get("XDG_SESSION_TYPE") in {"x11", "wayland"} or environment.get("XDG_CURRENT_DESKTOP")
    return {name: environment[name] for name in SESSION_VARIABLES if environment.get(name)} if is_graphical else None


def _is_contained(process: Path) -> bool:
    """Compare directories instead of mount namespaces, because a service with credentials has its own namespace."""
    root = process / "root"
    return root.exists() and not (root.samefile("/") and (root / "run").samefile("/run"))


def x_socket(display: str) -> str:
    """Return the socket of a local X display, or an empty string for any other name."""
    local = _LOCAL_DISPLAY.fullmatch(display)
    return f"/tmp/.X11-unix/X{local[1]}" if local else ""  # noqa: S108 - the path that X prescribes


def is_alive(variables: dict[str, str]) -> bool:
    """Return whether the display server that these variables name accepts connections. Blocks."""
    if wayland := variables.get("WAYLAND_DISPLAY"):
        path = os.path.join(variables.get("XDG_RUNTIME_DIR", ""), wayland)
    else:
        path = x_socket(variables.get("DISPLAY", ""))
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1)
        probe.connect(path)
        return bool(path)
    return False
