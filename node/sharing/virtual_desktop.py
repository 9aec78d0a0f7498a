"""A fresh desktop for guests: a window manager and a terminal on an empty display, behind a wall.

    X server ←── bubblewrap: processes of their own ── D-Bus ── window manager ── everything that guests start

The kernel ends everything behind the wall together with us, even when we are killed. From there nobody sees our processes,
this node's home, or the services of the owner's own session. Programs run as the owner, with his files.
"""

import os
import shutil
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import trio

from node.exits import UnavailableError
from pipeline.child import child
from pipeline.sources.display import open_display

MANAGERS: Final = ("openbox", "x-window-manager")
TERMINALS: Final = ("xterm -fa Monospace -fs 11", "x-terminal-emulator")
BACKGROUND: Final = 0x2F4F6F
"""Of an empty desktop: a black one would count as a screen that is off."""
OF_OTHER_SESSIONS: Final = ("WAYLAND_DISPLAY", "SESSION_MANAGER", "DBUS_SESSION_BUS_ADDRESS", "DESKTOP_STARTUP_ID")
RUNTIME: Final = "/run/user"
FORBIDDEN: Final = "this system forbids bubblewrap its namespaces (on Ubuntu `sysctl kernel.apparmor_restrict_unprivileged_userns=0` allows them)"
_DESKTOP: Final = """
while :; do
    case $1 in
        openbox) openbox --startup "$2" ;;
        *) (sleep 2; $2) & "$1" ;;
    esac
    sleep 1
done"""
"""Windows that come while a manager starts are never shown; openbox says itself when it is up. Whoever chooses "Exit" in its
menu begins anew: the session is the owner's to end."""


@asynccontextmanager
async def fresh_desktop(display: str, home: Path, warn: Callable[[str], None]) -> AsyncIterator[None]:
    """What a person needs to begin, on an empty display; all of it is gone with the context. Raises Unavailable, NoDisplay."""
    manager, terminal = (
        next((one for one in some if shutil.which(one.split()[0])), None) for some in (MANAGERS, TERMINALS)
    )
    if manager is None or terminal is None:
        raise UnavailableError("a fresh desktop needs a window manager and a terminal: apt-get install openbox xterm")
    wall = _wall(home)
    if not await _holds(wall):
        warn(
            "What guests start on this desktop may outlive it, and they can reach this node's files: "
            + (FORBIDDEN if shutil.which("bwrap") else "apt-get install bubblewrap")
        )
        wall = []
    bus = ["dbus-run-session", "--"] if shutil.which("dbus-run-session") else []
    clean = [part for name in OF_OTHER_SESSIONS for part in ("-u", name)]
    begin = ["env", "-C", os.path.expanduser("~"), *clean, f"DISPLAY={display}"]
    await trio.to_thread.run_sync(_paint, display)
    async with child([*begin, *wall, *bus, "sh", "-c", _DESKTOP, "sh", manager, terminal]):
        yield


def _paint(display: str) -> None:
    connection = open_display(display)
    root = connection.screen().root
    root.change_attributes(background_pixel=BACKGROUND)
    root.clear_area()
    connection.sync()
    connection.close()


def _wall(home: Path) -> list[str]:
    """The command before a command that has it run behind the wall."""
    wall = ["bwrap", "--die-with-parent", "--unshare-pid", "--dev-bind", "/", "/", "--proc", "/proc"]
    if os.path.isdir(RUNTIME):
        wall += ["--tmpfs", RUNTIME, "--perms", "0700", "--dir", f"{RUNTIME}/{os.getuid()}"]
    return [*wall, "--tmpfs", str(home.resolve()), "--"]


async def _holds(wall: Sequence[str]) -> bool:
    """Whether this system lets us build it."""
    if shutil.which(wall[0]) is None:
        return False
    async with child([*wall, "true"]) as trying:
        return await trying.wait() == 0
