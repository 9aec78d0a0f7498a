"""GNOME Shell 48 without a screen, and its owner, who acts through the shell's JavaScript console."""

import base64
import json
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import numpy as np
import trio
from PIL import Image

from node.sharing.input.keysyms import of_character
from tests.desktops.bus import path_of
from tests.desktops.desktop import MONITORS, TEXT, WINDOW_COLOUR, WINDOW_SIZE, Colour, Desktop, Notification, Size
from tests.desktops.real.login import login_services
from tests.desktops.real.session import APPLICATION, RootSession, root_session
from tests.system.waiting import awaited

_DISPLAYS = "org.gnome.Mutter.DisplayConfig"
_SETTINGS = """[org/gnome/desktop/interface]
enable-animations=false
enable-hot-corners=false
cursor-blink=false
[org/gnome/desktop/input-sources]
sources=[('xkb', 'us')]
[org/gnome/desktop/peripherals/keyboard]
repeat=false
[org/gnome/desktop/session]
idle-delay=uint32 0
[org/gnome/desktop/background]
picture-uri=''
[org/gnome/mutter]
experimental-features=['scale-monitor-framebuffer']
[org/gnome/shell]
welcome-dialog-last-shown-version='999'
"""
# A headless seat has no devices. These belong to no remote session, so they outlast the lock and the stop button.
_PLUG_IN = """
const {Clutter} = imports.gi, seat = Clutter.get_default_backend().get_default_seat();
global.mouse = seat.create_virtual_device(Clutter.InputDeviceType.POINTER_DEVICE);
global.keys = seat.create_virtual_device(Clutter.InputDeviceType.KEYBOARD_DEVICE);
Main.overview.hide();
Main.messageTray.getSources().forEach(source => source.destroy());
"""
# The order of the dialog's list of windows varies, so the application's backgrounds are left out of it.
_UNLIST_BACKGROUNDS = """
const isEligible = Main.introspectService._isEligibleWindow.bind(Main.introspectService);
Main.introspectService._isEligibleWindow = window => isEligible(window) && !window.title?.startsWith('Meta-');
true
"""
_DIALOG = """global.display.list_all_windows().find(window =>
    window.get_wm_class() == 'xdg-desktop-portal-gnome' && window.get_compositor_private())"""
# Mutter moves windows when monitors change. Each of the application's has the name of its monitor as its title.
_REFIT = """const windows = global.display.list_all_windows().filter(window => window.title?.startsWith('Meta-'));
    const place = window => global.backend.get_monitor_manager().get_monitor_for_connector(window.title);
    const fits = window => place(window) >= 0 && window.get_compositor_private()?.mapped
        && window.get_frame_rect().equal(global.display.get_monitor_geometry(place(window)));
    windows.filter(window => place(window) >= 0 && !fits(window))
        .forEach(window => window.move_to_monitor(place(window)));
    windows.length == global.display.get_n_monitors() && windows.every(fits) && Boolean(global.display.focus_window)"""
_NOTIFICATIONS = "Main.messageTray.getSources().flatMap(source => source.notifications)"
_CLICKS, _CLICK_S, _DIALOG_S = 3, 6, 20
_RETURN = 0xFF0D
_ESCAPE, _KEY_R, _KEY_I, _KEY_S, _SHIFT, _ALT = 1, 19, 23, 31, 42, 56


class GnomeOwner:
    """`tests.desktops.desktop.Owner` documents the methods."""

    def __init__(self, session: RootSession, monitors: int) -> None:
        self.session, self._bus = session, session.bus
        self._monitors = [{"scale": 1.0, "quarters": 0, "on": True} for _ in range(monitors)]

    async def evaluate(self, script: str) -> Any:
        """Run JavaScript in the shell, and return its last value."""
        is_done, value = await self._bus.call(
            "org.gnome.Shell", "/org/gnome/Shell", "org.gnome.Shell.Eval", "s", script
        )
        assert is_done, value
        return json.loads(value or "null")

    async def press(self, *chord: int) -> None:
        """Press keys by their evdev codes, which do not depend on the layout."""
        for state, codes in ((1, chord), (0, chord[::-1])):
            for code in codes:
                await self.evaluate(f"global.keys.notify_key(GLib.get_monotonic_time(), {code}, {state})")

    async def type_line(self, text: str) -> None:
        for keysym in (*map(of_character, text), _RETURN):
            for state in (1, 0):
                await self.evaluate(f"global.keys.notify_keyval(GLib.get_monotonic_time(), {keysym}, {state})")

    async def open_terminal(self) -> None:
        await self.session.start("terminal", "foot", "--maximized", "--font=monospace:size=11", "bash")
        await self.session.ready(
            "terminal", lambda: self.evaluate("global.display.focus_window?.get_wm_class() == 'foot'")
        )

    async def click(self, x: float, y: float) -> None:
        await self.move_pointer(x, y)
        for state in (1, 0):
            await self.evaluate(f"global.mouse.notify_button(GLib.get_monotonic_time(), 1, {state})")

    async def is_asked(self) -> bool:
        return await self.evaluate(f"Boolean({_DIALOG})")

    async def agree(self, *, interaction: bool = True, remember: bool = True, window: bool = False) -> None:
        async with self._dialog() as (title, left, top):
            lit = sum(monitor["on"] for monitor in self._monitors)
            assert lit <= 2, "the places of more than two monitors in the dialog are unknown: use remembered_token"
            if window:
                await self._select("the first window", left + 100, await self._first_row(left, top))
            elif lit == 2:  # a single monitor is selected already
                await self._select("the right monitor", left + 430, top + 345)
                await self._select("the left monitor", left + 250, top + 345)
            if interaction and title == "Remote Desktop":
                await self.press(_ALT, _KEY_I)
            if not remember:
                await self.press(_ALT, _KEY_R)
            await self.press(_ALT, _KEY_S)

    async def _first_row(self, left: int, top: int) -> int:
        """Return the y of the first window in the list, which is lower if the choice can be remembered."""

        async def find_edge() -> int:
            picture = (await self.screenshot()).resize(size, Image.Resampling.NEAREST)
            column = np.asarray(picture)[top + 100 : top + 300, left + 600].astype(int)  # right of all text
            return int((abs(column - column[0]).max(axis=1) > 3).argmax())

        size = tuple(await self.evaluate("[global.stage.width, global.stage.height]"))
        await self.move_pointer(left + 100, top + 60)
        return top + 100 + await awaited("list of windows", find_edge, _DIALOG_S) + 27

    async def _select(self, what: str, x: int, y: int) -> None:
        """Click an item of the dialog until it is selected, which adds blue: a border, or the enabled Share button."""

        async def count_blue() -> int:
            pixels = np.asarray(await self.screenshot())
            return int(((pixels >= (0, 100, 200)) & (pixels <= (70, 145, 255))).all(axis=2).sum())

        await self.move_pointer(x + 1, y)  # the dialog must have the pointer before the button is pressed
        before = await count_blue()
        for _ in range(_CLICKS):
            await self.click(x, y)
            deadline, is_last = trio.current_time() + _CLICK_S, False
            while not is_last:
                is_last = trio.current_time() > deadline
                if await count_blue() > before + 200:
                    return
        raise AssertionError(f"{_CLICKS} clicks at {x}, {y} did not select {what} in the dialog")

    async def cancel(self) -> None:
        async with self._dialog():
            await self.press(_ESCAPE)

    @asynccontextmanager
    async def _dialog(self) -> AsyncIterator[tuple[str, int, int]]:
        """Yield the title and the corner of the dialog once it has the focus. Then wait until it is gone."""
        script = f"""const dialog = {_DIALOG}, frame = dialog?.get_frame_rect();
            dialog?.activate(global.get_current_time());
            const hit = dialog && global.stage.get_actor_at_pos(1, frame.x + 100, frame.y + 100);
            dialog?.has_focus() && dialog.get_compositor_private().contains(hit)
                && [dialog.get_id(), dialog.title, frame.x, frame.y]"""
        seen = [None]

        async def has_settled() -> object:
            seen.append(await self.evaluate(script))
            return seen[-4:] == seen[-1:] * 4 and seen[-1]

        number, *box = await awaited("dialog", has_settled)
        pointer = await self.pointer()
        yield tuple(box)
        await self.move_pointer(*pointer)
        await awaited("end of the dialog", lambda: self.evaluate(f"{_DIALOG}?.get_id() != {number}"), _DIALOG_S)

    async def remembered_token(self, app_id: str = "", *, remote_desktop: bool = True) -> str:
        numbers = range(len(self._monitors))
        streams = [(number, 1, ("s", f"MetaVendor:MetaVirtualMonitor:0x{number:02x}")) for number in numbers]
        data = ("(xxuba(uuv))", (0, 0, 3, True, streams)) if remote_desktop else ("(xxa(uuv))", (0, 0, streams))
        table, token = "remote-desktop" if remote_desktop else "screencast", str(uuid.uuid4())
        await self.session.permit(table, token, app_id, ("(suv)", ("GNOME", 1, data)))
        return token

    async def press_stop(self) -> None:
        await self.evaluate("Main.panel.statusArea.screenSharing._stopSharing()")  # the application covers the bar

    async def open_sessions(self) -> int:
        return await self.evaluate("Main.panel.statusArea.screenSharing._handles.size")

    async def lock(self) -> None:
        if await self.evaluate("Main.screenShield.active"):
            return
        await self.evaluate("Main.screenShield.lock(false)")
        # A shell with a screen makes this call itself. A headless one would go on sharing.
        await self.evaluate("global.backend.get_remote_access_controller().inhibit_remote_access()")

    async def unlock(self) -> None:
        if not await self.evaluate("Main.screenShield.active"):
            return
        await self.evaluate("global.backend.get_remote_access_controller().uninhibit_remote_access()")
        await self.evaluate("Main.screenShield.deactivate(false)")
        await awaited("unlocked screen", lambda: self.evaluate("!Main.screenShield.active"))

    async def rotate(self, monitor: int = 0, quarters: int = 1) -> None:
        await self._arrange(monitor, quarters=quarters)

    async def switch(self, monitor: int, *, on: bool) -> None:
        await self._arrange(monitor, on=on)

    async def set_scale(self, scale: float, monitor: int = 0) -> None:
        await self._arrange(monitor, scale=scale)

    async def set_layout(self, layouts: str, active: int = 0) -> None:
        names = layouts.split(",")
        await self.evaluate(f"""new Gio.Settings({{schema_id: 'org.gnome.desktop.input-sources'}})
            .set_value('sources', new GLib.Variant('a(ss)', {json.dumps([["xkb", name] for name in names])}))""")
        manager = "Main.panel.statusArea.keyboard._inputSourceManager"
        sources = f"Object.values({manager}.inputSources)"

        async def is_loaded() -> bool:
            return await self.evaluate(f"{sources}.map(source => source.id)") == names

        await awaited(f"layout {layouts}", is_loaded)
        # The shell stores the active layout in mru-sources only if IBus runs, as it does on a stock desktop.
        await self.evaluate(f"{manager}._ibusReady = true; {sources}[{active}].activate(true)")

    async def move_pointer(self, x: float, y: float) -> None:
        await self.evaluate(f"global.mouse.notify_absolute_motion(GLib.get_monotonic_time(), {x}, {y})")

        async def has_arrived() -> bool:
            return await self.pointer() == (int(x), int(y))

        await awaited(f"pointer at {x}, {y}", has_arrived)

    async def pointer(self) -> tuple[int, int]:
        x, y, _ = await self.evaluate("global.get_pointer()")
        return x, y

    async def copy(self, data: bytes, mime_type: str = TEXT) -> None:
        content = f"new GLib.Bytes(GLib.base64_decode('{base64.b64encode(data).decode()}'))"
        await self.evaluate(f"imports.gi.St.Clipboard.get_default().set_content(1, {json.dumps(mime_type)}, {content})")

    async def clear_clipboard(self) -> None:
        # The shell restores text when its owner goes, but not an unknown type.
        await self.evaluate("""const {Meta} = imports.gi;
            const source = Meta.SelectionSourceMemory.new('x', new GLib.Bytes([]));
            global.display.get_selection().set_owner(Meta.SelectionType.SELECTION_CLIPBOARD, source);
            global.display.get_selection().unset_owner(Meta.SelectionType.SELECTION_CLIPBOARD, source)""")

    async def paste(self, mime_type: str = TEXT) -> bytes | None:
        encoded = await self.evaluate(f"""const board = imports.gi.St.Clipboard.get_default();
            const type = {json.dumps(mime_type)};
            board.get_mimetypes(1).includes(type) ? new Promise(done => board.get_content(1, type,
                (_, bytes) => done(bytes && GLib.base64_encode(bytes.toArray())))) : null""")
        return None if encoded is None else base64.b64decode(encoded)

    async def close_window(self) -> None:
        await self.session.tell_application("Close")
        await awaited("focused application", lambda: self.evaluate("global.display.focus_window?.title != 'window'"))

    async def show(self, picture: Image.Image | Colour, monitor: int = 0) -> None:
        await self.session.show(picture, f"Meta-{monitor}")

    async def open_window(self) -> None:
        await self.session.tell_application("Open", "iis", *WINDOW_SIZE, f"#{bytes(WINDOW_COLOUR).hex()}")
        await awaited("window", lambda: self.evaluate("global.display.focus_window?.title == 'window'"))

    async def screenshot(self) -> Image.Image:
        name, file = "org.gnome.Shell.Screenshot", self.session.folder / "screenshot.png"
        await self._bus.call("org.gnome.Shell", path_of(name), f"{name}.Screenshot", "bbs", True, False, str(file))
        with Image.open(file) as picture:
            return picture.convert("RGB")

    async def notifications(self) -> list[Notification]:
        shown = await self.evaluate(
            f"{_NOTIFICATIONS}.map(one => [one.title, one.body, one.actions.map(a => a.label)])"
        )
        return [Notification(title, body, tuple(buttons)) for title, body, buttons in shown]

    async def find_button(self, label: str) -> tuple[int, int]:
        script = f"""const all = actor => [actor, ...actor.get_children().flatMap(all)];
            const button = all(Main.messageTray).find(actor => actor.label === {json.dumps(label)} && actor.mapped);
            const centre = button?.get_transformed_extents().get_center();
            centre && global.stage.get_actor_at_pos(1, centre.x, centre.y) == button && [centre.x, centre.y]"""
        x, y = await awaited(f"button {label}", lambda: self.evaluate(script))
        return int(x), int(y)

    async def press_button(self, label: str) -> None:
        await self.click(*await self.find_button(label))

    async def dismiss_notifications(self) -> None:
        await self.evaluate(f"{_NOTIFICATIONS}.forEach(one => one.destroy())")

    async def _arrange(self, monitor: int, **change: float) -> None:
        serial, present, *_ = await self._bus.call(_DISPLAYS, path_of(_DISPLAYS), f"{_DISPLAYS}.GetCurrentState")
        monitors = [each | change if number == monitor else each for number, each in enumerate(self._monitors)]
        layout, x = [], 0
        for ((connector, *_), modes, _), wanted in zip(sorted(present), monitors, strict=True):
            mode, width, height, _, _, scales, _ = modes[0]
            assert wanted["scale"] in scales, f"GNOME offers these scales for {width}×{height}: {scales}"
            if wanted["on"]:
                layout.append((x, 0, wanted["scale"], wanted["quarters"], not layout, [(connector, mode, {})]))
                x += round((height if wanted["quarters"] % 2 else width) / wanted["scale"])
        member, signature = f"{_DISPLAYS}.ApplyMonitorsConfig", "uua(iiduba(ssa{sv}))a{sv}"
        await self._bus.call(_DISPLAYS, path_of(_DISPLAYS), member, signature, serial, 1, layout, {})
        self._monitors = monitors
        if await self._bus.has(APPLICATION):
            await awaited("window on each monitor", lambda: self.evaluate(_REFIT))


@asynccontextmanager
async def real_gnome(
    monitors: Sequence[Size] = MONITORS, *, application: bool = True, xwayland: bool = False
) -> AsyncIterator[Desktop]:
    """Start GNOME Shell with its portal. With `xwayland`, the variables include DISPLAY and XAUTHORITY.

    The shell runs in its unsafe mode, which the owner needs. That also opens interfaces that a real desktop refuses,
    such as org.gnome.Shell.Introspect.
    """
    async with root_session("GNOME") as session:
        (settings := session.folder / "home/.config/glib-2.0/settings/keyfile").parent.mkdir(parents=True)
        settings.write_text(_SETTINGS)
        await session.stack.enter_async_context(login_services(session.system_bus))
        await session.start_pipewire()
        sizes = [f"--virtual-monitor={width}x{height}" for width, height in monitors]
        x11 = () if xwayland else ("--no-x11",)
        await session.start("shell", "gnome-shell", "--headless", "--wayland", "--unsafe-mode", *x11, *sizes)
        await session.ready("shell", lambda: b"GNOME Shell started" in (session.folder / "shell.log").read_bytes())
        owner = GnomeOwner(session, len(monitors))
        await owner.evaluate(_PLUG_IN)
        await owner.evaluate(_UNLIST_BACKGROUNDS)
        await owner.press(_SHIFT)
        await owner.move_pointer(monitors[0][0] // 2, monitors[0][1] // 2)
        await session.start_portal("gnome")
        if application:
            await session.start_application()
            await awaited("focused application", session.has_focus)
            await awaited("window on each monitor", lambda: owner.evaluate(_REFIT))
        env = dict(session.env)
        if xwayland:
            env |= {
                "DISPLAY": session.export_display(),
                "XAUTHORITY": await owner.evaluate("GLib.getenv('XAUTHORITY')"),
            }
        yield Desktop(session.folder, env, owner)
