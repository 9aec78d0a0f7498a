"""What GNOME 48 does at its portal. tests/desktops/test_contract.py runs each check on the real one and on the fake.

The checks share one desktop with two monitors, and leave it as they found it. Each of CRASHES needs its own.
A pitfall is a behaviour that a client written from the specification alone would get wrong.

One pitfall has no check, because its effect depends on the heap: if the monitors change while a stream that had a
consumer has none, Mutter 48.7 may crash after the session closes. Close the session first.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from jeepney import DBusErrorResponse

from tests.desktops.bus import BACKEND_NAME, PORTAL, PORTAL_NAME, PORTAL_PATH, Bus, open_bus, path_of
from tests.desktops.desktop import BACKGROUND, TEXT, WINDOW_COLOUR, WINDOW_SIZE, Click, Desktop, Key, Notification
from tests.desktops.probe import EMBEDDED, WINDOW, Probe, plain, read_wayland
from tests.system.waiting import awaited, within

MONITORS = ((1280, 720), (1024, 600))
RED = (200, 30, 30)
CONTROL, DEAD_ACUTE, CYRILLIC_ZHE = 0xFFE3, 0xFE51, 0x6D6
NOTIFICATIONS, SCREEN_SAVER = "org.freedesktop.Notifications", "org.gnome.ScreenSaver"

Check = Callable[[Desktop, Bus], Awaitable[None]]
CHECKS = list[Check]()


def check(function: Check) -> Check:
    CHECKS.append(function)
    return function


async def granted(desktop: Desktop, bus: Bus, **wishes: int) -> Probe:
    probe = await Probe(bus).start(await desktop.owner.remembered_token(), **wishes)
    assert probe.code == 0
    desktop.forget_input()
    return probe


async def answered(answer: Callable[[], Awaitable[None]], bus: Bus, token: str = "", **wishes: int) -> Probe:
    """Start a session for which a dialog must appear."""
    probe = Probe(bus)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(answer)
        await probe.start(token, **wishes)
    return probe


async def becomes(read: Callable[[], object], expected: object) -> None:
    value = None
    with within(lambda: f"{value!r} instead of {expected!r}"):
        while (value := await result if isinstance(result := read(), Awaitable) else result) != expected:
            await trio.sleep(0.02)


@asynccontextmanager
async def closings(probe: Probe) -> AsyncIterator[Callable[[], int]]:
    """Yield a function that counts the session's Closed signals."""
    async with probe.bus.signals(path=probe.handle, interface=f"{PORTAL}Session") as signals:
        yield lambda: signals.statistics().current_buffer_used


async def is_locked(bus: Bus) -> bool:
    return (await bus.call(SCREEN_SAVER, path_of(SCREEN_SAVER), f"{SCREEN_SAVER}.GetActive"))[0]


@check
async def interfaces(desktop: Desktop, bus: Bus) -> None:
    for interface, expected in {
        "ScreenCast": {"version": 5, "AvailableSourceTypes": 7, "AvailableCursorModes": 7},
        "RemoteDesktop": {"version": 2, "AvailableDeviceTypes": 7},
        "Clipboard": {"version": 1},
    }.items():
        member = "org.freedesktop.DBus.Properties.GetAll"
        assert plain(*await bus.call(PORTAL_NAME, PORTAL_PATH, member, "s", PORTAL + interface)) == expected
    offered, _ = read_wayland(desktop)
    assert {"wl_seat", "wl_output", "zxdg_output_manager_v1"} <= offered
    assert not [name for name in offered if "wlr" in name or "virtual_keyboard" in name or "data_control" in name]


@check
async def wrong_calls_are_refused(desktop: Desktop, bus: Bus) -> None:
    with pytest.raises(DBusErrorResponse, match="not a valid UUID"):
        await Probe(bus).start("damaged")
    probe = await granted(desktop, bus)
    with pytest.raises(DBusErrorResponse, match="InvalidArgs"):
        await probe.notify("KeyboardKeysym", "uu", 97, 1)
    with pytest.raises(DBusErrorResponse, match="Can only start once"):
        await probe.call("RemoteDesktop.Start", "sa{sv}", "", {})
    await probe.close()
    with pytest.raises(DBusErrorResponse, match="Invalid session"):
        await probe.type("a")
    with pytest.raises(DBusErrorResponse, match="UnknownMethod"):
        await probe.close()


@check
async def cancel_answers_1(desktop: Desktop, bus: Bus) -> None:
    assert (await answered(desktop.owner.cancel, bus)).code == 1
    probe = await answered(lambda: desktop.owner.agree(remember=False), bus)
    assert (probe.code, probe.results["devices"], len(probe.streams)) == (0, 3, 2)
    assert "restore_token" not in probe.results


@check
async def pitfall_1_share_alone_grants_no_devices_and_is_remembered(desktop: Desktop, bus: Bus) -> None:
    first = await answered(lambda: desktop.owner.agree(interaction=False), bus)
    await first.close()
    again = await Probe(bus).start(first.token)
    for probe in (first, again):
        assert (probe.results["devices"], probe.results["clipboard_enabled"], len(probe.streams)) == (0, True, 2)
    with pytest.raises(DBusErrorResponse, match="not allowed to call NotifyKeyboard"):
        await again.type("a")


@check
async def pitfall_2_rotation_pauses_the_stream_while_keys_still_arrive(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus, cursor=EMBEDDED)
    async with closings(probe) as closed, probe.watching(1) as stream:
        await awaited("picture", lambda: stream.picture)
        await desktop.owner.rotate(1)
        await becomes(lambda: stream.state, "paused")
        again = await Probe(bus).start(probe.token)
        assert again.streams[1]["size"] == (600, 1024)
        await desktop.owner.rotate(1, 0)
        await probe.type("blind")
        await becomes(desktop.typed, "blind")
        assert (stream.state, closed()) == ("paused", 0)


@check
async def pitfall_3_token_of_a_switched_off_monitor_gives_no_streams(desktop: Desktop, bus: Bus) -> None:
    await desktop.owner.switch(1, on=False)
    probe = await granted(desktop, bus)
    assert probe.results["devices"] == 3
    assert "streams" not in probe.results
    token = await desktop.owner.remembered_token(remote_desktop=False)
    assert (await answered(desktop.owner.cancel, bus, token, remote_desktop=False)).code == 1  # ScreenCast asks again
    await desktop.owner.switch(1, on=True)


@check
async def pitfall_4_positions_are_pixels_but_limited_to_the_logical_size(desktop: Desktop, bus: Bus) -> None:
    await desktop.owner.set_scale(1.25)
    probe = await granted(desktop, bus)
    assert [(one["position"], one["size"]) for one in probe.streams] == [
        ((0, 0), (1024, 576)),
        ((1024, 0), (1024, 600)),
    ]
    async with probe.watching() as stream:
        await probe.point(1000, 500)
        await becomes(desktop.owner.pointer, (800, 400))
        await becomes(lambda: (stream.size, stream.pointer), ((1280, 720), (1000, 500)))
        with pytest.raises(DBusErrorResponse, match="Invalid position"):
            await probe.point(1100, 500)
        await probe.notify("PointerMotion", "dd", 200, 160)  # relative motion is in logical pixels
        await becomes(lambda: stream.pointer, (1250, 700))
    await probe.close()  # see the module's docstring
    await desktop.owner.set_scale(1)


@check
async def pitfall_5_characters_outside_the_layout_are_dropped(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus)
    await probe.type("Aä{é.")
    await becomes(desktop.typed, "A{.")
    await desktop.owner.set_layout("de")
    await awaited("German keymap", lambda: "adiaeresis" in read_wayland(desktop)[1])
    await probe.type("ä@é^")
    await probe.press(DEAD_ACUTE)
    await probe.type("e.")
    await becomes(desktop.typed, "A{.ä@é.")
    await desktop.owner.set_layout("ru")
    await awaited("Russian keymap", lambda: "Cyrillic_zhe" in read_wayland(desktop)[1])
    assert "English (US)" in read_wayland(desktop)[1]  # a second group, which is never active
    desktop.forget_input()
    await probe.type("aж1")  # the keymap has ж under another keysym
    await probe.press(CYRILLIC_ZHE)
    await becomes(desktop.typed, "1ж")
    await desktop.owner.set_layout("us")
    await awaited("US keymap", lambda: "Cyrillic_zhe" not in read_wayland(desktop)[1])


@check
async def active_layout_is_in_the_settings(desktop: Desktop, bus: Bus) -> None:
    async def recent() -> object:
        group = "org.gnome.desktop.input-sources"
        (settings,) = await bus.call(PORTAL_NAME, PORTAL_PATH, f"{PORTAL}Settings.ReadAll", "as", [group])
        return plain(settings[group])["mru-sources"]

    await desktop.owner.set_layout("us,ru", 1)
    await becomes(recent, [("xkb", "ru"), ("xkb", "us")])
    await desktop.owner.set_layout("us")


@check
async def pitfall_7_clipboard_signal_wraps_its_list_in_a_structure(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus)
    async with bus.signals(interface=f"{PORTAL}Clipboard", member="SelectionOwnerChanged") as changes:

        async def change(*, is_own: bool) -> None:
            expected = {"mime_types": ("(as)", ([TEXT],)), "session_is_owner": ("b", is_own)}
            seen = list[object]()
            with within(lambda: f"only {seen}"):
                while (probe.handle, expected) not in seen:
                    seen.append((await changes.receive()).body)

        await desktop.owner.copy(large := b"0123456789" * 30_000)
        await change(is_own=False)
        assert await probe.read_clipboard() == large
        async with probe.offering("ж😀".encode()):
            await change(is_own=True)
            assert await desktop.owner.paste() == "ж😀".encode()
            await probe.press(CONTROL, ord("v"))
            await becomes(desktop.typed, "ж😀")


@check
async def pitfall_8_lock_and_stop_button_send_the_same_signal(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus)
    async with closings(probe) as closed:
        await desktop.owner.press_stop()
        await becomes(closed, 1)
    assert not await is_locked(bus)
    probe = await Probe(bus).start(probe.token)
    async with closings(probe) as closed:
        await desktop.owner.lock()
        await becomes(closed, 1)
    assert await is_locked(bus)
    refused = await Probe(bus).start(probe.token)
    assert (refused.code, refused.handle) == (2, "")
    await desktop.owner.unlock()
    assert not await is_locked(bus)
    assert (await Probe(bus).start(probe.token)).code == 0


@check
async def pitfall_8_screen_cast_behind_the_lock_spends_its_token_and_asks(desktop: Desktop, bus: Bus) -> None:
    token = await desktop.owner.remembered_token(remote_desktop=False)
    assert (await Probe(bus).start(token, remote_desktop=False)).token == token
    await desktop.owner.lock()

    async def come_back() -> None:
        await awaited("dialog behind the lock", desktop.owner.is_asked)
        await desktop.owner.unlock()
        await desktop.owner.cancel()

    assert (await answered(come_back, bus, token, remote_desktop=False)).code == 1
    assert (await answered(desktop.owner.cancel, bus, token, remote_desktop=False)).code == 1


@check
async def pitfall_9_token_belongs_to_an_application(desktop: Desktop, bus: Bus) -> None:
    async def register(connection: Bus, app_id: str) -> None:
        member = "org.freedesktop.host.portal.Registry.Register"
        await connection.call(PORTAL_NAME, PORTAL_PATH, member, "sa{sv}", app_id, {})

    launcher = Path(desktop.env["XDG_DATA_HOME"], "applications/org.example.Probe.desktop")
    launcher.write_text("[Desktop Entry]\nType=Application\nName=Probe\nExec=true\n")
    token = await desktop.owner.remembered_token(launcher.stem)
    assert (await answered(desktop.owner.cancel, bus, token)).code == 1
    with pytest.raises(DBusErrorResponse, match="already associated"):
        await register(bus, launcher.stem)
    async with open_bus(desktop.env["DBUS_SESSION_BUS_ADDRESS"]) as other:
        with pytest.raises(DBusErrorResponse, match="App info not found"):
            await register(other, "org.example.Missing")
        await register(other, launcher.stem)
        assert (await Probe(other).start(token)).token == token


@check
async def pitfall_10_nothing_comes_while_nothing_changes(desktop: Desktop, bus: Bus) -> None:
    await desktop.owner.switch(1, on=False)
    probe = await answered(desktop.owner.agree, bus)
    async with probe.watching() as stream:
        await probe.point(300, 300)
        await desktop.owner.show(RED)
        await becomes(lambda: (stream.colour_at(302, 308), stream.pointer), (RED, (300, 300)))
        assert (stream.damage, stream.pointer_size) == ((0, 0, 1280, 720), (24, 24))

        async def is_quiet() -> bool:
            before = stream.pictures, stream.empty_buffers
            await trio.sleep(0.3)
            return (stream.pictures, stream.empty_buffers) == before

        await awaited("pause between buffers", is_quiet)
    await probe.close()  # see the module's docstring
    await desktop.owner.switch(1, on=True)
    embedded = await granted(desktop, bus, cursor=EMBEDDED)
    async with embedded.watching() as stream:
        await embedded.point(600, 400)
        await awaited("drawn pointer", lambda: stream.colour_at(602, 408) not in {None, RED})
        assert stream.pointer is None
    await desktop.owner.show(BACKGROUND)


@check
async def pitfall_11_each_monitor_has_a_stream_and_a_window_has_a_crop(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus)
    assert [(one["position"], one["size"]) for one in probe.streams] == [
        ((0, 0), MONITORS[0]),
        ((1280, 0), MONITORS[1]),
    ]
    await probe.point(10, 200, stream=1)
    await becomes(desktop.owner.pointer, (1290, 200))
    await desktop.owner.move_pointer(600, 400)  # a window opens on the pointer's monitor
    await desktop.owner.open_window()
    probe = await answered(lambda: desktop.owner.agree(window=True), bus, remote_desktop=False, types=WINDOW)
    (about,) = probe.streams
    assert (about["source_type"], about.get("position"), about["size"]) == (WINDOW, None, MONITORS[0])
    async with closings(probe) as closed, probe.watching() as stream:
        await becomes(lambda: stream.colour_at(100, 100), WINDOW_COLOUR)
        assert (stream.size, stream.crop) == (MONITORS[0], (0, 0, *WINDOW_SIZE))
        await desktop.owner.close_window()
        await becomes(closed, 1)


@check
async def pitfall_12_refused_event_leaves_the_session_working(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus)
    with pytest.raises(DBusErrorResponse, match="Invalid position"):
        await probe.point(-1, 0)
    await probe.point(200, 300)
    await probe.click(0x111)
    await becomes(desktop.clicks, [Click(3, True, 200, 300, 0), Click(3, False, 200, 300, 0)])
    await probe.notify("PointerAxisDiscrete", "ui", 0, 2)
    await probe.notify("PointerAxisDiscrete", "ui", 1, -1)
    await becomes(desktop.scrolled, (-1, 2))


@check
async def pitfall_13_pointer_metadata_crowds_out_pictures_of_several_monitors(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus)
    async with probe.watching() as stream:
        await probe.point(400, 400)
        await awaited("flood of empty buffers", lambda: stream.empty_buffers > 20 * (1 + stream.pictures))
        assert (stream.state, stream.pointer) == ("streaming", (400, 400))
    await probe.close()
    probe = await granted(desktop, bus, cursor=EMBEDDED)
    async with probe.watching(0) as left, probe.watching(1) as right:
        for colour in (RED, BACKGROUND):
            for monitor in (0, 1):
                await desktop.owner.show(colour, monitor)
            await becomes(lambda: (left.colour_at(9, 9), right.colour_at(9, 9)), (colour, colour))


@check
async def closing_releases_keys(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus)
    await probe.notify("KeyboardKeysym", "iu", CONTROL, 1)
    for state in (1, 0):
        await probe.notify("KeyboardKeycode", "iu", 30, state)
    held = [Key(CONTROL, True, ""), Key(ord("a"), True, "ctrl"), Key(ord("a"), False, "ctrl")]
    await becomes(desktop.keys, held)
    await probe.close()
    await becomes(desktop.keys, [*held, Key(CONTROL, False, "ctrl")])


@check
async def guest_can_press_the_button_of_a_notification(desktop: Desktop, bus: Bus) -> None:
    probe, path = await granted(desktop, bus), path_of(NOTIFICATIONS)
    assert {"actions", "body-markup"} <= set(*await bus.call(NOTIFICATIONS, path, f"{NOTIFICATIONS}.GetCapabilities"))
    question = "Probe", 0, "", "Title", "Body", ["yes", "Allow", "no", "Deny"], {"urgency": ("y", 2)}, 0

    async def press_as_guest(label: str) -> None:
        await probe.point(*(position := await desktop.owner.find_button(label)))
        await becomes(desktop.owner.pointer, position)
        await probe.click()

    for press, label, action in ((press_as_guest, "Allow", "yes"), (desktop.owner.press_button, "Deny", "no")):
        async with bus.signals(interface=NOTIFICATIONS, member="ActionInvoked") as actions:
            (number,) = await bus.call(NOTIFICATIONS, path, f"{NOTIFICATIONS}.Notify", "susssasa{sv}i", *question)
            await becomes(desktop.owner.notifications, [Notification("Title", "Body", ("Allow", "Deny"))])
            await press(label)
            with within(lambda: "no button was pressed"):
                assert (await actions.receive()).body == (number, action)
        await becomes(desktop.owner.notifications, [])


async def _crashes_on_reading(desktop: Desktop, probe: Probe) -> None:
    async with closings(probe) as closed, probe.watching() as stream:
        await awaited("picture", lambda: stream.picture)
        with pytest.raises(DBusErrorResponse):
            await probe.read_clipboard()
        await becomes(lambda: probe.bus.has(BACKEND_NAME), False)
        await becomes(lambda: stream.state == "streaming", False)
        await probe.type("lost")
        again = Probe(probe.bus)

        async def starts() -> bool:  # a back end that has just been restarted may answer 2
            return (await again.start(probe.token)).code == 0

        await awaited("new session", starts)
        assert "clipboard_enabled" not in again.results, "the clipboard is gone until the portal itself restarts"
        await again.type("new")
        await becomes(desktop.typed, "new")
        assert closed() == 0


async def pitfall_6_reading_the_own_selection_crashes_the_back_end(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus, cursor=EMBEDDED)
    async with probe.offering(b"own"):
        await becomes(desktop.owner.paste, b"own")
        await _crashes_on_reading(desktop, probe)


async def pitfall_6_reading_an_empty_clipboard_crashes_the_back_end(desktop: Desktop, bus: Bus) -> None:
    probe = await granted(desktop, bus, cursor=EMBEDDED)
    await desktop.owner.clear_clipboard()
    await becomes(desktop.owner.paste, None)
    await _crashes_on_reading(desktop, probe)


CRASHES = (
    pitfall_6_reading_the_own_selection_crashes_the_back_end,
    pitfall_6_reading_an_empty_clipboard_crashes_the_back_end,
)
