"""Starts a trial desktop the way a visit does: through the installed service, or else as this user."""

import shlex
from collections.abc import Iterable
from typing import Final

import trio

from node.access.desktops.assignment import VirtualDesktops
from node.access.devices import AccessDevice, DesktopChoice, DeviceDesktop
from node.exits import CommandError, reason
from node.home.data_directory import Home
from node.runtime.nursery import bare_nursery

TRIAL_S: Final = 90.0
_SCRIPT: Final = """
[ -z "$1" ] || command -v "$1" >/dev/null || { echo "$1 is out of its reach: install it for all users"; exit 1; }
! command -v xterm >/dev/null || xterm -e true
"""


def trial_session(desktop: DeviceDesktop) -> list[str]:
    """Return the command of a trial. It only looks for the device's own, which could log on to another machine."""
    words = shlex.split(desktop.application or desktop.session)
    return ["sh", "-c", _SCRIPT, "sh", next((word for word in words if "=" not in word), "")]


def desktop_problems(home: Home, devices: Iterable[AccessDevice]) -> dict[str, str]:
    """Return a sentence for each device whose virtual desktop does not start, by ID. Blocks."""
    outcomes = dict[DeviceDesktop, str]()
    problems = {}
    for device in devices:
        if device.desktop.choice is DesktopChoice.LOGIN:
            continue
        if device.desktop not in outcomes:
            outcomes[device.desktop] = trio.run(_try_desktop, home, device)
        if problem := outcomes[device.desktop]:
            problems[device.id] = f"“{device.name}” cannot get its desktop: {problem}"
    return problems


async def _try_desktop(home: Home, device: AccessDevice) -> str:
    try:
        with trio.move_on_after(TRIAL_S):
            async with (
                bare_nursery() as nursery,
                VirtualDesktops(home, nursery).temporary(device.id, device.desktop, is_trial=True),
            ):
                return ""
    except CommandError as error:
        return str(error)
    except OSError as error:
        return f"its service does not answer ({reason(error)}): run `sudo lucid-node access on`"
    return f"it has not started within {TRIAL_S:g} s: see `journalctl -u 'lucid-*' -e`"
