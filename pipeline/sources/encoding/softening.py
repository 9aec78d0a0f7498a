"""Fits large changes to a slow guest's link: they are encoded soft at first, and sharp in steps afterwards.

A page of text takes 1.5 s at 1 Mbit/s, and the echo of every key waits behind it. Averaged over squares, it takes a
seventh of that. The encoder has one quantiser for a whole segment, so its input is changed instead.
"""

from typing import Final

import numpy as np

from pipeline.video.tile_layer import Pixels

SHARP_S: Final = 0.7
"""The longest time for which a sharp change may occupy the link. A 720p page at 4 Mbit/s is well within it."""
CONGESTED_BYTES: Final = 3_000
"""The largest sharp change while frames queue: a line of text. A lower frame rate does not make scrolling smaller."""
SPARE_SHARE: Final = 0.7
"""The share of the link that sharpening and tiles may use."""
CELL_BYTES: Final = 50
"""The usual encoded size of a cell of text."""
SQUARE: Final = 4
"""The side of H.264's transform, which encodes a flat square as one number."""
_ROW_STEP: Final = 13
_EDGE: Final = 12
_EDGE_BYTES: Final = 1.1


def estimate_bytes(luma: Pixels) -> float:
    """Estimate the encoded size of a picture from its edges, as measured for text."""
    rows = luma[::_ROW_STEP].astype(np.int16)
    return float(np.count_nonzero(np.abs(rows[:, 1:] - rows[:, :-1]) > _EDGE) * _ROW_STEP * _EDGE_BYTES)


def soften(luma: Pixels) -> None:
    """Replace each whole square of a picture by its mean."""
    height, width = (side - side % SQUARE for side in luma.shape)
    rows = luma[:height, :width].reshape(height // SQUARE, SQUARE, width).sum(1, np.uint16)
    means = (np.add.reduce([rows[:, column::SQUARE] for column in range(SQUARE)]) // SQUARE**2).astype(np.uint8)
    luma[:height, :width] = means.repeat(SQUARE, 1).repeat(SQUARE, 0)
