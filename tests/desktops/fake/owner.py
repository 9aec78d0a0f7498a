"""The owner of the fake desktop. `tests.desktops.desktop.Owner` documents the methods that real GNOME has too."""

import uuid
from collections.abc import Callable
from typing import Any

import trio
from PIL import Image

from tests.desktops.bus import PORTAL, PORTAL_PATH, path_of
from tests.desktops.desktop import TEXT, Colour, Notification
from tests.desktops.fake.input import Input
from tests.desktops.fake.keyboard import Keyboard
from tests.desktops.fake.portal import Dialog, Portal
from tests.desktops.fake.session import KEYBOARD, MONITOR, POINTER, WINDOW, Consent
from tests.desktops.fake.shell import Selection, notify
from tests.desktops.service import Service

_INPUT_SOURCES = "org.gnome.desktop.input-sources"


async def _until(holds: Callable[[], Any]) -> Any:
    while not (result := holds()):
        await trio.sleep(0.02)
    return result


class FakeOwner:
    def __init__(self, portal: Portal, portal_input: Input, shell_service: Service) -> None:
        self._portal, self._input, self._service, self._shell = portal, portal_input, shell_service, portal.shell
        self._private: tuple[int, ...] = ()
        self._sources = {"sources": ("a(ss)", [("xkb", "us")]), "mru-sources": ("a(ss)", [])}
        shell_service.offer(f"{portal.version.screen_saver}.GetActive", "", "b", lambda _: self._shell.is_locked)
        portal.describe("Settings", version=2)
        portal.offer("Settings.ReadAll", "as", "a{sa{sv}}", lambda *_: {_INPUT_SOURCES: self._sources})

    async def is_asked(self) -> bool:
        return self._open_dialog() is not None

    async def agree(self, *, interaction: bool = True, remember: bool = True, window: bool = False) -> None:
        dialog = await self._visible_dialog()
        session, sources = dialog.session, dialog.session.sources or {}
        assert sources.get("types", MONITOR) & (WINDOW if window else MONITOR), "the dialog does not offer this choice"
        liked = [monitor for monitor in self._shell.lit if monitor.number not in self._private]
        chosen = [] if window else liked[: None if sources.get("multiple") else 1]
        monitors, positions = tuple(one.number for one in chosen), tuple(one.x for one in chosen)
        devices = (session.wanted_devices or 0) if interaction else 0
        dialog.consent = Consent(devices, session.wants_clipboard, monitors, window, positions)
        dialog.remember = remember
        dialog.answered.set()

    async def cancel(self) -> None:
        (await self._visible_dialog()).answered.set()

    async def remembered_token(self, app_id: str = "", *, remote_desktop: bool = True) -> str:
        token, monitors = str(uuid.uuid4()), tuple(monitor.number for monitor in self._shell.monitors)
        self._portal.tokens[app_id, remote_desktop, token] = Consent(KEYBOARD | POINTER, True, monitors)
        return token

    async def press_stop(self) -> None:
        self._portal.close_started()

    async def open_sessions(self) -> int:
        return len(self._portal.sessions)

    async def lock(self) -> None:
        self._set_locked(True)
        if not self._portal.version.is_plasma:
            self._portal.close_started()

    async def unlock(self) -> None:
        self._set_locked(False)

    async def rotate(self, monitor: int = 0, quarters: int = 1) -> None:
        self._shell.monitors[monitor].quarters = quarters
        self._shell.arrange()

    async def switch(self, monitor: int, *, on: bool) -> None:
        self._shell.monitors[monitor].is_on = on
        self._shell.arrange()

    async def set_scale(self, scale: float, monitor: int = 0) -> None:
        self._shell.monitors[monitor].scale = scale
        self._shell.arrange()

    async def set_layout(self, layouts: str, active: int = 0) -> None:
        self._shell.keyboard = Keyboard(layouts, active)
        notify(self._shell.on.keymap)
        sources = [("xkb", layout) for layout in layouts.split(",")]
        recent = sorted(sources, key=lambda source: source != sources[active])
        for key, value in (("sources", sources), ("mru-sources", recent)):
            self._sources[key] = ("a(ss)", value)
            changed = _INPUT_SOURCES, key, self._sources[key]
            self._portal.service.emit(PORTAL_PATH, f"{PORTAL}Settings.SettingChanged", "ssv", *changed)

    async def move_pointer(self, x: float, y: float) -> None:
        self._shell.move_pointer(x, y)

    async def pointer(self) -> tuple[int, int]:
        return int(self._shell.pointer[0]), int(self._shell.pointer[1])

    async def copy(self, data: bytes, mime_type: str = TEXT) -> None:
        async def read(_mime_type: str) -> bytes:
            return data

        self._shell.select(Selection([mime_type], read))

    async def clear_clipboard(self) -> None:
        self._shell.select(None)

    async def paste(self, mime_type: str = TEXT) -> bytes | None:
        return await self._shell.paste(mime_type)

    async def show(self, picture: Image.Image | Colour, monitor: int = 0) -> None:
        self._shell.monitors[monitor].content = picture
        notify(self._shell.on.picture)

    async def open_window(self) -> None:
        """Do nothing: the window can always be chosen, and covers no monitor."""

    async def close_window(self) -> None:
        """Close the sessions that share the window, as Mutter does."""
        for session in tuple(self._portal.sessions.values()):
            if session.consent and session.consent.is_window:
                self._portal.close(session, announce=True)

    async def screenshot(self) -> Image.Image:
        lit = self._shell.lit
        whole = Image.new("RGB", (sum(one.size[0] for one in lit), max(one.size[1] for one in lit)))
        for monitor in lit:
            whole.paste(monitor.picture().resize(monitor.size), (monitor.x, 0))
        return whole

    async def notifications(self) -> list[Notification]:
        return self._shell.notifications.shown()

    async def find_button(self, label: str) -> tuple[int, int]:
        return await _until(lambda: self._shell.notifications.find(label))

    async def press_button(self, label: str) -> None:
        await self.find_button(label)
        self._shell.notifications.press(label)

    async def dismiss_notifications(self) -> None:
        self._shell.notifications.dismiss()

    # Only the fake has the following.

    async def refuse_events(self, count: int = 1) -> None:
        """Make the next Notify calls fail with "Invalid position", as GNOME does on rare occasions."""
        self._input.refusals = count

    async def keep_private(self, *monitors: int) -> None:
        """Leave these monitors out in every dialog that offers a choice."""
        self._private = monitors

    async def crash_backend(self) -> None:
        await self._portal.crash_backend()

    async def dialogs_shown(self) -> int:
        return self._portal.dialogs_shown

    async def inhibited(self) -> list[int]:
        """Return the flags of each Inhibit request that is open; 8 is idle."""
        return list(self._portal.inhibitors.values())

    async def _visible_dialog(self) -> Dialog:
        return await _until(lambda: not self._shell.is_locked and self._open_dialog())

    def _open_dialog(self) -> Dialog | None:
        return next((dialog for dialog in self._portal.dialogs if not dialog.answered.is_set()), None)

    def _set_locked(self, is_locked: bool) -> None:
        self._shell.is_locked = is_locked
        name = self._portal.version.screen_saver
        self._service.emit(path_of(name), f"{name}.ActiveChanged", "b", is_locked)
