"""Estimates from a few rows how a large part of the screen has changed, so that encoding it can take less time."""

from typing import Final

import numpy as np

from pipeline.video.tile_layer import Pixels

_ROW_STEP: Final = 13
"""The distance between the examined rows. It is a prime, so that they do not all fall between lines of text."""
_EDGE: Final = 12
"""The step between neighbouring pixels that the encoder's quantiser begins to preserve."""
_SMOOTH_SHARE: Final = 0.005
_PROBE: Final = (4, 48)
"""The rows and columns of a piece that is searched for in the previous picture."""
_PROBES: Final = 3


class Difference:
    """The difference between two pictures of one size."""

    def __init__(self, new: Pixels, old: Pixels) -> None:
        self._new, self._old = new, old
        green = np.subtract(new[::_ROW_STEP, :, 1], old[::_ROW_STEP, :, 1], dtype=np.int16)
        self._edges = np.abs(green[:, 1:] - green[:, :-1]) > _EDGE

    @property
    def is_smooth(self) -> bool:
        """Whether the difference has so few edges that it is cheap to encode, whatever may have moved."""
        return bool(np.count_nonzero(self._edges) <= _SMOOTH_SHARE * self._edges.size)

    def scrolled_by(self) -> int:
        """Guess how many rows further down the new picture's content was in the old one. Return 0 if it was not."""
        edges = np.flatnonzero(self._edges)
        rows, columns = _PROBE
        for probe in range(1, _PROBES + 1) if edges.size else ():
            row, left = divmod(int(edges[edges.size * probe // (_PROBES + 1)]), self._edges.shape[1])
            top, strip = row * _ROW_STEP, slice(left, left + columns)
            piece = self._new[top : top + rows, strip]
            if (piece != piece[0, 0]).any():  # a blank piece would match anywhere
                found, offset = divmod(self._old[:, strip].tobytes().find(piece.tobytes()), piece[0].size)
                if found >= 0 and not offset:
                    return int(found - top)
        return 0
