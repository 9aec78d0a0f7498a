"""Protocol negotiation with multistream-select 1.0, for both sides and without I/O.

The initiator does not wait for a round trip: it sends the header, the protocol name and its first data together, and
checks the response when it arrives. The responder reads proposals until it supports one. Line length and the number of
proposals are bounded.

Source: multiformats/multistream-select; libp2p/specs connections/README.md.
"""

from collections.abc import Container
from typing import Final

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from node.libp2p.framing import Frames, prefix_length

LINE_BYTES_MAX: Final = 256
PROPOSALS_MAX: Final = 16
"""js-libp2p proposes three gossipsub versions at once, and no implementation proposes many more."""

HEAD: Final = prefix_length(b"/multistream/1.0.0\n")
REFUSED: Final = prefix_length(b"na\n")


class UnsupportedProtocolError(LucidError):
    """The other end does not support the proposed protocol."""


def proposal(protocol: str) -> bytes:
    """Return the bytes that the initiator sends first."""
    return HEAD + prefix_length(protocol.encode() + b"\n")


class NegotiationInitiator:
    """The initiator's side of a negotiation, waiting for the response."""

    def __init__(self, protocol: str) -> None:
        self._expected = [b"/multistream/1.0.0\n", protocol.encode() + b"\n"]
        self._lines = Frames(LINE_BYTES_MAX)

    def feed(self, data: bytes) -> bytes | None:
        """Consume bytes. Return the data after the response once that is complete, and None until then.

        Raises UnsupportedProtocolError or MalformedError.
        """
        self._lines.feed(data)
        while self._expected:
            line = self._lines.pop()
            if line is None:
                return None
            if line == b"na\n":
                raise UnsupportedProtocolError(self._expected[-1].decode().rstrip())
            if line != self._expected.pop(0):
                raise MalformedError("the peer confirmed a protocol that was not proposed")
        return self._lines.rest()


class NegotiationResponder:
    """The responder's side of a negotiation. `chosen` is set once a supported protocol has been proposed."""

    def __init__(self, offered: Container[str]) -> None:
        self.chosen: str | None = None
        self._offered = offered
        self._lines = Frames(LINE_BYTES_MAX)
        self._greeted = False
        self._proposals = 0

    def feed(self, data: bytes) -> tuple[bytes, bytes]:
        """Consume bytes. Return the response to send and any data after the negotiation. Raises MalformedError."""
        self._lines.feed(data)
        answer = b""
        while self.chosen is None and (line := self._lines.pop()) is not None:
            if not self._greeted:
                if line != b"/multistream/1.0.0\n":
                    raise MalformedError("the stream does not begin with multistream-select")
                self._greeted = True
                answer += HEAD
                continue
            self._proposals += 1
            if self._proposals > PROPOSALS_MAX:
                raise MalformedError(f"over {PROPOSALS_MAX} proposals on a stream")
            name = line[:-1].decode("ascii", "replace") if line.endswith(b"\n") else ""
            if name in self._offered:
                self.chosen = name
                answer += prefix_length(line)
            else:
                answer += REFUSED
        return answer, b"" if self.chosen is None else self._lines.rest()
