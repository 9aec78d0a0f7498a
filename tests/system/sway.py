"""A headless Wayland session under sway."""

import os
import shutil
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from pipeline.child import child
from tests.system.waiting import awaited

BLUE, RED = (0x20, 0x40, 0x80), (0xC0, 0x20, 0x20)
OUTPUT = "HEADLESS-1"
SWAY = f"""
xwayland force
default_border none
output {OUTPUT} resolution 1280x720
exec "$XDG_RUNTIME_DIR/session"
"""
SESSION = f"""#!/bin/sh
xhost +si:localuser:$(id -un {os.getuid()}) >/dev/null
echo "$DISPLAY" >"$XDG_RUNTIME_DIR/x"
foot -o colors.background={bytes(BLUE).hex()} sh -c 'while ! [ -e "$XDG_RUNTIME_DIR/go" ]; do sleep 0.1; done'
exec foot -o colors.background={bytes(RED).hex()} sh -c 'sleep 2; touch "$XDG_RUNTIME_DIR/red"; sleep 60'
"""


@asynccontextmanager
async def session(folder: Path) -> AsyncIterator[str]:
    """Start a session with its sockets in `folder`, and yield its X display. As root, run it as another user."""
    missing = [tool for tool in ("sway", "foot", "Xwayland", "xhost") if not shutil.which(tool)]
    assert not missing, f"install {', '.join(missing)} to run the system tests"
    program = folder / "session"
    program.write_text(SESSION)
    program.chmod(0o755)
    (folder / "config").write_text(SWAY)
    become = ["setpriv", "--reuid", "nobody", "--regid", "nogroup", "--clear-groups"] if os.getuid() == 0 else []
    if become:
        shutil.chown(folder, "nobody", "nogroup")
    settings = {"XDG_RUNTIME_DIR": folder, "HOME": folder, "WLR_BACKENDS": "headless", "WLR_RENDERER": "pixman"}
    words = [f"{name}={value}" for name, value in (settings | {"WLR_LIBINPUT_NO_DEVICES": 1}).items()]
    async with child(
        ["env", "-u", "DISPLAY", *words, *become, "sway", "--config", str(folder / "config")], ending=signal.SIGTERM
    ):
        await awaited("session", lambda: (folder / "x").exists() and (folder / "x").read_text())
        yield (folder / "x").read_text().strip()
