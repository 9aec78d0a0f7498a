"""Finds out whether a logged-in desktop is locked, and locks it again after a visit.

Desktops have no common interface for that, so each way to ask has its own way to lock. A desktop is
given by its variables (node/access/desktops/login_desktop).
"""

import os
import subprocess
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

import trio

from node.access.desktops.login_desktop import SESSION_VARIABLES
from node.control.guest_processes import is_guest_process

ANSWER_S: Final = 5.0
LOCKING_S: Final = 10.0
_SETTLING_S: Final = 1.0
_LOGIND: Final = "logind"
_XSCREENSAVER: Final = "xscreensaver"
_SERVICES: Final = tuple(f"org.{name}.ScreenSaver" for name in ("gnome", "cinnamon", "mate", "xfce", "freedesktop"))
_PROGRAMS: Final = ("swaylock", "gtklock", "hyprlock", "waylock", "i3lock", "xsecurelock")
"""These run exactly while the screen is locked."""

Login = Mapping[str, str]


class ScreenLocks:
    """Remembers a desktop's lock across overlapping visits, of which only the first has found it locked."""

    def __init__(self) -> None:
        self._visits = Counter[str]()
        self._lockers = dict[str, str]()
        self._changing = trio.Lock()

    @asynccontextmanager
    async def restoring(self, login: Login, on_failure: Callable[[], Awaitable[None]]) -> AsyncIterator[str]:
        """Yield what had locked the desktop, if anything, and lock it again when its last visit leaves the block."""
        display = login.get("WAYLAND_DISPLAY") or login.get("DISPLAY", "")
        async with self._changing:
            locker = self._lockers[display] = self._lockers.get(display) or await find_locker(login)
            self._visits[display] += 1
        try:
            yield locker
        finally:
            with trio.CancelScope(shield=True):
                async with self._changing:
                    self._visits[display] -= 1
                    locker = "" if self._visits[display] else self._lockers.pop(display)
                    if locker and not await lock_again(login, locker):
                        await on_failure()


async def find_locker(login: Login) -> str:
    """Return the program or service that has locked a desktop, or an empty string."""
    if program := await trio.to_thread.run_sync(_running_locker, login):
        return program
    running = await _call(login, "org.freedesktop.DBus", "ListNames")  # a call to an absent service would start it
    for service in _SERVICES:
        if service in running and "true" in await _call(login, service, "GetActive"):
            return service
    if "locked" in await _run(login, "xscreensaver-command", "-time"):
        return _XSCREENSAVER
    for session in await _logind_session(login):
        if "yes" in await _run(login, "loginctl", "show-session", session, "--property=LockedHint", "--value"):
            return _LOGIND
    return ""


async def lock_again(login: Login, locker: str) -> bool:
    """Lock a desktop with a result of `find_locker`, and return whether it is locked."""
    if locker in _SERVICES:
        await _call(login, locker, "Lock")
    elif locker == _XSCREENSAVER:
        await _run(login, "xscreensaver-command", "-lock")
    elif locker == _LOGIND:
        await _run(login, "loginctl", "lock-session", *await _logind_session(login))
    elif not await trio.to_thread.run_sync(_running_locker, login):
        # In the service's own cgroup, the next restart would end the program and so unlock the screen.
        script = '{ systemd-run --user --scope setsid -f "$0" || setsid -f "$0"; } >/dev/null'
        await _run(login, "sh", "-c", script, locker)
        await trio.sleep(_SETTLING_S)  # a program that cannot lock also runs for a moment
    with trio.move_on_after(LOCKING_S):
        while not await find_locker(login):  # noqa: ASYNC110 - not every locker announces it
            await trio.sleep(_SETTLING_S)
        return True
    return False


def _running_locker(login: Login) -> str:
    displays = {os.fsencode(f"{name}={login[name]}") for name in ("DISPLAY", "WAYLAND_DISPLAY") if name in login}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited, or is not ours to read
            name = os.fsdecode((process / "comm").read_bytes()).strip()
            is_locker = name in _PROGRAMS and displays & {*(process / "environ").read_bytes().split(b"\0")}
            if is_locker and not is_guest_process(int(process.name)):
                return name
    return ""


async def _logind_session(login: Login) -> list[str]:
    """Return this user's graphical session, if the desktop has one. Each such session has a runtime directory."""
    if "XDG_RUNTIME_DIR" not in login:
        return []
    return await _run(login, "loginctl", "show-user", str(os.geteuid()), "--property=Display", "--value")


async def _call(login: Login, service: str, method: str) -> list[str]:
    if "DBUS_SESSION_BUS_ADDRESS" not in login:
        return []
    path = "/" + service.replace(".", "/")
    return await _run(login, "dbus-send", "--print-reply=literal", f"--dest={service}", path, f"{service}.{method}")


async def _run(login: Login, *command: str) -> list[str]:
    """Return the words that a command prints on a desktop. One that is missing, fails or hangs has none."""
    variables = [f"{name}={login[name]}" for name in SESSION_VARIABLES if name in login]
    with trio.move_on_after(ANSWER_S), suppress(OSError, subprocess.CalledProcessError):
        done = await trio.run_process(["env", *variables, *command], capture_stdout=True, stderr=subprocess.DEVNULL)
        return os.fsdecode(done.stdout).split()
    return []
