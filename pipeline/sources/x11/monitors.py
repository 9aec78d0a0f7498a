"""Lists the monitors of an X display and selects one by name or number."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from pipeline.sources.x11.display import NoDisplayError


class Monitor(NamedTuple):
    """A monitor and its position on the screen."""

    name: str
    x: int
    y: int
    width: int
    height: int
    is_primary: bool


def monitors(connection: Any) -> list[Monitor]:
    """List the current monitors of a display."""
    if not connection.query_extension("RANDR"):
        return []
    return [
        Monitor(
            connection.get_atom_name(monitor.name),
            monitor.x,
            monitor.y,
            monitor.width_in_pixels,
            monitor.height_in_pixels,
            bool(monitor.primary),
        )
        for monitor in connection.screen().root.xrandr_get_monitors().monitors
    ]


def is_xwayland(connection: Any) -> bool:
    """Recognise Xwayland by its extension or, before version 23.1, by the names of its monitors."""
    names = (monitor.name for monitor in monitors(connection))
    return bool(connection.query_extension("XWAYLAND")) or any(name.startswith("XWAYLAND") for name in names)


def select_monitor(known: Sequence[Monitor], wanted: str, display: str) -> Monitor:
    """Select a monitor by name, by number starting at 1, or as "primary". Raises NoDisplayError with the choices."""
    if wanted == "primary" and known:
        return next(
            (monitor for monitor in known if monitor.is_primary), known[0]
        )  # without a primary, the first has the panel
    named = [monitor for monitor in known if monitor.name == wanted] or [
        monitor for monitor in known if monitor.name.lower() == wanted.lower()
    ]
    matches = named or [monitor for number, monitor in enumerate(known, 1) if wanted == str(number)]
    if len(matches) == 1:
        return matches[0]
    if matches:
        names = ", ".join(monitor.name for monitor in matches)
        raise NoDisplayError(
            f"{len(matches)} monitors match “{wanted}” on {display}: {names}; give --monitor the exact name"
        )
    there = ", ".join(
        f"{number} {monitor.name} ({monitor.width}×{monitor.height})" for number, monitor in enumerate(known, 1)
    )
    raise NoDisplayError(f"{display} has no monitor “{wanted}”; available: {there or 'none'}")
