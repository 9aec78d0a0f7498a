"""The interface between the screen process and a window system: X11, wlroots or the desktop portal."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.viewport import Area
from pipeline.video.tile_layer import Pixels


class GrabError(NoDisplayError):
    """An area could not be grabbed. This is not a gap if the screen has just changed its size."""


class Picture(NamedTuple):
    """The whole recorded area, with everything covered that must be. It is valid until the source is used again."""

    pixels: Pixels
    """The upright picture. The array may be a view with any row stride."""
    damage: Sequence[Rect] | None = None
    """The parts that may differ from the previous picture, or None if any part may."""


class ScreenSource(Protocol):
    """A recorded part of a desktop. All methods may block, and may raise NoDisplayError, which starts a gap."""

    def identity(self) -> str:
        """Return the identity of the window or monitor for a later CaptureTarget."""

    def area(self) -> Area:
        """Return the current geometry. A different value starts a new segment."""

    def changed(self) -> bool:
        """Return whether the window system has reported a change since the last grab or the last call."""

    def change_fd(self) -> int | None:
        """Return a descriptor that becomes readable on the next change, or None if a change is already pending."""

    def needs_polling(self) -> bool:
        """Return whether changes are likely that `change_fd` does not announce."""

    def grab(self, area: Area, *, whole: bool) -> Picture:
        """Return the current picture. With `whole`, do not rely on reports that may be incomplete."""

    def is_dark(self, area: Area) -> bool:
        """Return whether the area is black because its content is unavailable."""

    def close(self) -> None:
        """Release the connections and buffers."""
