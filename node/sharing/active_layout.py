"""Finds out which layout of the keymap is active. Wayland tells that only to the program that has the focus.

Source: GNOME Shell's keyboardManager.js and status/keyboard.js; KWin's org.kde.KeyboardLayouts.
"""

from collections.abc import Mapping
from typing import Any, Final

from pipeline.sources.portal.bus import Bus, PortalError
from pipeline.sources.portal.dialog import PATH, PREFIX, SERVICE

SETTINGS: Final = "org.gnome.desktop.input-sources"
IBUS: Final = "org.freedesktop.IBus"
LAYOUTS_PER_KEYMAP: Final = 3
"""GNOME loads this many of the owner's layouts at a time, followed by that of the locale."""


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
