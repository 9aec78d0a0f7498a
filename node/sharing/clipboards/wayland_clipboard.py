"""The clipboard of a Wayland session, for compositors that give windowless programs access to it, as wlroots does.

Source: wlr-data-control-unstable-v1.xml and ext-data-control-v1.xml.
"""

import os
import select
import struct
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from node.sharing.clipboards.clipboard import (
    MANAGER_S,
    PROGRAM_S,
    BlockingClipboard,
    Copy,
    preferred_type,
    size_limit,
    with_aliases,
)
from node.sharing.input.wayland_input import SEAT
from pipeline.sources.wayland import WaylandSession, pack_string, unpack_string
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.viewport import X_SESSION, CaptureTarget

CONTROLS: Final = ("zwlr_data_control_manager_v1", "ext_data_control_manager_v1")
"""Two names of one protocol. KWin has only the second since 6.5."""
OURS: Final = "application/x-lucid-guest"
"""A MIME type that marks our own offers."""
READ_BYTES: Final = 1 << 18


class _Selection(WaylandSession):
    """The clipboard selection of a Wayland session. The compositor also reports our own offers."""

    wanted: Mapping[str, int] = dict.fromkeys((SEAT, *CONTROLS), 1)

    def __init__(self, path: str) -> None:
        self._offers = dict[int, list[str]]()
        self._device = self._source = self._copied = 0
        self._offered = dict[str, bytes]()
        self._sources = set[int]()
        """Our offers that the compositor has not cancelled yet."""
        self.copies = 0
        self.is_unfetched = self.is_empty = False
        super().__init__(path, CaptureTarget("", ""))

    def _begin(self) -> None:
        control = next((name for name in CONTROLS if self._globals[name]), None)
        if not (control and self._globals[SEAT]):
            raise NoDisplayError(f"the compositor of {self._name} does not allow access to its clipboard: {X_SESSION}")
        seat, self._control = (self._bind_global(name, self._globals[name][0]) for name in (SEAT, control))
        self._device = self._new()
        self._send(self._control, 1, struct.pack("=II", self._device, seat))
        self._round_trip()
        self._copied = 0  # never share what was copied before the session

    def _select_output(self, _portion: CaptureTarget) -> int:
        """Select no monitor: the clipboard belongs to the whole session."""
        return 0

    def own(self, what: Mapping[str, bytes]) -> None:
        """Offer this content for pasting, under all equivalent type names."""
        self._offered, self._source = with_aliases(what), self._new()
        self._sources.add(self._source)
        self._send(self._control, 0, struct.pack("=I", self._source))
        for name in (*self._offered, OURS):
            self._send(self._source, 0, pack_string(name))
        self._send(self._device, 0, struct.pack("=I", self._source))
        self._round_trip()  # the paste keystroke comes over another connection and must not overtake this
        time.sleep(MANAGER_S)
        self._round_trip()
        self.is_unfetched = self._source in self._sources

    def withdraw(self) -> None:
        """Stop serving the offered content."""
        self._offered, self.is_empty = {}, True

    def poll(self, *, is_wanted: bool) -> list[Copy]:
        """Return the content copied since the last call, if `is_wanted`."""
        self._process_events(wait=False)
        copied = self._copied
        self._copied = 0
        kinds = self._offers.get(copied, [])
        kind = preferred_type(kinds)
        self.copies += bool(kinds) and OURS not in kinds
        if not is_wanted or kind is None or OURS in kinds:
            return []
        reading, writing = os.pipe()
        self._send(copied, 0, pack_string(kind), writing)
        os.close(writing)
        data = _read(reading, size_limit(kind))
        os.close(reading)
        return [(kind, data)]

    def _event(self, thing: int, opcode: int, body: bytes) -> None:
        match thing, opcode:
            case self._device, 0:
                self._offers[struct.unpack("=I", body)[0]] = []
            case self._device, 1:
                self._copied = struct.unpack("=I", body)[0]
                self.is_empty = not self._copied or (OURS in self._offers.get(self._copied, ()) and not self._offered)
                for former in [offer for offer in self._offers if offer != self._copied]:
                    del self._offers[former]
                    self._send(former, 1)
            case self._device, 3:  # the primary selection, which is never shared
                if self._offers.pop(primary := struct.unpack("=I", body)[0], None) is not None:
                    self._send(primary, 1)
            case self._source, 0:
                self.is_unfetched &= not self._give(self._offered.get(unpack_string(body), b""), self._files.pop(0))
            case _, 0 if thing in self._sources:  # a late request for an earlier paste
                os.close(self._files.pop(0))
            case _, 1 if thing in self._sources:  # it has been replaced
                self._sources.remove(thing)
                self._send(thing, 1)
                self.is_unfetched &= thing != self._source
            case _ if thing in self._offers:
                self._offers[thing].append(unpack_string(body))
            case _:
                super()._event(thing, opcode, body)

    def _give(self, data: bytes, fd: int) -> bool:
        """Write clipboard data to a program that is pasting, and return whether it took all of it."""
        os.set_blocking(fd, False)
        left = memoryview(data)
        until = time.monotonic() + PROGRAM_S
        with suppress(OSError):  # the program has stopped reading
            while left and select.select([], [fd], [], max(0.0, until - time.monotonic()))[1]:
                left = left[os.write(fd, left) :]
        os.close(fd)
        return not left


class WaylandClipboard(BlockingClipboard):
    """The clipboard of one Wayland session."""

    def __init__(self, path: str) -> None:
        """Connect to the compositor. Raises NoDisplayError."""
        super().__init__()
        self._selection = _Selection(path)

    def close(self) -> None:
        """Close the connection, which gives up the selection."""
        self._selection.close()

    def _fileno(self) -> int:
        return self._selection.fileno()

    def _own(self, what: Mapping[str, bytes]) -> None:
        self._selection.own(what)
        self._is_unfetched, self._is_empty = self._selection.is_unfetched, self._selection.is_empty

    def _withdraw(self) -> None:
        self._selection.withdraw()
        self._is_empty = True

    def _poll(self, *, is_wanted: bool) -> list[Copy]:
        news = self._selection.poll(is_wanted=is_wanted)
        self.copies, self._is_empty = self._selection.copies, self._selection.is_empty
        self._is_unfetched &= self._selection.is_unfetched
        return news


def _read(fd: int, most: int) -> bytes | None:
    """Read a program's clipboard data. Return None if it is too large or takes too long."""
    data = bytearray()
    until = time.monotonic() + PROGRAM_S
    while len(data) <= most and select.select([fd], [], [], max(0.0, until - time.monotonic()))[0]:
        if not (more := os.read(fd, READ_BYTES)):
            return bytes(data)
        data += more
    return None
