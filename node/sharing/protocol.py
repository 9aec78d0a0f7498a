"""What a guest's program and an owner's desktop say to each other: messages on one stream, and the same on a page's WebSocket.

    kind u8 ‖ length u32, big-endian ‖ content            on a WebSocket: kind ‖ content

A guest says hello and hears what he would take part in; with his node's signature under that he is in, and pictures come.
"""

from collections.abc import Awaitable, Callable
from enum import IntEnum, unique
from typing import Final, NamedTuple

from consensus.errors import LucidError

GUESTS: Final = "guests"
"""The socket among a session's journals to which the daemon brings guests."""
AGAIN: Final = "again"
"""The one for those who agree on a next time, or come by such an agreement."""
OWNER: Final = "owner"
"""The one that answers the desktop's owner, as a daemon's control socket does."""
GUESTS_MAX: Final = 16
GUEST_BYTES_MAX: Final = 256 << 10
"""Of a guest's message; an owner's holds a picture."""
READ_BYTES: Final = 1 << 16
BY_RDP: Final = b"rdp"
PIECE_BYTES: Final = 32 << 10
"""Of a file."""


@unique
class Said(IntEnum):
    """What a message is, as a letter."""

    HELLO = ord("H")
    """Guest: the secret of the invitation. After WELCOME: a display name."""
    TERMS = ord("T")
    """Owner: {session, network, policy, started}, which the guest's node signs."""
    CONSENT = ord("C")
    """Guest: the signature."""
    WELCOME = ord("W")
    """Owner: {watches, network, began}: he is in."""
    NO = ord("N")
    """Owner: a sentence as JSON, and the end."""
    EPOCH = ord("E")
    """Owner: `ftyp` and `moov`, which the frames after it need."""
    FRAME = ord("F")
    """Owner: a number u32, and the frame as it is recorded."""
    RIGHTS = ord("R")
    """Owner: {allowed, possible, asked, guests, since, ms, missing}: what he may do, could be allowed and has asked for, how many are
    here, since when he is, how slow his line is, and why there is no picture. While input is dropped, also {suspended, paused}."""
    MONITORS = ord("M")
    """Owner: [{name, x, y, width, height}] of the desktop."""
    SHOWN = ord("S")
    """Guest: the number of a frame that the viewer is done with. The page appends a byte if it was not fully visible."""
    INPUT = ord("I")
    """Guest: a list of what he did, each as Hands.play takes it."""
    RECEIPT = ord("V")
    """Guest: {first, last, frames, digest, signature} of frames that were on his screen, as node/sharing/receipts has it."""
    PASTE = ord("P")
    """Guest: text for the desktop's clipboard."""
    COPIED = ord("X")
    """Owner: text that was copied on the desktop, as JSON."""
    RDP = ord("B")
    """Both: a piece of what an RDP client and its server say, from a guest whose hello ended with BY_RDP."""
    ASK = ord("A")
    """Guest: the name of a right that he would like to have."""
    AGAIN = ord("G")
    """Owner: come again; the guest's node asks at the door on what terms (node/sharing/reentry)."""
    SOUND = ord("s")
    """Owner: a fragment of the desktop's sound, as it is recorded."""
    PICTURE = ord("x")
    """Owner: {size} of a picture that was copied on the desktop, which a guest may fetch; {most} where it is too large."""
    # Files:
    LIST = ord("l")
    """Owner: [{name, size}] of the files that a guest may fetch."""
    OFFER = ord("u")
    """Guest: {id, name, size} of a file that he sends."""
    FETCH = ord("f")
    """Guest: {name, at, version} of a file that he would like to have, from a place on."""
    GO = ord("g")
    """Owner: {at, size, version}: from there on."""
    DATA = ord("d")
    """A piece of the file."""
    TOOK = ord("k")
    """So many bytes are there, u64."""
    WHOLE = ord("w")
    """{digest}, and from the owner also `name`: all of it has gone, or has come."""


_KINDS: Final = frozenset(int(kind) for kind in Said)


class DeskMessage(NamedTuple):
    """One of them."""

    kind: Said
    content: bytes

    def pack(self) -> bytes:
        """As it goes over a stream."""
        return bytes((self.kind,)) + len(self.content).to_bytes(4, "big") + self.content


class BadMessageError(LucidError):
    """What came is no message, or too long for one."""


class DeskMessages:
    """The messages of a stream, each when it is whole, until it ends; raises Nonsense."""

    def __init__(self, receive: Callable[[int], Awaitable[bytes | bytearray]], bytes_max: int) -> None:
        self._receive, self._most, self._held = receive, bytes_max, bytearray()

    def __aiter__(self) -> "DeskMessages":
        return self

    async def next(self) -> DeskMessage:
        """The next one; a `no` without a word at the end."""
        async for message in self:
            return message
        return DeskMessage(Said.NO, b"")

    async def __anext__(self) -> DeskMessage:
        held = self._held
        while len(held) < 5 or len(held) < 5 + int.from_bytes(held[1:5], "big"):
            if held and (held[0] not in _KINDS or int.from_bytes(held[1:5], "big") > self._most):
                raise BadMessageError("this is no message between a guest and a desktop")
            if not (data := await self._receive(READ_BYTES)):
                raise StopAsyncIteration
            held += data
        end = 5 + int.from_bytes(held[1:5], "big")
        if held[0] not in _KINDS or end > 5 + self._most:
            raise BadMessageError("this is no message between a guest and a desktop")
        message = DeskMessage(Said(held[0]), bytes(held[5:end]))
        del held[:end]
        return message

    async def expect(self, kind: Said) -> bytes:
        """What the next message holds, which has to be of this kind; raises Nonsense."""
        message = await self.next()
        if message.kind is not kind:
            raise BadMessageError(f"{kind.name.lower()} was to come")
        return message.content
