"""Follows the keymap of a Wayland session, which a compositor also sends to programs without a window.

Source: wayland.xml (wl_seat, wl_keyboard).
"""

import os
import struct
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from node.sharing.input.layouts import Layouts
from node.sharing.input.wayland_input import SEAT
from pipeline.sources.wayland import WaylandSession
from pipeline.sources.x11.viewport import CaptureTarget

HAS_KEYBOARD: Final = 2
"""A capability of a seat."""
REPLY_S: Final = 10.0


class KeymapWatcher(WaylandSession):
    """A connection that receives each new keymap. All methods block, and may raise NoDisplayError or OSError."""

    wanted: Mapping[str, int] = {SEAT: 1}

    def __init__(self, path: str) -> None:
        self._seat = 0
        self._has_keyboard = False
        self._keyboards = list[int]()
        self._layouts: Layouts | None = None
        super().__init__(path, CaptureTarget("", ""))

    def layouts(self) -> Layouts | None:
        """Return the current layouts, or None if the compositor has sent no keymap that can be read."""
        self._round_trip()
        if self._layouts is None:  # a keyboard may have appeared just now
            self._round_trip()
        return self._layouts

    def _select_output(self, _portion: CaptureTarget) -> int:
        """Select no monitor: the keymap belongs to the whole session."""
        return 0

    def _begin(self) -> None:
        self._socket.settimeout(REPLY_S)
        if self._globals[SEAT]:
            self._seat = self._bind_global(SEAT, self._globals[SEAT][0])

    def _event(self, thing: int, opcode: int, body: bytes) -> None:
        match thing, opcode:
            case self._seat, 0:
                had_keyboard, self._has_keyboard = self._has_keyboard, bool(struct.unpack("=I", body)[0] & HAS_KEYBOARD)
                if self._has_keyboard and not had_keyboard:
                    self._keyboards.append(self._new())
                    self._send(self._seat, 1, struct.pack("=I", self._keyboards[-1]))
            case _, 0 if thing in self._keyboards:
                fd = self._files.pop(0)
                self._layouts = None
                with suppress(OSError, ValueError):
                    self._layouts = Layouts(os.pread(fd, struct.unpack("=II", body)[1], 0))
                os.close(fd)
            case _:
                super()._event(thing, opcode, body)
