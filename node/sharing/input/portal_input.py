"""Input injection through the RemoteDesktop portal, as GNOME and KDE Plasma require on Wayland.

The portal goes on accepting input when its video has stopped, so every event is checked against the live picture.
Source: org.freedesktop.portal.RemoteDesktop.

Wayland tells only the program that has the focus which layout is active, so the desktop is asked instead. Source: GNOME
Shell's keyboardManager.js and status/keyboard.js; KWin's org.kde.KeyboardLayouts.
"""

import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, Final, Literal, NamedTuple, TypeVar

import trio

from node.sharing.input.events import DesktopState, InputRefusedError
from node.sharing.input.injector import InputCounter, InputInjector, ignore_input
from node.sharing.input.layouts import MODIFIERS, Layouts, Stroke
from node.sharing.input.wayland_input import BUTTONS, WHEEL
from node.sharing.input.wayland_keymap import KeymapWatcher
from pipeline.sources.portal.bus import Bus, PortalError
from pipeline.sources.portal.dialog import BACK_END, PATH, PREFIX, SERVICE
from pipeline.sources.portal.layout import PortalStream
from pipeline.sources.portal.session import PortalSession
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.monitors import Monitor

T = TypeVar("T")
BackEnd = Literal["gnome", "kde", "other"]

REST_S: Final = 0.5
"""After this long without a guest's movement, the owner may have moved the pointer."""

NOT_IN_LAYOUT: Final = "the owner's keyboard layout has no key for a character, so paste such text instead"
NO_LAYOUT: Final = "the owner's keyboard layout cannot be read"
UNKNOWN_LAYOUT: Final = "the owner's desktop does not reveal which layout is active, so paste such text instead"
REFUSED: Final = "the owner's desktop refused the input"
SETTINGS: Final = "org.gnome.desktop.input-sources"
IBUS: Final = "org.freedesktop.IBus"
LAYOUTS_PER_KEYMAP: Final = 3
"""GNOME loads this many of the owner's layouts at a time, followed by that of the locale."""
PLASMA_STEP: Final = 10
"""Plasma passes steps of the wheel on as a distance, of which programs take this much for one step.

Source: xdg-desktop-portal-kde's requestPointerAxisDiscrete; Qt's qwaylandinputdevice.cpp.
"""


async def find_back_end(bus: Bus) -> BackEnd:
    """Return the desktop whose portal back end is running."""
    if await bus.is_running(f"{BACK_END}.gnome"):
        return "gnome"
    return "kde" if await bus.is_running(f"{BACK_END}.kde") else "other"


async def active_layout(bus: Bus, *, is_gnome: bool) -> int | None:
    """Return the number of the active layout, starting at 0, or None if the desktop does not reveal it."""
    try:
        if not is_gnome:
            return int((await bus.call("org.kde.keyboard", "/Layouts", "org.kde.KeyboardLayouts.getLayout"))[0])
        (schemas,) = await bus.call(SERVICE, PATH, f"{PREFIX}Settings.ReadAll", "as", [SETTINGS])
        has_ibus = await bus.is_running(IBUS)
    except PortalError:
        return None
    settings = {name: value for name, (_, value) in schemas.get(SETTINGS, {}).items()}
    return layout_in_settings(settings, has_ibus=has_ibus)


def layout_in_settings(settings: Mapping[str, Any], *, has_ibus: bool) -> int | None:
    """Return the active layout according to GNOME's settings, which list the input sources by their last use."""
    if "sources" not in settings:
        return None
    sources = list(dict.fromkeys(settings["sources"]))
    if len(sources) <= 1:
        return 0
    if settings.get("per-window") or not has_ibus:  # the shell does not store every switch then
        return None
    number = next((sources.index(source) for source in settings.get("mru-sources", ()) if source in sources), 0)
    if number and any(kind != "xkb" for kind, _ in sources[: number + 1]):  # an input method may share a layout
        return None
    return number % LAYOUTS_PER_KEYMAP


class _StreamPixel(NamedTuple):
    """A pixel of a stream."""

    stream: PortalStream
    x: int
    y: int


class PortalInputInjector(InputInjector):
    """Injects input into the monitors of a portal session. Create it in trio, and call it from other threads."""

    needs_video = True

    def __init__(
        self, portal: PortalSession, keymap: KeymapWatcher, back_end: BackEnd, count: InputCounter = ignore_input
    ) -> None:
        super().__init__(count)
        self._portal = portal
        self._keymap = keymap
        self._is_gnome, self._is_plasma = back_end == "gnome", back_end == "kde"
        self._trio = trio.lowlevel.current_trio_token()
        self._layouts: Layouts | None = None
        self._active: int | None = None
        """The keymap and the number of its active layout. The number is read again for each run of keys."""
        self._back_end = back_end
        self._is_cancelling = False
        self._reached: _StreamPixel | None = None
        self._moved_at = 0.0
        self._modifiers = dict[int, ExitStack]()
        """Releases the modifiers of each button that is down."""

    def monitors(self) -> list[Monitor]:
        """List the shared monitors with their places in the picture, or none if there is only one."""
        rects = self._stream_rects()
        return [
            Monitor(stream.name or str(number), rect.left, rect.top, *rect.size, number == 1)
            for number, (stream, rect) in enumerate(rects if len(rects) > 1 else (), 1)
        ]

    def close(self) -> None:
        """Cancel a drag."""
        self.cancel()

    def _observe(self) -> DesktopState:
        # The portal confirms an event before passing it on, so input would pile up before a halted desktop.
        is_responding = self._in_trio(self._ping_back_end)
        try:
            self._layouts = self._keymap.layouts()
        except TimeoutError:
            is_responding = False
        except (NoDisplayError, OSError):
            self._layouts = None
        return DesktopState(is_visible=is_responding and self._portal.is_live, is_settled=self._has_focus_had_time())

    async def _ping_back_end(self) -> bool:
        try:
            if self._back_end != "other" and self._portal.is_live:
                await self._portal.bus.call(f"{BACK_END}.{self._back_end}", PATH, "org.freedesktop.DBus.Peer.Ping")
        except PortalError as problem:
            return bool(problem.name)  # a refusal is an answer too
        return True

    def _give_up(self) -> None:
        self._active = None
        while self._modifiers:
            self._modifiers.popitem()[1].close()

    # ------------------------------------------------------------------ keyboard

    def _stroke(self, keysym: int, modifiers: str, coming: Sequence[int]) -> bool:
        strokes, problem = self._find(keysym, modifiers)
        if not strokes:
            # Pasting is no substitute: its shortcut depends on the focused program, which the portal does not reveal.
            raise InputRefusedError(problem)
        self._check_stall()
        if not all(map(self._press, strokes)):
            raise InputRefusedError(REFUSED)
        if modifiers or not coming:  # a shortcut can switch the layout
            self._active = None
        return True

    def _find(self, keysym: int, modifiers: str) -> tuple[tuple[Stroke, ...], str]:
        """Return the strokes for a keysym, and the reason to report if there are none."""
        if (layouts := self._layouts or self._read_layouts()) is None:
            return (), NO_LAYOUT
        choices = layouts.strokes(keysym, modifiers, by_code=self._is_plasma)
        if len(set(choices)) == 1:
            return choices[0], NOT_IN_LAYOUT
        if self._active is None:
            self._active = self._in_trio(partial(active_layout, self._portal.bus, is_gnome=self._is_gnome))
        if self._active is None or self._active >= len(choices):
            return (), UNKNOWN_LAYOUT
        return choices[self._active], NOT_IN_LAYOUT

    def _read_layouts(self) -> Layouts | None:
        with suppress(NoDisplayError, OSError):
            self._layouts = self._keymap.layouts()
            if self._layouts is None:  # a desktop without a keyboard gets one, and a keymap, with our first key
                self._press(Stroke(MODIFIERS["s"], False, ()))
                self._layouts = self._keymap.layouts()
        return self._layouts

    def _press(self, stroke: Stroke) -> bool:
        with self._holding(stroke.held) as is_held:
            if not (is_held and self._send_key(stroke, is_down=True)):
                return False
            self._send_key(stroke, is_down=False)
        return True

    @contextmanager
    def _holding(self, keysyms: Iterable[int]) -> Iterator[bool]:
        """Hold modifier keys during the block, and yield whether all of them are down."""
        wanted = list(map(self._modifier_key, keysyms))
        down = [key for key in wanted if self._send_key(key, is_down=True)]
        yield down == wanted
        for key in reversed(down):
            self._send_key(key, is_down=False)

    def _modifier_key(self, keysym: int) -> Stroke:
        strokes = self._find(keysym, "")[0] if self._is_plasma else ()
        return strokes[0] if strokes and not strokes[0].held else Stroke(keysym, False, ())

    def _send_key(self, stroke: Stroke, *, is_down: bool) -> bool:
        method = "NotifyKeyboardKeycode" if stroke.is_code else "NotifyKeyboardKeysym"
        return self._notify(method, "iu", stroke.key, int(is_down), is_release=not is_down)

    # ------------------------------------------------------------------ pointer

    def _point(self, x: int, y: int) -> None:
        is_resting = time.monotonic() - self._moved_at > REST_S and not self._pressed
        if not self._go(x, y, None if is_resting else self._reached) and self._pressed:
            raise InputRefusedError(REFUSED)

    def _abort_drag(self) -> None:
        self._is_cancelling = True
        try:
            super()._abort_drag()
        finally:
            self._is_cancelling = False

    def _go(self, x: int, y: int, start: _StreamPixel | None) -> bool:
        """Move the pointer to a pixel of the picture, and return whether it arrived. `start` is its known position."""
        self._reached = None
        if rects := self._stream_rects():
            target = _nearest(rects, x, y)
            if self._reach(target, start):
                self._reached, self._moved_at = target, time.monotonic()
        return self._reached is not None

    def _reach(self, target: _StreamPixel, start: _StreamPixel | None) -> bool:
        """Move the pointer to a pixel of a stream, and return whether the portal took every motion.

        The portal has an absolute motion, which some desktops misplace, and a relative one, which all apply correctly
        but which needs a known start. This takes the absolute motion as far as the desktop gets it right, and the
        relative one for the rest. Plasma 5 is right on only one monitor, and GNOME only within a scaled monitor's
        logical size. `start` is where the pointer is known to be, if anywhere.
        """
        stream, x, y = target
        assert stream.rect is not None
        pixels = stream.rect.size
        width, height = stream.size or pixels
        per_x, per_y = width / pixels[0], height / pixels[1]  # logical units for each pixel
        jump = partial(self._notify, "NotifyPointerMotionAbsolute", "udd", stream.node)
        origin = self._portal.pointer_origin
        if origin and origin.node != stream.node:
            if start is not None and start.stream == stream:
                return self._notify("NotifyPointerMotion", "dd", (x - start.x) * per_x, (y - start.y) * per_y)
            left, top = stream.position or (0, 0)
            return self._reach_from(origin, left + x * per_x, top + y * per_y)
        if not self._is_gnome:
            return jump(x * per_x, y * per_y)
        # Mutter takes the stream's pixels, but the portal refuses those beyond the logical size of a scaled monitor.
        # The rest of the way is a relative motion, which is in logical units.
        near = _StreamPixel(stream, min(x, width - 1), min(y, height - 1))
        if near == target or start is None or start.stream != stream:
            if not jump(float(near.x), float(near.y)):
                return False
            start = near
        if start == target:
            return True
        return self._notify("NotifyPointerMotion", "dd", (x - start.x) * per_x, (y - start.y) * per_y)

    def _reach_from(self, origin: PortalStream, x: float, y: float) -> bool:
        """Move the pointer to a logical position by way of another monitor's centre, which is no active corner."""
        if (rect := origin.logical) is None:
            return False
        right, down = (float(length // 2) for length in rect.size)
        return self._notify("NotifyPointerMotionAbsolute", "udd", origin.node, right, down) and self._notify(
            "NotifyPointerMotion", "dd", x - rect.left - right, y - rect.top - down
        )

    def _is_on_target(self) -> bool:
        """Put the pointer where the guest aims, even after a refused movement or one by the owner."""
        return self._aim is None or bool(self._pressed) or self._go(*self._aim, None)

    def _roll(self, down: int, right: int) -> None:
        for axis, steps in enumerate((down, right)):
            if steps:
                self._require("NotifyPointerAxisDiscrete", "ui", axis, steps * (PLASMA_STEP if self._is_plasma else 1))

    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        if not down:
            if number in BUTTONS:
                self._require("NotifyPointerButton", "iu", BUTTONS[number], 0, is_release=True)
            self._modifiers.pop(number, ExitStack()).close()
        elif number not in self._modifiers:
            if not self._is_on_target():
                raise InputRefusedError(REFUSED)
            self._check_stall()
            self._active = None  # a click can switch the layout
            # They stay down with the button, because programs also look at the modifiers of the release.
            held = self._modifiers[number] = ExitStack()
            keysyms = [keysym for letter, keysym in MODIFIERS.items() if letter in modifiers]
            if not held.enter_context(self._holding(keysyms)):
                raise InputRefusedError(REFUSED)
            if number in WHEEL:
                self._roll(*WHEEL[number])
            else:
                self._require("NotifyPointerButton", "iu", BUTTONS[number], 1)

    def _stream_rects(self) -> list[tuple[PortalStream, Rect]]:
        return [(stream, stream.rect) for stream in self._portal.streams if stream.rect is not None]

    # ------------------------------------------------------------------ the portal

    def _require(self, method: str, signature: str, *args: Any, is_release: bool = False) -> None:
        if not self._notify(method, signature, *args, is_release=is_release):
            raise InputRefusedError(REFUSED)

    def _notify(self, method: str, signature: str, *args: Any, is_release: bool = False) -> bool:
        """Send one event, and return whether the portal took it. Without a live picture, input is only ended."""

        async def send() -> bool:
            for _ in range(2):  # GNOME occasionally refuses a valid event
                if not (is_release or self._is_cancelling or self._portal.is_live):
                    break
                try:
                    await self._portal.call("RemoteDesktop", method, f"a{{sv}}{signature}", {}, *args)
                except PortalError as problem:
                    if not problem.name:  # there was no answer, so it may have been played
                        break
                else:
                    return True
            return False

        return self._in_trio(send)

    def _in_trio(self, act: Callable[[], Awaitable[T]]) -> T:
        return trio.from_thread.run(act, trio_token=self._trio)


def _nearest(rects: list[tuple[PortalStream, Rect]], x: int, y: int) -> _StreamPixel:
    """Return the stream's pixel that is nearest to a pixel of the picture, which may lie between the monitors."""
    candidates = list[tuple[int, _StreamPixel]]()
    for stream, rect in rects:
        inside_x = max(rect.left, min(x, rect.right - 1))
        inside_y = max(rect.top, min(y, rect.bottom - 1))
        position = _StreamPixel(stream, inside_x - rect.left, inside_y - rect.top)
        candidates.append((abs(x - inside_x) + abs(y - inside_y), position))
    return min(candidates, key=lambda entry: entry[0])[1]
