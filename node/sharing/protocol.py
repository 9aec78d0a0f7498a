"""The protocol between a guest's node and a shared desktop. The viewer page uses the same messages on its WebSocket.

    kind u8 ‖ length u32, big-endian ‖ content            on a WebSocket: kind ‖ content

A guest sends HELLO and receives the session's details. Once the guest's node has signed them and the owner has
admitted the guest, it receives frames.
"""

from collections.abc import Awaitable, Callable
from enum import IntEnum, unique
from typing import Final, NamedTuple

from consensus.errors import LucidError

GUESTS: Final = "guests"
"""The socket in a session's journal directory to which the daemon connects guests."""
AGAIN: Final = "again"
"""The socket for creating reconnect agreements, and for guests who connect with one."""
OWNER: Final = "owner"
"""The socket for the owner's commands, with the protocol of the daemon's control socket."""
GUESTS_MAX: Final = 16
DIALOG_S: Final = 600.0
"""Time that a person gets for any dialog, which is enough for a phone call."""
GUEST_BYTES_MAX: Final = 256 << 10
"""The maximum size of a guest's message. The owner's messages can be larger, because they contain frames."""
READ_BYTES: Final = 1 << 16
BY_RDP: Final = b"rdp"
PIECE_BYTES: Final = 32 << 10
"""The size of one piece of a file."""


@unique
class SharingMessageKind(IntEnum):
    """The type of a message, as one letter. Each description starts with the sender, unless either side can send it."""

    HELLO = ord("H")
    """Guest: the secret of the invitation. After WELCOME: a display name."""
    TERMS = ord("T")
    """Owner: {session, network, policy, started}, which the guest's node signs."""
    CONSENT = ord("C")
    """Guest: the signature."""
    WELCOME = ord("W")
    """Owner: {watches, network, began, received, owner, session, guest, features}, and `waiting` until admission.

    `transfers` is the path of the directory for files on the desktop, if the guest may know it.
    """
    NO = ord("N")
    """Owner: the reason for ending the connection, as a JSON string."""
    EPOCH = ord("E")
    """Owner: a segment header (`ftyp` and `moov`), which the following frames need."""
    FRAME = ord("F")
    """Owner: a u32 frame number, and the frame as it is recorded."""
    RIGHTS = ord("R")
    """Owner: {allowed, possible, asked, guests, since, ms, missing}.

    These are the guest's current, grantable and requested rights, the number of guests, the time at which the guest
    connected, the latency, and the reason if there is no video. While input is dropped, also {suspended, paused}.
    `refused` gives the reason for each right that the policy allows but this desktop cannot give. `waiting` is
    set until the owner admits the guest. `expired` announces a NO after which the guest can try again.
    """
    MONITORS = ord("M")
    """Owner: the desktop's monitors, as [{name, x, y, width, height}]."""
    SHOWN = ord("S")
    """Guest: the number of a frame that the viewer is done with. To its own node, the page appends the byte 0 if
    the frame was not fully visible, and 1 if it cannot know.
    """
    INPUT = ord("I")
    """Guest: {stream, epoch, n, at, seen, do}, an entry with the actions of `parse_actions`; or {stream}, to resume.

    Without the feature `sequence`: only the list of actions.
    """
    RECEIPT = ord("V")
    """Guest: a view receipt, as {first, last, frames, digest, signature, claim, stream}. See view_receipts.py."""
    PASTE = ord("P")
    """Guest: text for the desktop's clipboard."""
    COPIED = ord("X")
    """Owner: text that was copied on the desktop, as JSON."""
    RDP = ord("B")
    """Both: data between an RDP client and its server, for a guest whose HELLO ended with BY_RDP."""
    ASK = ord("A")
    """Guest: the name of a requested right."""
    AGAIN = ord("G")
    """Owner: an offer to reconnect later. The guest's node then fetches the agreement (node.sharing.reconnecting)."""
    SOUND = ord("s")
    """Owner: a fragment of the desktop's sound, as it is recorded."""
    PICTURE = ord("x")
    """Owner: {size} of a copied image that the guest may download, or the limit as {most} if it is too large."""
    KEY = ord("K")
    """Both: the handshake of a link (node.sharing.links.link_handshake). To the page of `connect LINK`: {code}."""
    # Optional features. Release 0.2.0 closes the connection on these, so each side sends only what the other offers.
    OPTIONS = ord("O")
    """Guest: the features from WELCOME whose messages it wants, as a JSON list."""
    APPLIED = ord("a")
    """Owner: {stream, epoch, applied, copies}, the progress of numbered input. After a loss, also {lost, partial}."""
    DELIVERY = ord("v")
    """Owner: a signed statement of what was sent, which countersigns receipts (pipeline.proofs.delivery)."""
    CHAT = ord("c")
    """Guest: a line of text. Owner: {n, at, from, name, text}, with `notice` if the machine has written it."""
    RESIZE = ord("Z")
    """Guest: {width, height}, the room that the viewer has for the picture."""
    POINT = ord("p")
    """Guest: {x, y}, a place to show to the owner, or null to stop pointing."""
    DEVICE = ord("D")
    """Owner: {link, password, until}, with which this guest can return unattended. A node's key needs no password."""
    CIRCUIT = ord("m")
    """Both: a message that spreads the connection over several circuits (node.sharing.circuits.messages)."""
    # Files:
    TRANSFER = ord("b")
    """To a page, from whoever carries out its file transfers: the state of one."""
    LIST = ord("l")
    """Owner: the files that a guest may download, as [{name, size}]. A folder adds {folder, omitted, renamed}."""
    OFFER = ord("u")
    """Guest: {id, name, size} of a file to upload."""
    FETCH = ord("f")
    """Guest: {name, at, version} of a file to download, starting at offset `at`."""
    GO = ord("g")
    """Owner: {at, size, version}. The transfer starts at offset `at`."""
    DATA = ord("d")
    """A piece of the file."""
    TOOK = ord("k")
    """The number of bytes received so far, as a u64."""
    WHOLE = ord("w")
    """{digest}, and from the owner also `name`. The whole file has been sent or received."""


_KINDS: Final = frozenset(int(kind) for kind in SharingMessageKind)


class SharingMessage(NamedTuple):
    """A message between a guest and a desktop."""

    kind: SharingMessageKind
    content: bytes

    def pack(self) -> bytes:
        """Encode the message for a stream."""
        return bytes((self.kind,)) + len(self.content).to_bytes(4, "big") + self.content


class BadMessageError(LucidError):
    """A message is invalid, unexpected or too long."""


class SharingMessageReader:
    """Reads complete messages from a stream until it ends. Raises BadMessageError."""

    def __init__(self, receive: Callable[[int], Awaitable[bytes | bytearray]], bytes_max: int) -> None:
        self._receive = receive
        self._most = bytes_max
        self._held = bytearray()

    def __aiter__(self) -> "SharingMessageReader":
        return self

    async def next(self) -> SharingMessage:
        """Return the next message, or an empty refusal (type NO) at the end of the stream."""
        async for message in self:
            return message
        return SharingMessage(SharingMessageKind.NO, b"")

    async def __anext__(self) -> SharingMessage:
        held = self._held
        while len(held) < 5 or len(held) < 5 + int.from_bytes(held[1:5], "big"):
            if held and (held[0] not in _KINDS or int.from_bytes(held[1:5], "big") > self._most):
                raise BadMessageError("invalid message in the desktop sharing protocol")
            if not (data := await self._receive(READ_BYTES)):
                raise StopAsyncIteration
            held += data
        end = 5 + int.from_bytes(held[1:5], "big")
        if held[0] not in _KINDS or end > 5 + self._most:
            raise BadMessageError("invalid message in the desktop sharing protocol")
        message = SharingMessage(SharingMessageKind(held[0]), bytes(held[5:end]))
        del held[:end]
        return message

    async def expect(self, kind: SharingMessageKind) -> bytes:
        """Return the content of the next message. Raises BadMessageError if it has another type."""
        message = await self.next()
        if message.kind is not kind:
            raise BadMessageError(f"expected a {kind.name.lower()} message")
        return message.content
