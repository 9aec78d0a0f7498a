"""The screen process's end of its socket to the recorder, which holds the portal session (see `feed`).

Each packet is one JSON object:

    to the recorder   {"open": N}                      request the streams; N is a new number each time
                      {"places": [RECT] or null}       the streams are recorded at these places, or no longer
                      {"frozen": REASON}               the desktop's session is useless and must be replaced
    to the process    {"open": N, "streams": [...], "is_window": BOOL}, with a descriptor
                      {"open": N, "refused": REASON}   the streams are not available, or no longer
"""

import json
import os
import socket
import time
from contextlib import suppress
from typing import Any, Final, NamedTuple

from pipeline.sources.portal.layout import PortalStream
from pipeline.sources.x11.display import NoDisplayError

PACKET_BYTES: Final = 1 << 16
FIRST_PICTURE_S: Final = 8.0
"""How long the desktop may take to send the first picture of every stream."""


class StreamOffer(NamedTuple):
    """The streams of the desktop's current session."""

    fd: int
    """A new connection to PipeWire that can see only these streams."""
    streams: list[PortalStream]
    is_window: bool


class RecorderLink:
    """One use of the socket, from a request for the streams until they are lost."""

    def __init__(self, fd: int) -> None:
        self._socket = socket.socket(fileno=os.dup(fd))
        self._number = time.monotonic_ns()

    def fileno(self) -> int:
        """Return the descriptor that becomes readable when the recorder withdraws the streams."""
        return self._socket.fileno()

    def request(self) -> StreamOffer:
        """Ask for the streams. Raises NoDisplayError with the reason why there are none."""
        self.send(open=self._number)
        while (answer := self.receive()) is None:
            pass
        return answer

    def receive(self) -> StreamOffer | None:
        """Read one packet, and ignore it if it concerns an earlier request. Raises NoDisplayError for a refusal."""
        data, fds = b"", list[int]()
        with suppress(ConnectionError):
            data, fds, _, _ = socket.recv_fds(self._socket, PACKET_BYTES, 1)
        if not data:
            raise NoDisplayError("the recorder has closed the portal session")
        packet = json.loads(data)
        if packet["open"] != self._number:
            return None
        if "refused" in packet:
            raise NoDisplayError(packet["refused"])
        streams = [PortalStream(node, _pair(position), _pair(size)) for node, position, size in packet["streams"]]
        return StreamOffer(fds[0], streams, packet["is_window"])

    def send(self, **packet: Any) -> None:
        """Send a packet. If the recorder has gone, `receive` says so."""
        with suppress(ConnectionError):
            self._socket.send(json.dumps(packet).encode())

    def close(self) -> None:
        """End this use of the socket."""
        self._socket.close()


def _pair(numbers: list[int] | None) -> tuple[int, int] | None:
    return None if numbers is None else (numbers[0], numbers[1])
