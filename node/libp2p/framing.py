"""Frames prefixed with their length as an unsigned varint, as used by gossipsub and kad-dht.

Source: multiformats/unsigned-varint; libp2p/specs: pubsub/README.md ("The RPC"), kad-dht/README.md ("RPC messages").
"""

from collections.abc import Iterator

from consensus.encoding import MalformedError


def prefix_length(frame: bytes) -> bytes:
    """Return the frame with its length prefix."""
    length = len(frame)
    if length < 0x80:
        return bytes((length,)) + frame
    head = bytearray()
    while length >= 0x80:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    head.append(length)
    return bytes(head) + frame


class Frames:
    """An incremental decoder for frames of at most `most` bytes."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._held = bytearray()

    def __len__(self) -> int:
        """Return the number of buffered bytes."""
        return len(self._held)

    def feed(self, data: bytes) -> None:
        """Append bytes to the buffer."""
        self._held += data

    def __iter__(self) -> Iterator[bytes]:
        """Remove and yield the complete frames. Raises MalformedError for a frame over the limit."""
        while (frame := self.pop()) is not None:
            yield frame

    def pop(self) -> bytes | None:
        """Remove and return one frame, or None if none is complete."""
        held = self._held
        length = start = 0
        for byte in held:
            length |= (byte & 0x7F) << 7 * start
            start += 1
            if byte < 0x80:
                break
            if start == 5:
                raise MalformedError("a frame's length is over 32 bits")
        else:
            return None
        if length > self._most:
            raise MalformedError(f"a frame of {length} bytes exceeds the limit of {self._most}")
        if len(held) < start + length:
            return None
        frame = bytes(held[start : start + length])
        del held[: start + length]
        return frame

    def rest(self) -> bytes:
        """Remove and return all buffered bytes."""
        rest = bytes(self._held)
        self._held.clear()
        return rest
