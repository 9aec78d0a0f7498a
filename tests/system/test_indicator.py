"""The owner's indicator and hotkey on real X servers and on Sway, with real pointer and key events."""

import shutil
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path

import pytest
import trio
from Xlib import XK, X
from Xlib.protocol import event

from node.sharing.indicator import DesktopView, GuestView, Question, view
from node.sharing.indicator.hotkey import KEYS
from node.sharing.indicator.view import ADMISSION, CONFIRMATION, REQUEST, Choices, Pointer, SharedArea
from node.sharing.input.wayland_input import WaylandInputInjector
from node.virtual_desktops import canvas
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.display import open_display
from tests.injecting import play
from tests.system.indicator import (
    centre,
    click_button,
    enabled_button,
    find_indicator,
    find_markers,
    indicator,
    owner_desktop,
    until_marked,
)
from tests.system.screens import MODE, resizable, xrandr
from tests.system.sway import session
from tests.system.waiting import awaited, within
from tests.system.windows import window_manager
from tests.windowed import xdotool

pytestmark = pytest.mark.system

ANN = GuestView("Ann", "1a2b3c4d5e6f", ("keyboard", "mouse"), True)
WATCHED = DesktopView((ANN,), None, "")


def asking(key: int, *, choices: Choices = REQUEST) -> DesktopView:
    return WATCHED._replace(question=Question(key, f"Allow request {key}?", choices))


@pytest.fixture(autouse=True)
def no_session_bus(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DBUS_SESSION_BUS_ADDRESS", raising=False)


@asynccontextmanager
async def full_screen_terminal(display: str) -> AsyncIterator[str]:
    async with child(["xterm", "-display", display, "-fullscreen", "-class", "Work"]):
        yield await xdotool(display, "search", "--sync", "--onlyvisible", "--class", "Work")


async def test_buttons_work_without_taking_keyboard_focus() -> None:
    async with virtual_display(800, 600) as display, window_manager(display), full_screen_terminal(display) as terminal:
        await xdotool(display, "windowactivate", "--sync", terminal)
        async with owner_desktop(display) as (desktop, calls):
            assert find_indicator(display) is None
            desktop.show(WATCHED)
            small = await indicator(display)
            assert small.box.y == 0
            assert small.box.height < 60
            assert small.buttons.keys() == {"stop", "revoke", "move"}
            await click_button(display, "revoke")
            await click_button(display, "stop")
            await calls.expect("revoke", "stop")
            for key, decision in enumerate(("allow", "once", "deny")):
                desktop.show(asking(key))
                await click_button(display, decision)
                await calls.expect((key, decision))
                desktop.show(WATCHED)
                await indicator(display, lambda panel: panel.pixels == small.pixels)
            await click_button(display, "move")
            low = await indicator(display, lambda panel: panel.box.y + panel.box.height == 600)
            desktop.show(asking(9, choices=CONFIRMATION))
            asked = await indicator(display, lambda panel: "deny" in panel.buttons)
            assert "once" not in asked.buttons
            assert asked.buttons["stop"] == low.buttons["stop"]
            assert await xdotool(display, "getwindowfocus") == terminal
            desktop.show(DesktopView((), None, ""))
            await awaited("empty desktop", lambda: find_indicator(display) is None)
            desktop.show(WATCHED)
            await indicator(display)
        await awaited("empty desktop", lambda: find_indicator(display) is None)
        assert calls.warnings == []


async def test_grant_requires_deliberate_click(monkeypatch: pytest.MonkeyPatch) -> None:
    async with virtual_display(800, 600) as display, owner_desktop(display) as (desktop, calls):
        desktop.show(asking(1))
        await xdotool(display, "mousemove", *await enabled_button(display, "allow"), "mousedown", 1)
        first = await indicator(display)
        desktop.show(asking(2))  # replace the prompt while the button is pressed
        await indicator(display, lambda panel: panel.pixels != first.pixels and not panel.disabled)
        await xdotool(display, "mouseup", 1)
        await xdotool(display, "mousedown", 1, "mousemove", 5, 500, "mouseup", 1)  # released elsewhere
        await xdotool(display, "mousemove", *centre(first.buttons["allow"]), "click", 3, "click", 4)
        with closing(open_display(display)) as connection:
            window = connection.create_resource_object("window", first.id)
            for button in window.query_tree().children:
                for kind, mask in ((event.ButtonPress, X.ButtonPressMask), (event.ButtonRelease, X.ButtonReleaseMask)):
                    position = {"root_x": 0, "root_y": 0, "event_x": 2, "event_y": 2, "same_screen": 1, "state": 0}
                    button.send_event(kind(time=0, root=0, window=button, child=0, detail=1, **position), mask)
            connection.sync()
        await click_button(display, "revoke")
        await calls.expect("revoke")

        monkeypatch.setattr(view, "ARMING_S", 3600)
        desktop.show(asking(3))
        early = await indicator(display, lambda panel: panel.disabled == {"allow", "once"})
        for name in ("allow", "once", "deny"):
            await xdotool(display, "mousemove", *centre(early.buttons[name]), "click", 1)
        await calls.expect((3, "deny"))
        desktop.show(asking(4, choices=ADMISSION))
        early = await indicator(display, lambda panel: panel.disabled == {"watch", "control", "full", "refuse"})
        for name in (*early.disabled, "stop"):
            await xdotool(display, "mousemove", *centre(early.buttons[name]), "click", 1)
        await calls.expect("stop")


async def test_marker_takes_no_input_and_never_covers_the_indicator() -> None:
    async with virtual_display(800, 600) as display, owner_desktop(display) as (desktop, _):
        desktop.show(WATCHED)
        stop = await enabled_button(display, "stop")
        with closing(open_display(display)) as connection:
            root = connection.screen().root
            below = root.create_window(0, 200, 800, 400, 0, 0, event_mask=X.ButtonPressMask)
            below.map()
            connection.sync()
            desktop.point({b"a": Pointer("Ann", 100, 300), b"b": Pointer("W" * 99, 300, 400)})
            await until_marked(display, (100, 300), (300, 400))
            assert max(box.width for box in find_markers(display)) < 170
            await xdotool(display, "mousemove", 120, 300, "click", 1)  # on the name
            await awaited("click", connection.pending_events)
        desktop.point({b"a": Pointer("Ann", 110, 310), b"b": Pointer("Bob", *stop), b"c": Pointer("Cy", 2**40, -1)})
        await until_marked(display, (110, 310))
        desktop.point({b"a": Pointer("Ann", 799, 300)})
        await awaited("name on the left", lambda: [box.x + box.width for box in find_markers(display)] == [811])
        desktop.point({})
        await until_marked(display)


async def test_marker_follows_the_shared_monitor_or_window() -> None:
    pointers = {b"a": Pointer("Ann", 10, 120), b"b": Pointer("Outside", 450, 120)}
    async with resizable("800x600") as display:
        await xrandr(display, "--setmonitor", "right", "400/100x400/100+400+200", "none")
        async with owner_desktop(display, SharedArea(monitor="right")) as (desktop, _):
            desktop.show(WATCHED)
            desktop.point(pointers)
            await until_marked(display, (410, 320))
        with closing(open_display(display)) as connection:
            window = connection.screen().root.create_window(50, 300, 400, 200, 0, 0)
            window.map()
            connection.sync()
            async with owner_desktop(display, SharedArea(window=window.id)) as (desktop, _):
                desktop.show(WATCHED)
                desktop.point(pointers)
                await until_marked(display, (60, 420))
                await xdotool(display, "windowmove", window.id, 70, 250)
                await until_marked(display, (80, 370))
                await xdotool(display, "windowunmap", window.id)
                await until_marked(display)


@pytest.mark.parametrize("is_composited", [False, True])
async def test_indicator_is_restored_after_being_hidden_moved_or_killed(is_composited: bool) -> None:
    async with resizable("800x600") as display, window_manager(display), AsyncExitStack() as stack:
        if is_composited:
            await stack.enter_async_context(child(["xcompmgr", "-d", display]))
        desktop, calls = await stack.enter_async_context(owner_desktop(display))
        desktop.show(WATCHED)
        first = await indicator(display)

        def is_restored(panel) -> bool:
            return panel.is_on_top and (panel.box, panel.pixels) == (first.box, first.pixels)

        await stack.enter_async_context(full_screen_terminal(display))
        connection = stack.enter_context(closing(open_display(display)))
        connection.screen().root.create_window(0, 0, 800, 100, 0, 0, background_pixel=0, override_redirect=True).map()
        connection.sync()
        for command in ("windowunmap", "windowmove 900 900", "windowsize 1 1", "windowclose", "windowkill"):
            verb, *arguments = command.split()
            await xdotool(display, verb, (await indicator(display, is_restored)).id, *arguments)
        await xdotool(display, "set_desktop", 1)
        await indicator(display, is_restored)
        await xdotool(display, "key", "ctrl+alt+End")
        await calls.expect("revoke")

        await click_button(display, "move")
        await xrandr(display, "--newmode", "1001x701", "60", *MODE)
        await xrandr(display, "--addmode", "VNC-0", "1001x701")
        await xrandr(display, "--output", "VNC-0", "--mode", "1001x701")
        await indicator(display, lambda panel: (panel.box.x, panel.box.y + panel.box.height) == (290, 701))
        await click_button(display, "stop")
        await calls.expect("stop")
        assert calls.warnings == []


async def test_hotkey_works_with_every_lock_key_and_layout() -> None:
    async with virtual_display(800, 600) as display, owner_desktop(display) as (desktop, calls):
        assert desktop.hotkey == "Ctrl+Alt+End"
        desktop.show(WATCHED)
        for layout in ("us", "de", "ru", "us,ru -option grp:alt_shift_toggle"):
            await trio.run_process(["setxkbmap", "-display", display, *layout.split()])
            for lock in ("Caps_Lock", "Num_Lock", "Caps_Lock", "Num_Lock"):
                await xdotool(display, "key", lock, "End", "ctrl+End", "37+64+115")  # the key codes of the hotkey
                await click_button(display, "stop")
                await calls.expect("revoke", "stop")


@pytest.mark.parametrize(("taken", "hotkey"), [(KEYS[:1], "Ctrl+Alt+Insert"), (KEYS, "")])
async def test_hotkey_grabbed_by_another_program_is_not_taken(taken: tuple[str, ...], hotkey: str) -> None:
    async with virtual_display(800, 600) as display:
        with closing(open_display(display)) as other:
            for key in taken:
                code = other.keysym_to_keycode(XK.string_to_keysym(key))
                other.screen().root.grab_key(code, X.ControlMask | X.Mod1Mask, False, X.GrabModeAsync, X.GrabModeAsync)
            other.sync()
            async with owner_desktop(display) as (desktop, calls):
                assert desktop.hotkey == hotkey
                assert ["other programs have taken" in warning for warning in calls.warnings] == [True] * (not hotkey)


async def test_missing_display_or_library_causes_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    async with owner_desktop("wayland-9") as (desktop, calls):
        desktop.show(asking(1))
        assert desktop.hotkey == ""
        assert (desktop.has_indicator, calls.warnings) == (False, [])
    monkeypatch.setattr(canvas, "LIBRARY", "libmissing.so.0")
    async with virtual_display(800, 600) as display, owner_desktop(display) as (desktop, calls):
        desktop.show(WATCHED)
        await xdotool(display, "key", "ctrl+alt+End")
        await calls.expect("revoke")
        (warning,) = calls.warnings
        assert "apt-get install libpangocairo-1.0-0" in warning


async def test_sway_shows_indicator_above_full_screen_window() -> None:
    assert shutil.which("grim"), "install grim to run the system tests"
    with tempfile.TemporaryDirectory(prefix="lucid-indicator-") as name:
        folder = Path(name)
        async with session(folder) as display, owner_desktop(display) as (desktop, calls):
            socket = next(folder.glob("wayland-?"))

            async def sway(*words: str) -> bytes:
                command = ["swaymsg", "--socket", str(next(folder.glob("sway-ipc*"))), *words]
                return (await trio.run_process(command, capture_stdout=True)).stdout

            async def until_visible() -> None:
                with within(lambda: "the compositor does not show the indicator"):
                    while True:
                        panel = await indicator(display)
                        area = "{},{} {}x{}".format(*panel.box)
                        grim = ["env", f"WAYLAND_DISPLAY={socket}", "grim", "-t", "ppm", "-g", area, "-"]
                        shown = (await trio.run_process(grim, capture_stdout=True)).stdout.split(b"\n", 3)[3]
                        if shown[1::3] == panel.pixels[1::4]:
                            return
                        await trio.sleep(0.1)

            async def click(name: str) -> None:
                x, y = await enabled_button(display, name)
                play(hands, [["m", 5, 300]])  # screenshots include the pointer
                await until_visible()
                way = [["m", x - 1, y], ["m", x, y]]  # Xwayland needs a motion after the pointer has entered
                play(hands, [*way, ["b", 1, True, ""], ["b", 1, False, ""]])

            typed = folder / "typed"
            await sway(f"exec foot --fullscreen --app-id work sh -c 'cat >{typed}'")
            with within(lambda: "no terminal"):
                while b'"work"' not in await sway("-t", "get_tree"):
                    await trio.sleep(0.1)
            await sway("[app_id=work] focus, fullscreen enable")
            with closing(WaylandInputInjector(str(socket))) as hands:
                desktop.show(asking(1))
                await click("allow")
                await calls.expect((1, "allow"))
                play(hands, [["t", "mine\n"]])
                await awaited("text in the terminal", lambda: typed.exists() and typed.read_text() == "mine\n")
                await click("move")
                await indicator(display, lambda panel: panel.box.y + panel.box.height == 720)
                with closing(open_display(display)) as other:
                    root = other.screen().root
                    root.create_window(0, 600, 1280, 120, 0, 0, background_pixel=0, override_redirect=True).map()
                    other.sync()
                    await sway("workspace", "2")
                    await indicator(display, lambda panel: panel.is_on_top)
                    await click("stop")
                    await calls.expect("stop")
            assert (desktop.hotkey, desktop.has_markers) == ("", False)
            (warning,) = calls.warnings
            assert "Wayland" in warning
