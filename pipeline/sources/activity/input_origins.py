"""Who caused each key or button press on a shared X display.

RECORD reports each XTEST request with its client, just before the event that it causes. The injector puts its guest's
number into a coordinate, which the server ignores for keys and buttons. Source: the RECORD and XTEST protocols.
"""

import struct
from collections.abc import Callable, Sequence
from typing import Final

from Xlib import X

from pipeline.sources.activity.audit_buffer import NOT_THROUGH_LUCID, UNKNOWN_ORIGIN

FAKE_INPUT: Final = 2
_REQUEST: Final = struct.Struct("=2xHBB18xH")
"""FakeInput's length in words, type, detail and x."""


class GuestSources:
    """The ways in which guests' input reaches an X display. They are set before the first guest connects."""

    def __init__(
        self, client: int | None = None, guests: Sequence[str] = (), device_user: Callable[[], str] = str
    ) -> None:
        self.client = client
        """The injector's connection, by the base of its resource IDs. Without one, no origin is known."""
        self.guests = guests
        """The injector's list of keys, which only grows. Numbers count from 1."""
        self.device_user = device_user
        """Returns the guest whose RDP client drives the display's only devices, or an empty string."""


class PressOrigins:
    """Follows one RECORD connection."""

    def __init__(self, sources: GuestSources) -> None:
        self._sources = sources
        self._keys = dict[int, str]()
        """The origin of each key that XTEST holds down, which is also that of its repeats."""
        self._button: str | None = None

    def note_requests(self, client: int, data: bytes) -> None:
        """Note a client's FakeInput requests."""
        guests = self._sources.guests if client == self._sources.client else ()
        while len(data) >= _REQUEST.size:
            words, kind, detail, number = _REQUEST.unpack_from(data)
            data = data[max(_REQUEST.size, 4 * words) :]
            origin = guests[number - 1] if 0 < number <= len(guests) else NOT_THROUGH_LUCID
            self._button = origin if kind == X.ButtonPress else None
            if kind == X.KeyPress:
                self._keys[detail] = origin
            elif kind == X.KeyRelease:
                self._keys.pop(detail, None)

    def origin_of(self, kind: int, detail: int) -> str:
        """Return the origin of the press that RECORD has just reported."""
        faked = self._keys.get(detail) if kind == X.KeyPress else self._button
        self._button = None
        if self._sources.client is None:
            return UNKNOWN_ORIGIN
        return faked or self._sources.device_user() or NOT_THROUGH_LUCID
