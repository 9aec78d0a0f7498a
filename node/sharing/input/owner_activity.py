"""Detects when the owner of an X display uses the physical mouse or keyboard.

Only the time of the last event, the number of clicks and the keys that are currently down are stored. Source: the X
Input Extension 2.2 (raw events).
"""

import socket
import struct
import threading
import time
from contextlib import suppress
from typing import Final

from Xlib import error
from Xlib.ext import ge, xinput

from pipeline.sources.x11.display import open_display

QUIET_S: Final = 1.0
"""The owner has priority for this long after each event."""
HELD_S: Final = 10.0
"""The owner's priority while a key or button is held, which produces no events. After that it counts as stuck."""
GUEST_DEVICES: Final = ("XTEST", "xrdpKeyboard", "xrdpMouse")
"""Parts of the names of the devices through which guests work."""
_WHEEL_BUTTONS: Final = range(4, 8)
_EVENTS: Final = (
    xinput.RawKeyPressMask
    | xinput.RawKeyReleaseMask
    | xinput.RawButtonPressMask
    | xinput.RawButtonReleaseMask
    | xinput.RawMotionMask
)


class OwnerActivity:
    """A thread that watches the physical input devices of one display."""

    def __init__(self, display: str) -> None:
        """Connect to the display and start the thread. Raises NoDisplayError."""
        self._display = connection = open_display(display)
        self.clicks = 0
        """How often the owner has pressed a button, not counting the wheel."""
        self._until = 0.0
        self._down = set[tuple[int, int]]()
        self._guests = set[int]()
        self._thread = threading.Thread(target=self._watch, name="owner activity", daemon=True)
        if connection.has_extension(xinput.extname):
            # From version 2.1 on, raw events also arrive while a menu or a drag grabs the device.
            opcode = connection.display.get_extension_major(xinput.extname)
            xinput.XIQueryVersion(display=connection.display, opcode=opcode, major_version=2, minor_version=2)
            masks = [(xinput.AllMasterDevices, _EVENTS), (xinput.AllDevices, xinput.HierarchyChangedMask)]
            connection.screen().root.xinput_select_events(masks)
            self._list_devices()
            self._thread.start()

    @property
    def is_active(self) -> bool:
        """Whether the owner's recent mouse or keyboard use overrides guest input. Does not block."""
        return time.monotonic() < self._until

    def close(self) -> None:
        """Stop watching the input devices."""
        with suppress(OSError):
            self._display.display.socket.shutdown(socket.SHUT_RDWR)
        if self._thread.is_alive():
            self._thread.join()
        with suppress(error.ConnectionClosedError, OSError):
            self._display.close()

    def _list_devices(self) -> None:
        devices = self._display.xinput_query_device(xinput.AllDevices).devices
        self._guests = {device.deviceid for device in devices if any(part in device.name for part in GUEST_DEVICES)}
        self._down.clear()

    def _watch(self) -> None:
        with suppress(error.ConnectionClosedError, OSError):
            while True:
                event = self._display.next_event()
                if event.type != ge.GenericEventCode:
                    continue
                if event.evtype == xinput.HierarchyChanged:
                    self._list_devices()
                    continue
                detail, source = struct.unpack_from("=6xIH", event.data)
                if source not in self._guests:
                    self._note(event.evtype, (source, detail))

    def _note(self, kind: int, key: tuple[int, int]) -> None:
        if not self.is_active:
            self._down.clear()
        if kind in {xinput.RawKeyPress, xinput.RawButtonPress}:
            self._down.add(key)
        elif kind != xinput.RawMotion:
            self._down.discard(key)
        self._until = time.monotonic() + (HELD_S if self._down else QUIET_S)
        self.clicks += kind == xinput.RawButtonPress and key[1] not in _WHEEL_BUTTONS
