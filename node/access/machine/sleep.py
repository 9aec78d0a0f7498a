"""A machine that sleeps cannot be reached. This finds what would suspend it, and keeps it awake during a visit."""

import re
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from node.appliance import service
from node.appliance.access_units import AWAKE_SOCKET, INHIBITOR
from pipeline.child import child

POWERDEVIL: Final = Path("/etc/xdg/autostart/powerdevil.desktop")
ANSWER_S: Final = 10.0
_GNOME: Final = ("gsettings", "list-recursively", "org.gnome.settings-daemon.plugins.power")


async def inhibit_sleep(warn: Callable[[str], None]) -> None:
    """Keep the machine awake until cancelled, or warn that logind refuses."""
    if not service.BOOTED.exists():
        return
    with suppress(OSError, trio.BrokenResourceError):
        async with await trio.open_unix_socket(AWAKE_SOCKET) as lock:
            await lock.receive_some()
    # Without the service, as under `access serve`, the owner's own lock has to do.
    async with child([*INHIBITOR, "sleep", "infinity"]) as inhibitor:
        await inhibitor.wait()
    warn("the machine cannot be kept awake during this visit: run `sudo lucid-node access on`")


def suspend_warning() -> str:
    """Return a warning with its remedy if the machine suspends itself when idle, or else an empty string. Blocks."""
    if not service.BOOTED.exists() or "masked" in _output("systemctl", "is-enabled", "sleep.target", "suspend.target"):
        return ""
    if _systemd_setting("sleep.conf", "AllowSuspend") in {"no", "false", "off", "0"} or not (cause := _cause()):
        return ""
    remedy = "run `sudo systemctl mask sleep.target suspend.target`"
    return f"{cause} this machine when it is idle, and then no device can come in: {remedy}"


def _cause() -> str:
    if re.search(r"suspend|hibernate|sleep", _systemd_setting("logind.conf", "IdleAction")):
        return "systemd-logind suspends"
    if _is_gnome_suspending(_output(*_GNOME)):
        return "GNOME suspends"
    if _is_gnome_suspending(_output("env", "GSETTINGS_BACKEND=memory", *_GNOME)):  # it ignores the user's settings
        return "GNOME's login screen may suspend"
    return "KDE Plasma may suspend" if POWERDEVIL.exists() else ""


def _is_gnome_suspending(listing: str) -> bool:
    settings = dict(re.findall(r"sleep-inactive-ac-(\w+) '?(\w+)", listing))
    return settings.get("type") in {"suspend", "hibernate"} and settings.get("timeout") != "0"


def _systemd_setting(file: str, name: str) -> str:
    text = _output("systemd-analyze", "cat-config", f"systemd/{file}")
    values: list[str] = re.findall(rf"(?m)^{name} *= *(\S*)", text)
    return values[-1] if values else ""


def _output(*command: str) -> str:
    """Return what a program prints. One that is missing has no settings that matter."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=ANSWER_S, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.decode(errors="replace")
