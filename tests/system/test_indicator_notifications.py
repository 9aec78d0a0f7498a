"""Permission prompts as desktop notifications, tested against dunst on a private bus."""

import json
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.sharing.indicator import DesktopView, Question, view
from node.sharing.indicator.view import CONFIRMATION, REQUEST, Choices
from pipeline.child import child
from pipeline.sources.desktop import virtual_display
from tests.system.indicator import click_button, owner_desktop
from tests.system.waiting import awaited, within
from tests.windowed import xdotool

pytestmark = pytest.mark.system

BUS = """<busconfig><type>session</type><listen>unix:path={}</listen><policy context="default">
<allow send_destination="*"/><allow receive_sender="*"/><allow own="*"/></policy></busconfig>"""
"""Without service directories, so that the bus starts no other notification server."""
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
    (folder / "bus.conf").write_text(BUS.format(folder / "bus"))
    monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", f"unix:path={folder / 'bus'}")
    async with child(["dbus-daemon", "--nofork", f"--config-file={folder / 'bus.conf'}"]):
        await awaited("bus", (folder / "bus").exists)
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


def asking(key: int, text: str, *, choices: Choices = REQUEST) -> DesktopView:
    return DesktopView((), Question(key, text, choices), "")


async def test_notification_action_answers_matching_prompt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(view, "ARMING_S", 0)
    async with (
        virtual_display(800, 600) as display,
        private_bus(tmp_path, monkeypatch),
        dunst(display, tmp_path) as log,
        owner_desktop(display) as (desktop, calls),
    ):

        async def ask(key: int, text: str, *, choices: Choices = REQUEST) -> str:
            desktop.show(asking(key, f"{text} #{key}", choices=choices))
            await awaited("notification", lambda: "\n}" in log.read_text().partition(f"#{key}")[2])
            await until_displayed(1)
            return log.read_text().rpartition("appname")[2]

        for key, decision in enumerate(("allow", "once", "deny")):
            await ask(key, f"click: {decision}")
            await click_notification(display)
            await calls.expect((key, decision))

        await ask(3, "replaced")
        received = await ask(4, "<b>A\u202e&\nB</b> click: deny", choices=CONFIRMATION)
        assert "&lt;b&gt;A&amp; B&lt;/b&gt;" in received
        assert "CRITICAL" in received
        assert '"Confirm"' in received
        assert '"Once"' not in received
        number = received.partition("\tid: ")[2].split()[0]
        await trio.run_process(
            ["busctl", "--user", "emit", SERVER[1], SERVER[0], "ActionInvoked", "us", number, "allow"]
        )
        await click_notification(display)
        await calls.expect((4, "deny"))  # the signal sent by a program other than the server was ignored

        monkeypatch.setattr(view, "ARMING_S", 3600)
        await ask(5, "click: allow")
        shown = log.read_text().count("appname")
        await click_notification(display)
        await awaited("repeated notification", lambda: log.read_text().count("appname") > shown)
        desktop.show(DesktopView((), None, ""))
        await until_displayed(0)
        await ask(6, "open at the end")
        assert calls.actions == calls.warnings == []


async def test_stopping_closes_the_notification(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with virtual_display(800, 600) as display, private_bus(tmp_path, monkeypatch), dunst(display, tmp_path):
        async with owner_desktop(display) as (desktop, _):
            desktop.show(asking(1, "Allow?"))
            await until_displayed(1)
        await until_displayed(0)


async def test_indicator_works_without_notification_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with virtual_display(800, 600) as display, owner_desktop(display) as (desktop, calls):
        async with private_bus(tmp_path, monkeypatch):
            desktop.show(asking(1, "Allow?"))
            await click_button(display, "allow")
            await calls.expect((1, "allow"))
        desktop.show(asking(2, "Allow?"))  # the bus is gone, too
        await click_button(display, "stop")
        await calls.expect("stop")
        assert calls.warnings == []
