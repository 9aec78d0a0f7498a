"""The default desktop under real clicks and keys, and sessions that fail to start."""

import os
import shutil
import subprocess
from contextlib import closing, suppress
from functools import partial
from itertools import pairwise

import numpy as np
import pytest
import trio
from Xlib import X

from node.access.desktops.desktop_process import keep_session
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.virtual_desktops import restarts
from node.virtual_desktops.desktop import fresh_desktop, session_command
from node.virtual_desktops.processes import supervised
from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.redaction import RedactionRules, Redactor
from tests.node.access.machine import add, alerts, new_home
from tests.system.waiting import awaited
from tests.windowed import set_key_repeat, xdotool

WIDTH, HEIGHT = 900, 600
PANEL_Y = HEIGHT - 16


@pytest.fixture
def home_directory(tmp_path, monkeypatch):
    for name in ("HOME", "XDG_CONFIG_HOME", "XDG_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    return tmp_path


async def visible(display, name, count=1):
    """Wait until a number of windows of a class are on the screen."""

    async def has_count():
        with suppress(subprocess.CalledProcessError):
            return len((await xdotool(display, "search", "--onlyvisible", "--class", name)).split()) == count
        return count == 0

    await awaited(f"{count} windows of {name}", has_count)


def has_text(display, x, y, width, height):
    with closing(open_display(display)) as connection:
        return b"\xff\xff\xff" in connection.screen().root.get_image(x, y, width, height, X.ZPixmap, 0xFFFFFF).data


def is_panel_covered(display, pattern):
    with closing(Redactor(display, RedactionRules(windows=(pattern,)))) as redactor:
        return redactor.cover(lambda: np.zeros((HEIGHT, WIDTH, 4), np.uint8), 0, 0)[PANEL_Y].any()


@pytest.mark.system
async def test_panel_restores_windows_and_starts_terminals_that_paste(home_directory):
    pasted = home_directory / "pasted"
    async with (
        virtual_display(WIDTH, HEIGHT) as display,
        fresh_desktop(display, None, print, is_marked=False),
        trio.open_nursery() as nursery,
    ):
        set_key_repeat(display, is_on=False)
        await visible(display, "xterm")
        await awaited("the terminal's entry in the panel", lambda: has_text(display, 220, PANEL_Y - 10, 200, 20))
        assert await xdotool(display, "get_num_desktops") == "1"
        assert is_panel_covered(display, "xterm"), "it shows a covered window's title"
        assert not is_panel_covered(display, "keepassxc")

        await xdotool(display, "search", "--class", "xterm", "windowminimize", "--sync")
        await xdotool(display, "mousemove", 300, PANEL_Y, "click", 1)
        await visible(display, "xterm")
        await xdotool(display, "mousemove", 40, PANEL_Y, "click", 1)
        await visible(display, "xterm", 2)
        await xdotool(display, "mousemove", 140, PANEL_Y, "click", 1)
        await visible(display, "jgmenu")
        await xdotool(display, "key", *"uxterm", "Return")
        await visible(display, "uxterm")
        await xdotool(display, "search", "--class", "uxterm", "windowactivate", "--sync")
        sizes = await xdotool(display, "search", "--class", "xterm", "getwindowgeometry", "%@")
        assert len({line for line in sizes.splitlines() if "Geometry" in line}) == 1, "all have the same font"

        clipboard = await trio.to_thread.run_sync(X11Clipboard, display)
        nursery.start_soon(clipboard.watch, lambda: False, print)
        await clipboard.put(f"touch {pasted}")

        async def paste():
            await xdotool(display, "key", "ctrl+shift+v", "sleep", 0.3, "key", "Return")
            return pasted.exists()

        await awaited("the pasted command's effect", paste)
        nursery.cancel_scope.cancel()
        clipboard.close()


@pytest.mark.system
async def test_without_a_panel_a_left_click_leads_to_a_terminal(home_directory, monkeypatch):
    which = shutil.which
    monkeypatch.setattr(shutil, "which", lambda name: None if name in {"tint2", "jgmenu"} else which(name))
    async with (
        virtual_display(WIDTH, HEIGHT) as display,
        fresh_desktop(display, None, print, is_marked=False),
    ):
        await visible(display, "xterm")
        await xdotool(display, "mousemove", 2, 2, "click", 1)
        await awaited("the menu", lambda: has_text(display, 5, 5, 40, 40))
        await xdotool(display, "key", "t")
        await visible(display, "xterm", 2)


async def test_failures_back_off_and_each_series_is_reported_once(autojump_clock, monkeypatch):
    starts, reports, notices = [], [], []

    async def run(output):
        starts.append(trio.current_time())
        await trio.sleep(1000 if len(starts) == 12 else 0)
        os.write(output, b"\x1b[2Jlogon failed\n")
        return 3

    async def report(reason):
        reports.append(reason)

    async def show_notice(_display, lines):
        notices.append(lines)
        await trio.sleep_forever()

    monkeypatch.setattr(restarts, "show_notice", show_notice)
    with trio.move_on_after(13_325):
        await restarts.keep_running(":0", run, report)
    delays = [later - earlier for earlier, later in pairwise(starts)]
    assert delays == [10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600, 1000 + 10]
    assert reports == [r"its command has ended with status 3: \x1b[2Jlogon failed"] * 2
    assert [r"\x1b[2Jlogon failed" in lines for lines in notices] == [True] * 13


@pytest.mark.system
@pytest.mark.parametrize(("is_owner", "status", "second"), [(True, 1, "default"), (False, 0, "own")])
async def test_failed_start_is_shown_and_only_the_owner_gets_a_terminal(
    is_owner, status, second, tmp_path, monkeypatch
):
    monkeypatch.setattr(restarts, "RETRY_S", (3600, 3600))
    home = new_home(tmp_path / "home")
    device = add(home, totp=True, is_owner=is_owner).device
    started = []

    async def run(name, output):
        started.append(name)
        command = session_command(is_marked=False, own=f"echo logon failed >&2; exit {status}")
        async with supervised(command, stdout=output, stderr=subprocess.DEVNULL) as session:
            return await session.wait()

    async def default():
        return partial(run, "default")

    async with virtual_display(640, 400) as display, trio.open_nursery() as nursery:
        nursery.start_soon(keep_session, home, device.id, display, partial(run, "own"), default)
        await awaited("the notice", lambda: has_text(display, 0, 0, 640, 200))
        await xdotool(display, "click", 3)
        await awaited("another start", lambda: len(started) > 1)
        nursery.cancel_scope.cancel()
    assert started == ["own", second]
    assert dict(alerts(home))["DesktopFailing"].endswith(f"status {status}: logon failed")
