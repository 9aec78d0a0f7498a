"""What a recording asks the desktop portal for."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from pipeline.sources.rectangles import Rect

Connectors = Mapping[str, Rect]
"""The monitors' places in the desktop's logical coordinates, by their names, such as HDMI-1."""


async def _no_connectors() -> Connectors:
    return {}


@dataclass(frozen=True, slots=True)
class PortalOptions:
    """What to ask the desktop for."""

    address: str
    """The D-Bus address of the session bus."""
    is_shared: bool = False
    """Whether to ask for the keyboard, the pointer and the clipboard too, and to keep the screen from idling."""
    window: bool = False
    """Whether the owner picks one window. It never comes with input, which would follow the focus to other windows."""
    monitor: str = ""
    """The only monitor to record of those that the owner shares: its name, or its number from the left."""
    token_file: Path | None = None
    choose_again: bool = False
    """Whether to ignore the remembered consent."""
    applications: Path | None = None
    """The user's directory of desktop entries."""
    connectors: Callable[[], Awaitable[Connectors]] = _no_connectors
    notify: Callable[[str], None] = lambda _message: None
    """Called with what the owner needs to know."""
