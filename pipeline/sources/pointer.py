"""Draws the mouse pointer into a picture that does not contain it."""

from typing import NamedTuple

import numpy as np

from pipeline.sources.rectangles import Rect
from pipeline.video.tile_layer import Pixels


class PointerShape(NamedTuple):
    """The pointer's image with premultiplied alpha, and the position of its tip in that image."""

    pixels: Pixels
    x: int
    y: int

    def rect_at(self, x: int, y: int) -> Rect:
        """Return the rectangle that the image covers when the tip is at x, y."""
        height, width = self.pixels.shape[:2]
        return Rect(0, 0, width, height).moved(x - self.x, y - self.y)

    def draw(self, picture: Pixels, x: int, y: int) -> None:
        """Blend the image into a picture, in place."""
        rect = self.rect_at(x, y)
        visible = rect.within(Rect(0, 0, picture.shape[1], picture.shape[0]))
        if not visible.is_empty:
            image = self.pixels[visible.moved(-rect.left, -rect.top).slices].astype(np.uint16)
            under = picture[visible.slices][..., :3]
            under[:] = np.minimum(image[..., :3] + (under * (255 - image[..., 3:]) + 127) // 255, 255)
