"""The state of the fake desktop: monitors, pointer, keyboard, clipboard, lock, notifications and the application."""

import json
import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import trio
from PIL import Image

from tests.desktops.desktop import BACKGROUND, TEXT, Colour, Size
from tests.desktops.fake.keyboard import Keyboard
from tests.desktops.fake.notifications import Notifications

_BUTTONS = {0x110: 1, 0x111: 3, 0x112: 2, 0x113: 8, 0x114: 9}
_PASTE = {(ord("v"), "ctrl"), (ord("V"), "ctrl"), (ord("v"), "ctrl+shift"), (ord("V"), "ctrl+shift"), (0xFF63, "shift")}


@dataclass(eq=False)
class Monitor:
    number: int
    mode: Size
    scale: float = 1.0
    quarters: int = 0
    is_on: bool = True
    x: int = 0
    content: Image.Image | Colour = BACKGROUND

    @property
    def pixels(self) -> Size:
        return self.mode[::-1] if self.quarters % 2 else self.mode

    @property
    def size(self) -> Size:
        """In logical pixels."""
        return round(self.pixels[0] / self.scale), round(self.pixels[1] / self.scale)

    @property
    def geometry(self) -> tuple[bool, int, Size]:
        return self.is_on, self.x, self.size

    def contains(self, x: float, y: float) -> bool:
        return self.is_on and 0 <= x - self.x < self.size[0] and 0 <= y < self.size[1]

    def picture(self) -> Image.Image:
        if isinstance(self.content, tuple):
            return Image.new("RGB", self.pixels, self.content)
        return self.content.convert("RGB").resize(self.pixels)


@dataclass(frozen=True)
class Selection:
    """The content of the clipboard. `holder` is the portal session that offers it, if any."""

    mime_types: Sequence[str]
    read: Callable[[str], Awaitable[bytes | None]]
    holder: object = None


@dataclass
class Listeners:
    picture: list[Callable[[], None]] = field(default_factory=list)
    pointer: list[Callable[[], None]] = field(default_factory=list)
    monitors: list[Callable[[], None]] = field(default_factory=list)
    keymap: list[Callable[[], None]] = field(default_factory=list)
    selection: list[Callable[[], None]] = field(default_factory=list)


def notify(listeners: Sequence[Callable[[], None]]) -> None:
    for listener in tuple(listeners):
        listener()


class Shell:
    def __init__(self, folder: Path, modes: Sequence[Size], notifications: Notifications) -> None:
        self.folder, self.notifications, self.on = folder, notifications, Listeners()
        self.monitors = [Monitor(number, mode) for number, mode in enumerate(modes)]
        self.keyboard = Keyboard("us", 0)
        self.pointer = (modes[0][0] / 2, modes[0][1] / 2)
        self.selection: Selection | None = None
        self.is_locked = False
        self._log = (folder / "input.log").open("a", buffering=1)
        self._pastes, self._pending_pastes = trio.open_memory_channel[None](math.inf)
        self.arrange()

    @property
    def lit(self) -> list[Monitor]:
        return [monitor for monitor in self.monitors if monitor.is_on]

    def arrange(self) -> None:
        x = 0
        for monitor in self.lit:
            monitor.x, x = x, x + monitor.size[0]
        self.move_pointer(*self.pointer)
        notify(self.on.monitors)

    def move_pointer(self, x: float, y: float) -> None:
        monitor = next((one for one in self.lit if x < one.x + one.size[0]), self.lit[-1])
        self.pointer = min(max(x, 0), monitor.x + monitor.size[0] - 1), min(max(y, 0), monitor.size[1] - 1)
        notify(self.on.pointer)

    def button(self, code: int, is_down: bool) -> None:
        if self.notifications.click(*self.pointer, is_down=is_down) or code not in _BUTTONS:
            return
        monitor = next(one for one in self.lit if one.contains(*self.pointer))
        self.log(
            "click", _BUTTONS[code], is_down, int(self.pointer[0] - monitor.x), int(self.pointer[1]), monitor.number
        )

    def key(self, code: int, is_down: bool) -> None:
        keysym, modifiers = self.keyboard.update(code, is_down)
        self.log("key", keysym, is_down, modifiers)
        if is_down and (keysym, modifiers) in _PASTE:
            self._pastes.send_nowait(None)
        elif is_down and modifiers in {"", "shift"} and (text := self.keyboard.text_of(keysym)):
            self.log("text", text)

    def select(self, selection: Selection | None) -> None:
        self.selection = selection
        notify(self.on.selection)

    async def paste(self, mime_type: str) -> bytes | None:
        if self.selection is None or mime_type not in self.selection.mime_types:
            return None
        return await self.selection.read(mime_type)

    async def run_application(self) -> None:
        """Paste on request. As in a real application, keys that follow do not wait for the clipboard's owner."""
        async for _ in self._pending_pastes:
            if data := await self.paste(TEXT) or await self.paste("text/plain"):
                self.log("text", data.decode(errors="replace"))

    def log(self, *event: object) -> None:
        self._log.write(json.dumps(event) + "\n")
