"""A monitor of a wlroots compositor as a source of pictures."""

import numpy as np

from pipeline.sources.rectangles import Rect, paint
from pipeline.sources.source import Picture
from pipeline.sources.wayland import FORMATS, Compositor, SharedFrame
from pipeline.sources.x11.viewport import Area, CaptureTarget
from pipeline.sources.zones import Zones, locate_zones
from pipeline.video.tile_layer import Pixels


class WaylandScreen(Compositor):
    """A monitor of a Wayland session. See ScreenSource."""

    def __init__(self, path: str, part: CaptureTarget, zones: Zones = ()) -> None:
        super().__init__(path, part)
        self._zones = zones
        self._place_at_request = self._logical.get(self._output)
        self._taken = self._take()

    def grab(self, area: Area, *, whole: bool) -> Picture:  # noqa: ARG002 - the compositor reports every change
        """Return the compositor's latest copy. After a change of size, wait for a new one, which comes immediately."""
        is_new = False
        while (self.changed() and not is_new) or self._taken.shape[1::-1] != (self.area().width, self.area().height):
            self.wait()
            self._taken, is_new = self._take(), True
        return Picture(self._taken, None if is_new else ())

    def needs_polling(self) -> bool:
        """Return False: the compositor announces every change."""
        return False

    def is_dark(self, area: Area) -> bool:  # noqa: ARG002 - shared interface
        """Return False: a black frame from the compositor is the real content of the screen."""
        return False

    def _take(self) -> Pixels:
        """Copy the delivered frame with its zones covered, and request the next.

        If the monitor's mode or position has changed since the request, the frame may show either, so both are covered.
        """
        pixels, place = _upright_copy(self.frame()), self._logical.get(self._output)
        for logical in {self._place_at_request, place}:
            paint(pixels, locate_zones(self._zones, logical, Rect(0, 0, *pixels.shape[1::-1])))
        self._place_at_request = place
        self.request_frame()
        return pixels


def _upright_copy(frame: SharedFrame) -> Pixels:
    size, bits, is_rgb = FORMATS[frame.format]
    pixels: Pixels = np.ndarray((frame.height, frame.width, size), np.uint8, frame.data, 0, (frame.stride, size, 1))
    if (size, bits) != (4, 8):
        packed, pixels = pixels, np.full((frame.height, frame.width, 4), 255, np.uint8)
        for channel in range(3):  # the assignment keeps the low 8 bits
            pixels[..., channel] = (
                packed[..., channel] if bits == 8 else packed.view("<u4")[..., 0] >> (10 * channel + 2)
            )
    words = pixels.view(np.uint32)[::-1] if frame.is_flipped else pixels.view(np.uint32)
    words = words[:, ::-1] if frame.transform == 4 else np.rot90(words, -frame.transform)
    pixels = words.copy().view(np.uint8)
    if is_rgb:
        pixels[..., [0, 2]] = pixels[..., [2, 0]]
    return pixels
