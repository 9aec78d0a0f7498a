"""A real notification server on a private session bus."""

import json
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from pipeline.child import child
from tests.system.waiting import until_listening, within
from tests.windowed import xdotool

BUS = """<busconfig><type>session</type><listen>unix:path={0}/bus</listen>
<servicedir>{0}/services</servicedir><policy context="default">
<allow send_destination="*"/><allow receive_sender="*"/><allow own="*"/></policy></busconfig>"""
"""Without the system's service directories, so that the bus starts only the servers that a test offers it."""
DUNST = """
[global]
origin = bottom-left
offset = 0x0
markup = full
mouse_left_click = do_action, close_current
""" + "".join(f'[{name}]\nbody = "*click: {name}*"\naction_name = "{name}"\n' for name in ("allow", "once", "deny"))
"""dunst has no buttons; these rules choose the action of a click."""
SERVER = "org.freedesktop.Notifications", "/org/freedesktop/Notifications"


@asynccontextmanager
async def private_bus(folder: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[None]:
    (folder / "bus.conf").write_text(BUS.format(folder))
    monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", f"unix:path={folder / 'bus'}")
    async with child(["dbus-daemon", "--nofork", f"--config-file={folder / 'bus.conf'}"]):
        await until_listening(folder / "bus")
        yield


async def busctl(*words: str) -> str:
    done = await trio.run_process(
        ["busctl", "--user", "-j", *words], capture_stdout=True, capture_stderr=True, check=False
    )
    return done.stdout.decode()


async def until_displayed(count: int) -> None:
    with within(lambda: f"dunst does not show {count} notifications"):
        while True:
            reply = await busctl("get-property", *SERVER, "org.dunstproject.cmd0", "displayedLength")
            if reply and json.loads(reply)["data"] == count:
                return
            await trio.sleep(0.05)


@asynccontextmanager
async def dunst(display: str, folder: Path) -> AsyncIterator[Path]:
    """Run the server, and yield the file in which it lists the notifications that it receives."""
    assert shutil.which("dunst"), "install dunst to run the system tests"
    (folder / "dunstrc").write_text(DUNST)
    command = ["env", "-u", "WAYLAND_DISPLAY", f"DISPLAY={display}", "stdbuf", "-oL", "dunst", "-print"]
    with open(folder / "dunst.log", "wb") as log:
        async with child([*command, "-config", str(folder / "dunstrc")], stdout=log.fileno()):
            await until_displayed(0)
            yield folder / "dunst.log"


async def click_notification(display: str) -> None:
    await until_displayed(1)
    await xdotool(display, "search", "--sync", "--onlyvisible", "--class", "Dunst")
    await xdotool(display, "mousemove", 30, 580, "click", 1)
