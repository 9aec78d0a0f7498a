"""What a test sees of a desktop, whether it is real or fake.

One application fills every monitor and has the keyboard focus. It shows a picture and logs the input that it receives.
"""

import json
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import trio
from PIL import Image

from tests.desktops.versions import DEFAULT, VERSIONS, Version

if TYPE_CHECKING:  # importing pytest would slow the start of the fake
    import pytest

Size = tuple[int, int]
Colour = tuple[int, int, int]

MONITORS: tuple[Size, ...] = ((1280, 720),)
BACKGROUND: Colour = (0x30, 0x50, 0x70)
WINDOW_SIZE: Size = (600, 400)
WINDOW_COLOUR: Colour = (0x20, 0xA0, 0x40)
TEXT = "text/plain;charset=utf-8"
_WIREPLUMBER = {
    "main.lua.d/90-enable-all.lua": 'load_module("metadata")\ndefault_access.enable()\n',  # no sound cards or cameras
    "bluetooth.lua.d/90-enable-all.lua": "",  # Bluetooth would end WirePlumber where logind is missing
    "wireplumber.conf.d/test.conf": "wireplumber.profiles = { main = { hardware.audio = disabled, "
    "hardware.bluetooth = disabled, hardware.video-capture = disabled } }\n",  # the same for version 0.5
}


class Key(NamedTuple):
    keysym: int
    is_down: bool
    modifiers: str
    """Those that were held before the event, such as "ctrl+shift", in the order ctrl, alt, super, shift."""


class Click(NamedTuple):
    button: int
    """1 is left, 2 middle and 3 right."""
    is_down: bool
    x: int
    """In logical pixels from the corner of the monitor."""
    y: int
    monitor: int


class Notification(NamedTuple):
    title: str
    body: str
    buttons: tuple[str, ...]


class Owner(Protocol):
    """The person at a GNOME desktop. Monitors are numbered from 0, and stand side by side from left to right."""

    async def is_asked(self) -> bool:
        """Return whether the portal's consent dialog is open."""

    async def agree(self, *, interaction: bool = True, remember: bool = True, window: bool = False) -> None:
        """Wait for the dialog, and share every monitor that may be chosen, or the window of `open_window`.

        Real GNOME's dialog is operated for up to two monitors, and for a window only if it offers nothing else.
        """

    async def cancel(self) -> None:
        """Wait for the dialog, and press Cancel."""

    async def remembered_token(self, app_id: str = "", *, remote_desktop: bool = True) -> str:
        """Return a restore token for all monitors and devices and the clipboard, as if the owner had once agreed."""

    async def press_stop(self) -> None:
        """Press the stop button in the top bar, which closes every session."""

    async def open_sessions(self) -> int:
        """Return a count of the sessions, which is 0 only if there is none."""

    async def lock(self) -> None: ...

    async def unlock(self) -> None: ...

    async def rotate(self, monitor: int = 0, quarters: int = 1) -> None:
        """Set a monitor's rotation; 0 quarters is upright."""

    async def switch(self, monitor: int, *, on: bool) -> None:
        """Switch a monitor on or off. One must stay on."""

    async def set_scale(self, scale: float, monitor: int = 0) -> None:
        """Set a monitor's scale. GNOME offers 1.25 for 1280×720, and 1.5 and 2 for 1920×1080."""

    async def set_layout(self, layouts: str, active: int = 0) -> None:
        """Set the keyboard layouts, such as "de" or "us,ru"."""

    async def move_pointer(self, x: float, y: float) -> None:
        """Move the owner's own mouse, in logical pixels of the whole desktop."""

    async def pointer(self) -> tuple[int, int]:
        """Return the pointer's position, in logical pixels of the whole desktop."""

    async def copy(self, data: bytes, mime_type: str = TEXT) -> None: ...

    async def clear_clipboard(self) -> None: ...

    async def paste(self, mime_type: str = TEXT) -> bytes | None:
        """Return the content of the clipboard, or None if it has none of this type."""

    async def show(self, picture: Image.Image | Colour, monitor: int = 0) -> None:
        """Fill a monitor with a colour, or with a picture, which is stretched unless it has the monitor's size."""

    async def open_window(self) -> None:
        """Open a window of WINDOW_SIZE and WINDOW_COLOUR."""

    async def close_window(self) -> None: ...

    async def screenshot(self) -> Image.Image: ...

    async def notifications(self) -> list[Notification]: ...

    async def find_button(self, label: str) -> tuple[int, int]:
        """Wait for a notification with this button, and return the button's centre, where any pointer can press it."""

    async def press_button(self, label: str) -> None:
        """Wait for a notification with this button, and press it."""

    async def dismiss_notifications(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Desktop:
    folder: Path
    """Holds `home`, `runtime`, and a log for each program."""
    env: dict[str, str]
    """The variables that place a process in this desktop's session."""
    owner: Owner
    version: Version = VERSIONS[DEFAULT]

    def enter(self, monkeypatch: "pytest.MonkeyPatch") -> None:
        """Place this process and its future children in the session."""
        monkeypatch.delenv("DISPLAY", raising=False)
        for name, value in self.env.items():
            monkeypatch.setenv(name, value)

    def typed(self) -> str:
        """Return the text that was typed, or pasted with Ctrl+V, Ctrl+Shift+V or Shift+Insert. Return gives "\\n"."""
        return "".join(text for (text,) in self._events("text"))

    def keys(self) -> list[Key]:
        return [Key(*event) for event in self._events("key")]

    def clicks(self) -> list[Click]:
        return [Click(*event) for event in self._events("click")]

    def scrolled(self) -> tuple[float, float]:
        """Return the sum of the wheel's steps, to the right and down."""
        events = self._events("scroll")
        return sum(x for x, _ in events), sum(y for _, y in events)

    def forget_input(self) -> None:
        (self.folder / "input.log").write_bytes(b"")

    @asynccontextmanager
    async def agreeing(self, **choices: bool) -> AsyncIterator[list[None]]:
        """Answer every dialog with `Owner.agree`. The list gets an item for each dialog, before it is answered."""
        dialogs = list[None]()

        async def answer() -> None:
            while True:
                if await self.owner.is_asked():
                    dialogs.append(None)
                    await self.owner.agree(**choices)
                await trio.sleep(0.1)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer)
            yield dialogs
            nursery.cancel_scope.cancel()

    def _events(self, kind: str) -> list[list[Any]]:
        *lines, _incomplete = (self.folder / "input.log").read_bytes().split(b"\n")
        return [event[1:] for event in map(json.loads, lines) if event[0] == kind]


@contextmanager
def session_folder() -> Iterator[Path]:
    """Create a session's directory. pytest's own have paths that are too long for a socket."""
    folder = Path(tempfile.mkdtemp(prefix="lucid-desktop-", dir="/tmp"))
    try:
        (folder / "runtime").mkdir(0o700)
        (folder / "home/.local/share/applications").mkdir(parents=True)
        (folder / "input.log").touch()
        for name, text in _WIREPLUMBER.items():
            (file := folder / "home/.config/wireplumber" / name).parent.mkdir(parents=True)
            file.write_text(text)
        yield folder
    except Exception as error:
        for log in sorted(folder.glob("*.log")):
            if tail := log.read_text(errors="replace")[-1500:].strip():
                error.add_note(f"--- the end of {log.name}\n{tail}")
        raise
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def session_variables(folder: Path, desktop: str) -> dict[str, str]:
    return {
        "DBUS_SESSION_BUS_ADDRESS": f"unix:path={folder}/runtime/bus",
        "WAYLAND_DISPLAY": "wayland-0",
        "XDG_CURRENT_DESKTOP": desktop,
        "XDG_DATA_HOME": f"{folder}/home/.local/share",
        "XDG_RUNTIME_DIR": f"{folder}/runtime",
        "XDG_SESSION_TYPE": "wayland",
    }


def with_variables(variables: dict[str, str], command: Sequence[str]) -> list[str]:
    return ["env", *(f"{name}={value}" for name, value in variables.items()), *command]
