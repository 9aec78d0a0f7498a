"""Every window of a virtual desktop can be reached with real clicks and keys, also after the screen has shrunk."""

import subprocess
from contextlib import asynccontextmanager, closing

import pytest
import trio
from Xlib import XK, X, Xatom, Xutil

from node.virtual_desktops.application.command import application_session
from node.virtual_desktops.application.window_list import ENTRY_WIDTH, HEIGHT, show_window_list
from node.virtual_desktops.desktop import fresh_desktop
from node.virtual_desktops.processes import supervised
from node.virtual_desktops.resizing import running_resizer
from node.virtual_desktops.windows import managed_windows
from node.virtual_desktops.x_server import virtual_display
from pipeline.sources.x11.display import open_display, screen_size
from pipeline.sources.x11.properties import numbers
from tests.system.waiting import awaited
from tests.windowed import xdotool

pytestmark = pytest.mark.component

WIDTH, SCREEN_HEIGHT = 900, 600
LIST_Y = SCREEN_HEIGHT - HEIGHT // 2


class Program:
    """Opens windows on a display, and sees what they receive."""

    def __init__(self, display, connection):
        self.display, self.connection, self.root = display, connection, connection.screen().root

    async def open(self, title, owner=None):
        window = self.root.create_window(0, 0, 500, 400, 0, X.CopyFromParent, event_mask=X.KeyPressMask)
        window.change_property(self.connection.get_atom("_NET_WM_NAME"), Xatom.STRING, 8, title)
        window.set_wm_protocols([self.connection.get_atom("WM_DELETE_WINDOW")])
        if owner:
            window.set_wm_transient_for(owner)
        window.map()
        await self.has_focus(window)
        return window

    async def has_focus(self, window):
        await awaited("focus", lambda: self.property("_NET_ACTIVE_WINDOW") == [window.id])

    def property(self, name, window=None):
        return numbers(self.connection, window or self.root, name)

    def frame(self, window):
        west, east, north, south = self.property("_NET_FRAME_EXTENTS", window)
        corner, size = self.root.translate_coords(window, 0, 0), window.get_geometry()
        return corner.x - west, corner.y - north, corner.x + size.width + east, corner.y + size.height + south

    async def ends_at(self, window, bottom):
        await awaited(f"window that ends at {bottom}", lambda: self.frame(window)[3] == bottom)

    async def fits(self, window, width, height):
        def is_inside():
            left, top, right, bottom = self.frame(window)
            return min(left, top, width - right, height - bottom) >= 0

        await awaited(f"window within {width}×{height}", is_inside)

    async def receiver(self, key=None):
        """Return the window that next receives a key, or else a request to close."""

        def received():
            while self.connection.pending_events():
                event = self.connection.next_event()
                if event.type == (X.KeyPress if key else X.ClientMessage) and (
                    not key or event.detail == self.connection.keysym_to_keycode(key)
                ):
                    return [event.window]
            return None

        return (await awaited("event", received))[0]

    async def has_size(self, *size):
        await awaited(f"screen of {size}", lambda: screen_size(self.display) == size)

    async def do(self, *words):
        await xdotool(self.display, *words)


@asynccontextmanager
async def application(tmp_path):
    async with virtual_display(WIDTH, SCREEN_HEIGHT) as display, trio.open_nursery() as nursery:
        session = application_session(f"touch {tmp_path}/ready && sleep 600", is_marked=False)
        quiet = subprocess.DEVNULL
        async with supervised(["env", f"DISPLAY={display}", f"HOME={tmp_path}", *session], stdout=quiet, stderr=quiet):
            nursery.start_soon(show_window_list, display)
            await awaited("window manager", (tmp_path / "ready").exists)
            with closing(open_display(display)) as connection:
                yield Program(display, connection)
        nursery.cancel_scope.cancel()


async def test_list_and_alt_tab_reach_every_window_and_go_with_the_second(tmp_path):
    async with application(tmp_path) as program:
        first = await program.open(b"First")
        await program.ends_at(first, SCREEN_HEIGHT)
        await program.do("key", "alt+Tab")
        assert await program.receiver(XK.XK_Tab) == first, "an RDP client has to get it"

        second, third = await program.open(b"<b>\xff\0\n" * 9999), await program.open(b"")
        await program.ends_at(third, SCREEN_HEIGHT - HEIGHT)
        for window in (first, second, third, first):
            await program.do("key", "--delay", 0, "alt+Tab", "x")
            assert await program.receiver(XK.XK_x) == window
            await program.has_focus(window)
        await program.do("windowminimize", "--sync", second.id)
        for entry, window in ((1, second), (2, third), (0, first)):
            await program.do("mousemove", entry * ENTRY_WIDTH + 40, LIST_Y, "click", 1)
            await program.has_focus(window)
        for window in (second, third):
            await program.do("mousemove", 2 * ENTRY_WIDTH - 10, LIST_Y, "click", 1)
            assert await program.receiver() == window
            window.destroy()
            await awaited("closed window", lambda window=window: window.id not in program.property("_NET_CLIENT_LIST"))
        await program.ends_at(first, SCREEN_HEIGHT)
        await program.do("key", "alt+Tab")
        assert await program.receiver(XK.XK_Tab) == first


async def test_dialog_is_moved_kept_in_view_and_closed_but_offers_no_menu(tmp_path):
    async with application(tmp_path) as program, running_resizer(program.display, pytest.fail) as resizer:
        main = await program.open(b"Editor")
        dialog = await program.open(b"Save As", main)
        left, top, _, _ = program.frame(dialog)
        await program.do("mousemove", left + 100, top + 10, "click", 3, "click", 2, "mousedown", 1)

        async def has_moved():
            await program.do("mousemove_relative", 20, 10)
            return program.frame(dialog)[0] >= left + 100

        await awaited("moved dialog", has_moved)
        await program.do("mouseup", 1, "key", "alt+space", "alt+F4", "super+d", "ctrl+alt+Right", "x")
        assert await program.receiver(XK.XK_x) == dialog
        assert program.frame(main) == (0, 0, WIDTH, SCREEN_HEIGHT), "a dialog needs no list"

        dialog.set_wm_normal_hints(flags=Xutil.PMinSize, min_width=100, min_height=351)
        needed = 351 + sum(program.property("_NET_FRAME_EXTENTS", dialog)[2:])
        needed += needed % 2
        resizer.request(420, 264)
        await program.has_size(420, needed)
        await program.ends_at(main, needed)
        await program.fits(dialog, 420, needed)
        _, top, right, _ = program.frame(dialog)
        await program.do("mousemove", right - 12, top + 10, "click", 1)
        assert await program.receiver() == dialog
        dialog.destroy()
        await program.ends_at(main, 264)
        await program.has_size(420, 264)


@pytest.mark.extended
async def test_default_desktop_brings_windows_back_above_its_panel(tmp_path, monkeypatch):
    for name in ("HOME", "XDG_CONFIG_HOME", "XDG_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    async with (
        virtual_display(WIDTH, SCREEN_HEIGHT) as display,
        fresh_desktop(display, None, print, is_marked=False),
        running_resizer(display, pytest.fail) as resizer,
    ):
        with closing(open_display(display)) as connection:
            program = Program(display, connection)
            (terminal,) = await awaited("terminal", lambda: managed_windows(connection))
            await awaited("panel", lambda: program.property("_NET_WORKAREA")[3] < SCREEN_HEIGHT)
            panel = SCREEN_HEIGHT - program.property("_NET_WORKAREA")[3]
            minimised = await program.open(b"Minimised")
            await program.do("windowmove", "--sync", terminal.id, 420, 330, "windowmove", minimised.id, 390, 150)
            await program.do("windowminimize", "--sync", minimised.id)
            resizer.request(560, 400)
            await program.has_size(560, 400)
            await program.do("windowactivate", "--sync", minimised.id)
            for window in (terminal, minimised):
                await program.fits(window, 560, 400 - panel)
            assert minimised.get_geometry().width == 500, "only what is too large shrinks"
